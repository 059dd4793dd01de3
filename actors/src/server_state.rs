//! What the workers know about servers: which one has a slot, which process to expect, which one is busy, and the idle connections.
//!
//! The layers above read and update this state. `servers` sends the requests of the proxy itself.

pub(crate) mod bulk_conns;
pub(crate) mod busy_servers;
pub mod connection_name;
pub mod expected_primaries;
pub(crate) mod gates;
pub(crate) mod handshakes;
pub(crate) mod idle_conns;
pub mod in_sync;
pub mod primary_losses;
pub mod probes;
pub(crate) mod processes;
pub(crate) mod script_observers;
pub(crate) mod slot_owners;
pub(crate) mod turns;
pub(crate) mod unit_support;
