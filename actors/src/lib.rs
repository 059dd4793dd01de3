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

pub mod audit;
pub mod auth;
pub mod backend_conn;
#[cfg(feature = "sim")]
pub mod defect;
pub mod hot_keys;
mod io;
pub mod listener;
pub mod message;
pub mod migrator;
pub mod redirects;
mod replication;
pub mod router;
mod scripts;
pub mod servers;
pub mod session;
#[cfg(feature = "sim")]
pub mod sim;
pub mod stats;
mod subscribers;
pub mod supervisor;
pub mod topology;
mod tracking;
mod value_codec;
pub mod worker;
