//! Finds the problems of groups, slots and ports, for `status`, the page and the metrics.

mod groups;
pub(super) mod open_ports;
pub(super) mod product;
