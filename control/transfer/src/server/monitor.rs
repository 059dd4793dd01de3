//! Watches a server with MONITOR for a moment.
//!
//! Bounds: [`LINES_MAX`] and [`BYTES_MAX`]. So on a busy server, MONITOR runs for milliseconds.

use std::time::Duration;

use command::monitor::{MonitorLine, parse};
use net::client::within;
use net::{ClientError, Connector, RedisClient};
use routing::BackendAddr;
use tokio::time::{Instant, timeout_at};

use crate::request::TransferContext;

const LINES_MAX: usize = 5000;
const BYTES_MAX: usize = 4 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens a connection that receives the lines.
pub(crate) async fn begin(
    server: &BackendAddr,
    context: &TransferContext,
) -> Result<RedisClient, ClientError> {
    let credentials = (context.credentials_of)(server);
    within(CONNECT_TIMEOUT, async {
        let mut conn =
            Connector::new(server).with_credentials(&credentials).connect(BYTES_MAX).await?;
        conn.execute(&[b"MONITOR"]).await.map(|_| conn)
    })
    .await
}

/// Reads lines for at most this time.
pub(crate) async fn read(
    mut conn: RedisClient,
    time: Duration,
    mut visit: impl FnMut(&MonitorLine<'_>),
) {
    let deadline = Instant::now() + time;
    let mut bytes = 0;
    for _ in 0..LINES_MAX {
        let Ok(Ok(line)) = timeout_at(deadline, conn.read_encoded()).await else { break };
        parse(&line, &mut visit);
        bytes += line.len();
        if bytes > BYTES_MAX {
            break;
        }
    }
}
