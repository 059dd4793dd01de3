//! The servers between which the keys of a slot move, and how.

use config::MigrationMethod;
use routing::{BackendAddr, SlotAssignment};

/// The common properties of slots that migrate together.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "independent properties")]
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
    /// Whether keys move even if the target evicts others for them.
    pub(crate) allows_eviction: bool,
}

impl Migration {
    /// The migration of a slot; `None` if it does not migrate.
    pub(crate) fn of(assignment: &SlotAssignment, method: MigrationMethod) -> Option<Self> {
        let source = assignment.source.as_ref()?;
        let replaces = !source.keeps_target && !assignment.is_switched;
        let target = assignment.primary.clone()?;
        let is_semi_async = match method {
            // In Codis, forward method 0 is sync, and 1 is semi-async.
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
            allows_eviction: source.allows_eviction,
        })
    }
}
