//! A real Redis Cluster: primaries with evenly distributed slots, and one replica each.
//!
//! The nodes detect a failed one after [`NODE_TIMEOUT_MS`].

use std::ops::Range;

use routing::KeySpace;

use crate::RedisServer;
use crate::ports::free_port;
use crate::raw_client::encode;
use crate::redis_server::RedisOptions;
use crate::value::Value;
use crate::wait::{DEADLINE, wait_until};

/// The time after which a node counts as failed. It limits how long tests of a failover take.
const NODE_TIMEOUT_MS: &str = "1000";

/// The nodes of a cluster.
#[derive(Debug)]
pub struct RedisCluster {
    /// The primaries at the start, in the order of their slots.
    pub primaries: Vec<RedisServer>,
    /// The replica of each primary.
    pub replicas: Vec<RedisServer>,
}

impl RedisCluster {
    /// Starts three primaries and three replicas. Returns when the cluster serves all slots.
    ///
    /// # Panics
    /// When the nodes do not form a cluster.
    #[must_use]
    pub fn start() -> Self {
        Self::with_replicas(3)
    }

    /// Starts three primaries, of which the first ones have a replica.
    ///
    /// # Panics
    /// As [`Self::start`].
    #[must_use]
    pub fn with_replicas(count: usize) -> Self {
        Self::with_options(count, |_| RedisServer::options())
    }

    /// The same with options for each node, by its position in [`Self::nodes`].
    ///
    /// # Panics
    /// As [`Self::start`].
    #[must_use]
    pub fn with_options(count: usize, options: impl Fn(usize) -> RedisOptions) -> Self {
        let primaries = (0..3).map(|node| start_node(options(node))).collect();
        let replicas = (3..3 + count).map(|node| start_node(options(node))).collect();
        let cluster = Self { primaries, replicas };
        cluster.create();
        cluster
    }

    /// Makes a cluster of the nodes, which are new or were reset.
    ///
    /// # Panics
    /// As [`Self::start`].
    pub fn create(&self) {
        let count = self.replicas.len();
        let last = u32::from(KeySpace::Cluster.slot_count());
        for (index, primary) in (0_u32..).zip(&self.primaries) {
            let (first, end) = (index * last / 3, (index + 1) * last / 3);
            let range = [first.to_string(), (end - 1).to_string()];
            expect_ok(primary, &["CLUSTER", "ADDSLOTSRANGE", &range[0], &range[1]]);
            expect_ok(primary, &["CLUSTER", "SET-CONFIG-EPOCH", &(index + 1).to_string()]);
        }
        self.nodes().skip(1).for_each(|node| self.meet(node));
        self.nodes().for_each(|node| Self::wait_known(node, 3 + count));
        for (primary, replica) in self.primaries.iter().zip(&self.replicas) {
            expect_ok(replica, &["CLUSTER", "REPLICATE", &id(primary)]);
        }
        self.wait_for("cluster_state:ok");
        for replica in &self.replicas {
            wait_until("the replica is in sync", DEADLINE, || {
                match replica.info("replication", "master_link_status") {
                    Some(status) if status == "up" => Ok(()),
                    other => Err(other),
                }
            });
        }
    }

    /// A node that belongs to no cluster yet.
    #[must_use]
    pub fn node() -> RedisServer {
        start_node(RedisServer::options())
    }

    /// The same with options.
    #[must_use]
    pub fn node_with(options: RedisOptions) -> RedisServer {
        start_node(options)
    }

    /// Adds a node.
    ///
    /// # Panics
    /// When a node does not answer.
    pub fn meet(&self, node: &RedisServer) {
        let bus = node.client().text(&["CONFIG", "GET", "cluster-port"]);
        let bus = bus.trim_end().rsplit("\r\n").next().unwrap_or_default().to_owned();
        let port = node.addr().port().to_string();
        for known in self.primaries.iter().take(1) {
            expect_ok(known, &["CLUSTER", "MEET", "127.0.0.1", &port, &bus]);
        }
    }

    /// Waits until a node knows this number of nodes.
    ///
    /// # Panics
    /// When this takes too long.
    pub fn wait_known(node: &RedisServer, nodes: usize) {
        Self::wait_info(node, &format!("cluster_known_nodes:{nodes}\r\n"));
    }

    /// Waits until `CLUSTER INFO` of a node contains a text.
    ///
    /// # Panics
    /// When this takes too long.
    pub fn wait_info(node: &RedisServer, text: &str) {
        wait_until(text, DEADLINE, || {
            let info = node.client().text(&["CLUSTER", "INFO"]);
            if info.contains(text) { Ok(()) } else { Err(info) }
        });
    }

    /// All nodes, primaries first.
    pub fn nodes(&self) -> impl Iterator<Item = &RedisServer> {
        self.primaries.iter().chain(&self.replicas)
    }

    /// Waits until `CLUSTER INFO` of all nodes contains a line.
    ///
    /// # Panics
    /// When this takes too long.
    pub fn wait_for(&self, line: &str) {
        self.nodes().for_each(|node| Self::wait_info(node, line));
    }

    /// Moves slots without keys to another node. Its number must be higher, because its claim of the slots
    /// then takes precedence.
    ///
    /// # Panics
    /// When a node refuses it.
    pub fn assign_slots(&self, slots: Range<u16>, target: usize) {
        let Some(owner) = self.primaries.get(target).map(id) else { panic!("no node {target}") };
        // The target first, so that it accepts the requests that the others redirect to it.
        for node in self.primaries.iter().skip(target).chain(self.primaries.iter().take(target)) {
            let request =
                |slot: u16| encode(&["CLUSTER", "SETSLOT", &slot.to_string(), "NODE", &owner]);
            let mut client = node.client();
            client.send(slots.clone().flat_map(request).collect::<Vec<u8>>());
            let replies = client.read_replies(slots.len());
            assert_eq!(replies, b"+OK\r\n".repeat(slots.len()), "from {}", node.addr());
        }
    }

    /// Marks a slot as migrating, without moving keys.
    ///
    /// # Panics
    /// When a node refuses it.
    pub fn begin_move(slot: u16, source: &RedisServer, target: &RedisServer) {
        let slot = slot.to_string();
        expect_ok(target, &["CLUSTER", "SETSLOT", &slot, "IMPORTING", &id(source)]);
        expect_ok(source, &["CLUSTER", "SETSLOT", &slot, "MIGRATING", &id(target)]);
    }

    /// Moves a slot with all its keys to another node, as redis-cli does.
    ///
    /// # Panics
    /// When a node refuses a step.
    pub fn move_slot(&self, slot: u16, source: &RedisServer, target: &RedisServer) {
        Self::begin_move(slot, source, target);
        let slot = slot.to_string();
        let port = target.addr().port().to_string();
        let mut client = source.client();
        loop {
            let reply = client.command(&["CLUSTER", "GETKEYSINSLOT", &slot, "10"]);
            let Value::Array(keys) = Value::read(&reply) else { panic!("no keys in slot {slot}") };
            if keys.is_empty() {
                break;
            }
            let start = ["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "KEYS"];
            let start = start.iter().map(|word| word.as_bytes().to_vec());
            let request: Vec<Vec<u8>> =
                start.chain(keys.into_iter().map(Value::into_bytes)).collect();
            let moved = client.text(&request);
            assert!(moved == "+OK\r\n" || moved == "+NOKEY\r\n", "{moved}");
        }
        for node in [target, source] {
            expect_ok(node, &["CLUSTER", "SETSLOT", &slot, "NODE", &id(target)]);
        }
    }
}

fn start_node(options: RedisOptions) -> RedisServer {
    options
        .option("cluster-enabled", "yes")
        .option("cluster-node-timeout", NODE_TIMEOUT_MS)
        .option("cluster-port", &free_port().to_string())
        .start()
}

/// The id of a node.
#[must_use]
pub fn id(node: &RedisServer) -> String {
    let reply = node.client().text(&["CLUSTER", "MYID"]);
    reply.split("\r\n").nth(1).unwrap_or_default().to_owned()
}

fn expect_ok(node: &RedisServer, command: &[&str]) {
    assert_eq!(node.client().text(command), "+OK\r\n", "{command:?}");
}
