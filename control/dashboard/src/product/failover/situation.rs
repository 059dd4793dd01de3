//! What a comparison depends on: the last answers of a group's servers, and what the dashboard may do.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator::codis3::Group;

use super::obstacle::Obstacle;
use super::recent::Recents;
use crate::product::server_state::ServerState;

/// The last answer of a server.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Observation<'a> {
    /// The server has not been asked recently.
    Unasked,
    /// The server has not answered for this time.
    Silent(Duration),
    Answer(&'a ServerState),
}

/// What the dashboard may do by itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct Policy {
    /// Whether the dashboard repairs wrong roles by itself.
    /// If not, it only executes requested synchronizations, and keeps data safe.
    pub(crate) repairs_roles: bool,
    /// For how long the primary has been silent, if it is dead, or has been loading after a restart.
    pub(crate) dead_for: Option<Duration>,
    /// The primary refuses the connections of most observers, and the replicas have been asked since.
    pub(crate) is_refusing: bool,
    /// The primary accepts new connections and closes them at once, as a server with TLS does at its `maxclients`.
    pub(crate) may_be_full: bool,
    /// Why no replica replaces a dead primary.
    pub(crate) obstacle_if_dead: Option<Obstacle>,
    /// Why no replica replaces a primary that has returned without its data.
    pub(crate) obstacle_if_lost: Option<Obstacle>,
}

/// Everything that a comparison depends on.
pub(crate) struct Situation<'a> {
    pub(crate) group: &'a Group,
    pub(crate) observation: &'a dyn Fn(&str) -> Observation<'a>,
    pub(crate) recents: &'a Recents,
    /// The address of another server of the product with the run id of this one.
    pub(crate) twin: &'a dyn Fn(&str) -> Option<String>,
    pub(crate) maintained: &'a BTreeSet<String>,
    /// Slots migrate from or to the group.
    pub(crate) is_migrating: bool,
    /// Proxies send no requests to a new process of the primary before it is accepted.
    pub(crate) is_guarded: bool,
    /// The in-sync set, if writes are durable.
    pub(crate) members: Option<routing::durability::RunIds>,
    /// The mode of durable writes is `strict`.
    pub(crate) is_strict: bool,
    pub(crate) policy: &'a Policy,
    /// Seconds since 1970.
    pub(crate) now: u64,
}
