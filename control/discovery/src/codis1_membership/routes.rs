//! Computes the assignment of a slot from its nodes, or finds the fault in them.
//!
//! ```text
//! slot: offline                      ─► no group serves it
//!       online       + its group     ─► the group's primary
//!       pre_migrate  + its group     ─► the same, locked: requests wait
//!       migrate      + both groups   ─► the primary of its group, and that of `from` as the source
//! ```
//!
//! A group is usable if it has exactly one primary. While a dashboard promotes a server, the group has
//! none for a moment. So a fault never changes a route; the nodes are read again.
//!
//! Pure.

use std::fmt;

use coordinator::codis1::{Server, ServerType, Slot, SlotStatus};
use routing::{BackendAddr, SlotAssignment, SlotSource};

/// A fault in the nodes of a slot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// The slot has no node.
    NoSlot,
    /// The slot's node contains another slot.
    OtherSlot(i32),
    /// The slot's node or a node of its group cannot be decoded.
    Unreadable(String),
    /// The slot is online but has no group.
    Unassigned,
    /// The slot migrates, but not from another group.
    NoSource,
    /// The group has no node.
    NoGroup(i32),
    /// The group has no primary.
    NoPrimary(i32),
    /// The group has more than one primary.
    TwoPrimaries(i32),
    /// The address of the primary is invalid.
    BadAddr(i32, String),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_cause(f)?;
        // `{:#}` omits the consequences.
        if f.alternate() {
            return Ok(());
        }
        f.write_str("; no route is changed, and actions about these slots get no answer")
    }
}

impl Fault {
    /// Writes the fault without its consequences.
    fn write_cause(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSlot => f.write_str("no node: was the product initialised?"),
            Self::OtherSlot(id) => {
                write!(f, "the node holds slot {id}: it must contain the slot in its name")
            }
            Self::Unreadable(cause) => f.write_str(cause),
            Self::Unassigned => f.write_str("no group serves it: assign one"),
            Self::NoSource => f.write_str("migrating from no other group"),
            Self::NoGroup(group) => write!(f, "group {group} does not exist"),
            Self::NoPrimary(group) => write!(f, "group {group} has no primary: promote a server"),
            Self::TwoPrimaries(group) => {
                write!(f, "group {group} has more than one primary: set all but one offline")
            }
            Self::BadAddr(group, addr) => {
                write!(f, "group {group} has a primary at `{addr}`, which is not host:port")
            }
        }
    }
}

/// The groups of a slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Groups {
    /// The group that serves the slot.
    pub(super) target: Option<i32>,
    /// The group that the slot migrates from.
    pub(super) source: Option<i32>,
}

impl Groups {
    /// The groups in a slot's node.
    pub(super) fn of(slot: &Slot) -> Self {
        // A negative number stands for no group.
        let exists = |group: i32| (group >= 0).then_some(group);
        match slot.state.status {
            SlotStatus::Offline => Self::default(),
            SlotStatus::Online | SlotStatus::PreMigrate => {
                Self { target: exists(slot.group_id), source: None }
            }
            SlotStatus::Migrate => Self {
                target: exists(slot.group_id),
                source: exists(slot.state.migrate_status.from),
            },
        }
    }

    /// Whether a group is the target or the source.
    pub(super) fn have(self, group: i32) -> bool {
        self.target == Some(group) || self.source == Some(group)
    }

    /// The target and the source, as far as they exist.
    pub(super) fn iter(self) -> impl Iterator<Item = i32> {
        self.target.into_iter().chain(self.source)
    }
}

/// The assignment in a slot's node. `primary_of` returns the primary of a group.
pub(super) fn assignment_of(
    slot: &Slot,
    primary_of: impl Fn(i32) -> Result<BackendAddr, Fault>,
) -> Result<SlotAssignment, Fault> {
    let status = slot.state.status;
    if status == SlotStatus::Offline {
        return Ok(SlotAssignment::default());
    }
    let groups = Groups::of(slot);
    let target = groups.target.ok_or(Fault::Unassigned)?;
    let mut assignment = SlotAssignment::primary_only(primary_of(target)?, number(target));
    if status == SlotStatus::Migrate {
        let from = groups.source.filter(|from| *from != target).ok_or(Fault::NoSource)?;
        let addr = primary_of(from)?;
        assignment.source = Some(SlotSource {
            addr,
            group: number(from),
            keeps_target: false,
            has_user: false,
            allows_eviction: false,
        });
    }
    assignment.is_locked = status == SlotStatus::PreMigrate;
    Ok(assignment)
}

/// The primary of a group with these servers; `None` if the group has no node.
pub(super) fn primary_of(group: i32, servers: Option<&[Server]>) -> Result<BackendAddr, Fault> {
    let servers = servers.ok_or(Fault::NoGroup(group))?;
    let mut primaries = servers.iter().filter(|server| server.kind == ServerType::Primary);
    let primary = primaries.next().ok_or(Fault::NoPrimary(group))?;
    if primaries.next().is_some() {
        return Err(Fault::TwoPrimaries(group));
    }
    let bad = || Fault::BadAddr(group, primary.addr.clone());
    // Codis' servers split addresses at the first colon, so they cannot use IPv6 addresses.
    let is_plain = primary.addr.matches(':').count() == 1;
    if !is_plain {
        return Err(bad());
    }
    primary.addr.parse().map_err(|_| bad())
}

/// The number of a valid group, which is never negative.
fn number(group: i32) -> u32 {
    u32::try_from(group).unwrap_or(0)
}

#[cfg(test)]
mod tests;
