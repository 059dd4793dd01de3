//! Three members of etcd, of which each is killed and suspended in turn.

use std::sync::Arc;

use coordinator::{Coordinator, Kind, Lifetime, Permissions, connect};
use integration::Etcd;

use super::server::until_ok;
use super::{CALM, path, soon};

/// Checks that a session and its watch survive a fault, and that a new session works without errors.
async fn survives(addrs: &str, name: &str, fault: impl FnOnce()) {
    let open = async || -> Arc<dyn Coordinator> {
        until_ok("a session begins", async || connect(Kind::Etcd, addrs, None, CALM).await).await
    };
    let (old, node) = (open().await, path(&format!("/{name}")));
    let (_, watch) = old.watch(&node).await.unwrap();
    let fired = tokio::spawn(watch.changed());
    fault();
    let new = open().await;
    new.create(&node, "", Lifetime::Persistent, Permissions::File).await.unwrap();
    for number in 0..20_u8 {
        new.set(&node, [number], None).await.unwrap();
        assert_eq!(new.read(&node).await.unwrap().unwrap().data, [number]);
    }
    soon("the watch fires", fired).await.unwrap().unwrap();
    assert!(old.read(&node).await.unwrap().is_some());
}

#[tokio::test]
async fn etcd_works_without_any_one_member() {
    let mut members = Etcd::cluster();
    let mut addrs = members.each_ref().map(|member| member.addr().to_string());
    for (index, member) in members.iter_mut().enumerate() {
        survives(&addrs.join(","), &format!("killed{index}"), || member.kill()).await;
        member.restart();
        survives(&addrs.join(","), &format!("frozen{index}"), || member.freeze()).await;
        member.thaw();
        // Sessions begin with the first address.
        addrs.rotate_left(1);
    }
}
