//! Finds the primaries behind the addresses that an operator has given.
//!
//! A replica stands for its primary, and a node of Redis Cluster for all primaries with slots. If a given server has failed,
//! another one that an earlier attempt has noted may have taken over.
//!
//! Bounds: [`HOPS_MAX`] replicas in a chain, [`OTHERS_MAX`] noted addresses, [`PRIMARIES_MAX`] primaries.

use std::collections::BTreeMap;
use std::rc::Rc;

use admin_api::keys::StreamPosition;
use net::Credentials;
use net::client::{PROXY_FIELD, info_field};
use net::probe::{Database, listed_replicas};
use routing::BackendAddr;
use serde::{Deserialize, Serialize};

use super::announced;
use super::cluster::ClusterView;
use crate::copy::choice::is_temporary;
use crate::error::{TransferError, failed, unfit};
use crate::request::TransferContext;
use crate::server::{CONNECT_TIMEOUT, Questions, ServerConn, ServerError};

const HOPS_MAX: usize = 4;
const OTHERS_MAX: usize = 16;
const PRIMARIES_MAX: usize = 256;

/// An address that an operator has given.
#[derive(Clone, Debug)]
pub struct ImportSource {
    /// The server.
    pub addr: BackendAddr,
    /// The login for this server, and for the servers that it names.
    pub credentials: Credentials,
    /// What the last attempt has learned about this address.
    pub notes: SourceNotes,
}

/// What an attempt has learned about a given address. The driver stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceNotes {
    /// Servers that may take over.
    others: Vec<String>,
    /// The replication id of the primary. Empty for a cluster.
    history: String,
    /// The run ids of the primaries.
    run_ids: Vec<String>,
}

impl SourceNotes {
    /// The followed primaries of an import of 0.3.0, which did not note the histories that it followed.
    pub fn primaries(&self) -> impl Iterator<Item = FollowedSource> {
        self.run_ids
            .iter()
            .map(|id| FollowedSource { run_id: id.clone(), ..FollowedSource::default() })
    }
}

/// A primary whose keys the product has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowedSource {
    pub(super) run_id: String,
    /// The replication id of the primary.
    pub(super) history: Option<String>,
    /// The product has no change from after this offset. It is not stored, because a stored offset would be
    /// outdated.
    #[serde(skip)]
    pub(super) offset: Option<u64>,
}

impl FollowedSource {
    /// Whether both have the same stored form.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        (&self.run_id, &self.history) == (&other.run_id, &other.history)
    }

    /// Whether `origin` continues the history that the product has followed (INVARIANT D-17). Copying from
    /// another history could replace a complete copy with one that lacks changes.
    fn is_continued_by(&self, origin: &Origin) -> bool {
        // The same process with the same history continues it. An unknown history is not compared.
        // Some services report no run id; then both histories must be known.
        let is_same = origin.run_id == self.run_id
            && !(self.run_id.is_empty() && (self.history.is_none() || origin.history.is_empty()))
            && self
                .history
                .as_ref()
                .is_none_or(|history| *history == origin.history || origin.history.is_empty());
        is_same
            || origin.branch.as_ref().is_some_and(|branch| {
                self.history.as_ref() == Some(&branch.history)
                    && self.offset.is_some_and(|offset| offset <= branch.offset)
            })
    }
}

/// A primary.
#[derive(Clone)]
pub(super) struct Origin {
    pub(super) addr: BackendAddr,
    pub(super) run_id: String,
    pub(super) has_sync: bool,
    pub(super) cluster: Option<Rc<ClusterView>>,
    databases: Vec<Database>,
    history: String,
    /// Where its history has left an earlier one: at a promotion, or at a start from a snapshot.
    branch: Option<StreamPosition>,
}

/// The primaries behind the addresses that an operator has given as the sources of an import.
pub struct Origins {
    pub(super) all: Vec<Origin>,
    pub(super) is_pool: bool,
    /// The context of the driver, extended by the credentials of the sources.
    pub(super) context: TransferContext,
    /// Why it is unknown which of two primaries has the current keys of a source.
    pub doubt: Option<String>,
    /// The notes for each given address.
    pub notes: Vec<SourceNotes>,
}

/// A server that has answered.
struct Asked {
    conn: ServerConn,
    info: String,
    databases: Vec<Database>,
}

impl Origins {
    /// Asks the given servers for the primaries behind them.
    ///
    /// # Errors
    /// A server does not answer or cannot be a source, or a cluster is being resharded.
    pub async fn find(
        given: &[ImportSource],
        context: &TransferContext,
    ) -> Result<Self, TransferError> {
        let mut all = Vec::<Origin>::new();
        let mut notes = Vec::new();
        let mut logins = BTreeMap::new();
        let mut independent = 0;
        let mut doubt = None;
        for source in given {
            let (first, rivalry) = source.entrance().await?;
            doubt = doubt.or(rivalry);
            let (found, noted) = source.primaries(first).await?;
            notes.push(noted);
            let is_known = |new: &Origin| {
                all.iter().any(|known| {
                    known.addr == new.addr || (known.run_id == new.run_id && !new.run_id.is_empty())
                })
            };
            if !found.iter().any(is_known) {
                logins.extend(
                    found.iter().map(|origin| (origin.addr.clone(), source.credentials.clone())),
                );
                all.extend(found);
                independent += 1;
            }
        }
        if all.is_empty() || all.len() > PRIMARIES_MAX {
            return Err(unfit(format!(
                "an import needs 1 to {PRIMARIES_MAX} primaries, not {}",
                all.len()
            )));
        }
        let of_product = Rc::clone(&context.credentials_of);
        let credentials_of = Rc::new(move |addr: &BackendAddr| {
            logins.get(addr).cloned().unwrap_or_else(|| of_product(addr))
        });
        Ok(Self {
            all,
            is_pool: independent > 1,
            context: TransferContext { credentials_of, ..context.clone() },
            doubt,
            notes,
        })
    }

    /// The number of keys on all primaries.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.databases().map(|database| database.keys).fold(0, u64::saturating_add)
    }

    /// The highest database in which a primary has keys.
    #[must_use]
    pub fn last_database(&self) -> Option<u32> {
        self.databases().map(|database| database.index).max()
    }

    fn databases(&self) -> impl Iterator<Item = &Database> {
        self.all.iter().flat_map(|origin| &origin.databases)
    }

    /// Checks that these primaries continue the `followed` ones. `copied` is the number of keys in the
    /// product.
    ///
    /// # Errors
    /// The product has keys, and may have changes that these primaries lack.
    pub fn check_continued(
        &self,
        followed: &[FollowedSource],
        copied: u64,
    ) -> Result<(), TransferError> {
        if copied == 0
            || followed.iter().all(|old| self.all.iter().any(|origin| old.is_continued_by(origin)))
        {
            return Ok(());
        }
        let is_new = |origin: &&Origin| !followed.iter().any(|old| old.is_continued_by(origin));
        let name = self
            .all
            .iter()
            .find(is_new)
            .map_or_else(|| "a source".to_owned(), |origin| origin.addr.to_string());
        Err(unfit(format!(
            "{name} has restarted or taken over, and may lack changes that the product has. \
             So the product keeps its {copied} keys, and the sources have {}. If they are \
             current, as after a resharding, repeat `import start` with --yes to replace its \
             keys. Otherwise open the product with `import finish --force`",
            self.keys()
        )))
    }
}

impl ImportSource {
    async fn primaries(
        &self,
        mut first: Asked,
    ) -> Result<(Vec<Origin>, SourceNotes), TransferError> {
        if first.field("cluster_enabled") != "1" {
            let replicas = listed_replicas(&first.info)
                .filter_map(|replica| replica.addr.parse::<BackendAddr>().ok());
            let others = replicas
                .map(|addr| addr.with_tls(self.addr.is_tls()))
                .chain([first.conn.addr().clone()]);
            let notes = SourceNotes {
                others: self.others(others),
                history: first.field("master_replid").to_owned(),
                run_ids: vec![first.field("run_id").to_owned()],
            };
            return Ok((vec![self.origin(first, None).await?], notes));
        }
        let view = Rc::new(cluster_view(&mut first.conn).await?);
        let mut found = Vec::new();
        for primary in &view.primaries {
            let mut asked = self.ask(&primary.addr).await?;
            if !view.is_like(&cluster_view(&mut asked.conn).await?)
                || asked.field("role") != "master"
            {
                return Err(failed(resharding(&primary.addr)));
            }
            found.push(self.origin(asked, Some(Rc::clone(&view))).await?);
        }
        let run_ids = found.iter().map(|origin| origin.run_id.clone()).collect();
        Ok((
            found,
            SourceNotes {
                others: self.others(view.nodes.iter().cloned()),
                run_ids,
                ..SourceNotes::default()
            },
        ))
    }

    fn others(&self, addrs: impl Iterator<Item = BackendAddr>) -> Vec<String> {
        addrs
            .filter(|addr| *addr != self.addr)
            .take(OTHERS_MAX)
            .map(|addr| addr.to_string())
            .collect()
    }

    /// The server through which the import finds the primaries: the primary with the data that the last
    /// attempt has followed, or any node of its cluster. If there is none, the given server.
    ///
    /// If the given server and another one are both primaries with keys, the other one may have taken over,
    /// or only have been detached. The import then does not change to the other one. If it follows that one
    /// already, the returned text names the doubt.
    async fn entrance(&self) -> Result<(Asked, Option<String>), TransferError> {
        let has_followed_data = |asked: &Asked| match self.notes.history.as_str() {
            "" => asked.field("cluster_enabled") == "1",
            history => {
                [asked.field("master_replid"), asked.field("master_replid2")].contains(&history)
            }
        };
        let given = self.primary_behind(&self.addr).await;
        let is_in_use =
            |asked: &Asked| *asked.conn.addr() == self.addr && !asked.databases.is_empty();
        let is_rival = given.as_ref().is_ok_and(is_in_use);
        if !given.as_ref().is_ok_and(has_followed_data) {
            for other in self.notes.others.iter().filter_map(|addr| addr.parse().ok()) {
                if let Some(heir) = self.primary_behind(&other).await.ok().filter(has_followed_data)
                {
                    if is_rival && !self.notes.run_ids.iter().any(|id| id == heir.field("run_id")) {
                        continue;
                    }
                    let doubt = is_rival.then(|| {
                        format!(
                            "the import follows {}, but {} is a primary with keys again: stop \
                             the outdated one, or make it a replica of the other",
                            heir.conn.addr(),
                            self.addr
                        )
                    });
                    return Ok((heir, doubt));
                }
            }
        }
        given.map(|asked| (asked, None))
    }

    async fn primary_behind(&self, addr: &BackendAddr) -> Result<Asked, TransferError> {
        let mut asked = self.ask(addr).await?;
        for _ in 0..HOPS_MAX {
            if asked.field("role") != "slave" || asked.field("cluster_enabled") == "1" {
                return Ok(asked);
            }
            let primary = announced(asked.field("master_host"), asked.field("master_port"), addr);
            let primary = primary.ok_or_else(|| asked.conn.odd("INFO"))?;
            let of_replica = |error| {
                failed(format!("{addr} is a replica, and an import reads its primary: {error}"))
            };
            asked = self.ask(&primary).await.map_err(of_replica)?;
        }
        Err(failed(format!(
            "{addr} is a replica of other replicas: give the address of their primary"
        )))
    }

    async fn ask(&self, addr: &BackendAddr) -> Result<Asked, TransferError> {
        let asked = async {
            let mut conn = ServerConn::connect(addr, &self.credentials, None).await?;
            conn.ask(&[b"CLIENT", b"SETNAME", b"keyway-transfer"], CONNECT_TIMEOUT).await?;
            Ok(Asked { info: conn.info("default").await?, conn, databases: Vec::new() })
        };
        let mut asked = asked.await.map_err(|error| match &error {
            ServerError::Refused { command, reply, .. }
                if command == "AUTH" || reply.starts_with("NOAUTH") =>
            {
                unfit(format!("{error}; give its login as `redis://USER:PASSWORD@HOST:PORT`"))
            }
            ServerError::Lost { .. } => failed(format!(
                "{error}; a server with TLS needs `rediss://`. Instead of a proxy such as \
                 twemproxy, give its servers"
            )),
            _ => error.into(),
        })?;
        if !asked.field(PROXY_FIELD).is_empty()
            || asked.field("redis_mode") == "sentinel"
            || asked.field("role").is_empty()
        {
            return Err(unfit(format!(
                "{addr} is a proxy or a Sentinel: give the servers that have the keys"
            )));
        }
        asked.databases = asked.conn.keyspace().await?;
        Ok(asked)
    }

    async fn origin(
        &self,
        asked: Asked,
        cluster: Option<Rc<ClusterView>>,
    ) -> Result<Origin, ServerError> {
        let branch =
            asked.field("second_repl_offset").parse::<u64>().ok().map(|next| StreamPosition {
                history: asked.field("master_replid2").to_owned(),
                offset: next.saturating_sub(1),
            });
        Ok(Origin {
            addr: asked.conn.addr().clone(),
            run_id: asked.field("run_id").to_owned(),
            history: asked.field("master_replid").to_owned(),
            branch,
            databases: asked.databases.clone(),
            has_sync: !asked.field("master_repl_offset").is_empty() && has_sync(asked.conn).await?,
            cluster,
        })
    }
}

impl Asked {
    fn field(&self, name: &str) -> &str {
        info_field(&self.info, name).unwrap_or_default()
    }
}

impl Origin {
    /// Fails unless this server is still the primary of the same keys. Returns its `INFO replication`.
    pub(super) async fn check(&self, conn: &mut ServerConn) -> Result<String, ServerError> {
        let server = conn.info("server").await?;
        let replication = conn.info("replication").await?;
        if info_field(&server, "run_id").unwrap_or_default() != self.run_id
            || info_field(&replication, "role") != Some("master")
        {
            return Err(ServerError::Replaced(self.addr.clone()));
        }
        match &self.cluster {
            Some(view) if !view.is_like(&cluster_view(conn).await?) => {
                Err(ServerError::Unfit(resharding(&self.addr)))
            }
            _ => Ok(replication),
        }
    }
}

fn resharding(addr: &BackendAddr) -> String {
    format!("slots of the cluster of {addr} change their node")
}

async fn cluster_view(conn: &mut ServerConn) -> Result<ClusterView, ServerError> {
    let reply = conn.expect(&[b"CLUSTER", b"NODES"]).await?;
    let view = reply.as_str().and_then(|text| ClusterView::parse(text, conn.addr()));
    view.ok_or_else(|| conn.odd("CLUSTER NODES"))
}

/// Checks the permission for PSYNC without a snapshot: a server refuses it while an earlier reply is not sent yet.
async fn has_sync(mut conn: ServerConn) -> Result<bool, ServerError> {
    let mut questions = Questions::new("PSYNC");
    questions.push(&[b"REPLCONF", b"capa", b"eof"]);
    questions.push(&[b"PSYNC", b"?", b"-1"]);
    // Some services close the connection instead of refusing PSYNC.
    let Ok(replies) = conn.ask_all(&questions).await else { return Ok(false) };
    match replies.last().and_then(|reply| reply.as_error()) {
        Some(error) if is_temporary(error) => Err(conn.refused(&[b"PSYNC"], error)),
        Some(error) => Ok(error.contains("pending output")
            && replies
                .first()
                .and_then(|reply| reply.as_error())
                .is_none_or(|error| error.contains("Unrecognized"))),
        None => Ok(true),
    }
}
