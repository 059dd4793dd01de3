//! Reads the slots of a Redis Cluster from the replies to CLUSTER SHARDS (Redis 7.0), CLUSTER SLOTS and
//! CLUSTER NODES.
//!
//! During a failover, CLUSTER SHARDS can show two primaries in a group, in any order, or no slots at all.
//! CLUSTER SLOTS always has the right owner of each slot. CLUSTER SHARDS also contains nodes without slots,
//! and data centres.
//!
//! Pure. Invalid entries are skipped: a node without an address does not hide the others.

use std::collections::BTreeMap;

use resp::value::Value;
use routing::{BackendAddr, KeySpace, SlotAssignment, SlotId};

use super::reads::Readers;

/// A primary with its replicas and its ranges of slots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The address of the primary. `None` if it is unknown.
    pub primary: Option<BackendAddr>,
    /// The id of the primary.
    pub id: Option<String>,
    /// The replicas that are online.
    pub replicas: Vec<BackendAddr>,
    /// The first and the last slot of each range.
    pub ranges: Vec<(SlotId, SlotId)>,
    /// The data centres that Valkey nodes report.
    pub zones: BTreeMap<BackendAddr, String>,
}

/// Ranges of slots, each with its first and its last slot.
type Ranges = Vec<(SlotId, SlotId)>;

/// Reads the replies to CLUSTER SHARDS and CLUSTER SLOTS. `asked` is the node that has sent them. `None` if one
/// of them has another form.
#[must_use]
pub fn from_groups(groups: &Value, slots: &Value, asked: &BackendAddr) -> Option<Vec<Group>> {
    let mut owners = owners(slots)?;
    let mut found = Vec::new();
    let are_ports_unique = are_ports_unique(groups.as_array()?, asked);
    for group in groups.as_array()? {
        found.extend(groups_of(group, &mut owners, asked, are_ports_unique)?);
    }
    // `groups_of` has removed the owners that CLUSTER SHARDS lists. If one remains, a new node has
    // got slots between the two replies, and only CLUSTER SLOTS is complete.
    if owners.is_empty() { Some(found) } else { from_slots(slots, asked) }
}

/// Whether the port alone identifies a node. Otherwise the nodes cannot all be reached through one host.
fn are_ports_unique(groups: &[Value], asked: &BackendAddr) -> bool {
    let nodes = groups.iter().filter_map(|group| field(group, "nodes")?.as_array()).flatten();
    let mut ips = BTreeMap::new();
    nodes.filter(|node| field(node, "health").and_then(Value::as_str) != Some("fail")).all(|node| {
        let port = port_of(node, asked);
        let ip = field(node, "ip").and_then(Value::as_str);
        *ips.entry(port).or_insert(ip) == ip
    })
}

/// The port of a node for a connection of the same kind as that to `asked`. Behind a tunnel, a node does not
/// know that the connection uses TLS.
fn port_of(node: &Value, asked: &BackendAddr) -> Option<i64> {
    let port = |name| field(node, name).and_then(Value::as_integer).filter(|port| *port > 0);
    if let Some(tls_port) = port("tls-port")
        && net::socket::uses_tls(asked)
    {
        return Some(tls_port);
    }
    port("port")
}

/// An entry of CLUSTER SLOTS.
struct SlotsEntry<'v> {
    /// `None` if the slots are invalid.
    range: Option<(SlotId, SlotId)>,
    /// The primary, then its replicas: host, port and id.
    nodes: Vec<&'v [Value]>,
}

impl<'v> SlotsEntry<'v> {
    /// `None` if the entry or one of its nodes is not an array.
    fn read(entry: &'v Value) -> Option<Self> {
        let [first, last, nodes @ ..] = entry.as_array()? else { return None };
        let nodes = nodes.iter().map(Value::as_array).collect::<Option<_>>()?;
        Some(Self { range: range_of(first, last), nodes })
    }
}

/// The slots of each node by its id.
fn owners(slots: &Value) -> Option<BTreeMap<&str, Ranges>> {
    let mut owners: BTreeMap<&str, Ranges> = BTreeMap::new();
    for entry in slots.as_array()? {
        let SlotsEntry { range, nodes } = SlotsEntry::read(entry)?;
        let id = nodes.first().and_then(|node| node.get(2)?.as_str());
        if let (Some(id), Some(range)) = (id, range) {
            owners.entry(id).or_default().push(range);
        }
    }
    Some(owners)
}

/// Reads an entry of CLUSTER SHARDS. There are several groups if it has several primaries. Removes the owners that
/// it contains.
fn groups_of(
    value: &Value,
    owners: &mut BTreeMap<&str, Ranges>,
    asked: &BackendAddr,
    are_ports_unique: bool,
) -> Option<Vec<Group>> {
    let mut groups = Vec::new();
    let mut replicas = Vec::new();
    let mut zones = BTreeMap::new();
    for node in field(value, "nodes")?.as_array()? {
        let text = |name| field(node, name).and_then(Value::as_str);
        let host = match text("endpoint") {
            Some(host) if is_host(host) => Some(host),
            // `unknown-endpoint`: the nodes are behind the host that was asked, such as a load balancer.
            Some("") if are_ports_unique => None,
            _ => text("ip"),
        };
        let Some(addr) = addr(host, port_of(node, asked), asked) else { continue };
        if let Some(zone) = text("availability-zone").filter(|zone| !zone.is_empty()) {
            zones.insert(addr.clone(), zone.to_owned());
        }
        let ranges = text("id").and_then(|id| owners.remove(id)).unwrap_or_default();
        let is_primary = text("role") == Some("master") && text("health") != Some("fail");
        if is_primary || !ranges.is_empty() {
            let id = text("id").map(str::to_owned);
            groups.push(Group { primary: Some(addr), id, ranges, ..Group::default() });
        } else if text("role") != Some("master") && text("health") == Some("online") {
            replicas.push(addr);
        }
    }
    // A primary with slots comes first, because the first group gets the replicas.
    groups.sort_by_key(|group| group.ranges.is_empty());
    if groups.is_empty() {
        groups.push(Group::default());
    }
    if let Some(owner) = groups.first_mut() {
        (owner.replicas, owner.zones) = (replicas, zones);
    }
    Some(groups)
}

fn range_of(first: &Value, last: &Value) -> Option<(SlotId, SlotId)> {
    let slot = |value: &Value| KeySpace::Cluster.slot(u16::try_from(value.as_integer()?).ok()?);
    Some((slot(first)?, slot(last)?)).filter(|(first, last)| first <= last)
}

/// Like [`from_groups`], but reads only the reply to CLUSTER SLOTS.
#[must_use]
pub fn from_slots(reply: &Value, asked: &BackendAddr) -> Option<Vec<Group>> {
    let mut groups: BTreeMap<BackendAddr, Group> = BTreeMap::new();
    for entry in reply.as_array()? {
        let SlotsEntry { range, nodes } = SlotsEntry::read(entry)?;
        let mut nodes = nodes.into_iter().map(|node| {
            let [host, port, rest @ ..] = node else { return None };
            let id = rest.first().and_then(Value::as_str);
            Some((addr(host.as_str(), port.as_integer(), asked)?, id))
        });
        let Some((primary, id)) = nodes.next().flatten() else { continue };
        let group = groups.entry(primary.clone()).or_default();
        group.primary = Some(primary);
        group.id = id.map(str::to_owned);
        group.replicas = nodes.flatten().map(|(addr, _)| addr).collect();
        group.ranges.extend(range);
    }
    Some(groups.into_values().collect())
}

/// The slots with a migration mark, as `[93->-ID]`, in the reply to CLUSTER NODES. Each node only shows its
/// own marks.
#[must_use]
pub fn migrating(nodes: &str) -> Vec<SlotId> {
    let marks = nodes.split_ascii_whitespace().filter_map(|word| word.strip_prefix('['));
    let slots = marks.filter_map(|mark| mark.split_once('-')?.0.parse().ok());
    slots.filter_map(|slot| KeySpace::Cluster.slot(slot)).collect()
}

/// The assignment of every slot. Slots without a primary are offline.
pub(super) fn assignments(groups: &[Group], readers: &Readers) -> Vec<(SlotId, SlotAssignment)> {
    let mut all: Vec<_> =
        KeySpace::Cluster.slots().map(|slot| (slot, SlotAssignment::default())).collect();
    for (group, number) in groups.iter().zip(1..) {
        let Some(primary) = &group.primary else { continue };
        let assignment = SlotAssignment::primary_only(primary.clone(), number);
        for (first, last) in &group.ranges {
            for (slot, entry) in all.get_mut(first.index()..=last.index()).unwrap_or_default() {
                entry.clone_from(&assignment);
                entry.replica_groups = readers.of(primary, *slot).to_vec();
            }
        }
    }
    all
}

/// The value of a field. RESP3 has maps, RESP2 arrays with names and values.
fn field<'v>(value: &'v Value, name: &str) -> Option<&'v Value> {
    match value {
        Value::Map(pairs) => {
            pairs.iter().find(|(key, _)| key.as_str() == Some(name)).map(|(_, value)| value)
        }
        _ => {
            let (pairs, _) = value.as_array()?.as_chunks();
            pairs.iter().find(|[key, _]| key.as_str() == Some(name)).map(|[_, value]| value)
        }
    }
}

/// Whether a node has given its host. If not, it has the host of the node that was asked.
fn is_host(host: &str) -> bool {
    !host.is_empty() && host != "?"
}

fn addr(host: Option<&str>, port: Option<i64>, asked: &BackendAddr) -> Option<BackendAddr> {
    let port = u16::try_from(port?).ok()?;
    let host = host.filter(|host| is_host(host)).unwrap_or(asked.host());
    let text =
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    text.parse().ok()
}

#[cfg(test)]
mod tests;
