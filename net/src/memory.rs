//! Connections in memory, for the simulation (`integration/sim/`). This module exists only with the feature
//! `sim`, which no release of the proxy has.
//!
//! A simulation runs many proxies on one thread. It sets the [`MemoryConnector`] of that thread, which then
//! opens every connection to a server.

use std::cell::RefCell;

use routing::BackendAddr;
use tokio::io::DuplexStream;
use tokio::sync::oneshot;

/// An attempt to connect. The connection is refused when the sender is dropped.
pub type PendingConnection = oneshot::Receiver<DuplexStream>;

/// Opens connections to servers.
pub type MemoryConnector = Box<dyn Fn(&BackendAddr) -> PendingConnection>;

thread_local! {
    static CONNECTOR: RefCell<Option<MemoryConnector>> = const { RefCell::new(None) };
}

/// Sets the connector of this thread; `None` restores TCP.
pub fn set_connector(connector: Option<MemoryConnector>) {
    CONNECTOR.with(|current| current.replace(connector));
}

/// Whether this thread runs a simulation. Other threads must not take part in it.
#[must_use]
pub fn is_simulated() -> bool {
    CONNECTOR.with(|connector| connector.borrow().is_some())
}

pub(crate) fn connect(addr: &BackendAddr) -> Option<PendingConnection> {
    CONNECTOR.with(|connector| connector.borrow().as_ref().map(|connect| connect(addr)))
}
