//! What is kept about a client outside of its session: its record, its window of requests, whether it is blocked, and the form in which
//! it continues in another process. The session, the supervisor and the subscribers all use these types.

pub(crate) mod blocked_clients;
pub mod handed_client;
pub(crate) mod memory_rank;
pub(crate) mod monitors;
pub(crate) mod record;
pub(crate) mod replicas;
pub(crate) mod topic;
pub(crate) mod topic_totals;
pub mod window;
