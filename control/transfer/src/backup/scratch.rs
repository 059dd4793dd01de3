//! Proves a restore: loads files into an empty server, and compares the snapshot of that server with them.
//!
//! Keys are spread over [`BUCKETS`] sums. The files add their digests, and the server subtracts its own, so all sums end at 0.
//! Keys with recorded changes have no value in the files, and are only loaded.
//!
//! Bounds: the sums, and the names of the changed keys.

use std::rc::Rc;
use std::time::Duration;

use admin_api::SlotSet;
use admin_api::keys::{KeyGroup, KeyLayout};
use net::client::info_field;
use rdb::{KeyHeader, SnapshotReader};
use routing::{BackendAddr, KeySpace};
use serde::Serialize;

use super::changed::ChangedKeys;
use super::digests::{DigestRules, KeyDigests, ValueDigest, hash_of};
use super::files::{KeyFiles, SnapshotFile};
use super::load::KeyLoad;
use crate::checks::prepare::server_info;
use crate::copy::link::{Content, ReplicaLink, Wanted};
use crate::copy::source::server_time;
use crate::error::{NamedKeys, TransferError, failed, named, unfit};
use crate::request::TransferContext;
use crate::server::modules::Modules;
use crate::server::{ANSWER_TIMEOUT, ServerConn};

const BUCKETS: usize = 1 << 20;

/// The server has this long to begin its snapshot. Keys that expire within it are not compared.
const FORK_TIME_MAX: Duration = Duration::from_secs(60);

/// A server for a trial restore.
pub struct ScratchServer {
    conn: ServerConn,
}

/// The result of a comparison without a difference.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RestoreProof {
    /// The keys that are equal on the server and in the files.
    pub equal: u64,
}

impl ScratchServer {
    /// Connects to a server.
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn connect(
        addr: &BackendAddr,
        context: &TransferContext,
    ) -> Result<Self, TransferError> {
        Ok(Self { conn: context.connect(addr, None).await? })
    }

    /// A product in which this server has all slots.
    #[must_use]
    pub fn layout(addr: &BackendAddr) -> KeyLayout {
        let slots = SlotSet::of(KeySpace::Codis.slots().collect());
        KeyLayout {
            groups: vec![KeyGroup { id: 1, primary: addr.to_string(), slots }],
            ..KeyLayout::default()
        }
    }

    /// Checks that the server is empty, and that nothing else uses it. Being empty is not enough: a new group
    /// of a product is empty, too, but its dashboard is connected.
    ///
    /// # Errors
    /// The server has keys or other clients, replicates with other servers, or does not answer.
    pub async fn check_unused(&mut self) -> Result<(), TransferError> {
        let info = server_info(&mut self.conn).await?;
        let is_alone = info_field(&info, "role") == Some("master")
            && info_field(&info, "connected_slaves") == Some("0")
            && info_field(&info, "cluster_enabled") != Some("1");
        let obstacle = if !is_alone {
            "replicates with other servers"
        } else if self.conn.key_count().await? > 0 {
            "has keys"
        } else if self.conn.client_list().await?.lines().count() > 1 {
            "has other clients, so it may belong to a product"
        } else {
            return Ok(());
        };
        Err(unfit(format!(
            "{} {obstacle}: start a new server for the trial. Nothing was loaded",
            self.conn.addr()
        )))
    }

    /// The modules that the files need, and that this server lacks.
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn missing_modules(
        &mut self,
        files: &KeyFiles,
    ) -> Result<Vec<String>, TransferError> {
        let present = Modules::of(&mut self.conn).await?.names;
        let needed = files.manifest.iter().flat_map(|manifest| manifest.modules().names);
        Ok(needed.filter(|name| !present.contains(name)).collect())
    }
}

impl KeyLoad {
    /// Compares the only target with the files. Call it after [`Self::write`]. `progress` receives the number
    /// of keys so far.
    ///
    /// # Errors
    /// The target differs from the files.
    pub async fn prove(&mut self, progress: &dyn Fn(u64)) -> Result<RestoreProof, TransferError> {
        let mut changed = Vec::new();
        for part in &Rc::clone(&self.files).parts {
            changed.push(self.changed_keys(part).await?.0);
        }
        let mut sums = vec![0_u64; BUCKETS];
        let bucket_of = |key: &KeyHeader| {
            usize::try_from(hash_of((key.database, &key.name)) % BUCKETS as u64).unwrap_or(0)
        };

        let mut subtract = |key: &KeyHeader, digest: u64| {
            if let Some(sum) = sums.get_mut(bucket_of(key)) {
                *sum = sum.wrapping_sub(digest);
            }
        };
        let rules = self.digest_server(&changed, &mut subtract).await?;

        let mut equal = 0;
        let mut add = |key: &KeyHeader, digest: u64| {
            if let Some(sum) = sums.get_mut(bucket_of(key)) {
                *sum = sum.wrapping_add(digest);
            }
            equal += 1;
            progress(equal);
        };
        self.digest_files(&changed, rules, &mut add).await?;
        if sums.iter().all(|sum| *sum == 0) {
            return Ok(RestoreProof { equal });
        }

        // A sum does not say which key differs. So the files are read again, to name the keys whose
        // sums are not 0.
        let mut suspects = NamedKeys::default();
        let mut name = |key: &KeyHeader, _| {
            if sums.get(bucket_of(key)) != Some(&0) {
                suspects.add(|| named(key.database, &key.name));
            }
        };
        self.digest_files(&changed, rules, &mut name).await?;
        Err(unfit(if suspects.count == 0 {
            "the server has keys that are not in the files".to_owned()
        } else {
            format!("the server differs from the files in some of these keys: {suspects}")
        }))
    }

    /// Passes the digest of each key in a new snapshot of the server to `found`. Returns the rules of these
    /// digests, which those of the files must follow, too.
    async fn digest_server(
        &mut self,
        changed: &[ChangedKeys],
        found: &mut dyn FnMut(&KeyHeader, u64),
    ) -> Result<DigestRules, TransferError> {
        let target = self
            .writer
            .targets
            .first()
            .ok_or_else(|| failed("the load has no server".to_owned()))?;
        let addr = target.conn.addr();
        let mut conn = target.transfer.connect(addr).await?;
        // If the server refuses this, its snapshot only begins some seconds later.
        conn.ask(&[b"CONFIG", b"SET", b"repl-diskless-sync-delay", b"0"], ANSWER_TIMEOUT).await?;
        let horizon_ms =
            server_time(&mut conn).await?.saturating_add(FORK_TIME_MAX.as_secs() * 1000);
        let mut link =
            ReplicaLink::connect(&target.transfer, addr, &target.version, Content::SnapshotOnly)
                .await?;
        link.request(Wanted::Psync).await?;
        if server_time(&mut conn).await? >= horizon_ms {
            return Err(failed(format!(
                "{addr} has not begun a snapshot within {FORK_TIME_MAX:?}"
            )));
        }

        let is_wanted = &|database, name: &[u8]| !is_changed(changed, database, name);
        let format = target.version.format();
        let mut has_groups = true;
        for part in &self.files.parts {
            has_groups &= SnapshotFile::format_of(part)? == format;
        }
        let rules = DigestRules { format, has_groups, horizon_ms };
        let mut digests = KeyDigests { is_wanted, found, rules, value: ValueDigest::default() };
        let mut reader = SnapshotReader::default();
        loop {
            let (piece, is_last) = link.snapshot_piece().await?;
            let read = reader.read(&piece, is_last, &mut digests);
            read.map_err(|error| unfit(format!("cannot read the snapshot of {addr}: {error}")))?;
            if is_last {
                return Ok(rules);
            }
        }
    }

    async fn digest_files(
        &self,
        changed: &[ChangedKeys],
        rules: DigestRules,
        found: &mut dyn FnMut(&KeyHeader, u64),
    ) -> Result<(), TransferError> {
        for part in &self.files.parts {
            let route = self.route_of(part);
            let is_wanted = &|database, name: &[u8]| {
                route(database, name).is_some() && !is_changed(changed, database, name)
            };
            let mut digests = KeyDigests { is_wanted, found, rules, value: ValueDigest::default() };
            let mut file = SnapshotFile::open(part)?;
            while file.read(&mut digests)? {
                // Lets the task that handles signals run.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }
}

fn is_changed(changed: &[ChangedKeys], database: u32, name: &[u8]) -> bool {
    changed.iter().any(|keys| keys.stage_of(database, name).is_some())
}
