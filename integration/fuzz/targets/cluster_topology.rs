//! Tests reading the slots of a Redis Cluster from random replies to CLUSTER SHARDS, CLUSTER SLOTS and
//! CLUSTER NODES.
//!
//! Properties:
//! * reading a reply does not panic or loop forever;
//! * each range of slots has a first and a last slot in this order;
//! * CLUSTER SHARDS has the same result in both protocol versions, with maps or arrays.
#![no_main]

use std::sync::LazyLock;

use discovery::cluster::nodes;
use libfuzzer_sys::fuzz_target;
use resp::value::Value;
use routing::BackendAddr;

/// The node that has sent the reply.
static ASKED: LazyLock<BackendAddr> =
    LazyLock::new(|| "[::1]:7000".parse().expect("a valid address"));

fuzz_target!(|input: &[u8]| {
    if let Ok(text) = std::str::from_utf8(input) {
        let marks = text.matches('[').count();
        assert!(nodes::migrating(text).len() <= marks, "more slots than marks");
    }
    let Ok(Some((reply, _))) = Value::decode(input) else {
        return;
    };
    // An array of both replies, or a single reply, without an owner of slots.
    let none = Value::Array(Vec::new());
    let (groups, owners) = match reply.as_array() {
        Some([groups, owners]) => (groups, owners),
        _ => (&reply, &none),
    };
    let found = nodes::from_groups(groups, owners, &ASKED);
    if found.is_some() {
        let again = nodes::from_groups(&without_maps(groups), &without_maps(owners), &ASKED);
        assert_eq!(found, again, "with arrays");
    }
    let slots = nodes::from_slots(&reply, &ASKED);
    for (first, last) in found.iter().chain(&slots).flatten().flat_map(|group| &group.ranges) {
        assert!(first <= last, "the range {first}-{last}");
    }
});

/// The same reply in RESP2.
fn without_maps(value: &Value) -> Value {
    match value {
        Value::Map(pairs) => {
            let items = pairs.iter().flat_map(|(key, value)| [key, value]);
            Value::Array(items.map(without_maps).collect())
        }
        Value::Array(items) => Value::Array(items.iter().map(without_maps).collect()),
        other => other.clone(),
    }
}
