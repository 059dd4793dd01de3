//! The data path: the actors between a client and its backends, and the messages between them.
//!
//! ```text
//! first worker:  ListenerActor ── NewClient ──► SupervisorActor (one per worker)
//! main arbiter:  TopologyActor ── slot updates ──► every RouterActor
//! each worker:   SessionActor ── RouteBatch ──► RouterActor ── ForwardBatch ──► BackendConnActor
//!                     ▲                                                               │
//!                     └──────────────────────────── Reply ◄───────────────────────────┘
//! ```
//!
//! Every message on the data path is a batch and stays on its worker's thread. `RouteBatch` and
//! `ForwardBatch` are sent through queues of their own (`local_queue`). A request passes
//! through [`listener`] (its connection), [`session`], [`router`], [`backend_conn`] and [`session`]
//! again. [`supervisor`] starts the actors of a worker, updates its clock and enforces client limits.
//!
//! The table lists every module once, from the top to the bottom. A module may use those that follow
//! it: later in its row, or in a later row.
//!
//! | layer         | modules                                                             |
//! |---------------|---------------------------------------------------------------------|
//! | clients       | [`listener`], [`supervisor`], [`session`]                           |
//! | what they use | [`queries`], [`auth`], `replication`, `subscribers`, [`servers`]    |
//! | routing       | [`topology`], [`router`], [`migrator`], [`backend_conn`]            |
//! | shared state  | [`worker`]                                                          |
//! | its parts     | [`client`], [`redirects`], [`server_state`], `tracking`, `scripts`  |
//! | smaller parts | [`audit`], [`users`], [`hot_keys`], `value_codec`                   |
//! | basics        | [`message`], `io`, [`stats`], `defect`, `sim`                       |
//!
//! These uses point upwards nevertheless, and `tidy` refuses any other:
//!
//! * `session` uses `supervisor`: a session tells its supervisor that it has ended or is idle.
//! * `queries` uses `supervisor`: sessions ask the supervisors of all workers.
//! * `router` uses `servers`: a redirected request needs further requests, which the router routes.
//! * `client` uses `auth`: the record of a client holds its login, which refers to the record.
//! * `sim` uses `supervisor`: it passes on the clients of a simulation, as the listener does.
//! * `sim` uses `worker`: it counts these clients.
//!
//! Bounds: a session accepts requests only while its window has room (`client::window`), so the sum of all
//! windows bounds the number of messages, and the mailboxes need no limit of their own. Every wait has a
//! deadline, checked by the ticks of [`supervisor`] and [`backend_conn`].

pub mod audit;
pub mod auth;
pub mod backend_conn;
pub mod client;
#[cfg(feature = "sim")]
pub mod defect;
pub mod hot_keys;
mod io;
pub mod listener;
pub mod message;
pub mod migrator;
pub mod queries;
pub mod redirects;
mod replication;
pub mod router;
mod scripts;
pub mod server_state;
pub mod servers;
pub mod session;
#[cfg(feature = "sim")]
pub mod sim;
pub mod stats;
mod subscribers;
pub mod supervisor;
pub mod topology;
mod tracking;
pub mod users;
mod value_codec;
pub mod worker;
