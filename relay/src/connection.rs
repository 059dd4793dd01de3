//! One client: finds an endpoint that accepts a connection, and relays between them.
//!
//! Bounds: [`ATTEMPTS_MAX`] endpoints for a client, of which [`TIMEOUTS_MAX`] may be silent.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use samaritan::ServiceConfig;
use slog::warn;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::copy::{Side, relay};
use crate::endpoint_watch::EndpointWatch;
use crate::endpoints::Chosen;
use crate::service::Shared;
use crate::stats::count;

const ATTEMPTS_MAX: usize = 16;
const TIMEOUTS_MAX: usize = 3;

/// Serves a client with the settings that the service had when it arrived.
pub(crate) async fn serve(client: TcpStream, shared: &Shared, config: &ServiceConfig) {
    let stats = &shared.stats;
    let _open_client = stats.clients.open();
    // The state of the attempts is only allocated while they run.
    let Some((server, chosen)) = Box::pin(connect_to_any(shared, config)).await else {
        count(&stats.unserved, 1);
        return;
    };
    let _open_server = stats.servers.open();
    let client = Side::new(client, &stats.clients);
    let server = Side::new(server, &stats.servers);
    let watch = EndpointWatch::new(&chosen.0.stats, shared.limits.server_keepalive);
    let watch = config.health_check.is_some().then_some(watch);
    relay(client, server, &shared.buffer, config.idle_timeout, watch).await;
}

/// Connects to the first endpoint that accepts. Nothing was read from the client yet, so after a
/// failure another endpoint can always be tried.
async fn connect_to_any(shared: &Shared, config: &ServiceConfig) -> Option<(TcpStream, Chosen)> {
    let mut tried = Vec::new();
    let mut timeouts = 0;
    while tried.len() < ATTEMPTS_MAX && timeouts < TIMEOUTS_MAX {
        let chosen =
            shared.endpoints.borrow_mut().choose(config.lb_policy, &tried, Instant::now())?;
        let endpoint = &chosen.0;
        let error =
            match connect(endpoint.addr(), config.connect_timeout, shared.limits.server_keepalive)
                .await
            {
                Ok(server) => {
                    endpoint.note_connected();
                    return Some((server, chosen));
                }
                Err(error) => error,
            };
        count(&shared.stats.connect_failures, 1);
        if error.kind() == io::ErrorKind::TimedOut {
            count(&shared.stats.connect_timeouts, 1);
            timeouts += 1;
        }
        if endpoint.note_failure(Instant::now()) {
            warn!(shared.log, "an endpoint accepts no connection";
                "endpoint" => %endpoint.addr(), "error" => %error);
        }
        tried.push(endpoint.addr());
    }
    None
}

async fn connect(addr: SocketAddr, limit: Duration, keepalive: Duration) -> io::Result<TcpStream> {
    let server = timeout(limit, TcpStream::connect(addr)).await??;
    net::socket::configure(&server, keepalive)?;
    Ok(server)
}
