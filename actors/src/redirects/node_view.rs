//! Reads the replies of several nodes to CLUSTER NODES, and finds the nodes that have the keys of each slot.
//!
//! Only what a node reports about itself is current: its slots, and the marks of slots that migrate key by
//! key. An atomic migration has no marks. Its target hides the keys until it claims the slots, and for a
//! moment both nodes claim them. What a node reports about other nodes is only used to find further nodes
//! that have to be asked.
//!
//! Pure. Invalid words are skipped.

#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;

use bytes::Bytes;
use resp::value::Value;
use routing::{BackendAddr, KeySpace, SlotId};

use crate::server_state::slot_owners::{Layout, SlotServers};

/// The encoded request.
pub(crate) const CLUSTER_NODES: Bytes =
    Bytes::from_static(b"*2\r\n$7\r\nCLUSTER\r\n$5\r\nNODES\r\n");

/// The reply of one node.
#[derive(Debug, Default)]
pub(crate) struct NodeView {
    own: Node,
    others: Vec<Node>,
}

/// The line about a node.
#[derive(Debug, Default)]
struct Node {
    id: String,
    is_primary: bool,
    /// Of two nodes that claim a slot, the one with the higher epoch gets it.
    epoch: u64,
    ranges: Vec<RangeInclusive<usize>>,
    /// The slots that migrate away from this node, each with the id of its target.
    migrating: Vec<(usize, String)>,
    importing: Vec<usize>,
}

/// What the replies of all necessary nodes show.
#[derive(Debug)]
pub(crate) struct Claims {
    pub(crate) layout: Layout,
    /// The sum of the epochs of the nodes. It differs after a slot has moved and returned.
    pub(crate) epochs: u64,
    /// Two nodes claim a slot that has no marks, so both may show all its keys.
    pub(crate) has_double_claim: bool,
}

impl NodeView {
    /// Parses an encoded reply. `None` if it has no line about the node itself.
    pub(crate) fn decode(reply: &[u8]) -> Option<Self> {
        let (Value::Bulk(text), _) = Value::decode(reply).ok()?? else { return None };
        Self::parse(&String::from_utf8_lossy(&text))
    }

    fn parse(text: &str) -> Option<Self> {
        let mut own: Option<Node> = None;
        let mut others = Vec::new();
        let mut no_targets = Vec::new();
        for line in text.lines() {
            let words: Vec<&str> = line.split_ascii_whitespace().collect();
            let [id, _, flags, _, _, _, epoch, _, slots @ ..] = &words[..] else { continue };
            let has_flag = |name| flags.split(',').any(|flag| flag == name);
            let mut node =
                Node { id: (*id).to_owned(), is_primary: has_flag("master"), ..Node::default() };
            // The replicas of Valkey show the marks of their primary, so only the lines of
            // primaries count.
            if node.is_primary {
                node.epoch = epoch.parse().unwrap_or(0);
                for word in slots {
                    node.add(word);
                }
            }
            if !node.is_primary || has_flag("fail") {
                no_targets.push(*id);
            }
            if has_flag("myself") {
                own = Some(node);
            } else if !node.ranges.is_empty() {
                others.push(node);
            }
        }
        // Redis keeps a mark when its target fails, or becomes a replica. Clients reach no keys there.
        let mut own = own?;
        own.migrating.retain(|(_, target)| !no_targets.contains(&target.as_str()));
        Some(Self { own, others })
    }

    pub(crate) fn is_primary(&self) -> bool {
        self.own.is_primary
    }

    /// Whether the node executes requests for a slot, at least after ASKING.
    pub(crate) fn serves(&self, slot: SlotId) -> bool {
        self.own.claims(slot.index()) || self.own.importing.contains(&slot.index())
    }
}

impl Node {
    /// Adds `5`, `5-9`, `[5->-ID]` or `[5-<-ID]`.
    fn add(&mut self, word: &str) -> Option<()> {
        let slot = |text: &str| Some(KeySpace::Cluster.slot(text.parse().ok()?)?.index());
        let Some(mark) = word.strip_prefix('[').and_then(|mark| mark.strip_suffix(']')) else {
            let (first, last) = word.split_once('-').unwrap_or((word, word));
            self.ranges.push(slot(first)?..=slot(last)?);
            return Some(());
        };
        match mark.split_once("->-") {
            Some((number, target)) => self.migrating.push((slot(number)?, target.to_owned())),
            None => self.importing.push(slot(mark.split_once("-<-")?.0)?),
        }
        Some(())
    }

    fn claims(&self, slot: usize) -> bool {
        self.ranges.iter().any(|range| range.contains(&slot))
    }
}

/// The source and the primary of a slot, as places in the list of views.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Places {
    source: Option<usize>,
    primary: Option<usize>,
}

/// Combines the replies of nodes.
///
/// # Errors
/// Further nodes may have keys. The error has their ids.
pub(crate) fn combine(views: &[(BackendAddr, NodeView)]) -> Result<Claims, Vec<&str>> {
    let mut nodes: Vec<(usize, &Node)> =
        views.iter().map(|(_, view)| &view.own).enumerate().collect();
    nodes.sort_by_key(|(_, node)| (node.epoch, &node.id));
    let place_of = |id: &str| views.iter().position(|(_, view)| view.own.id == id);
    let mut slots = vec![Places::default(); usize::from(KeySpace::Cluster.slot_count())];
    for (place, node) in &nodes {
        for range in &node.ranges {
            for slot in slots.get_mut(range.clone()).unwrap_or_default() {
                // The nodes are sorted by epoch. So of two claims the higher one becomes the
                // primary, and the lower one the source.
                slot.source = slot.primary.replace(*place);
            }
        }
    }
    let mut double_claims = slots.iter().filter(|slot| slot.source.is_some()).count();
    let mut missing = Vec::new();
    for (place, node) in &nodes {
        for (number, target) in node.migrating.iter().filter(|(slot, _)| node.claims(*slot)) {
            let (Some(slot), Some(target)) = (slots.get_mut(*number), place_of(target)) else {
                missing.push(target.as_str());
                continue;
            };
            double_claims = double_claims.saturating_sub(usize::from(slot.source.is_some()));
            *slot = Places { source: Some(*place), primary: Some(target) };
        }
        // The source may have given the slot away before the target has claimed it.
        for number in &node.importing {
            if let Some(slot) = slots.get_mut(*number) {
                slot.primary.get_or_insert(*place);
            }
        }
    }
    let is_unclaimed = |range: &RangeInclusive<usize>| {
        slots.get(range.clone()).unwrap_or_default().iter().any(|slot| slot.primary.is_none())
    };
    let others = views.iter().flat_map(|(_, view)| &view.others);
    let owners =
        others.filter(|node| place_of(&node.id).is_none() && node.ranges.iter().any(is_unclaimed));
    missing.extend(owners.map(|node| node.id.as_str()));
    if !missing.is_empty() {
        missing.sort_unstable();
        missing.dedup();
        return Err(missing);
    }
    let addr = |place: Option<usize>| Some(views.get(place?)?.0.clone());
    let layout = Layout::new(KeySpace::Cluster, slots.into_iter(), |slot| SlotServers {
        source: addr(slot.source),
        primary: addr(slot.primary),
        is_locked: false,
    });
    let with_slots = nodes.iter().filter(|(_, node)| !node.ranges.is_empty());
    let epochs = with_slots.fold(0, |sum: u64, (_, node)| sum.wrapping_add(node.epoch));
    Ok(Claims { layout, epochs, has_double_claim: double_claims > 0 })
}
