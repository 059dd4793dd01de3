//! Which dashboard leads, and what a leader and the others run.

pub(crate) mod actor;
pub(crate) mod health;
pub(crate) mod isolation;
mod orders;
pub(crate) mod overview;
mod polling;
mod problems;
mod reachability;
pub(crate) mod standby;
pub(crate) mod term;
