//! Snapshots of servers that take many writes meanwhile, or have other readers.

use integration::RedisServer;
use integration::log::note_fault;
use integration::redis_server::RedisOptions;
use integration::sentinel::Sentinel;

use super::imports::{send, source};
use super::{Plain, repeat_while};

/// Writes a megabyte every few milliseconds while something happens. Returns the megabytes.
fn write_heavily(server: &RedisServer, happening: impl FnOnce()) -> u64 {
    let mut client = server.client();
    let value = "x".repeat(1 << 20);
    let mut megabytes = 0;
    let write = || {
        client.command(&["SET", "large", &value]);
        megabytes += 1;
    };
    repeat_while(write, happening);
    megabytes
}

/// Each snapshot takes about so many milliseconds.
fn slow_down(server: &RedisServer, milliseconds: u32) {
    send(
        server,
        &format!("DEBUG POPULATE {};CONFIG SET rdb-key-save-delay 10000", milliseconds / 10),
    );
}

#[test]
fn an_import_stops_at_the_buffer_of_its_source_and_names_it() {
    note_fault();
    let source = source().redis7().start();
    let product = Plain::start(1, &RedisServer::options().redis7());
    slow_down(&source, 3000);
    source.client().command(&["CONFIG", "SET", "client-output-buffer-limit", "replica 4mb 0 0"]);
    write_heavily(&source, || {
        let text = product.admin(&format!("import start {} --wait", source.addr())).unwrap_err();
        assert!(text.contains("raise its `client-output-buffer-limit replica`"), "{text}");
    });
}

#[test]
fn a_sentinel_does_not_take_a_backup_for_a_replica() {
    let product = Plain::start(1, &source().redis7());
    let server = &product.servers[0];
    // The snapshot outlasts the test.
    slow_down(server, 600_000);
    let sentinel = Sentinel::start(&[("first", server)], 1);
    integration::wait_until("the Sentinel has subscribed", integration::DEADLINE, || {
        server.info("stats", "pubsub_channels").filter(|count| count == "1").ok_or(())
    });
    let mut command = product.command("keys save backup").spawn().unwrap();
    integration::wait_until("the snapshot has begun", integration::DEADLINE, || {
        server.info("replication", "slave0").ok_or(())
    });
    // It asks for INFO when it has connected again, and then learns of this replica with a port, too.
    let mut replica = server.client();
    replica.command(&["REPLCONF", "listening-port", &integration::ports::free_port().to_string()]);
    replica.send("SYNC\r\n");
    integration::wait_until("the server lists both", integration::DEADLINE, || {
        server.info("replication", "slave1").ok_or(())
    });
    sentinel.client().command(&["SENTINEL", "RESET", "first"]);
    sentinel.wait_knows("first", 1, 0);
    let replicas = sentinel.client().text(&["SENTINEL", "REPLICAS", "first"]);
    assert!(replicas.starts_with("*1\r\n"), "{replicas}");
    command.kill().and_then(|()| command.wait()).unwrap();
}

mod slow {
    use super::*;

    const DEFAULT_BUFFER_MEGABYTES: u64 = 256;

    #[test]
    fn writes_beyond_the_default_buffer_do_not_end_a_backup() {
        for version in [RedisOptions::redis7, RedisOptions::redis8, RedisOptions::valkey] {
            let product = Plain::start(1, &version(source()));
            let server = &product.servers[0];
            // A slower machine needs a longer snapshot for as many writes.
            let has_exceeded_buffer = [6, 24].into_iter().any(|seconds| {
                send(server, "CONFIG RESETSTAT");
                slow_down(server, seconds * 1000);
                let save = || product.expect(&format!("keys save {seconds}"), "were saved");
                let megabytes = write_heavily(server, save);
                eprintln!("{megabytes} MB were written beside a snapshot of {seconds} s");
                assert_eq!(server.info("stats", "sync_full").unwrap(), "1");
                product.expect(&format!("keys check {seconds}"), "are intact");
                megabytes > 2 * DEFAULT_BUFFER_MEGABYTES
            });
            assert!(has_exceeded_buffer);
        }
    }
}
