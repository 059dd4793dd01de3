//! What backups and loads leave out or cannot check is named.

use std::fs;
use std::process::Command;

use integration::RedisServer;

use super::backups::{lopsided, try_save_around};
use super::imports::{send, source};
use super::{COMPRESSION, Plain};

#[test]
fn a_recorded_change_of_an_untested_form_fails_the_save() {
    let options = RedisServer::options().redis8();
    let product = lopsided(&options);
    product.expect("keys save all --keep 1", "were saved");
    // Names have whole seconds.
    integration::wait::let_pass(std::time::Duration::from_secs(1));
    let output = try_save_around(&product, "all --keep 1", || {
        send(&product.servers[0], "SET a 1;XADD events IDMPAUTO producer * f 1");
    });
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success()
            && text.contains("`events` of database 0 has got `XADD` (1 in all)"),
        "{text}"
    );
    let all = product.dir.path().join("all").read_dir().unwrap().map(|it| it.unwrap().path());
    let all = std::collections::BTreeSet::from_iter(all);
    assert_eq!(all.len(), 2);
    let other = Plain::start(1, &options);
    let newest = all.last().unwrap().display();
    other.refuse(&format!("keys check {newest}"), "`events`");
    other.refuse(&format!("keys load {newest}"), "2 keys were loaded");
    assert_eq!(other.reply("XLEN events") + &other.reply("GET a"), ":1\r\n$1\r\n1\r\n");
}

#[test]
fn the_changes_of_a_module_are_repeated() {
    let options = RedisServer::options().redis7().with_search();
    let product = lopsided(&options);
    send(&product.servers[0], "FT.SUGADD words hello 1;FT.SUGADD words help 1");
    let work = || {
        send(
            &product.servers[0],
            "FT.SUGDEL words hello;FT.SUGADD words hero 1;FT.SUGADD words here 1;SET other 1",
        );
    };
    assert!(try_save_around(&product, "backup", work).status.success());
    let (load, other) =
        (format!("keys load {}/backup", product.dir.path().display()), Plain::start(2, &options));
    other.expect(&load, "2 keys were loaded");
    assert_eq!(other.reply("FT.SUGLEN words"), ":3\r\n");

    let without = Plain::start(1, &RedisServer::options().redis7());
    without.refuse(&load, "the keys need the command `FT.SUGDEL`");
    without.refuse(&format!("{load} --yes"), "1 keys were loaded");
    assert_eq!((without.keys(), &*without.reply("DEL other")), (1, ":1\r\n"));
    product.reply("DEL other");
    product.reply("SET plain 1");
    product.expect("keys save later", "were saved");
    let load = load.replace("/backup", "/later");
    without.refuse(&format!("{load} --check"), "`words` of database 0 needs a module");
    without.refuse(&format!("{load} --yes"), "not loaded: the key `words`");
    assert_eq!((without.keys(), &*without.reply("GET plain")), (1, "$1\r\n1\r\n"));
}

#[test]
fn a_recorded_change_that_no_group_knows_only_costs_its_key() {
    let product =
        lopsided(&RedisServer::options().redis7().option("rename-command", "APPEND OWN.APPEND"));
    send(&product.servers[0], "MSET changed a other b");
    let output =
        try_save_around(&product, "backup", || send(&product.servers[0], "OWN.APPEND changed a"));
    assert!(!output.status.success());
    let (load, other) = (
        format!("keys load {}/backup", product.dir.path().display()),
        Plain::start(2, &RedisServer::options().redis7()),
    );
    other.refuse(&load, "`changed` of database 0: it has got `OWN.APPEND`");
    other.refuse(&format!("{load} --yes"), "1 keys were loaded");
    assert_eq!((other.keys(), &*other.reply("GET other")), (1, "$1\r\nb\r\n"));
}

#[test]
fn a_refused_key_does_not_stop_the_others() {
    let (source, product) =
        (source().redis7().start(), Plain::start(1, &RedisServer::options().redis7()));
    send(&source, "DEBUG POPULATE 3000;SETRANGE large 3000000 x;SAVE");
    send(&product.servers[0], "CONFIG SET proto-max-bulk-len 2mb");
    let text =
        product.admin(&format!("keys load {}/dump.rdb", source.dir().display())).unwrap_err();
    assert!(
        text.contains("3000 keys were loaded") && text.contains("not loaded: the key `large`"),
        "{text}"
    );
    assert_eq!(product.keys(), 3000);
}

#[test]
fn nor_does_a_value_that_the_groups_cannot_store() {
    let (source, product) =
        (source().redis8().start(), Plain::start(2, &RedisServer::options().redis7()));
    send(&source, "DEBUG POPULATE 3000;ARSET array 1 a;XADD events IDMP producer 1 * f 1;SAVE");
    let load = format!("keys load {}/dump.rdb", source.dir().display());
    product.refuse(&load, "`array` of database 0: the target does not support arrays");
    assert_eq!(product.keys(), 0);
    let text = product.admin(&format!("{load} --yes")).unwrap_err();
    assert!(
        ["3000 keys were loaded", "`events`", "(2 in all)"].iter().all(|part| text.contains(part)),
        "{text}"
    );
    assert_eq!(product.keys(), 3000);
}

#[test]
fn every_whole_snapshot_is_loaded_however_it_was_exported() {
    let (source, mut product) =
        (source().redis7().start(), Plain::start(2, &RedisServer::options().redis7()));
    send(&source, "DEBUG POPULATE 9000;SELECT 3;SET other 1;SAVE");
    let (whole, dir) =
        (fs::read(source.dir().join("dump.rdb")).unwrap(), product.dir.path().to_owned());
    for (name, rest) in [
        ("padded", vec![0; 100_000]),
        ("marked", vec![b'a'; 40]),
        ("packed", Vec::new()),
        ("twice", whole.clone()),
    ] {
        fs::write(dir.join(name), [whole.clone(), rest].concat()).unwrap();
    }
    assert!(Command::new("gzip").arg(dir.join("packed")).status().unwrap().success());
    product.expect("keys load padded --database 3", "1 keys were loaded");
    assert_eq!(product.keys(), 1);
    for name in ["padded", "marked", "packed.gz"] {
        product.expect(&format!("keys load {name} --replace"), "9001 keys were loaded");
    }
    product.refuse("keys load twice --replace", "a second snapshot");
    product.refuse("keys load padded --match typo:*", "no key of the files matches");
    product.refuse("keys save s3://bucket/nightly", "a local directory");

    product.expect("keys save backup", "were saved");
    product.dashboard.kill();
    product.expect("keys check backup", "have about 9001 keys");
    fs::write(dir.join("backup/group-2.rdb"), whole).unwrap();
    product.refuse("keys check backup", "group-2.rdb");
}

#[test]
fn the_base_of_an_append_only_directory_needs_consent() {
    let (source, product) = (
        source().redis7().option("appendonly", "yes").start(),
        Plain::start(1, &RedisServer::options()),
    );
    send(&source, "SET later 1");
    let load =
        format!("keys load {}/appendonlydir/appendonly.aof.1.base.rdb", source.dir().display());
    product.refuse(&load, "lacks all later writes");
    product.expect(&format!("{load} --yes"), "0 keys were loaded");
}

#[test]
fn keys_on_a_group_without_their_slot_are_named() {
    let product = lopsided(&RedisServer::options());
    send(&product.servers[1], "SET undeclared 1");
    product.expect("keys save backup", "were saved");
    for line in ["keys check backup", "keys load backup"] {
        product.refuse(line, "the key `undeclared` of database 0 (1 in all)");
    }
    product.expect("keys load backup --yes", "0 keys were loaded");
}

/// The recovery in docs/operating/key-backups.md.
#[test]
fn a_directory_alone_leads_to_a_serving_product() {
    // The reply to ROLE stands for a list of search indexes.
    let mut lost =
        Plain::start(1, &RedisServer::options().redis8().option("rename-command", "ROLE FT._LIST"));
    let value = "x".repeat(9000);
    lost.configure_proxy(COMPRESSION);
    lost.expect("placement add cart:*=cart --yes", "");
    lost.proxy.client().command(&["MSET", "cart:1", &value, "cart:2", "2"]);
    lost.expect("keys save backup", "were saved");
    let (backup, mut new) = (
        lost.dir.path().join("backup").display().to_string(),
        Plain::start(3, &RedisServer::options().redis8()),
    );
    for need in ["rules cart:*=cart", "`compression`", "modules vectorset", "indexes master"] {
        new.expect(&format!("keys check {backup}"), need);
    }
    new.refuse(
        &format!("keys load {backup}"),
        "set `compression` on all proxies. Nothing was loaded",
    );
    new.configure_proxy(COMPRESSION);
    new.expect("placement add cart:*=cart --yes", "");
    new.refuse(&format!("keys load {backup}"), "create them again (master)");
    assert_eq!(
        new.reply("RENAME cart:1 cart:2") + &new.reply("GET cart:2"),
        format!("+OK\r\n$9000\r\n{value}\r\n")
    );
}

#[test]
fn a_cache_can_evict_keys_but_gets_no_part_of_a_value() {
    let source = source().redis7().start();
    let items = format!(" {}", "x".repeat(1000)).repeat(100);
    (0..300).for_each(|it| send(&source, &format!("RPUSH list:{}{items}", it % 30)));
    send(&source, "SAVE");
    let product = Plain::start(
        1,
        &RedisServer::options()
            .redis7()
            .option("maxmemory", "6mb")
            .option("maxmemory-policy", "allkeys-random"),
    );
    let load = format!("keys load {}/dump.rdb", source.dir().display());
    product.refuse(&load, "`--allow-eviction`");
    product.expect(&format!("{load} --allow-eviction"), "keys were evicted");
    let lengths = std::collections::BTreeSet::from_iter(
        (0..30).map(|it| product.reply(&format!("LLEN list:{it}"))),
    );
    assert_eq!(Vec::from_iter(lengths), [":0\r\n", ":1000\r\n"]);
}

#[test]
fn a_cache_gets_the_live_fields_of_a_large_hash_whose_first_fields_have_expired() {
    let source = source().redis8().start();
    // So the snapshot has the expired fields.
    send(&source, "DEBUG SET-ACTIVE-EXPIRE 0");
    let value = "x".repeat(70_000);
    // The order of the fields is random, so there are several hashes.
    for hash in 0..5 {
        (0..20).for_each(|field| send(&source, &format!("HSET hash:{hash} {field} {value}")));
        (2..20)
            .for_each(|field| send(&source, &format!("HPEXPIRE hash:{hash} 1 FIELDS 1 {field}")));
    }
    send(&source, "SAVE");
    let cache = RedisServer::options().redis8().option("maxmemory", "200mb");
    let product = Plain::start(1, &cache.option("maxmemory-policy", "allkeys-lru"));
    let load = format!("keys load {}/dump.rdb --allow-eviction", source.dir().display());
    product.expect(&load, "were loaded");
    for hash in 0..5 {
        let replies = [format!("HLEN hash:{hash}"), format!("HSTRLEN hash:{hash} 0")];
        assert_eq!(replies.map(|line| product.reply(&line)), [":2\r\n", ":70000\r\n"]);
    }
}

#[test]
fn unknown_compression_is_a_warning() {
    let product = Plain::start(1, &RedisServer::options());
    product.expect("keys save backup", "were saved");
    assert!(!product.admin("keys load backup").unwrap().contains("compress"));
    let path = product.dir.path().join("backup/manifest.json");
    fs::write(&path, fs::read_to_string(&path).unwrap().replace("\"facts\"", "\"other\"")).unwrap();
    product.expect("keys load backup", "may be compressed");
}
