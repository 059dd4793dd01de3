//! Three members of a coordinator, of which each is killed and suspended in turn.

use std::sync::Arc;
use std::time::Duration;

use coordinator::{Coordinator, Kind, Lifetime, Permissions, Timeouts, connect};
use integration::{Ensemble, Etcd};

use super::server::until_ok;
use super::{CALM, path, soon};

/// The number of sessions with each timeout at each fault. Clients choose their members at random, also when they
/// reconnect.
const SESSIONS: usize = 40;

/// A longer session than the ensemble grants. Two thirds of it are more than the granted one.
const REDUCED: Timeouts = Timeouts { session: Duration::from_secs(17), ..CALM };

/// Checks that sessions and their watches survive a fault, and that a new session works without errors.
async fn survives(kind: Kind, addrs: &str, name: &str, fault: impl FnOnce()) {
    let open = async |timeouts| -> Arc<dyn Coordinator> {
        until_ok("a session begins", async || connect(kind, addrs, None, timeouts).await).await
    };
    let requests: &[Timeouts] = if kind == Kind::ZooKeeper { &[CALM, REDUCED] } else { &[CALM] };
    let (mut sessions, node) = (Vec::new(), path(&format!("/{name}")));
    for timeouts in requests.repeat(SESSIONS) {
        let old = open(timeouts).await;
        let (_, watch) = old.watch(&node).await.unwrap();
        sessions.push((old, tokio::spawn(watch.changed())));
    }
    fault();
    let new = open(CALM).await;
    new.create(&node, "", Lifetime::Persistent, Permissions::File).await.unwrap();
    for number in 0..20_u8 {
        new.set(&node, [number], None).await.unwrap();
        assert_eq!(new.read(&node).await.unwrap().unwrap().data, [number]);
    }
    for (old, fired) in sessions {
        soon("the watch fires", fired).await.unwrap().unwrap();
        assert!(old.read(&node).await.unwrap().is_some());
    }
}

#[tokio::test]
async fn etcd_works_without_any_one_member() {
    let mut members = Etcd::cluster();
    let mut addrs = members.each_ref().map(|member| member.addr().to_string());
    for (index, member) in members.iter_mut().enumerate() {
        survives(Kind::Etcd, &addrs.join(","), &format!("killed{index}"), || member.kill()).await;
        member.restart();
        survives(Kind::Etcd, &addrs.join(","), &format!("frozen{index}"), || member.freeze()).await;
        member.thaw();
        // Sessions begin with the first address.
        addrs.rotate_left(1);
    }
}

/// Each test reaches the leader of the ensemble, because a member leads until its turn comes.
mod slow {
    use super::*;

    fn start_ensemble() -> Ensemble {
        Ensemble::start_with(&format!("maxSessionTimeout={}\n", CALM.session.as_millis()))
    }

    #[tokio::test]
    async fn zookeeper_works_while_any_one_member_is_killed() {
        let mut ensemble = start_ensemble();
        let addrs = ensemble.addrs();
        for index in 0..3 {
            survives(Kind::ZooKeeper, &addrs, &format!("killed{index}"), || {
                ensemble.members()[index].kill();
            })
            .await;
            ensemble.restart(index);
        }
    }

    #[tokio::test]
    async fn zookeeper_works_while_any_one_member_is_suspended() {
        let mut ensemble = start_ensemble();
        let addrs = ensemble.addrs();
        for index in 0..3 {
            survives(Kind::ZooKeeper, &addrs, &format!("frozen{index}"), || {
                ensemble.members()[index].freeze();
            })
            .await;
            ensemble.members()[index].kill();
            ensemble.restart(index);
        }
    }
}
