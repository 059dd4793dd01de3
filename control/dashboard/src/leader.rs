//! Which dashboard leads, and what a leader and the others run.

pub(crate) mod actor;
pub(crate) mod health;
pub(crate) mod isolation;
pub(crate) mod key_lookup;
mod orders;
pub(crate) mod overview;
mod polling;
mod problems;
mod reachability;
mod safety;
pub(crate) mod standby;
pub(crate) mod term;
