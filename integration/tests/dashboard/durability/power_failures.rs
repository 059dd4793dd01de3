//! All servers of a group stop at once, and one file lacks the last writes.

use std::fs::{self, File};

use integration::{DEADLINE, KeywayProxy, RedisServer, wait_until};

use super::scene::Scene;

/// Cuts about twenty commands from the append-only file of a stopped server.
fn shorten_file(server: &RedisServer) {
    let paths = fs::read_dir(server.dir().join("appendonlydir"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let last = paths.filter(|path| path.to_string_lossy().ends_with(".incr.aof")).max().unwrap();
    let file = File::options().write(true).open(last).unwrap();
    file.set_len(file.metadata().unwrap().len() - 500).unwrap();
}

#[test]
fn the_member_with_the_latest_writes_serves_and_the_other_one_follows() {
    for shortened in [0, 1] {
        let server =
            || RedisServer::options().option("appendonly", "yes").option("appendfsync", "always");
        let mut scene =
            Scene::of_servers("strict", "10m", KeywayProxy::options(), [server(), server()]);
        let mut client = scene.send(&["INCR {x}count"; 100].join(";"));
        assert!(client.read_replies(100).ends_with(b":100\r\n"));
        scene.servers[..2].iter_mut().for_each(RedisServer::kill);
        shorten_file(&scene.servers[shortened]);
        // As without a configuration file, both start as primaries.
        scene.servers[..2].iter_mut().for_each(|stopped| stopped.restart_with(|_| server()));
        wait_until("the group takes writes", DEADLINE, || {
            scene.ask("SET {x}old 2").strip_prefix('+').map(drop).ok_or(())
        });
        assert_eq!(scene.ask("INCR {x}count"), ":101");
        scene.wait_in_sync(shortened);
    }
}
