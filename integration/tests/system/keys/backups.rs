//! `keyway admin keys save` and `keys load`.

use std::fs;
use std::process::Output;
use std::time::Duration;

use integration::log::note_fault;
use integration::random::{Random, chaos_seed};
use integration::redis_server::RedisOptions;
use integration::wait::let_pass;
use integration::{AdminClient, DEADLINE, RawClient, RedisServer, wait_until};

use super::{Plain, Writer, repeat_while};
use crate::clients::contents::Contents;
use crate::clients::{ask, exchange, texts, words};
use crate::commands::{Family, generators_with_module, generators_with_rare_forms};

const LIBRARY: &str = "#!lua name=saved\nredis.register_function('saved', function() return 7 end)";

fn redis7() -> RedisOptions {
    RedisServer::options().redis7()
}

/// Lets a server delay its snapshots. While the result exists, it seems to have a Sentinel, so backups record changes.
pub(super) fn delay_snapshots(server: &RedisServer, seconds: u32) -> RawClient {
    let mut client = server.client();
    ask(&mut client, &format!("CONFIG SET repl-diskless-sync-delay {seconds}"));
    ask(&mut client, "SUBSCRIBE __sentinel__:hello");
    client
}

/// Runs some work after the snapshot of the first group has begun, and before the moment. The second group delays that.
fn save_around(product: &Plain, work: impl FnOnce()) -> String {
    let output = try_save_around(product, "backup", work);
    assert!(output.status.success(), "{output:?}");
    product.dir.path().join("backup").display().to_string()
}

pub(super) fn try_save_around(product: &Plain, arguments: &str, work: impl FnOnce()) -> Output {
    let (_sentinel, mut late) =
        (delay_snapshots(&product.servers[1], 600), product.servers[1].client());
    let command = product.command(&format!("keys save {arguments}")).spawn().unwrap();
    wait_until("the first snapshot is sent", DEADLINE, || {
        product.servers[0]
            .info("replication", "slave0")
            .filter(|it| it.contains("state=online"))
            .ok_or(())
    });
    work();
    ask(&mut late, "CONFIG SET repl-diskless-sync-delay 0");
    command.wait_with_output().unwrap()
}

/// Two groups, of which the second one only has the last slot.
pub(super) fn lopsided(options: &RedisOptions) -> Plain {
    let product = Plain::start(2, options);
    product.expect("assign --to 1 --slots 0-1022", "done");
    product
}

#[test]
fn so_does_one_that_records_changes() {
    // So the snapshots begin at different times.
    check_moment(|server| delay_snapshots(server, 1));
}

fn check_moment<T>(prepare: impl FnOnce(&RedisServer) -> T) {
    let product = Plain::start(3, &redis7());
    let key_of = |group| {
        (0..99)
            .map(|it| format!("counter:{it}"))
            .find(|it| routing::slot_of(it.as_bytes()).index() / 342 == group)
            .unwrap()
    };
    let (keys, mut client) = ([0, 1, 2].map(key_of), product.proxy.client());
    let _prepared = prepare(&product.servers[2]);
    let mut increments = || {
        (0..100).flat_map(|_| &keys).for_each(|key| drop(ask(&mut client, &format!("INCR {key}"))));
    };
    increments();
    repeat_while(increments, || product.expect("keys save backup", "clients have waited"));
    assert!(product.servers.iter().all(|it| it.client().text(&["DBSIZE"]) == ":1\r\n"));

    let loaded = [1, 5].map(|groups| {
        let other = Plain::start(groups, &redis7());
        other.expect(
            &format!("keys load {}/backup", product.dir.path().display()),
            "3 keys were loaded",
        );
        assert_eq!(other.keys(), 3);
        keys.each_ref().map(|key| {
            texts(&ask(&mut other.proxy.client(), &format!("GET {key}")))[0].parse::<u64>().unwrap()
        })
    });
    let [first, second, third] = loaded[0];
    assert!(first >= second && second >= third && third + 1 >= first && third > 100, "{loaded:?}");
    assert_eq!(loaded[0], loaded[1]);
    let metrics = AdminClient::anonymous(product.dashboard.addr()).get("/metrics");
    assert!(metrics.text().contains("\nkeyway_product_backup_age_seconds "));
}

fn check_changes(options: &RedisOptions, generators: Vec<&'static str>, onto: &RedisOptions) {
    let product = lopsided(&options.clone().with_search());
    let mut writer = Writer::new(&["large:", "{tagged}", "spread:"], generators, chaos_seed());
    // The server itself accepts keys of several slots in one command.
    let mut client = product.servers[0].client();
    writer.fill(&mut client);
    let backup = save_around(&product, || (0..200).for_each(|_| writer.write(&mut client)));
    let other = Plain::start(3, &onto.clone().with_search());
    other.expect(&format!("keys load {backup}"), "keys were loaded");
    writer.compare(&mut other.proxy.client(), &writer.contents(&mut client));
    assert_eq!(other.keys(), product.keys());
}

#[test]
fn a_load_repeats_all_changes_of_redis_7_on_valkey() {
    check_changes(
        &redis7(),
        generators_with_module(false, false),
        &RedisServer::options().valkey(),
    );
}

#[test]
fn a_load_repeats_all_changes_of_redis_8() {
    let options = RedisServer::options().redis8();
    check_changes(&options, generators_with_module(true, false), &options);
}

#[test]
fn a_load_repeats_all_changes_of_valkey_on_redis_8() {
    check_changes(
        &RedisServer::options().valkey(),
        generators_with_module(false, true),
        &RedisServer::options().redis8(),
    );
}

/// The backup fails if a server replicates one of these requests in a form that a load does not trust.
#[test]
fn a_load_repeats_the_rare_options_of_each_server() {
    for version in [RedisOptions::redis7, RedisOptions::redis8, RedisOptions::valkey] {
        let options = version(RedisServer::options());
        let product = lopsided(&options);
        let mut client = product.servers[0].client();
        let mut family = Family::new("{rare}".to_owned(), 0);
        let mut random = Random::new(chaos_seed());
        let generators = generators_with_rare_forms();
        let backup = save_around(&product, || {
            // Outside of a transaction, an unknown command costs no others, but a blocking one waits.
            for generator in generators.repeat(60).into_iter().filter(|line| !line.contains("0.01"))
            {
                exchange(&mut client, &[family.request(generator, &mut random)]).unwrap();
            }
        });
        let other = Plain::start(2, &options);
        other.expect(&format!("keys load {backup}"), "keys were loaded");
        let readable = crate::commands::generators(false, false);
        let read = |client: &mut RawClient| {
            Contents::read(&family, &readable, |all| exchange(client, all).unwrap())
        };
        assert_eq!(read(&mut other.proxy.client()).difference(&read(&mut client)), None);
    }
}

#[test]
fn changes_of_keys_whose_deadlines_have_passed_are_right() {
    let options = RedisServer::options().redis8();
    let product = lopsided(&options);
    let send = |client: &mut RawClient, lines: &str| {
        lines.split(';').for_each(|line| drop(ask(client, line)));
    };
    let mut client = product.servers[0].client();
    send(
        &mut client,
        "SET saved 1 PX 4000;SET gone 1 PX 4000;RPUSH list a b;PEXPIRE list 4000;HSET hash saved 1 gone 1",
    );
    send(&mut client, "HPEXPIRE hash 4000 FIELDS 2 saved gone;SET old 1 PX 4000");
    let backup = save_around(&product, || {
        send(
            &mut client,
            "INCR saved;PERSIST saved;INCR gone;LMOVE list other LEFT LEFT;HINCRBY hash gone 1;HPERSIST hash FIELDS 1 saved",
        );
        assert_eq!(client.text(&["FUNCTION", "LOAD", LIBRARY]), "$5\r\nsaved\r\n");
    });
    let other = Plain::start(3, &options);
    product.wait_reply("EXISTS old gone list", ":0");
    other.expect(
        &format!("keys load {backup}"),
        "3 keys were loaded; 1 function libraries were loaded; 3 keys have expired",
    );
    let reads = [
        "GET saved",
        "PTTL saved",
        "LRANGE other 0 -1",
        "HGETALL hash",
        "HPTTL hash FIELDS 1 saved",
        "FCALL saved 1 a",
    ];
    let replies = exchange(&mut other.proxy.client(), &reads.map(words)).unwrap();
    assert_eq!(
        Vec::from_iter(replies.iter().flat_map(texts)),
        ["2", "-1", "a", "saved", "1", "-1", "7"]
    );
    assert_eq!(other.keys(), 3);
}

#[test]
fn existing_keys_are_only_replaced_on_request() {
    let product = Plain::start(2, &redis7());
    let large = "x".repeat(1 << 20);
    for line in [
        "MSET user:1 old user:2 old other old",
        "RPUSH user:list old",
        &format!("SET user:large {large}"),
    ] {
        ask(&mut product.proxy.client(), line);
    }
    product.expect("keys save backup", "about 5 keys");
    for line in
        ["MSET user:1 new other new user:large new later new", "DEL user:2", "RPUSH user:list new"]
    {
        ask(&mut product.proxy.client(), line);
    }
    let values =
        || texts(&ask(&mut product.proxy.client(), "MGET user:1 user:2 other later")).join(" ");
    let lengths = || product.reply("LLEN user:list") + &product.reply("STRLEN user:large");

    product.refuse("keys load backup", "and 4 of the keys in all. Nothing was loaded");
    product.expect(
        "keys load backup --replace --check",
        "about 5 keys with 2 MB, of which the product has 4",
    );
    assert_eq!(values(), "new (nil) new new");
    product.expect(
        "keys load backup --keep-existing",
        "1 keys were loaded; 4 existing keys were kept",
    );
    assert_eq!((values(), lengths()), ("new old new new".to_owned(), ":2\r\n:3\r\n".to_owned()));
    product.expect("keys load backup --replace --match user:*", "4 keys were loaded");
    assert_eq!(
        (values(), lengths()),
        ("old old new new".to_owned(), ":1\r\n:1048576\r\n".to_owned())
    );
    assert_eq!(product.keys(), 6);
}

#[test]
fn damaged_files_and_full_groups_are_found_before_a_key_is_written() {
    let source = RedisServer::options().valkey().option("enable-debug-command", "local").start();
    for line in ["DEBUG POPULATE 30000 key 100", "SELECT 3", "SAVE"] {
        ask(&mut source.client(), line);
    }
    let (product, whole) =
        (Plain::start(2, &redis7()), fs::read(source.dir().join("dump.rdb")).unwrap());
    let write = |name: &str, bytes: &[u8]| fs::write(product.dir.path().join(name), bytes).unwrap();
    let changed = |at: usize| [&whole[..at], &[whole[at] ^ 1], &whole[at + 1..]].concat();
    for (bytes, expected) in [
        (whole[..whole.len() / 2].to_vec(), "it is incomplete"),
        (
            changed(whole.len() - 1),
            &*format!("at byte {}: it is damaged: its checksum is wrong", whole.len() - 8),
        ),
        ([&whole[..], b"*1\r\n"].concat(), "more data follows the snapshot"),
        (b"REDIS0099\x63".to_vec(), "at byte 9: it has the unknown type 99"),
        (b"\x28\xb5\x2f\xfd".to_vec(), "at byte 0: it is not an RDB file"),
        (b"\x1f\x8b".to_vec(), "at byte 0: "),
        (b"REDIS0004\xff".to_vec(), "it is older than Redis 2.8"),
    ] {
        write("bad.rdb", &bytes);
        product.refuse("keys load bad.rdb", "`bad.rdb`, at byte ");
        product.refuse("keys load bad.rdb --check", expected);
    }
    write("good.rdb", &whole);
    product.refuse("keys load good.rdb good.rdb", "and in an earlier file");
    ask(&mut product.servers[1].client(), "CONFIG SET maxmemory 2mb");
    product.refuse(
        "keys load good.rdb",
        &format!("the keys do not fit into {}", product.servers[1].addr()),
    );
    assert_eq!(product.keys(), 0);
    ask(&mut product.servers[1].client(), "CONFIG SET maxmemory 20mb");
    product.expect("keys load good.rdb", "30000 keys were loaded");

    product.expect("keys save backup", "about 30000 keys");
    product.refuse("keys save backup", "is not empty");
    product.reply("SETRANGE key:1 0 other");
    product.expect("keys save later", "about 30000 keys");
    let manifest = |name| fs::read_to_string(product.dir.path().join(name).join("manifest.json"));
    let checksums = |name| {
        let manifest: serde_json::Value = serde_json::from_str(&manifest(name).unwrap()).unwrap();
        [0, 1].map(|group| {
            manifest["groups"][group]["snapshot"]["crc64"].as_str().unwrap().to_owned()
        })
    };
    assert_ne!(checksums("backup"), checksums("later"));
    write("backup/group-2.changes", b"*1\r\n$4\r\nPING\r\n".repeat(99).as_slice());
    product.refuse(
        "keys load backup --replace",
        "`backup/group-2.changes`: it has 1386 bytes instead of",
    );
    fs::remove_file(product.dir.path().join("backup/manifest.json")).unwrap();
    product.refuse("keys load backup --replace", "it is no backup, or an interrupted one");
}

#[test]
fn values_that_a_group_cannot_take_cost_it_no_key() {
    let source = RedisServer::options().redis8().start();
    let (mut client, product) = (source.client(), Plain::start(1, &redis7()));
    let (mut own, file) = (product.servers[0].client(), source.dir().join("dump.rdb"));
    let load = format!("keys load {} --replace", file.display());
    let fields = String::from_iter((0..100).map(|it| format!(" f{it} 1")));
    (0..3000).for_each(|it| drop(ask(&mut client, &format!("HSET hash:{it}{fields}"))));
    ask(&mut client, "SAVE");
    // The hashes need ten times their size there.
    ask(
        &mut own,
        "CONFIG SET hash-max-listpack-entries 8 maxmemory 8mb maxmemory-policy allkeys-lru",
    );
    ask(&mut own, "SET own 1");
    product.refuse(&load, "is nearly full");
    assert_eq!(product.servers[0].info("stats", "evicted_keys").unwrap(), "0");

    let members = String::from_iter((0..100).map(|it| format!(" m{it}")));
    [&mut client, &mut own].into_iter().for_each(|it| drop(ask(it, "FLUSHALL")));
    (0..3000).for_each(|it| drop(ask(&mut client, &format!("SADD set:{it}{members}"))));
    ask(&mut client, "SAVE");
    product.refuse(&load, "the keys do not fit");

    for line in ["FLUSHALL", "HSET own a 1", "HEXPIRE own 999 FIELDS 1 a", "SAVE"] {
        ask(&mut client, line);
    }
    product.refuse(&load, "need the command `HPEXPIREAT`");
    for line in ["FLUSHALL", "SETRANGE own 0 x", "SETRANGE own 3000000 x", "SAVE"] {
        ask(&mut client, line);
    }
    for line in ["SET own 1", "CONFIG SET maxmemory 0 proto-max-bulk-len 2mb"] {
        ask(&mut own, line);
    }
    product.refuse(&load, "the key `own`");
    assert_eq!(product.reply("GET own"), "$1\r\n1\r\n");
}

#[test]
fn slots_stay_during_a_backup_and_an_interrupted_one_is_none() {
    note_fault();
    let product = Plain::start(2, &redis7());
    let _sentinel = delay_snapshots(&product.servers[1], 600);
    let mut command = product.command("keys save backup").spawn().unwrap();
    wait_until("a file is written", DEADLINE, || {
        fs::metadata(product.dir.path().join("backup/group-1.changes.partial"))
    });
    product.refuse("migrate --to 2 --slots 0", "keys are being saved");
    product.refuse("placement add a:*=a --yes", "keys are being saved");
    command.kill().and_then(|()| command.wait()).unwrap();
    product.refuse("keys load backup", "an interrupted one");
    assert!(product.dashboard.product().unwrap()["last_backup"].is_null());
}

#[test]
fn only_the_newest_backups_are_kept() {
    let product = Plain::start(1, &redis7());
    let all = product.dir.path().join("all");
    fs::create_dir_all(all.join("20200101T000000Z")).unwrap();
    fs::write(all.join("20200101T000000Z/notes"), "").unwrap();
    for value in 1..=3 {
        product.reply(&format!("SET a {value}"));
        product.expect("keys save all --keep 2", "were saved in `all/2");
        // Names have whole seconds.
        let_pass(Duration::from_secs(1));
    }
    let mut left = Vec::from_iter(all.read_dir().unwrap().map(|it| it.unwrap().path()));
    left.sort();
    assert_eq!(left.len(), 3, "{left:?}");
    product.refuse("keys load all", "has several backups");
    product.expect(&format!("keys load {} --replace", left[1].display()), "1 keys were loaded");
    assert_eq!(product.reply("GET a"), "$1\r\n2\r\n");
}

mod smoke {
    use super::*;

    #[test]
    fn a_backup_shows_one_moment_in_any_number_of_groups() {
        check_moment(|_| ());
    }
}
