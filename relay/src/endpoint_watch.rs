//! Ends the connections to an endpoint whose machine is lost.
//!
//! Such a machine closes no connection, and TCP gives up only after many minutes. Short limits for
//! all connections would also end those of a server that is just busy, and reads nothing for a
//! while. So the limits only apply while the health check finds the endpoint unhealthy.

use std::io;
use std::time::Duration;

use tokio::net::TcpStream;

use crate::stats::EndpointStats;

/// The keepalive time of a connection to an unhealthy endpoint.
const SHORT_KEEPALIVE: Duration = Duration::from_secs(5);

/// How long the machine of an unhealthy endpoint may acknowledge nothing.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Adapts the limits of one connection to the health of its endpoint.
pub(crate) struct EndpointWatch<'e> {
    endpoint: &'e EndpointStats,
    usual_keepalive: Duration,
    has_short_limits: bool,
}

impl<'e> EndpointWatch<'e> {
    pub(crate) fn new(endpoint: &'e EndpointStats, usual_keepalive: Duration) -> Self {
        Self { endpoint, usual_keepalive, has_short_limits: false }
    }

    /// Gives the socket the limits for the current health, and returns whether the endpoint is
    /// unhealthy.
    pub(crate) fn check(&mut self, server: &TcpStream) -> bool {
        let is_unhealthy = self.endpoint.is_healthy() == Some(false);
        if is_unhealthy != self.has_short_limits {
            self.has_short_limits = is_unhealthy;
            // This only fails for a connection that has already ended.
            let _ = if is_unhealthy {
                set_limits(server, SHORT_KEEPALIVE, Some(SILENCE_MAX))
            } else {
                set_limits(server, self.usual_keepalive, None)
            };
        }
        is_unhealthy
    }
}

/// Only Linux can limit the time for which sent bytes stay unacknowledged.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only for Linux"))]
fn set_limits(
    server: &TcpStream,
    keepalive: Duration,
    silence_max: Option<Duration>,
) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(server).set_tcp_user_timeout(silence_max)?;
    net::socket::configure(server, keepalive)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_short_limits_only_apply_while_the_endpoint_is_unhealthy() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = EndpointStats::new(listener.local_addr().unwrap());
        let server = TcpStream::connect(endpoint.addr).await.unwrap();
        let usual = Duration::from_secs(75);
        let mut watch = EndpointWatch::new(&endpoint, usual);
        for (is_healthy, keepalive, silence_max) in
            [(false, SHORT_KEEPALIVE, Some(SILENCE_MAX)), (true, usual, None)]
        {
            endpoint.set_healthy(Some(is_healthy));
            assert_eq!(watch.check(&server), !is_healthy);
            let socket = socket2::SockRef::from(&server);
            assert_eq!(socket.tcp_keepalive_time().unwrap(), keepalive);
            assert_eq!(socket.tcp_user_timeout().unwrap(), silence_max);
        }
    }
}
