//! The messages between the router and the migrator, and the migrations that they are about.

use std::sync::Arc;

use actix::prelude::*;
use bytes::Bytes;
use config::MigrationMethod;
use routing::{BackendAddr, SlotAssignment, SlotId};

use crate::backend_conn::fence::FenceToken;
use crate::backend_conn::{ConnMode, ForwardBatch, ForwardRequest};
use crate::reply::ReplyTo;

/// The common properties of slots that migrate together.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Migration {
    /// The primary that may still have keys.
    pub(crate) source: BackendAddr,
    /// The primary that gets the keys.
    pub(crate) target: BackendAddr,
    /// Whether the source may execute requests itself, if it supports that.
    pub(crate) is_semi_async: bool,
    /// Whether a key of the source replaces the same key of the target. Not if the target had no keys
    /// of these slots at the beginning, and not if a primary was replaced since: the new primary may
    /// have old copies of keys that were released.
    pub(crate) replaces: bool,
    /// Whether the source logs in to the target as its own ACL user.
    pub(crate) has_source_user: bool,
}

impl Migration {
    /// The migration of a slot; `None` if it does not migrate.
    pub(crate) fn of(assignment: &SlotAssignment, method: MigrationMethod) -> Option<Self> {
        let source = assignment.source.as_ref()?;
        let replaces = !source.keeps_target && !assignment.is_switched;
        let target = assignment.primary.clone()?;
        let is_semi_async = match method {
            MigrationMethod::Auto => assignment.forward_method == 1,
            MigrationMethod::SemiAsync => true,
            MigrationMethod::Sync | MigrationMethod::Migrate => false,
        };
        Some(Self {
            source: source.addr.clone(),
            target,
            is_semi_async,
            replaces,
            has_source_user: source.has_user,
        })
    }
}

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
