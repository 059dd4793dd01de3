//! Simulates a dashboard of Codis 1.9, Codis 2.0 or RebornDB. It notifies the proxies of a product
//! through ZooKeeper and waits for their answers.
//!
//! ```text
//!   dashboard                         ZooKeeper                            proxies
//!   writes the slot or the server ──► slots/..., servers/...
//!   publishes the action ──────────► actions/SEQUENCE ──────────────────► read slots and servers
//!   waits for online proxies ◄─────── ActionResponse/SEQUENCE/ID ◄──────── answer
//! ```
//! Like the originals, it writes the nodes before it publishes the action, and does not restore
//! them if the action fails.
//!
//! * [`forms`]: the JSON of the nodes, exactly as written by the originals, and independent of the
//!   code of the proxy.
//! * [`actions`]: sequence numbers, answers, and timeouts.
//! * [`proxies`]: online proxies and fences.
//! * [`groups`]: servers, promotion, ranges of slots.
//! * [`migration`]: slot migrations, also with servers that do not support the commands of Codis.
//! * [`rest`]: the REST API for failovers.
//!
//! It does not simulate locks and task queues, which do not affect proxies. It
//! checks for answers when ZooKeeper notifies it instead of twice a second.
//!
//! Bounds: one session; every wait has a deadline.

pub mod actions;
pub mod forms;
pub mod groups;
pub mod migration;
pub mod proxies;
pub mod rest;
mod sweep;

use std::fmt;
use std::time::Duration;

use routing::SLOTS;

use crate::redis_server::RedisServer;
use crate::zookeeper::ZooKeeperClient;
use forms::{ServerForm, SlotForm};

/// The name of the product of all tests.
pub const PRODUCT: &str = "test";

/// The directories that a dashboard creates. Proxies create `proxy` and `fence`.
const DIRECTORIES: [&str; 5] = ["slots", "servers", "actions", "ActionResponse", "LOCK"];

/// The type of the dashboard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flavour {
    /// Codis 1.9.2, as 1.9.1 to 1.9.5.
    Codis192,
    /// Codis 1.9.8.
    Codis198,
    /// Codis 2.0.
    Codis20,
    /// RebornDB.
    Reborn,
}

impl Flavour {
    /// All types.
    pub const ALL: [Self; 4] = [Self::Codis192, Self::Codis198, Self::Codis20, Self::Reborn];

    /// Returns the `topology` of its proxies.
    #[must_use]
    pub fn topology(self) -> &'static str {
        match self {
            Self::Codis192 | Self::Codis198 => "codis1",
            Self::Codis20 => "codis2",
            Self::Reborn => "reborn",
        }
    }

    /// Returns the path of the products.
    #[must_use]
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Codis192 | Self::Codis198 | Self::Codis20 => "/zk/codis",
            Self::Reborn => "/zk/reborn",
        }
    }

    /// Returns the timeout for answers.
    #[must_use]
    pub fn confirm_limit(self) -> Duration {
        match self {
            Self::Codis192 | Self::Codis20 | Self::Reborn => Duration::from_secs(30),
            Self::Codis198 => Duration::from_secs(10),
        }
    }

    /// Whether it checks that the answers are from the receivers of the action.
    fn wants_exact_answers(self) -> bool {
        self == Self::Codis192
    }

    /// Whether it writes the state `pre_migrate` into the node of the slot.
    #[must_use]
    pub fn writes_pre_migrate(self) -> bool {
        matches!(self, Self::Codis198 | Self::Codis20)
    }
}

/// Why an operation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// There are fences of proxies that are not online.
    Fenced(Vec<String>),
    /// These proxies did not answer in time.
    Silent(Vec<String>),
    /// The operation is not possible in the current state.
    Refused(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fenced(addrs) => {
                write!(f, "Some proxies may not stop cleanly: {}", addrs.join(" "))
            }
            Self::Silent(ids) => write!(f, "receiver timeout: {}", ids.join(" ")),
            Self::Refused(why) => f.write_str(why),
        }
    }
}

/// See the module.
#[derive(Debug)]
pub struct OldDashboard {
    client: ZooKeeperClient,
    flavour: Flavour,
    confirm_limit: Duration,
}

impl OldDashboard {
    /// Creates a dashboard without a product.
    #[must_use]
    pub fn new(client: ZooKeeperClient, flavour: Flavour) -> Self {
        Self { client, flavour, confirm_limit: flavour.confirm_limit() }
    }

    /// Creates a dashboard and a product with these groups. All slots are online and distributed
    /// over the groups in order. The first server of a group is its primary. This does not publish
    /// any actions.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    #[must_use]
    pub fn of_product(
        client: ZooKeeperClient,
        flavour: Flavour,
        groups: &[(i32, &[&RedisServer])],
    ) -> Self {
        let dashboard = Self::new(client, flavour);
        dashboard.create_directories();
        for (group, servers) in groups {
            dashboard.client.create_directory(&dashboard.group_path(*group));
            for (index, server) in servers.iter().enumerate() {
                let kind = if index == 0 { "master" } else { "slave" };
                let form = ServerForm::new(kind, *group, &server.addr().to_string());
                dashboard.write_server(&form);
            }
        }
        let slots = (0..SLOTS).map(|id| {
            let group = groups.get(id * groups.len() / SLOTS).map_or(-1, |(group, _)| *group);
            let form = SlotForm::online(id, group);
            (dashboard.slot_path(id), form.json())
        });
        dashboard.client.create_many(slots);
        dashboard
    }

    /// The same with another timeout for answers.
    #[must_use]
    pub fn with_confirm_limit(mut self, limit: Duration) -> Self {
        self.confirm_limit = limit;
        self
    }

    /// Returns the session with ZooKeeper.
    #[must_use]
    pub fn client(&self) -> &ZooKeeperClient {
        &self.client
    }

    /// The type of the dashboard.
    #[must_use]
    pub fn flavour(&self) -> Flavour {
        self.flavour
    }

    /// Returns the path of a node of the product, such as `slots/slot_7`.
    #[must_use]
    pub fn path(&self, name: &str) -> String {
        format!("{}/db_{PRODUCT}/{name}", self.flavour.prefix())
    }

    /// Returns the path of a slot.
    #[must_use]
    pub fn slot_path(&self, slot: usize) -> String {
        self.path(&format!("slots/slot_{slot}"))
    }

    /// Returns the path of the servers of a group.
    #[must_use]
    pub fn group_path(&self, group: i32) -> String {
        self.path(&format!("servers/group_{group}"))
    }

    /// Returns the path of a server.
    #[must_use]
    pub fn server_path(&self, group: i32, addr: &str) -> String {
        self.path(&format!("servers/group_{group}/{addr}"))
    }

    /// Creates the directories of the product.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn create_directories(&self) {
        for directory in DIRECTORIES {
            self.client.create_directory(&self.path(directory));
        }
    }

    /// Reads a slot.
    ///
    /// # Panics
    /// When it does not exist or is invalid.
    #[must_use]
    pub fn slot(&self, slot: usize) -> SlotForm {
        let path = self.slot_path(slot);
        SlotForm::parse(&self.client.data(&path)).unwrap_or_else(|why| panic!("{path}: {why}"))
    }

    /// Writes a slot without publishing an action.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn write_slot(&self, form: &SlotForm) {
        self.client.put(&self.slot_path(form.id), &form.json());
    }

    /// Writes a server without publishing an action.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn write_server(&self, form: &ServerForm) {
        self.client.put(&self.server_path(form.group_id, &form.addr), &form.json());
    }
}

#[cfg(test)]
mod tests;
