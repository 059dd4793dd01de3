//! How requests enter a session.

pub(super) mod compression;
pub(super) mod evalsha;
pub(crate) mod forwarded_commands;
pub(super) mod forwarding;
pub(super) mod holding;
pub(super) mod named_backend;
pub(super) mod permissions;
pub(super) mod planning;
pub(super) mod queueing;
pub(super) mod requests;
