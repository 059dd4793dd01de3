//! The slots of a node in a Redis Cluster, and its redirections.
//!
//! Each node has its own view, which changes only when the operator sends it a new owner. So nodes can
//! disagree for a moment. The rules are those of `getNodeByQuery` in Redis 7.

use std::collections::{BTreeMap, BTreeSet};

use routing::{KeySpace, SlotId};

use super::{Kind, Server};
use crate::wire::Reply;

/// What a node has stored about the slots.
#[derive(Default)]
pub(super) struct View {
    /// The nodes by their index.
    owners: BTreeMap<SlotId, usize>,
    /// The slots that leave this node, with their targets.
    migrating: BTreeMap<SlotId, usize>,
    importing: BTreeSet<SlotId>,
    epoch: u64,
    /// The percentage of requests that find the cluster down.
    down_percent: u64,
}

/// `CLUSTER SETSLOT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotOrder {
    Importing,
    /// The slot migrates to this node.
    Migrating(usize),
    /// This node has the slot, since this epoch.
    Node(usize, u64),
}

impl Server {
    /// Changes the view of this node.
    pub(crate) fn set_slot(&self, slot: SlotId, order: SlotOrder) {
        self.world.event(format_args!("server {}: slot {slot}: {order:?}", self.index));
        let view = &mut self.state.borrow_mut().view;
        match order {
            SlotOrder::Importing => {
                view.importing.insert(slot);
            }
            SlotOrder::Migrating(target) => {
                view.migrating.insert(slot, target);
            }
            SlotOrder::Node(owner, epoch) => {
                view.owners.insert(slot, owner);
                view.migrating.remove(&slot);
                view.importing.remove(&slot);
                view.epoch = view.epoch.max(epoch);
            }
        }
    }

    /// From now on, the cluster is down for single requests.
    pub(crate) fn go_down_sometimes(&self, percent: u64) {
        self.state.borrow_mut().view.down_percent = percent;
    }

    /// Returns the error if this node does not execute a request. `is_asking`: the client has sent ASKING.
    pub(super) fn redirection(&self, request: &[String], is_asking: bool) -> Option<Reply> {
        let keys = keys_of(request);
        let slot_of = |key: &String| KeySpace::Cluster.slot_of(key.as_bytes());
        let slot = slot_of(keys.first().filter(|_| self.kind == Kind::Cluster)?);
        if keys.iter().any(|key| slot_of(key) != slot) {
            return Some(Reply::error("CROSSSLOT Keys in request don't hash to the same slot"));
        }
        let state = self.state.borrow();
        let is_missing = |key: &&&String| state.store.get(&(0, (**key).clone())).is_none();
        let missing = keys.iter().filter(is_missing).count();
        let try_again = "TRYAGAIN Multiple keys request during rehashing of slot";
        let view = &state.view;
        if view.down_percent > 0 && self.world.random.percent(view.down_percent) {
            return Some(Reply::error("CLUSTERDOWN The cluster is down"));
        }
        let Some(owner) = view.owners.get(&slot) else {
            return Some(Reply::error("CLUSTERDOWN Hash slot not served"));
        };
        if let Some(target) = view.migrating.get(&slot).filter(|_| missing > 0) {
            let is_parted = missing < keys.len();
            return Some(if is_parted {
                Reply::error(try_again)
            } else {
                self.to_node("ASK", slot, *target)
            });
        }
        if is_asking && view.importing.contains(&slot) {
            return (keys.len() > 1 && missing > 0).then(|| Reply::error(try_again));
        }
        (*owner != self.index).then(|| self.to_node("MOVED", slot, *owner))
    }

    fn to_node(&self, word: &str, slot: SlotId, node: usize) -> Reply {
        let network = self.network.upgrade().expect("the network exists during a run");
        Reply::error(&format!("{word} {slot} {}", network.servers[node].addr))
    }

    /// `CLUSTER INFO`, `CLUSTER SHARDS` and `CLUSTER SLOTS`.
    pub(super) fn cluster(&self, request: &[String]) -> Reply {
        let network = self.network.upgrade().expect("the network exists during a run");
        let state = self.state.borrow();
        let view = &state.view;
        if request[1].eq_ignore_ascii_case("INFO") {
            return Reply::bulk(&format!(
                "cluster_state:ok\r\ncluster_slots_assigned:{}\r\ncluster_known_nodes:{}\r\n\
                 cluster_current_epoch:{}\r\n",
                view.owners.len(),
                network.servers.len(),
                view.epoch
            ));
        }
        let array = |items| Reply::Array(Some(items));
        let id = |node: usize| Reply::bulk(&format!("node-{node}"));
        if request[1].eq_ignore_ascii_case("SLOTS") {
            let range = |(slot, owner): (&SlotId, &usize)| {
                let addr = &network.servers[*owner].addr;
                let port = Reply::Integer(addr.port().into());
                let node = array(vec![Reply::bulk(addr.host()), port, id(*owner)]);
                array(vec![Reply::count(slot.index()), Reply::count(slot.index()), node])
            };
            return array(view.owners.iter().map(range).collect());
        }
        let groups = network.servers.iter().map(|server| {
            let slots = view.owners.iter().filter(|(_, owner)| **owner == server.index);
            let ranges = slots.flat_map(|(slot, _)| [(); 2].map(|()| Reply::count(slot.index())));
            let node = vec![
                Reply::bulk("id"),
                id(server.index),
                Reply::bulk("port"),
                Reply::Integer(server.addr.port().into()),
                Reply::bulk("ip"),
                Reply::bulk(server.addr.host()),
                Reply::bulk("role"),
                Reply::bulk("master"),
            ];
            let nodes = array(vec![array(node)]);
            array(vec![Reply::bulk("slots"), array(ranges.collect()), Reply::bulk("nodes"), nodes])
        });
        array(groups.collect())
    }
}

/// The keys of a request.
fn keys_of(request: &[String]) -> Vec<&String> {
    let args = request.iter().skip(1);
    match request[0].to_ascii_uppercase().as_str() {
        "MGET" | "DEL" | "UNLINK" | "EXISTS" => args.collect(),
        "MSET" => args.step_by(2).collect(),
        "GET" | "SET" | "RPUSH" | "LRANGE" => args.take(1).collect(),
        _ => Vec::new(),
    }
}
