//! With a distant replica, confirmations overlap.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use integration::gate::Watch;
use integration::wait::let_pass;
use integration::{KeywayProxy, RawClient, RedisServer};

use super::scene::{Scene, tagged};

#[derive(Debug)]
struct Distance;

impl Watch for Distance {
    fn see(&self, _: &[u8]) {
        let_pass(Duration::from_millis(2));
    }
}

fn write(client: &mut RawClient) {
    let key = tagged("{x}count");
    // More confirmations than a gate needs to notice the distance.
    for _ in 0..40 {
        let reply = client.text(&["INCR", &key]);
        assert!(reply.starts_with(':'), "{reply}");
    }
}

#[test]
fn servers_that_accept_no_more_connections_still_confirm_writes() {
    let servers = [RedisServer::options(), RedisServer::options().watched(Arc::new(Distance))];
    let scene = Scene::of_servers("on", "10m", KeywayProxy::options(), servers);
    let mut clients = [(); 4].map(|()| scene.proxy.client());
    clients.iter_mut().for_each(write);

    integration::log::note_fault();
    let [_, mut replica] = [0, 1].map(|server| {
        let mut client = scene.servers[server].client();
        assert_eq!(client.text(&["CONFIG", "SET", "maxclients", "1"]), "+OK\r\n");
        client
    });
    thread::scope(|threads| {
        for (client, delay_ms) in clients.iter_mut().zip(0..) {
            threads.spawn(move || {
                let_pass(Duration::from_millis(delay_ms));
                write(client);
            });
        }
    });
    let stats = replica.text(&["INFO", "stats"]);
    assert!(!stats.contains("rejected_connections:0"), "no confirmations have overlapped");
}
