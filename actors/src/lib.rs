//! The data path: the actors between a client and its backends, and the messages between them.
//!
//! ```text
//! main arbiter:  ListenerActor ── NewClient ──► SupervisorActor (one per worker)
//!                TopologyActor ── slot updates ──► every RouterActor
//! each worker:   SessionActor ── RouteBatch ──► RouterActor ── ForwardBatch ──► BackendConnActor
//!                     ▲                                                               │
//!                     └──────────────────────────── Reply ◄───────────────────────────┘
//! ```
//!
//! Every message on the data path is a batch and stays on its worker's thread. `RouteBatch` and
//! `ForwardBatch` are sent through queues of their own (`local_queue`). A request passes
//! through [`listener`] (its connection), [`session`], [`router`], [`backend_conn`] and [`session`]
//! again. [`supervisor`] starts the actors of a worker, updates its clock and enforces client limits.
//! [`stats`] sends questions of sessions and of the admin server to all workers.
//!
//! Bounds: a session accepts requests only while its window has room (`session::window`), so the sum
//! of all windows bounds the number of messages, and the mailboxes need no limit of their own. Every
//! wait has a deadline, checked by the ticks of [`supervisor`] and [`backend_conn`].

pub mod backend_conn;
mod blocked_clients;
mod busy_servers;
pub mod client_error;
mod conn_mode;
pub mod counter;
#[cfg(feature = "sim")]
pub mod defect;
pub mod error_code;
pub mod expected_primaries;
mod expected_reply;
mod forwarded_commands;
pub mod handed_client;
pub mod hot_keys;
mod idle_clients;
mod idle_conns;
mod io;
pub mod latency;
mod lease;
pub mod listener;
mod local_queue;
mod log_limit;
mod logins;
pub mod migrator;
mod monitors;
pub mod readiness;
pub mod redirects;
pub mod reject_reason;
mod replicas;
mod replication;
pub mod reply;
mod route_batch;
pub mod router;
mod script_monitor;
mod scripts;
pub mod server_info;
mod servers;
pub mod session;
#[cfg(feature = "sim")]
pub mod sim;
mod slot_owners;
pub mod slow_log;
mod spare_lists;
pub mod stats;
mod subscribers;
pub mod supervisor;
pub mod topology;
mod tracking;
pub mod usage;
pub mod users;
mod value_codec;
pub mod worker;
