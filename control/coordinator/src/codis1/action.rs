//! Actions: the notifications of a dashboard, and the proxies that must answer them.

use serde::Deserialize;
use serde::Deserializer;
use serde::Serialize;
use serde::Serializer;
use serde::de::Error;
use serde_json::Value;

use super::forms::Group;
use super::forms::Proxy;
use super::forms::Slot;
use crate::codec::Stored;
use crate::codec::null_if_empty;
use crate::codec::parse;

/// A range of slots that were changed together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SlotRange {
    /// The first slot; -1 if there is none.
    pub from: i32,
    /// The last slot; -1 if there is none.
    pub to: i32,
    /// The new [`SlotStatus`](super::SlotStatus). Unknown values are accepted, because the slots'
    /// nodes contain the actual status.
    pub status: String,
    /// The group that serves the slots.
    pub group_id: i32,
}

impl Default for SlotRange {
    fn default() -> Self {
        Self { from: -1, to: -1, status: "offline".to_owned(), group_id: -1 }
    }
}

/// A change. The event contains the object as it was at the time of the change; the node of the object
/// contains the current state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ActionEvent {
    /// A slot has changed.
    SlotChanged(Slot),
    /// A slot will migrate soon.
    SlotPreMigrate(Slot),
    /// A slot is migrating.
    SlotMigrate(Slot),
    /// Slots have changed.
    MultiSlotChanged(SlotRange),
    /// A group has changed.
    GroupChanged(Group),
    /// A group was deleted.
    GroupRemove(Group),
}

/// An action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Action {
    /// The change.
    pub event: ActionEvent,
    /// Free text.
    pub desc: String,
    /// The time in seconds.
    pub ts: String,
    /// The proxies that must answer; see [`is_receiver`].
    pub receivers: Vec<String>,
}

/// An action in its stored format.
#[derive(Serialize, Deserialize)]
struct Wire<T> {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    desc: String,
    target: T,
    #[serde(default)]
    ts: String,
    #[serde(default, serialize_with = "null_if_empty")]
    receivers: Vec<String>,
}

impl Serialize for Action {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.event {
            ActionEvent::SlotChanged(slot) => self.wire("slot_changed", slot).serialize(serializer),
            ActionEvent::SlotPreMigrate(slot) => {
                self.wire("slot_premigrate", slot).serialize(serializer)
            }
            ActionEvent::SlotMigrate(slot) => self.wire("slot_migrate", slot).serialize(serializer),
            ActionEvent::MultiSlotChanged(slots) => {
                self.wire("multi_slot_changed", slots).serialize(serializer)
            }
            ActionEvent::GroupChanged(group) => {
                self.wire("group_changed", group).serialize(serializer)
            }
            ActionEvent::GroupRemove(group) => {
                self.wire("group_remove", group).serialize(serializer)
            }
        }
    }
}

impl Action {
    fn wire<'a, T>(&'a self, kind: &str, target: &'a T) -> Wire<&'a T> {
        Wire {
            kind: kind.to_owned(),
            desc: self.desc.clone(),
            target,
            ts: self.ts.clone(),
            receivers: self.receivers.clone(),
        }
    }
}

impl<'de> Deserialize<'de> for Action {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let wire = Wire::<Value>::deserialize(deserializer)?;
        let target = wire.target;
        let event = match wire.kind.as_str() {
            "slot_changed" => Slot::deserialize(target).map(ActionEvent::SlotChanged),
            "slot_premigrate" => Slot::deserialize(target).map(ActionEvent::SlotPreMigrate),
            "slot_migrate" => Slot::deserialize(target).map(ActionEvent::SlotMigrate),
            "multi_slot_changed" => {
                SlotRange::deserialize(target).map(ActionEvent::MultiSlotChanged)
            }
            "group_changed" => Group::deserialize(target).map(ActionEvent::GroupChanged),
            "group_remove" => Group::deserialize(target).map(ActionEvent::GroupRemove),
            kind => return Err(D::Error::custom(format!("unknown type of action `{kind}`"))),
        };
        let event = event.map_err(D::Error::custom)?;
        Ok(Self { event, desc: wire.desc, ts: wire.ts, receivers: wire.receivers })
    }
}

impl Stored for Action {
    const WHAT: &'static str = "an action";
    const IS_PRETTY: bool = false;
}

/// The processes that the receivers name. Very old dashboards write only the id, which names no
/// process.
pub fn named_processes(receivers: &[String]) -> impl Iterator<Item = Proxy> + '_ {
    receivers.iter().filter_map(|receiver| parse::<Proxy>(receiver.as_bytes()).ok())
}

/// Whether a proxy is among these receivers.
///
/// A receiver is a string that contains the JSON of a proxy. It matches the process with the same
/// id, process id and start time. From very old dashboards it is only the proxy id.
#[must_use]
pub fn is_receiver(receivers: &[String], proxy: &Proxy) -> bool {
    receivers.iter().any(|receiver| match parse::<Proxy>(receiver.as_bytes()) {
        Ok(named) => {
            named.id == proxy.id && named.pid == proxy.pid && named.start_at == proxy.start_at
        }
        Err(_) => *receiver == proxy.id,
    })
}
