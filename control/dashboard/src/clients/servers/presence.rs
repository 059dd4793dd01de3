//! A connection that shows at once when the process of a server ends, because its machine closes it.
//!
//! Bounds: one PING per [`PING_PERIOD`].

use std::time::Duration;

use net::client::within;
use net::{ClientError, RedisClient};
use tokio::time::timeout;

use super::{ANSWER_TIMEOUT, Servers, name};

/// The connection needs PINGs: a machine that has lost its power closes nothing, and a server closes idle
/// connections.
const PING_PERIOD: Duration = Duration::from_secs(1);

/// An open connection to a server, which closes when the process of the server ends.
pub(crate) struct Presence(RedisClient);

impl Servers {
    pub(crate) async fn open_presence(&self, addr: &str) -> Result<Presence, ClientError> {
        within(ANSWER_TIMEOUT, async {
            let mut client = self.connect(addr).await?;
            name(&mut client).await.then_some(Presence(client)).ok_or(ClientError::Closed)
        })
        .await
    }
}

impl Presence {
    /// Returns when the connection is closed, or gets no answer.
    pub(crate) async fn ended(mut self) {
        // No reply is expected, so the read only ends early if the connection is closed. Its
        // timeout is the normal case, and is followed by a PING.
        while timeout(PING_PERIOD, self.0.read_reply()).await.is_err()
            && within(ANSWER_TIMEOUT, self.0.request(&[b"PING"])).await.is_ok()
        {}
    }
}
