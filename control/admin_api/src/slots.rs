//! Slots in JSON: in the admin protocol, in the file of `--fillslots` and in the saved state.
//!
//! ```json
//! [{"id": 0, "backend_addr": "10.0.0.1:6379", "backend_addr_group_id": 1,
//!   "replica_groups": [["10.0.1.1:6379"]]},
//!  {"id": 1}]
//! ```
//!
//! Only `id` is required. A slot without `backend_addr` is offline. `parse.rs` reads such lists; this
//! file converts them to and from the slot table. One invalid slot makes the whole list invalid: a
//! table that is only partly updated would send keys to servers that do not have them.

use routing::{BackendAddr, KeySpace, RoutingError, SlotAssignment, SlotId, SlotSource, SlotTable};
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use parse::{ParseError, parse_file, parse_request};
pub use saved::{SAVED_FORMAT, is_saved_file, saved_format, saved_rules};

mod parse;
mod saved;

/// One slot. Fields with their default value are omitted when it is written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SlotForm {
    /// The number of the slot.
    pub id: u16,
    /// Whether requests to the slot wait.
    #[serde(default, skip_serializing_if = "is_default")]
    pub locked: bool,
    /// The primary, `host:port`; empty: the slot is offline.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backend_addr: String,
    /// The group of that primary; a label.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backend_addr_group_id: i64,
    /// The primary from which keys migrate; empty: the slot does not migrate.
    #[serde(default, skip_serializing_if = "is_default")]
    pub migrate_from: String,
    /// The group of that primary; a label.
    #[serde(default, skip_serializing_if = "is_default")]
    pub migrate_from_group_id: i64,
    /// Which value wins when both servers have a key: the target's if true, else the source's.
    #[serde(default, skip_serializing_if = "is_default")]
    pub migrate_keeps_target: bool,
    /// Whether the source logs in to the target as its own ACL user.
    #[serde(default, skip_serializing_if = "is_default")]
    pub migrate_source_user: bool,
    /// Whether requests move their keys even if the target evicts others for them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub migrate_allows_eviction: bool,
    /// Whether to refuse a migration that would close a cycle of servers. Only in requests.
    #[serde(default, skip_deserializing, skip_serializing_if = "is_default")]
    pub refuse_cycle: bool,
    /// How keys migrate: 0 sync, 1 semi-async. Ignored unless the slot migrates.
    #[serde(default, skip_serializing_if = "is_default")]
    pub forward_method: u8,
    /// The replicas as `host:port`, nearest group first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub replica_groups: Vec<Vec<String>>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A slot that cannot be assigned.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SlotError {
    /// The slot or an address is invalid.
    #[error("slot {slot}: {error}")]
    Invalid {
        /// The slot.
        slot: u16,
        /// The reason.
        error: RoutingError,
    },
    /// The group id is out of range.
    #[error("slot {slot}: `{id}` is not a group id")]
    Group {
        /// The slot.
        slot: u16,
        /// The id.
        id: i64,
    },
    /// The slot has a source but no target, or both are the same server.
    #[error("slot {slot}: `migrate_from` needs a different `backend_addr`")]
    Migration {
        /// The slot.
        slot: u16,
    },
}

impl SlotForm {
    /// The JSON form of an entry of the slot table.
    #[must_use]
    pub fn new(slot: SlotId, assignment: &SlotAssignment) -> Self {
        let text = |addr: Option<&BackendAddr>| addr.map(ToString::to_string).unwrap_or_default();
        let texts = |addrs: &Vec<BackendAddr>| addrs.iter().map(ToString::to_string).collect();
        let source = assignment.source.as_ref();
        Self {
            id: slot.number(),
            locked: assignment.is_locked,
            backend_addr: text(assignment.primary.as_ref()),
            backend_addr_group_id: assignment
                .primary
                .as_ref()
                .map_or(0, |_| assignment.group.into()),
            migrate_from: text(source.map(|source| &source.addr)),
            migrate_from_group_id: source.map_or(0, |source| source.group.into()),
            migrate_keeps_target: source.is_some_and(|source| source.keeps_target),
            migrate_source_user: source.is_some_and(|source| source.has_user),
            migrate_allows_eviction: source.is_some_and(|source| source.allows_eviction),
            refuse_cycle: false,
            forward_method: assignment.forward_method,
            replica_groups: assignment.replica_groups.iter().map(texts).collect(),
        }
    }

    /// The entry of the slot table.
    ///
    /// # Errors
    /// The slot is invalid.
    pub fn assignment(&self, key_space: KeySpace) -> Result<(SlotId, SlotAssignment), SlotError> {
        let number = self.id;
        let invalid = |error| SlotError::Invalid { slot: number, error };
        let last = key_space.last_slot();
        let no_slot = || invalid(RoutingError::SlotNumber { number: number.into(), last });
        let slot = key_space.slot(number).ok_or_else(no_slot)?;
        let addr = |text: &String| text.parse::<BackendAddr>().map_err(invalid);
        let optional_addr = |text: &String| match text.as_str() {
            "" => Ok(None),
            _ => addr(text).map(Some),
        };
        let group = |id: i64| u32::try_from(id).map_err(|_| SlotError::Group { slot: number, id });
        let primary = optional_addr(&self.backend_addr)?;
        let primary_group = group(self.backend_addr_group_id)?;
        let source = optional_addr(&self.migrate_from)?;
        if source.is_some() && (primary.is_none() || source == primary) {
            return Err(SlotError::Migration { slot: number });
        }
        let source_group = group(self.migrate_from_group_id)?;
        let keeps_target = self.migrate_keeps_target;
        let has_user = self.migrate_source_user;
        let allows_eviction = self.migrate_allows_eviction;
        let source = source.map(|addr| SlotSource {
            addr,
            group: source_group,
            keeps_target,
            has_user,
            allows_eviction,
        });
        let replicas = self.replica_groups.iter().map(|group| group.iter().map(addr).collect());
        let assignment = SlotAssignment {
            group: if primary.is_some() { primary_group } else { 0 },
            primary,
            source,
            replica_groups: replicas.collect::<Result<_, _>>()?,
            is_locked: self.locked,
            forward_method: self.forward_method,
            // This flag and the next one have no field in the JSON form.
            is_switched: false,
            has_lease: false,
        };
        Ok((slot, assignment))
    }
}

/// The entries of the slot table for a list of slots.
///
/// # Errors
/// The first invalid slot.
pub fn assignments(
    slots: &[SlotForm],
    key_space: KeySpace,
) -> Result<Vec<(SlotId, SlotAssignment)>, SlotError> {
    slots.iter().map(|slot| slot.assignment(key_space)).collect()
}

/// All slots of a table. `is_primary_only` omits replicas, for proxies that do not use them.
#[must_use]
pub fn table_forms(table: &SlotTable, is_primary_only: bool) -> Vec<SlotForm> {
    let form = |(slot, assignment)| {
        let mut form = SlotForm::new(slot, assignment);
        if is_primary_only {
            form.replica_groups.clear();
        }
        form
    };
    table.assignments().map(form).collect()
}

#[cfg(test)]
mod tests;
