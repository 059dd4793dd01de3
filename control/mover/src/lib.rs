//! Migrates slots from server to server while proxies serve them. An operator starts a *move*; it
//! migrates its slots in batches.
//!
//! | file                 | content                                                              |
//! |----------------------|----------------------------------------------------------------------|
//! | `actor.rs`           | the MoverActor: requests of the admin server                         |
//! | `options.rs`         | the request for a move                                               |
//! | `accept.rs`          | checks a request and saves the move                                  |
//! | `moves.rs`           | the state of all moves                                               |
//! | `record.rs`          | a move as it is saved; `journal.rs` the file of all moves            |
//! | `disk.rs`            | reads and writes the journal, also in the simulation                 |
//! | `engine.rs`          | runs a move: batches in parallel                                     |
//! | `steps.rs`           | the steps of a batch; `forms.rs` the slot forms that they use        |
//! | `copying.rs`         | the steps of a batch whose slots are copied                          |
//! | `direction.rs`       | delays batches whose servers would block each other                  |
//! | `lock.rs`            | the owner of a shared lock; `lease.rs` a participant                 |
//! | `silence.rs`         | detects proxies that hang while slots are locked                     |
//! | `work.rs`            | a batch with its two servers                                         |
//! | `adoption.rs`        | continues the moves of a lost proxy                                  |
//! | `peers.rs`           | the proxies of the last lock, and its sequence                       |
//! | `placement.rs`       | changes and suggests placement rules                                 |
//! | `rejoin.rs`          | updates the slots of a proxy after a restart                         |
//! | `report.rs`          | reports for the admin API                                            |
//! | `control.rs`         | the interface to the admin APIs of proxies                           |
//! | `sim.rs`             | hooks for the simulation                                             |
//!
//! The order of the steps, and why no write is lost, is in [`routing::slot_move`]. Everything runs on one
//! thread. Every wait has a time limit.

mod accept;
mod actor;
mod adoption;
mod control;
mod copying;
mod direction;
mod disk;
mod engine;
mod error;
mod forms;
mod journal;
mod lease;
mod lock;
mod moves;
mod options;
mod peers;
mod placement;
mod recheck;
mod record;
mod rejoin;
mod report;
mod silence;
#[cfg(feature = "sim")]
pub mod sim;
mod steps;
mod work;

pub use accept::WAITING_MAX;
pub use actor::{
    AdoptMoves, AwaitSlots, ControlMove, EndLock, ForgetProxy, HaltMoves, IncludeProxy, MoverActor,
    PrepareLock, QueryMoves, RenewLock, ResumeMoves, StartMove, SuspendMoves,
};
pub use control::{Asked, ControlError, Fleet, MoverState, ProxyControl};
pub use error::MoverError;
pub use journal::FILE as JOURNAL_FILE;
pub use moves::MoverDependencies;
pub use options::PROXIES_MAX;
pub use placement::{ChangeRules, PlanRules, SuggestRules};
pub use record::MoveControl;
