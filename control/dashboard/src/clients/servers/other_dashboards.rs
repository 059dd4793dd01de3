//! Finds the dashboards that manage a server, by its list of clients.

use std::time::Duration;

use net::ClientError;
use net::client::within;
use tokio::time::{Instant, sleep};

use super::{ANSWER_TIMEOUT, Servers};

/// A dashboard sends a request every second, so a connection that is idle for longer has lost its machine.
const IDLE_SECONDS_MAX: u64 = 3;

/// The other dashboards of this product watch a server for some seconds after it has left.
const PATIENCE: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_millis(250);

/// The address of a dashboard in a reply to CLIENT LIST. The connection that has asked does not
/// count: it is recognized by its last command, `client`.
#[must_use]
pub fn dashboard_among(clients: &[u8]) -> Option<String> {
    String::from_utf8_lossy(clients).lines().find_map(|line| {
        let field = |name| line.split(' ').find_map(|word| word.strip_prefix(name));
        let is_active = field("name=")? == "keyway-dashboard"
            && field("idle=")?.parse::<u64>().ok()? <= IDLE_SECONDS_MAX
            && !field("cmd=")?.starts_with("client");
        if is_active { field("addr=").map(str::to_owned) } else { None }
    })
}

impl Servers {
    /// The address of a dashboard that keeps watching a server outside of this product. An error means that
    /// the server does not list its clients.
    pub(crate) async fn other_dashboard(&self, addr: &str) -> Result<Option<String>, ClientError> {
        let end = Instant::now() + PATIENCE;
        loop {
            // The other kept connections of this dashboard would look like those of another one. So
            // only the connection that asks stays open.
            self.contact(addr, |contact| contact.idle.truncate(1));
            let list = self.talk(addr, async |client| client.execute(&[b"CLIENT", b"LIST"]).await);
            let list = within(ANSWER_TIMEOUT, list).await?;
            let peer = dashboard_among(list.as_bytes().unwrap_or_default());
            if peer.is_none() || Instant::now() >= end {
                return Ok(peer);
            }
            sleep(PAUSE).await;
        }
    }
}
