//! Each version replicates each write command in a form that a copy can repeat on each other version.
//!
//! No key is read again, so a copy also ends if the keys are too large for that.

use integration::moves::{KeptProxy, order, to, wait_moved, wait_state};
use integration::random::{Random, chaos_seed};
use integration::redis_server::RedisOptions;
use integration::value::Value;
use integration::{KeywayProxy, RawClient, RedisServer};
use serde_json::json;

use crate::clients::contents::{Contents, large_values};
use crate::clients::{ask, exchange, texts, words};
use crate::commands::{Family, generators};

const VERSIONS: [fn(RedisOptions) -> RedisOptions; 3] =
    [RedisOptions::redis7, RedisOptions::redis8, RedisOptions::valkey];

const DUMPED: &str = "local keys = {} for _, entry in ipairs(redis.call('SLOWLOG', 'GET', -1)) do \
    if entry[4][1] == 'DUMP' then table.insert(keys, entry[4][2]) end end return keys";

fn check(from: usize, onto: usize) {
    let [source, target] = [from, onto].map(|at| VERSIONS[at](RedisServer::options()).start());
    ask(&mut source.client(), "CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 1000000");
    let mut common = generators(from == 1, from == 2);
    common.retain(|one| generators(onto == 1, onto == 2).contains(one));
    let proxy = KeptProxy::start(KeywayProxy::options(), &source);
    let (mut client, mut admin) = (proxy.running().client(), proxy.admin(""));
    let mut families = ["{large}", "{small}"].map(|prefix| Family::new(prefix.to_owned(), 0));
    exchange(&mut client, &large_values(&families[0])).unwrap();
    // The switch waits for this replica.
    let mut replica = VERSIONS[onto](RedisServer::options()).replica_of(&target).start();
    replica.wait_for_writes_of(&target);
    replica.freeze();
    let id = order(&mut admin, &to(&target, "0-1023", &[], json!({"verify": "all"})));
    wait_moved(&mut admin, id, 6);

    let mut random = Random::new(chaos_seed());
    for round in 0..40 {
        let requests =
            common.iter().map(|generator| families[round % 2].request(generator, &mut random));
        // These depend on what they do not name, so their result is always read again.
        let requests = requests.filter(|it| it[0] != b"RESTORE" && !it.contains(&b"BY".to_vec()));
        // In a transaction, nothing blocks.
        let requests = [vec![words("MULTI")], requests.collect(), vec![words("EXEC")]].concat();
        let replies = exchange(&mut client, &requests).unwrap();
        let Some(Value::Array(replies)) = replies.last() else { panic!("{replies:?}") };
        let is_invalid =
            |reply: &Value| matches!(reply, Value::Error(text) if text.contains("syntax"));
        assert_eq!(
            replies
                .iter()
                .position(is_invalid)
                .map(|at| requests[at + 1].join(&b' ').escape_ascii().to_string()),
            None
        );
    }
    if (from, onto) == (1, 1) {
        ask(&mut client, "XADD {small}y0 IDMP producer message * f v");
    }
    let read = |client: &mut RawClient| {
        families
            .each_ref()
            .map(|family| Contents::read(family, &common, |all| exchange(client, all).unwrap()))
    };
    let expected = read(&mut client);
    replica.kill();
    wait_state(&mut admin, id, "done");

    for (found, expected) in read(&mut client).iter().zip(&expected) {
        assert_eq!(found.difference(expected), None, "to version {onto}");
    }
    assert_eq!(source.info("stats", "sync_full").unwrap(), "1");
    // A hash that has become empty may have lost its last fields to their deadlines.
    let has_field_deadlines = from > 0 && onto > 0;
    let dumped = texts(&Value::read(&source.client().command(&["EVAL", DUMPED, "0"])));
    let dumped = dumped.iter().filter(|key| !(has_field_deadlines && key.contains("}h")));
    assert_eq!(Vec::from_iter(dumped), [""; 0], "to version {onto}");
}

#[test]
fn the_changes_of_redis_7_are_repeated() {
    (0..3).for_each(|onto| check(0, onto));
}

#[test]
fn the_changes_of_redis_8_are_repeated() {
    (0..3).for_each(|onto| check(1, onto));
}

#[test]
fn the_changes_of_valkey_are_repeated() {
    (0..3).for_each(|onto| check(2, onto));
}
