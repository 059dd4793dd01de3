//! The answers to clients that expect a Redis Cluster: the proxy is its only node and has all slots.
//!
//! The address of the node is the setting `host_proxy`, or the one that the client has connected to.

use std::fmt::Write;

use command::ClusterCommand;
use config::Config;
use routing::KeySpace;

use super::{Call, server};
use crate::session::reply_writer::ReplyWriter;

/// The last slot of a cluster.
const LAST_SLOT: u16 = 16383;

/// The distance between the port for clients and the one for other nodes.
const BUS_PORT_OFFSET: u16 = 10_000;

/// How the node appears to a client.
struct Node {
    id: String,
    host: String,
    port: u16,
}

/// The mode of the server that clients see.
pub(super) fn mode(config: &Config) -> &'static str {
    if config.cluster_clients { "cluster" } else { "standalone" }
}

pub(super) fn run(command: ClusterCommand, call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let node = Node::of(call);
    match command {
        ClusterCommand::Slots => slots(&node, reply),
        ClusterCommand::Groups => groups(&node, reply),
        ClusterCommand::Nodes => reply.text(&node.line()),
        ClusterCommand::Info => reply.text(&info()),
        ClusterCommand::MyId => reply.bulk(node.id.as_bytes()),
        ClusterCommand::KeySlot => {
            let key = call.args.get(2).unwrap_or_default();
            reply.integer(KeySpace::Cluster.slot_of(key).number().into());
        }
        ClusterCommand::Mode => reply.ok(),
        ClusterCommand::Help => server::help(call, reply),
    }
}

impl Node {
    fn of(call: &Call<'_>) -> Self {
        let shared = &call.worker.shared;
        let local = call.client.record.local;
        let advertised = call.worker.settings.config.host_proxy.rsplit_once(':');
        let advertised = advertised.and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = match advertised {
            Some((host, port)) => (host.trim_matches(['[', ']']).to_owned(), port),
            None => (local.ip().to_canonical().to_string(), local.port()),
        };
        Self { id: shared.run_id.clone(), host, port }
    }

    /// The line in CLUSTER NODES.
    fn line(&self) -> String {
        let Self { id, host, port } = self;
        let bus_port = port.checked_add(BUS_PORT_OFFSET).unwrap_or(0);
        format!("{id} {host}:{port}@{bus_port} myself,master - 0 0 0 connected 0-{LAST_SLOT}\n")
    }
}

fn slots(node: &Node, reply: &mut ReplyWriter<'_>) {
    reply.array(1);
    reply.array(3);
    reply.integer(0);
    reply.integer(LAST_SLOT.into());
    reply.array(4);
    reply.bulk(node.host.as_bytes());
    reply.integer(node.port.into());
    reply.bulk(node.id.as_bytes());
    reply.map(0);
}

/// The reply to CLUSTER SHARDS: one shard with all slots.
fn groups(node: &Node, reply: &mut ReplyWriter<'_>) {
    reply.array(1);
    reply.map(2);
    reply.bulk(b"slots");
    reply.array(2);
    reply.integer(0);
    reply.integer(LAST_SLOT.into());
    reply.bulk(b"nodes");
    reply.array(1);
    reply.map(7);
    reply.bulk(b"id");
    reply.bulk(node.id.as_bytes());
    reply.bulk(b"port");
    reply.integer(node.port.into());
    for (name, value) in [("ip", &*node.host), ("endpoint", &node.host), ("role", "master")] {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    reply.bulk(b"replication-offset");
    reply.integer(0);
    reply.bulk(b"health");
    reply.bulk(b"online");
}

fn info() -> String {
    let slots = u32::from(LAST_SLOT) + 1;
    let mut text = String::new();
    for (name, value) in [
        ("slots_assigned", slots),
        ("slots_ok", slots),
        ("slots_pfail", 0),
        ("slots_fail", 0),
        ("known_nodes", 1),
        ("size", 1),
        ("current_epoch", 0),
        ("my_epoch", 0),
        ("stats_messages_sent", 0),
        ("stats_messages_received", 0),
    ] {
        let _ = write!(text, "cluster_{name}:{value}\r\n");
    }
    format!("cluster_state:ok\r\n{text}total_cluster_links_buffer_limit_exceeded:0\r\n")
}
