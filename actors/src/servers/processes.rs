//! Notices that a host name leads to another server than the one on which a blocked command waits.
//!
//! A server that hangs keeps its connections open. The shared ones time out and resolve the name again, but a
//! blocked command has no time limit. So the command compares the run id of its server with the one that the
//! shared connections reach.
//!
//! Bounds: one request per worker, host name and [`PERIOD`], while a command has waited for that long.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use net::client::info_field;
use routing::BackendAddr;
use tokio::time::{Instant, sleep};

use super::Servers;
use crate::server_state::processes::Reached;

pub(super) const INFO_SERVER: &[u8] = b"*2\r\n$4\r\nINFO\r\n$6\r\nserver\r\n";

const PERIOD: Duration = Duration::from_secs(2);

/// Whether an address has a host name. Other addresses need no check: if an IP address moves to
/// another machine, TCP keepalive ends its connections.
pub(super) fn is_host_name(addr: &BackendAddr) -> bool {
    addr.path().is_none() && addr.host().parse::<IpAddr>().is_err()
}

/// The run id in a reply to [`INFO_SERVER`].
pub(super) fn run_id(reply: &[u8]) -> Option<Box<str>> {
    info_field(&String::from_utf8_lossy(reply), "run_id").map(Box::from)
}

impl Servers {
    /// Waits until the address of a server leads to another process, and closes its idle connections.
    pub(crate) async fn replaced(&self, process: Option<(BackendAddr, Box<str>)>) {
        let Some((addr, own)) = process else { return std::future::pending().await };
        let since = Instant::now();
        loop {
            sleep(PERIOD).await;
            let mut all = self.worker.servers.processes.0.borrow_mut();
            let reached = all.entry(addr.clone()).or_default();
            match &reached.last {
                Some((asked, Some(id))) if *asked > since && *id != own => {
                    return self.worker.servers.idle_conns.close_all(&addr);
                }
                Some((asked, _)) if asked.elapsed() < PERIOD => {}
                // Another command of this worker is asking already. If not, this one begins to ask.
                _ if std::mem::replace(&mut reached.is_asking, true) => {}
                _ => drop(net::spawn(self.clone().ask_run_id(addr.clone()))),
            }
        }
    }

    async fn ask_run_id(self, addr: BackendAddr) {
        let asked = Instant::now();
        let last = Some((asked, run_id(&self.ask(&addr, &Bytes::from_static(INFO_SERVER)).await)));
        self.worker
            .servers
            .processes
            .0
            .borrow_mut()
            .insert(addr, Reached { is_asking: false, last });
    }
}
