//! Tests of free ports.

use super::*;

#[test]
fn two_owners_never_get_the_same_port() {
    let mut owners = [PortBlocks::new(), PortBlocks::new()];
    let ports = (0..100).flat_map(|_| owners.each_mut().map(PortBlocks::take));
    assert_eq!(std::collections::BTreeSet::from_iter(ports).len(), 200);
}

#[test]
fn the_port_of_another_program_is_not_returned() {
    let mut blocks = PortBlocks::new();
    let port = blocks.take();
    let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("bind a free port");
    blocks.unused.start = port;
    assert_ne!(blocks.take(), port);
}
