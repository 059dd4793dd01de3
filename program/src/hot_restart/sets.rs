//! Passes new in-sync sets to the old process, whose held replies may wait for a replica that has left (INVARIANT I-7).
//!
//! The sets have their own socket, which is sent with `Serving`. An old process of an earlier
//! version closes it. It cannot learn a new set, so it has to end when the set changes, and its
//! held replies are lost. So a hot restart with such a version is refused while a replica stalls.
//!
//! Bounds: one message at a time, for [`CONFIRM_TIMEOUT`].

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use actors::worker::Shared;
use routing::durability::DurabilityForm;
use tokio::time::timeout;

use super::link::Link;
use super::old::NotReplaceable;

const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

/// Fails if held replies wait for a stalled replica, and would need a new in-sync set. A hot
/// restart with a version that shares no sets would discard them.
pub(super) async fn check_settled(shared: &Arc<Shared>) -> Result<(), NotReplaceable> {
    let Some(addr) = actors::backend_conn::stalled_replica(shared).await else { return Ok(()) };
    Err(NotReplaceable::StalledReplica { addr: addr.to_string() })
}

/// Starts the side of the new process, and returns the socket for the old one.
pub(super) fn start_sender(shared: Arc<Shared>) -> io::Result<OwnedFd> {
    let (own, other) = UnixStream::pair()?;
    let mut link = Link::from_std(own)?;
    let mut requests = shared.in_sync.connect_predecessor();
    net::spawn(async move {
        loop {
            let confirm = tokio::select! {
                Some(confirm) = requests.recv() => confirm,
                // The old process has ended.
                () = link.ready() => return,
            };
            let exchange = async {
                link.send(&shared.in_sync.form(), b"", &[]).await?;
                link.receive::<()>().await
            };
            let Ok(Ok(Some(_))) = timeout(CONFIRM_TIMEOUT, exchange).await else { return };
            let _ = confirm.send(());
        }
    });
    Ok(other.into())
}

/// The side of the old process. After an error, the new process gets no confirmation and ends this one.
pub(super) async fn receive(socket: OwnedFd, shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut link = Link::from_std(socket.into())?;
    while let Some(received) = link.receive::<DurabilityForm>().await? {
        shared.in_sync.set_from_successor(&received.message)?;
        link.send(&(), b"", &[]).await?;
    }
    Ok(())
}
