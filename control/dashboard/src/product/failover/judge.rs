//! Finds the state of each server of a group, from its last answer and from `order.rs`.

pub(super) mod primary;
mod replicas;
