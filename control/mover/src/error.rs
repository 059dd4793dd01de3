//! Errors of requests to the mover, by what the caller can do about them, and errors of the steps
//! of a batch.

use net::state_file::StateError;
use routing::{BackendAddr, SlotId};
use thiserror::Error;
use tokio::task::JoinError;
use transfer::TransferError;

use crate::control::{ControlError, ProxyControl};
use crate::forms::SlotError;

/// Why a request failed. Nothing has changed, except with [`MoverError::Unsaved`].
#[derive(Debug, Error)]
pub enum MoverError {
    /// The proxy has no directory for the move.
    #[error(
        "slots cannot be moved without a state directory: set `state_dir` and restart the proxy"
    )]
    NoStateDir,
    /// The request is invalid.
    #[error("{text}")]
    Request {
        /// What is wrong.
        text: String,
    },
    /// The servers or the proxies do not meet a condition.
    #[error("{text}")]
    Unfit {
        /// Which condition, and what to do.
        text: String,
    },
    /// Too many moves are queued.
    #[error("{0} moves are queued already: cancel one, or wait")]
    Full(usize),
    /// There is no such move.
    #[error("there is no move `{0}`")]
    Unknown(u64),
    /// The move has ended.
    #[error("move `{0}` has ended")]
    Ended(u64),
    /// The proxy that is to be forgotten is running.
    #[error(
        "{0} is running, and would continue to serve its old assignments: stop that proxy first, \
         or include it in the moves that wait for it"
    )]
    Running(String),
    /// The change has taken effect, but will be lost when the process ends.
    #[error("the change has taken effect, but is not saved for the next start of this proxy: {0}")]
    Unsaved(StateError),
    /// The change of a move could not be saved.
    #[error("the move was not changed, because the change cannot be saved: {0}")]
    Unchanged(StateError),
    /// The slot table may be out of date.
    #[error(
        "this proxy has restarted and is still comparing its slots with other proxies: try again"
    )]
    Rejoining,
    /// Another process cannot take over the moves.
    #[error("a slot migration is running: wait until it has ended, or cancel it")]
    Working,
    /// Too many locks are open.
    #[error("too many locks are open: try again")]
    TooManyLocks,
    /// The journal could not be written or read.
    #[error(transparent)]
    State(#[from] StateError),
}

impl MoverError {
    /// [`MoverError::Unfit`] with the text of `reason`.
    pub(crate) fn unfit(reason: impl std::fmt::Display) -> Self {
        Self::Unfit { text: reason.to_string() }
    }
}

/// Why a question to a proxy has no answer.
#[derive(Debug, Error)]
pub(crate) enum AskError {
    /// The request to the proxy with this name has failed.
    #[error("{name}: {error}")]
    Proxy { name: String, error: ControlError },
    /// A request to this proxy itself has failed.
    #[error(transparent)]
    Own(ControlError),
    /// The task that asked has ended without a result.
    #[error(transparent)]
    Task(#[from] JoinError),
}

impl AskError {
    /// The error of a request, with the name of its proxy.
    pub(crate) fn of(proxy: &dyn ProxyControl, error: ControlError) -> Self {
        Self::Proxy { name: proxy.name().to_owned(), error }
    }
}

/// Why a step of a batch has failed. The operator sees the text as the error of the batch.
#[derive(Debug, Error)]
pub(crate) enum StepError {
    #[error("no such batch")]
    NoBatch,
    #[error("the source was replaced by {0}: cancel this move")]
    SourceReplaced(BackendAddr),
    #[error("slot {0} is locked")]
    Locked(SlotId),
    #[error("slot {0} is part of a move that another proxy runs")]
    MovedByOther(SlotId),
    #[error("slot {slot} is no longer served by {server} alone")]
    SourceChanged { slot: u16, server: BackendAddr },
    /// The slots cannot be copied, for the reason in `refusal`, and scripts forbid the fallback.
    #[error(
        "{refusal}. Clients use scripts, so keys only move one by one with a confirmation: \
         correct the cause. Or, if the scripts declare all keys, cancel this move and request it \
         with `--method migrate`"
    )]
    ScriptsNeedCopy { refusal: String },
    /// The proxies do not pass the checks of a request any more.
    #[error(transparent)]
    NotReady(MoverError),
    #[error(transparent)]
    Slot(#[from] SlotError),
    #[error(transparent)]
    Ask(#[from] AskError),
    #[error(transparent)]
    Transfer(#[from] TransferError),
    #[error(transparent)]
    Journal(#[from] StateError),
}
