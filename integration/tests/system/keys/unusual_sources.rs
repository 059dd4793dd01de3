//! Imports and loads whose keys do not simply fit.

use integration::RedisServer;
use integration::log::note_fault;

use super::imports::{send, source};
use super::{Plain, WITHOUT_SYNC};

/// A relay that hides the section Keyspace of INFO. The replacements have the same lengths.
fn without_keyspace(server: &RedisServer) -> std::net::SocketAddr {
    use std::io::{Read as _, Write as _};
    use std::net::{Shutdown, TcpListener, TcpStream};

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();
    let target = server.addr();
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let Ok(mut server) = TcpStream::connect(target) else { return };
            let (mut requests, mut to_server) =
                (client.try_clone().unwrap(), server.try_clone().unwrap());
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut requests, &mut to_server);
                let _ = to_server.shutdown(Shutdown::Both);
            });
            std::thread::spawn(move || {
                let mut buffer = vec![0; 1 << 16];
                while let Ok(len @ 1..) = server.read(&mut buffer) {
                    for (old, new) in
                        [(&b"# Keyspace"[..], &b"# Whatever"[..]), (b"\r\ndb", b"\r\nxx")]
                    {
                        while let Some(at) =
                            buffer[..len].windows(old.len()).position(|found| found == old)
                        {
                            buffer[at..at + old.len()].copy_from_slice(new);
                        }
                    }
                    let _ = client.write_all(&buffer[..len]);
                }
            });
        }
    });
    addr
}

#[test]
fn a_source_without_the_section_keyspace_is_copied_and_compared() {
    let source = source().redis7().option("databases", "32").start();
    send(
        &source,
        &format!("DEBUG POPULATE 100;SELECT 20;SET far 1;ACL SETUSER managed {WITHOUT_SYNC}"),
    );
    let product = Plain::start(2, &RedisServer::options().redis7().option("databases", "32"));
    let start = format!("import start redis://managed:secret@{} --wait", without_keyspace(&source));
    product.expect(&start, "`backend_number_databases = 21`");
    product.expect("import verify", "101 keys are equal");
    product.expect("import finish", "accepts writes");
    assert_eq!(product.keys(), 101);
}

#[test]
fn a_cache_evicts_keys_of_an_import_but_keeps_no_wrong_one() {
    let source = source().redis7().start();
    let items = format!(" {}", "x".repeat(1000)).repeat(20);
    (0..400).for_each(|number| send(&source, &format!("RPUSH list:{number}{items}")));
    let cache = RedisServer::options().redis7().option("maxmemory", "6mb");
    let product = Plain::start(1, &cache.option("maxmemory-policy", "allkeys-random"));
    let start = format!("import start {} --wait", source.addr());
    product.refuse(&start, "`--allow-eviction`");
    product.expect(&format!("{start} --allow-eviction"), "get LOADING until `import finish`");
    // That creates each evicted list again, with one item.
    (0..400).for_each(|number| send(&source, &format!("RPUSH list:{number} last")));
    assert!(product.reply("LLEN list:0").starts_with("-LOADING"));
    product.expect("import finish", "accepts writes");
    let lengths: std::collections::BTreeSet<_> =
        (0..400).map(|number| product.reply(&format!("LLEN list:{number}"))).collect();
    assert_eq!(Vec::from_iter(lengths), [":0\r\n", ":21\r\n"]);
}

#[test]
fn a_value_above_the_limit_of_a_group_is_named_and_stops_no_other_key() {
    note_fault();
    let source = source().redis8().start();
    send(&source, "DEBUG POPULATE 2000;CONFIG SET rdbcompression no");
    let element = "x".repeat(100_000);
    (0..20).for_each(|index| send(&source, &format!("ARSET large {index} {element}")));
    send(&source, "SAVE");
    let product =
        Plain::start(1, &RedisServer::options().redis8().option("proto-max-bulk-len", "1mb"));

    let text = product.admin(&format!("import start {} --wait", source.addr())).unwrap_err();
    assert!(text.contains("`large`") && text.contains("`proto-max-bulk-len`"), "{text}");
    product.expect("import cancel --yes", "cancelled");

    let load = format!("keys load {}/dump.rdb", source.dir().display());
    product.refuse(&format!("{load} --check"), "`proto-max-bulk-len`");
    product.refuse(&format!("{load} --yes"), "not loaded: the key `large`");
    assert_eq!(product.keys(), 2000);
}
