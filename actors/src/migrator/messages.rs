//! The messages between the router and the migrator.

use std::sync::Arc;

use actix::prelude::*;
use bytes::Bytes;
use routing::SlotId;

use super::migration::Migration;
use crate::backend_conn::fence::FenceToken;
use crate::backend_conn::{ConnMode, ForwardBatch, ForwardRequest};
use crate::message::reply::ReplyTo;

/// Requests of one session whose slots migrate.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct MoveKeys {
    pub(crate) reply_to: ReplyTo,
    pub(crate) mode: ConnMode,
    pub(crate) data: Bytes,
    pub(crate) parts: Bytes,
    pub(crate) requests: Vec<MoveRequest>,
}

/// One request of [`MoveKeys`].
#[derive(Debug)]
pub(crate) struct MoveRequest {
    pub(crate) request: ForwardRequest,
    pub(crate) migration: Arc<Migration>,
}

/// Requests a [`SlotsDrained`] as soon as the migrator has no request of some slots.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct DrainSlots {
    /// The round.
    pub(crate) epoch: u64,
    pub(crate) slots: Arc<[SlotId]>,
    /// Returned with the [`SlotsDrained`].
    pub(crate) token: FenceToken,
}

/// Forwards requests to the source or the target of a migration.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ForwardFor {
    pub(crate) migration: Arc<Migration>,
    pub(crate) side: Side,
    pub(crate) mode: ConnMode,
    pub(crate) batch: ForwardBatch,
}

/// One side of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Source,
    Target,
}

/// The migrator has no request of a round's slots.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SlotsDrained {
    /// The round.
    pub(crate) epoch: u64,
    /// The token of the [`DrainSlots`].
    pub(crate) token: FenceToken,
}
