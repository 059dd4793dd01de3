//! All servers of a group stop at once, and one file lacks the last writes.

use std::fs::{self, File};

use integration::redis_server::RedisOptions;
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

fn server() -> RedisOptions {
    RedisServer::options().option("appendonly", "yes").option("appendfsync", "always")
}

fn start(mode: &str) -> Scene {
    Scene::of_servers(mode, "10m", KeywayProxy::options(), [server(), server()])
}

/// Both servers of the first group stop, and return with one shortened file. Waits until the group takes writes.
fn cut_power(scene: &mut Scene, shortened: usize) {
    scene.servers[..2].iter_mut().for_each(RedisServer::kill);
    shorten_file(&scene.servers[shortened]);
    // As without a configuration file, both start as primaries.
    scene.servers[..2].iter_mut().for_each(|stopped| stopped.restart_with(|_| server()));
    wait_until("the group takes writes", DEADLINE, || {
        scene.ask("SET {x}old 2").strip_prefix('+').map(drop).ok_or(())
    });
}

#[test]
fn the_member_with_the_latest_writes_serves_and_the_other_one_follows() {
    for shortened in [0, 1] {
        let mut scene = start("strict");
        let mut client = scene.send(&["INCR {x}count"; 100].join(";"));
        assert!(client.read_replies(100).ends_with(b":100\r\n"));
        cut_power(&mut scene, shortened);
        assert_eq!(scene.ask("INCR {x}count"), ":101");
        scene.wait_in_sync(shortened);
    }
}

#[test]
fn with_uneven_files_the_latest_writes_serve_and_the_other_file_is_kept() {
    let mut scene = start("on");
    let keys = Vec::from_iter((0..20).map(|number| format!("{{x}}{number}")));
    assert_eq!(scene.ask(&format!("MSET {} 1", keys.join(" 1 "))), "+OK");
    // Only the file of the primary gets MULTI and EXEC, so it grows twice as fast.
    let count = |times: usize| {
        let lines = vec!["MULTI;PUBLISH {x}news 1;INCR {x}count;EXEC"; times];
        scene.send(&lines.join(";")).read_replies(4 * times)
    };
    assert!(count(1000).ends_with(b":1000\r\n"));
    for server in &scene.servers[..2] {
        wait_until("the leader has stored how the file has grown", DEADLINE, || {
            let info = server.client().text(&["INFO", "persistence"]);
            let size =
                info.lines().find_map(|line| line.strip_prefix("aof_current_size:")).unwrap();
            let store = scene.dir.path().join("keyway/codis-demo.dashboard/keyway.tree");
            let mark = format!(r#"\"bytes\":{size},"#);
            fs::read_to_string(store).unwrap().contains(&mark).then_some(()).ok_or(mark)
        });
    }
    assert!(count(100).ends_with(b":1100\r\n"));
    assert_eq!(scene.ask(&format!("DEL {}", keys.join(" "))), ":20");
    cut_power(&mut scene, 0);
    assert_eq!(scene.ask("INCR {x}count"), ":1101");
    // The shortened file has more keys, but must not be recommended.
    scene.wait_problem("lacks. Save what you need");
}
