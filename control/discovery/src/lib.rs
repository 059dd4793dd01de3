//! Where the slot table comes from when no operator fills it: coordinators, Redis Sentinels and Redis Clusters. Also
//! where services come from.
//!
//! | module         | what it does                                                                |
//! |----------------|-----------------------------------------------------------------------------|
//! | [`codis1_membership`] | registers the proxy in a coordinator and takes the slots from there         |
//! | [`jodis`]      | registers the proxy in a coordinator for Jodis clients                      |
//! | [`lease`]      | the lease of a proxy whose dashboards replace dead primaries                |
//! | [`sentinel`]   | follows Redis Sentinels and switches to new primaries                       |
//! | [`cluster`]    | takes the slots from the nodes of a Redis Cluster                           |
//! | [`samaritan_services`]   | receives the services of a process from a management server of Samaritan    |
//! | [`coordination`] | the status report that the admin server reads, common to the first two    |
//!
//! The `TopologyActor` (crate `actors`) receives the slot updates. Nothing here is on the data path.

pub mod cluster;
pub mod codis1_membership;
pub mod coordination;
pub mod jodis;
#[cfg(feature = "lease")]
pub mod lease;
mod retry_delay;
pub mod samaritan_services;
pub mod sentinel;
#[cfg(feature = "sim")]
pub mod sim;
