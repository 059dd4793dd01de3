//! Follows the Redis Sentinels of the product: when they replace the primary of a group, the proxy switches
//! to the new primary without waiting for a dashboard.
//!
//! ```text
//! Sentinels ── +switch-master ──► follow ── trigger ──► query ──► Sentinels: SENTINEL masters
//!                                                         │ PrimariesFound      (a majority)
//!                                                         ▼
//!                       SentinelActor      apply ── SwitchPrimaries ──► TopologyActor
//! ```
//!
//! | message            | from         | what happens                                               |
//! |--------------------|--------------|------------------------------------------------------------|
//! | `WatchSentinels`   | admin server | watches these Sentinels; queries them again if already watched |
//! | `RewatchSentinels` | admin server | restarts the watch                                         |
//! | `QuerySentinels`   | admin server | returns the watched Sentinels and the primaries            |
//! | `PrimariesFound`   | its watch    | stored, unless the watch has been replaced                 |
//!
//! A watch consists of two tasks (`watch`), which end when it is replaced. `requests` sends the requests,
//! `core` evaluates the replies, and `apply` changes the routes.
//!
//! Supervision: started by wiring, lives as long as the process. A Sentinel that fails is tried again every
//! `watch::RETRY_PERIOD`.
//!
//! Bounds: at most [`SENTINELS_MAX`] Sentinels, each with one connection for events and one for queries;
//! a reply has a limit in bytes and time. One query and one switch at a time.

mod apply;
mod core;
mod requests;
mod watch;

use std::rc::Rc;
use std::sync::Arc;

use ::actors::server_state::primary_losses::PrimaryLosses;
use ::actors::topology::{QuerySlots, TopologyActor};
use ::actors::worker::{Settings, Shared};
use actix::prelude::*;
use routing::BackendAddr;
use slog::{Logger, info};

pub use self::core::Primaries;
use self::watch::{Watch, WatchContext};

/// The number of Sentinels that are watched. A product usually has three or five.
pub const SENTINELS_MAX: usize = 64;

/// Sets the Sentinels to watch. An empty list stops the watch.
#[derive(Message)]
#[rtype(result = "()")]
pub struct WatchSentinels {
    /// The first [`SENTINELS_MAX`] different addresses are used.
    pub servers: Vec<BackendAddr>,
}

/// Restarts the watch of the same Sentinels.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RewatchSentinels;

/// Returns the watched Sentinels and the primaries.
#[derive(Message)]
#[rtype(result = "WatchedSentinels")]
pub struct QuerySentinels;

/// The watched Sentinels and the primaries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchedSentinels {
    /// The Sentinels.
    pub servers: Vec<BackendAddr>,
    /// The primaries in the last answer of a majority.
    pub primaries: Primaries,
    /// Whether a slot has a primary that the Sentinels have chosen and that no fill has confirmed.
    pub is_switched: bool,
}

/// A majority of the Sentinels has answered.
#[derive(Message)]
#[rtype(result = "()")]
struct PrimariesFound {
    /// The number of the watch.
    watch: u64,
    primaries: Primaries,
}

/// Follows the Redis Sentinels of the product, and switches to the new primary of a group without
/// waiting for a dashboard.
pub struct SentinelActor {
    settings: Arc<Settings>,
    losses: Arc<PrimaryLosses>,
    topology: Addr<TopologyActor>,
    servers: Vec<BackendAddr>,
    watch: Option<Watch>,
    /// The number of watches so far. It identifies messages from an older watch.
    watches: u64,
    primaries: Primaries,
    log: Logger,
}

impl SentinelActor {
    /// An actor that watches no Sentinel yet.
    #[must_use]
    pub fn new(shared: &Shared, topology: Addr<TopologyActor>, log: Logger) -> Self {
        let servers = Vec::new();
        let primaries = Primaries::new();
        let settings = Arc::clone(&shared.settings);
        let losses = Arc::clone(&shared.primary_losses);
        Self { settings, losses, topology, servers, watch: None, watches: 0, primaries, log }
    }

    /// Replaces the watch and forgets the primaries.
    fn restart(&mut self, ctx: &Context<Self>) {
        self.watches += 1;
        self.watch = None;
        self.primaries.clear();
        let servers: Vec<String> = self.servers.iter().map(ToString::to_string).collect();
        info!(self.log, "sentinels to watch"; "sentinels" => servers.join(" "));
        if self.servers.is_empty() {
            return;
        }
        self.watch = Some(Watch::start(Rc::new(WatchContext {
            actor: ctx.address(),
            number: self.watches,
            servers: self.servers.clone(),
            settings: Arc::clone(&self.settings),
            losses: Arc::clone(&self.losses),
            topology: self.topology.clone(),
            log: self.log.clone(),
        })));
    }
}

impl Actor for SentinelActor {
    type Context = Context<Self>;
}

impl Handler<WatchSentinels> for SentinelActor {
    type Result = ();

    fn handle(&mut self, order: WatchSentinels, ctx: &mut Self::Context) {
        let servers = core::without_duplicates(order.servers, SENTINELS_MAX);
        if servers != self.servers {
            self.servers = servers;
            self.restart(ctx);
        } else if let Some(watch) = &self.watch {
            // The sender may have changed what the Sentinels monitor. The watch only listens for
            // switches, so it would not notice that without a query.
            watch.query();
        }
    }
}

impl Handler<RewatchSentinels> for SentinelActor {
    type Result = ();

    fn handle(&mut self, _: RewatchSentinels, ctx: &mut Self::Context) {
        self.restart(ctx);
    }
}

impl Handler<QuerySentinels> for SentinelActor {
    type Result = ResponseFuture<WatchedSentinels>;

    fn handle(&mut self, _: QuerySentinels, _ctx: &mut Self::Context) -> Self::Result {
        let servers = self.servers.clone();
        let primaries = self.primaries.clone();
        let table = self.topology.send(QuerySlots);
        Box::pin(async move {
            // Without an answer the proxy is stopping.
            let is_switched = table.await.is_ok_and(|table| {
                table.assignments().any(|(_, assignment)| assignment.is_switched)
            });
            WatchedSentinels { servers, primaries, is_switched }
        })
    }
}

impl Handler<PrimariesFound> for SentinelActor {
    type Result = ();

    fn handle(&mut self, found: PrimariesFound, _ctx: &mut Self::Context) {
        if found.watch == self.watches {
            self.primaries = found.primaries;
        }
    }
}
