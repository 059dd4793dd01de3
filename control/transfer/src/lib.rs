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
//! `Keys` is [`Remaining::Keys`]: the check has found keys that still have to move.
//!
//! | file              | content                                                          |
//! |-------------------|------------------------------------------------------------------|
//! | `key_transfer.rs` | a transfer and its connections; `request.rs`, `error.rs`         |
//! | `observer.rs`     | what the driver decides and learns while keys move               |
//! | `checks.rs`       | checks of servers and clients, which refuse moves that lose keys |
//! | `copy.rs`         | copies slots: a snapshot, and the changes since                  |
//! | `one_by_one.rs`   | moves keys one by one, with MIGRATE or the commands of Codis     |
//! | `confirm.rs`      | whether the replicas of a target or a source have its changes    |
//! | `fsync.rs`        | whether the disk of a target has its changes                     |
//! | `import.rs`       | copies foreign servers into a product, and follows them          |
//! | `backup.rs`       | saves all keys in files, and loads such files                    |
//! | `placement.rs`    | changes and suggests placement rules                             |
//! | `usage.rs`        | measures what fills the memory of a server                       |
//! | `server.rs`       | a connection to a server, and the questions to one server        |
//! | `shared.rs`       | what several uses need: comparisons, functions, rate limits      |
//!
//! Every operation can be repeated, also after a crash: see [`TransferContext::name`].
//!
//! Bounds: one connection to each server for moving keys. Every request has a time limit.

mod backup;
mod checks;
mod confirm;
mod copy;
mod error;
mod fsync;
mod import;
mod key_transfer;
mod observer;
mod one_by_one;
mod placement;
mod request;
mod server;
mod shared;
#[cfg(feature = "sim")]
pub mod sim;
mod usage;

pub use backup::{
    BestEffort, Existing, KeyFiles, KeyLoad, KeySave, LoadOptions, LoadPlan, Loaded, MANIFEST_NAME,
    Manifest, ProductSize, Remarks, RestoreProof, SaveMethod, ScratchServer, positions,
};
pub use checks::keyspace_events::{has_events_of, missing_events};
pub use checks::memory::{Obstacle, ObstacleKind, TransferNotes, megabytes};
pub use checks::other_clients::OtherClients;
pub use checks::prepare::{Method, check_servers};
pub use checks::stray::{StrayAdvice, StrayDeletion, check_stray_keys, is_clean};
pub use checks::{
    check_batch, check_clients, check_migrate, check_request, check_scripts, one_way_reason,
    reason_to_turn, rollback_refusal,
};
pub use confirm::{AwaitedReplicas, Confirmation, Replicas, Replicated, Side};
pub use copy::SlotCopy;
pub use copy::choice::CLOCK_DIFFERENCE_MAX;
pub use copy::leftovers::Leftovers;
pub use copy::leftovers::owner::{RunIds, SwitchMark};
pub use error::{NamedKeys, TransferError};
pub use fsync::power_failure_warning;
pub use import::{
    ClusterView, Finish, FollowedSource, ImportSource, ImportTargets, KeyImport, Origins,
    SourceNotes,
};
pub use key_transfer::{KeyTransfer, fence};
pub use observer::{ComparedKey, TransferObserver};
pub use one_by_one::blocking::BlockingKeys;
pub use one_by_one::source_user::SourceUser;
pub use placement::{
    FullestSlot, ProxyReports, RuleChange, SlotPrimaries, advise, all_split, is_ready, usage_of,
};
pub use request::{Prepared, Remaining, TransferContext, TransferRequest, Transferred};
pub use server::CredentialsOf;
pub use server::census::{KeyCensus, KeyCount};
pub use server::look::count_keys;
pub use shared::compare::details::registers as hyperloglog_registers;
pub use shared::functions::IMPORT_MARK;
pub use shared::rate_limiter::TransferLimits;
pub use usage::{KeyMeter, Tally};
