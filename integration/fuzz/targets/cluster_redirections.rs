//! Tests parsing the redirections of Redis Cluster nodes with random error replies.
//!
//! Properties:
//! * parsing does not panic;
//! * MOVED and ASK are only accepted for the slot of the request;
//! * without a host, the address is that of the node that has sent the reply.
#![no_main]

use std::sync::LazyLock;

use actors::backend_conn::Redirection;
use libfuzzer_sys::fuzz_target;
use routing::BackendAddr;
use routing::KeySpace;

/// Nodes that send replies.
static NODES: LazyLock<[BackendAddr; 2]> =
    LazyLock::new(|| ["10.0.0.1:7000", "[::1]:7000"].map(|node| node.parse().expect("valid")));

fuzz_target!(|input: &[u8]| {
    let Some((&[choice, low, high], reply)) = input.split_first_chunk() else {
        return;
    };
    let node = &NODES[usize::from(choice) % NODES.len()];
    let number = u16::from_le_bytes([low, high]) % KeySpace::Cluster.slot_count();
    let slot = KeySpace::Cluster.slot(number).expect("a slot of the key space");
    let Some(Redirection::Moved(addr) | Redirection::Ask(addr)) =
        Redirection::parse(reply, slot, node)
    else {
        return;
    };
    let text = std::str::from_utf8(reply).expect("only text is accepted");
    let mut words = text.split(' ').skip(1);
    let named = words.next().and_then(|word| word.parse().ok());
    assert_eq!(named, Some(number), "the slot of another request");
    let host = words.next().and_then(|place| Some(place.rsplit_once(':')?.0));
    if host == Some("") {
        assert_eq!(addr.host(), node.host());
    }
    let other = KeySpace::Cluster.slot(number ^ 1).expect("a slot of the key space");
    assert_eq!(Redirection::parse(reply, other, node), None);
});
