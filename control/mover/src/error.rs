//! Errors of requests to the mover, by what the caller can do about them.

use thiserror::Error;

use crate::state_file::StateError;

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
        "{0} is running, and would continue to serve its old assignments: stop that proxy first, or \
         include it in the moves that wait for it"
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
