//! A moving key stays on its source until its target has corrected its deadline.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use integration::gate::Watch;
use integration::wait::let_pass;
use integration::{DEADLINE, KeywayProxy, RawClient, RedisServer, wait_until};

use super::migrate;
use super::scene::{Scene, ask};

const EXPIRING: &str = "SET {x}expiring 1 PXAT 4102444800000";

/// Lets a target refuse writes from the next correction on.
#[derive(Debug, Default)]
struct Corrections {
    target: Mutex<Option<RawClient>>,
    count: AtomicUsize,
}

impl Watch for Corrections {
    fn see(&self, request: &[u8]) {
        let request = String::from_utf8_lossy(request);
        // Without a delay, a correction writes nothing.
        if request.contains("RESTORE") {
            let_pass(Duration::from_millis(5));
        }
        if !request.contains("local delay") {
            return;
        }
        self.count.fetch_add(1, Ordering::SeqCst);
        if let Some(target) = self.target.lock().unwrap().take() {
            assert_eq!(ask(target, "CONFIG SET min-replicas-to-write 9"), "+OK");
        }
    }
}

fn start() -> (Scene, Arc<Corrections>) {
    integration::log::note_fault();
    let corrections = Arc::new(Corrections::default());
    let servers = [RedisServer::options().watched(corrections.clone()), RedisServer::options()];
    let scene = Scene::of_servers("on", "10m", KeywayProxy::options(), servers);
    *corrections.target.lock().unwrap() = Some(scene.servers[2].client());
    (scene, corrections)
}

fn end_refusal(scene: &Scene) {
    wait_until("the target has refused a correction", DEADLINE, || {
        let errors = ask(scene.servers[2].client(), "INFO errorstats");
        errors.contains("NOREPLICAS").then_some(()).ok_or(errors)
    });
    assert_eq!(ask(scene.servers[2].client(), "CONFIG SET min-replicas-to-write 0"), "+OK");
}

#[test]
fn the_leader_repeats_a_refused_correction() {
    let (scene, corrections) = start();
    assert_eq!(scene.served(EXPIRING), "+OK");
    migrate(&scene, "{x}");
    end_refusal(&scene);
    scene.wait_reply(0, "EXISTS {x}expiring", ":0");
    assert!(corrections.count.load(Ordering::SeqCst) > 1);
}

#[test]
fn a_proxy_repeats_a_refused_correction() {
    let (mut scene, corrections) = start();
    // The leader cannot finish the move, and does not see the key.
    scene.servers[3].freeze();
    migrate(&scene, "{x}");
    scene.dashboard.freeze();
    scene.servers[3].thaw();
    assert_eq!(ask(scene.servers[0].client(), EXPIRING), "+OK");

    let reply = scene.ask("GET {x}expiring");
    assert!(reply.starts_with("-TRYAGAIN"), "{reply}");
    end_refusal(&scene);
    assert_eq!(scene.ask("INCR {x}expiring"), ":2");
    assert_eq!(corrections.count.load(Ordering::SeqCst), 2);
    scene.dashboard.thaw();
}
