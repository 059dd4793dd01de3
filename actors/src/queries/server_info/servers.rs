//! Asks all primaries for their INFO, so that INFO of the proxy can report sums over them.
//!
//! ```text
//! QueryServerInfo ─► round: QuerySlots to the topology, INFO to every primary ─► ServersReport
//! ```
//!
//! Some client libraries send INFO on every connect. So there is one round at a time, and all queries
//! that arrive during a round share the next one. The connections stay open between rounds.
//!
//! Bounds: one connection per primary. A round ends within [`SERVER_TIMEOUT`]. A server that has not
//! answered is not asked again for [`SILENT_PAUSE`], so that it does not delay every query.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use net::Connector;
use net::client::within;
use net::{ClientError, Credentials, RedisClient};
use routing::{BackendAddr, SlotTable};
use tokio::time::Instant;

use crate::topology::{QuerySlots, TopologyActor};
use crate::worker::Settings;

/// The time that a server has to answer. A query may have to wait for the running round and then
/// for its own, and two rounds must take less than a session waits for an answer.
const SERVER_TIMEOUT: Duration = Duration::from_millis(700);

/// How long a server is left out after it has not answered.
const SILENT_PAUSE: Duration = Duration::from_secs(5);

/// Connections are closed when no query has used them for this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum size of a server's INFO.
const INFO_BYTES_MAX: usize = 1024 * 1024;

/// What the primaries report.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServersReport {
    /// The number of primaries, including sources of migrating slots.
    pub(crate) count: usize,
    /// The INFO of the servers that have answered, sorted by address.
    pub(crate) answers: Vec<ServerInfo>,
}

/// The INFO of one server.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServerInfo {
    /// The machine that the server runs on.
    pub(crate) host: String,
    fields: HashMap<String, String>,
}

impl ServerInfo {
    /// Parses the text of INFO.
    pub(crate) fn parse(host: &str, text: &str) -> Self {
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        let fields = fields.map(|(name, value)| (name.to_owned(), value.trim().to_owned()));
        Self { host: host.to_owned(), fields: fields.collect() }
    }

    /// The value of a field; `None` if this version of the server does not have it.
    pub(crate) fn field(&self, name: &str) -> Option<&str> {
        self.fields.get(name).map(String::as_str)
    }

    /// All fields, in any order.
    pub(crate) fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.fields.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

/// The connections to the primaries.
pub(super) struct Servers {
    settings: Arc<Settings>,
    topology: Addr<TopologyActor>,
    open: HashMap<BackendAddr, RedisClient>,
    /// The servers that have not answered, each with the time at which it may be asked again.
    silent_until: HashMap<BackendAddr, Instant>,
    last_round: Instant,
}

impl Servers {
    pub(super) fn new(settings: Arc<Settings>, topology: Addr<TopologyActor>) -> Self {
        Self {
            settings,
            topology,
            open: HashMap::new(),
            silent_until: HashMap::new(),
            last_round: Instant::now(),
        }
    }

    /// Asks all primaries, and returns when all have answered or the deadline has passed.
    pub(super) async fn ask(mut self) -> (Self, ServersReport) {
        self.last_round = Instant::now();
        let Ok(table) = self.topology.send(QuerySlots).await else {
            return (self, ServersReport::default());
        };
        let primaries = primaries(&table);
        self.open.retain(|addr, _| primaries.contains(addr));
        self.silent_until.retain(|_, until| *until > self.last_round);
        let count = primaries.len();
        let asked: Vec<_> = primaries
            .into_iter()
            .filter(|addr| !self.silent_until.contains_key(addr))
            .map(|addr| {
                let credentials = self.settings.credentials_of(&addr).clone();
                let client = self.open.remove(&addr);
                net::spawn(async move {
                    let answer = within(SERVER_TIMEOUT, ask(&addr, client, &credentials)).await;
                    (addr, answer)
                })
            })
            .collect();
        let mut answers = Vec::with_capacity(asked.len());
        for asked in asked {
            match asked.await {
                Ok((addr, Ok((client, text)))) => {
                    answers.push(ServerInfo::parse(addr.host(), &text));
                    self.open.insert(addr, client);
                }
                Ok((addr, Err(_))) => {
                    self.silent_until.insert(addr, Instant::now() + SILENT_PAUSE);
                }
                Err(_) => {}
            }
        }
        (self, ServersReport { count, answers })
    }

    /// Closes connections that no query has used for a while.
    pub(super) fn close_unused(&mut self) {
        if self.last_round.elapsed() > IDLE_TIMEOUT {
            self.open = HashMap::new();
        }
    }
}

/// Asks one server. The connection of an earlier round may have been closed since.
async fn ask(
    addr: &BackendAddr,
    client: Option<RedisClient>,
    credentials: &Credentials,
) -> Result<(RedisClient, String), ClientError> {
    if let Some(mut client) = client
        && let Ok(text) = client.info("default").await
    {
        return Ok((client, text));
    }
    let mut client =
        Connector::new(addr).with_credentials(credentials).connect(INFO_BYTES_MAX).await?;
    let text = client.info("default").await?;
    Ok((client, text))
}

/// The servers that have keys: the primaries of all slots, and the sources of migrating slots.
fn primaries(table: &SlotTable) -> BTreeSet<BackendAddr> {
    let mut primaries = BTreeSet::new();
    for (_, assignment) in table.assignments() {
        let source = assignment.source.as_ref().map(|source| &source.addr);
        for addr in assignment.primary.iter().chain(source) {
            if !primaries.contains(addr) {
                primaries.insert(addr.clone());
            }
        }
    }
    primaries
}
