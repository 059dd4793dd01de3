//! A primary that answers late is not dead.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use integration::gate::Watch;
use integration::wait::let_pass;
use integration::{DEADLINE, KeywayDashboard, KeywayProxy, RedisServer, wait_until};
use serde_json::json;
use tempfile::TempDir;

use crate::scene::proxy_with;

/// Longer than an observer waits, and shorter than `failover_after`.
const DELAY: Duration = Duration::from_millis(2500);

/// The two observers need more than `failover_after` for so many.
const PINGS: usize = 20;

/// Delays all requests.
#[derive(Debug, Default)]
struct Overload {
    is_on: AtomicBool,
    pings: AtomicUsize,
}

impl Watch for Overload {
    fn see(&self, request: &[u8]) {
        if self.is_on.load(Ordering::SeqCst) {
            let_pass(DELAY);
            self.pings.fetch_add(usize::from(request.ends_with(b"PING\r\n")), Ordering::SeqCst);
        }
    }
}

#[test]
fn an_overloaded_primary_is_not_replaced() {
    let (dir, overload) = (TempDir::new().unwrap(), Arc::new(Overload::default()));
    // Data that reaches the replica would be a sign of life, too.
    let options = RedisServer::options().option("repl-ping-replica-period", "3600");
    let primary = options.watched(Arc::<Overload>::clone(&overload)).start();
    let replica = RedisServer::options().replica_of(&primary).start();
    let dashboard = KeywayDashboard::with_failover(dir.path(), None, &[]);
    // A new connection of the proxy needs several replies within its timeout.
    let proxy = proxy_with(&dashboard, KeywayProxy::options().allow_log("backend is down"));
    dashboard.add_servers(&[primary.addr()]);
    assert_eq!(proxy.client().text(&["SET", "key", "value"]), "+OK\r\n");
    replica.wait_for_writes_of(&primary);

    overload.is_on.store(true, Ordering::SeqCst);
    wait_until("the observers have asked for a while", DEADLINE, || {
        assert_eq!(replica.info("replication", "role").as_deref(), Some("slave"));
        let pings = overload.pings.load(Ordering::SeqCst);
        if pings >= PINGS { Ok(()) } else { Err(pings) }
    });
    overload.is_on.store(false, Ordering::SeqCst);
    wait_until("the primary serves", DEADLINE, || match proxy.client().text(&["GET", "key"]) {
        reply if reply == "$5\r\nvalue\r\n" => Ok(()),
        reply => Err(reply),
    });
    assert_eq!(dashboard.product().unwrap().get("failovers"), Some(&json!([])));
}
