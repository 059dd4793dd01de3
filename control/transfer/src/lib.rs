//! Moves the keys of slots from one server to another, and checks the result. Imports and backups use the same parts.
//!
//! This crate only talks to servers. Its driver decides which slots move and informs the proxies: the mover of a proxy, or
//! a dashboard. A [`KeyTransfer`] chooses the method. [`SlotCopy`] copies slots; otherwise keys move one by one:
//!
//! ```text
//! driver: prepare() ─► slots are locked, then migrate on all proxies ─► move_keys() ─► check_source()
//!                                                                           ▲ Keys ────────┘
//! ```
//!
//! | file                 | content                                                              |
//! |----------------------|----------------------------------------------------------------------|
//! | `key_transfer.rs`    | a transfer and its connections; `request.rs`, `error.rs`             |
//! | `copy.rs`            | copies slots: a snapshot, and the changes since                      |
//! | `import.rs`          | copies foreign servers into a product, and follows them              |
//! | `backup.rs`          | saves all keys in files, and loads such files                        |
//! | `steps.rs`           | the steps when keys move one by one                                  |
//! | `checks.rs`          | refuses transfers and rollbacks that would lose keys                 |
//! | `other_clients.rs`   | programs that use a source without its proxies; `monitor.rs`         |
//! | `prepare.rs`         | checks the roles of both servers, and finds the method               |
//! | `trial.rs`           | moves a trial key                                                    |
//! | `memory.rs`          | whether the keys fit into the target; evictions                      |
//! | `migrate_command.rs` | checks whether a source supports the needed options of MIGRATE       |
//! | `stray.rs`           | keys on the target that it should not have                           |
//! | `functions.rs`       | copies function libraries to the target                              |
//! | `modules.rs`         | the modules of a server, and its search indexes                      |
//! | `keyspace_events.rs` | whether a target publishes the keyspace events of its source         |
//! | `bulk.rs`            | moves keys with SCAN and MIGRATE; `batch_size.rs`, `rate_limiter.rs` |
//! | `blocking.rs`        | keys that block both servers for long                                |
//! | `census.rs`          | counts the keys of each slot on a server                             |
//! | `usage.rs`           | measures what fills the memory of a server                           |
//! | `confirm.rs`         | whether the replicas of a target or a source have its changes        |
//! | `source_user.rs`     | lets the target refuse late keys of a replaced source                |
//! | `codis.rs`           | moves keys between Codis servers                                     |
//! | `compare.rs`         | compares keys on both servers                                        |
//! | `look.rs`            | searches servers for keys; `scan.rs`                                 |
//! | `placement.rs`       | changes and suggests placement rules                                 |
//! | `observer.rs`        | what the driver decides and learns while keys move                   |
//! | `server.rs`          | a connection to a server; `command_calls.rs`: what it has executed   |
//!
//! Every operation can be repeated, also after a crash: see [`TransferContext::name`].
//!
//! Bounds: one connection to each server for moving keys. Every request has a time limit.

mod backup;
mod batch_size;
mod blocking;
mod bulk;
mod census;
mod checks;
mod codis;
mod command_calls;
mod compare;
mod confirm;
mod copy;
mod error;
mod functions;
mod import;
mod key_transfer;
mod keyspace_events;
mod look;
mod memory;
mod migrate_command;
mod modules;
mod monitor;
mod observer;
mod other_clients;
mod placement;
mod prepare;
mod rate_limiter;
mod request;
mod scan;
mod server;
#[cfg(feature = "sim")]
pub mod sim;
mod source_user;
mod steps;
mod stray;
mod trial;
mod usage;

pub use backup::{
    BestEffort, Existing, KeyFiles, KeyLoad, KeySave, LoadOptions, LoadPlan, Loaded, MANIFEST_NAME,
    Manifest, ProductSize, Remarks, RestoreProof, SaveMethod, ScratchServer, positions,
};
pub use blocking::BlockingKeys;
pub use census::{KeyCensus, KeyCount};
pub use checks::{
    check_batch, check_clients, check_migrate, check_request, check_scripts, one_way_reason,
    reason_to_turn, rollback_refusal,
};
pub use compare::details::registers as hyperloglog_registers;
pub use confirm::{AwaitedReplicas, Confirmation, Replicas, Replicated, Side};
pub use copy::SlotCopy;
pub use copy::choice::CLOCK_DIFFERENCE_MAX;
pub use copy::leftovers::Leftovers;
pub use copy::leftovers::owner::{RunIds, SwitchMark};
pub use error::{NamedKeys, TransferError};
pub use functions::IMPORT_MARK;
pub use import::{
    ClusterView, Finish, FollowedSource, ImportSource, ImportTargets, KeyImport, Origins,
    SourceNotes,
};
pub use key_transfer::{KeyTransfer, fence};
pub use keyspace_events::{has_events_of, missing_events};
pub use look::count_keys;
pub use memory::{Obstacle, ObstacleKind, TransferNotes, megabytes};
pub use observer::{ComparedKey, TransferObserver};
pub use other_clients::OtherClients;
pub use placement::{
    FullestSlot, ProxyReports, RuleChange, SlotPrimaries, advise, all_split, is_ready, usage_of,
};
pub use prepare::{Method, check_servers};
pub use rate_limiter::TransferLimits;
pub use request::{Prepared, Remaining, TransferContext, TransferRequest, Transferred};
pub use server::CredentialsOf;
pub use source_user::SourceUser;
pub use stray::{StrayAdvice, StrayDeletion, check_stray_keys, is_clean};
pub use usage::{KeyMeter, Tally};
