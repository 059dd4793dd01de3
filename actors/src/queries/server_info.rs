//! Asks the primaries for their INFO, so that INFO of the proxy can report sums over them.
//!
//! | message           | from         | effect                                                      |
//! |-------------------|--------------|-------------------------------------------------------------|
//! | `QueryServerInfo` | SessionActor | returns the INFO of all primaries, and rates of the proxy   |
//!
//! Supervision: started by wiring, runs until the process ends.
//!
//! Bounds: one round of questions at a time (`server_info/servers.rs`). At most one query waits per INFO
//! request, which has room in the window of its session.

mod rates;
mod servers;

use std::sync::Arc;

use actix::prelude::*;
use tokio::sync::oneshot;

use crate::topology::TopologyActor;
use crate::worker::Shared;
pub(crate) use rates::Rates;
use rates::{SAMPLE_PERIOD, Sample};
use servers::Servers;
pub(crate) use servers::{ServerInfo, ServersReport};

/// Returns what the primaries report about themselves, and rates of the proxy.
#[derive(Message)]
#[rtype(result = "ServersAnswer")]
pub(crate) struct QueryServerInfo;

/// The answer to [`QueryServerInfo`].
#[derive(Clone, Debug, Default)]
pub(crate) struct ServersAnswer {
    /// The INFO of the primaries. All queries of one round share it.
    pub(crate) servers: Arc<ServersReport>,
    pub(crate) rates: Rates,
}

/// Asks the primaries for their INFO, in one round for all queries that wait.
pub struct ServerInfoActor {
    shared: Arc<Shared>,
    /// The connections to the primaries; `None` while a round uses them.
    servers: Option<Servers>,
    /// Queries for the next round.
    waiting: Vec<oneshot::Sender<ServersAnswer>>,
    last_sample: Sample,
    rates: Rates,
}

impl ServerInfoActor {
    /// Asks the primaries of this topology.
    #[must_use]
    pub fn new(shared: Arc<Shared>, topology: Addr<TopologyActor>) -> Self {
        let servers = Servers::new(Arc::clone(&shared.settings), topology);
        let last_sample = Sample::now(&shared);
        let rates = Rates::default();
        Self { shared, servers: Some(servers), waiting: Vec::new(), last_sample, rates }
    }

    /// Starts a round if none is in progress and a query waits.
    fn ask_servers(&mut self, ctx: &mut Context<Self>) {
        if self.waiting.is_empty() {
            return;
        }
        let Some(servers) = self.servers.take() else {
            return;
        };
        let waiting = std::mem::take(&mut self.waiting);
        ctx.spawn(servers.ask().into_actor(self).map(move |(servers, report), me, ctx| {
            let answer = ServersAnswer { servers: Arc::new(report), rates: me.rates };
            for query in waiting {
                // The session may have closed.
                let _ = query.send(answer.clone());
            }
            me.servers = Some(servers);
            me.ask_servers(ctx);
        }));
    }
}

impl Actor for ServerInfoActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.run_interval(SAMPLE_PERIOD, |me, _| {
            let sample = Sample::now(&me.shared);
            me.rates = sample.rates_since(&me.last_sample);
            me.last_sample = sample;
            if let Some(servers) = &mut me.servers {
                servers.close_unused();
            }
        });
    }
}

impl Handler<QueryServerInfo> for ServerInfoActor {
    type Result = ResponseFuture<ServersAnswer>;

    fn handle(&mut self, _: QueryServerInfo, ctx: &mut Self::Context) -> Self::Result {
        let (answer, answered) = oneshot::channel();
        self.waiting.push(answer);
        self.ask_servers(ctx);
        Box::pin(async move { answered.await.unwrap_or_default() })
    }
}
