//! Finds the state of each server of a group, from its last answer and the proofs of `order.rs`.

pub(super) mod coverages;
pub(super) mod primary;
mod replicas;
mod restart;
