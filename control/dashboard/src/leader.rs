//! Which dashboard leads, and what a leader and the others run.

pub(crate) mod election;
pub(crate) mod health;
pub(crate) mod isolation;
mod reachability;
pub(crate) mod standby;
pub(crate) mod term;
