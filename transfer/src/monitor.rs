//! Watches a server with MONITOR for a moment.
//!
//! Bounds: [`LINES_MAX`] and [`BYTES_MAX`]. So on a busy server, MONITOR runs for milliseconds.

use std::time::Duration;

use command::Args;
use net::client::within;
use net::{ClientError, Connector, RedisClient};
use resp::request::{Framed, RequestFramer, RequestLimits};
use routing::BackendAddr;
use tokio::time::{Instant, timeout_at};

use crate::request::TransferContext;

const LINES_MAX: usize = 5000;
const BYTES_MAX: usize = 4 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// A request that a server has executed.
pub(crate) struct MonitorLine<'a> {
    pub(crate) database: u32,
    /// The address of the client, or `lua`.
    pub(crate) client: &'a str,
    pub(crate) args: Args<'a>,
}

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
    let (deadline, mut bytes) = (Instant::now() + time, 0);
    for _ in 0..LINES_MAX {
        let Ok(Ok(line)) = timeout_at(deadline, conn.read_encoded()).await else { break };
        parse(&line, &mut visit);
        bytes += line.len();
        if bytes > BYTES_MAX {
            break;
        }
    }
}

/// Reads a line such as `+1339518083.107412 [0 lua] "get" "k"`. The quotes are those of inline requests.
pub(crate) fn parse<T>(line: &[u8], visit: impl FnOnce(&MonitorLine<'_>) -> T) -> Option<T> {
    let mut words = line.splitn(4, |byte| *byte == b' ').skip(1);
    let database = std::str::from_utf8(words.next()?.get(1..)?).ok()?.parse().ok()?;
    let client = std::str::from_utf8(words.next()?).ok()?.strip_suffix(']')?;
    let limits = RequestLimits { inline_bytes_max: BYTES_MAX, ..RequestLimits::default() };
    let mut spans = Vec::new();
    let Ok(Framed::Inline { encoded, .. }) =
        RequestFramer::new(limits).next(words.next()?, &mut spans)
    else {
        return None;
    };
    Some(visit(&MonitorLine { database, client, args: Args::new(&encoded, &spans) }))
}
