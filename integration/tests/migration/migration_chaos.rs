//! Checks the histories of many clients while slots migrate back and forth and servers or proxies
//! fail.
//!
//! There are two proxies, eight clients, and two servers that never lose acknowledged writes
//! (`appendfsync always`). Each scenario causes another kind of failure. At the end every
//! acknowledged write must exist on exactly one server, and the history of every key must be
//! possible on a single correct server. `KEYWAY_CHAOS_SEED` repeats the requests of a run; the
//! timing differs.

#![expect(clippy::panic, clippy::indexing_slicing, reason = "a test fails by panicking")]
#![expect(clippy::print_stderr, reason = "the seed and the statistics explain a failure")]

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use integration::log::note_fault;
use integration::proxy::ProxyOptions;
use integration::random::{Random, chaos_seed};
use integration::slot_mover::{MoverProgress, SlotMover};
use integration::value::Value;
use integration::workload::{ProxyEndpoint, Report, Workload};
use integration::{KeywayProxy, RedisServer};
use routing::{SlotId, slot_of};

/// Hash tags of slots that migrate, and of slots that do not.
const MOVING: [&str; 4] = ["a", "b", "c", "d"];
const SETTLED: [&str; 2] = ["e", "f"];

const CLIENTS: usize = 8;

/// The number of migrations in each scenario. It is even, so that the slots return to the first
/// server.
const MOVES: usize = 10;

/// The number of failures in each scenario, each in another migration.
const FAULTS: usize = 5;

/// The minimum number of requests between two steps of a migration.
const REQUESTS_BETWEEN: u64 = 40;

/// The minimum number of requests while a server is dead or frozen.
const REQUESTS_MEANWHILE: u64 = 20;

/// A server recovers after this time in any case. A rollback that has locked the slots waits for the
/// server, and then all clients may wait for the slots.
const FAULT_MAX: Duration = Duration::from_secs(2);

/// Keys that clients do not use, so that the sweep has to migrate them.
const FILLERS: usize = 50;

/// The kind of failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    KillSource,
    KillTarget,
    FreezeSource,
    FreezeTarget,
    KillProxy,
    FreezeProxy,
    CutConnections,
}

fn options(fault: Fault) -> ProxyOptions {
    let options = KeywayProxy::options();
    if fault == Fault::None {
        return options;
    }
    options.config("backend_recv_timeout = \"1s\"").config("migration_timeout = \"300ms\"")
}

fn durable_server() -> RedisServer {
    RedisServer::options().option("appendonly", "yes").option("appendfsync", "always").start()
}

fn fill_fillers(server: &RedisServer) {
    let mut client = server.client();
    for tag in MOVING {
        for number in 0..FILLERS {
            client.command(&["SET", &format!("filler:{number}:{{{tag}}}"), "filled"]);
        }
    }
}

/// Runs a scenario.
fn run(fault: Fault) {
    let seed = chaos_seed();
    let slots: Vec<SlotId> = MOVING.iter().map(|tag| slot_of(tag.as_bytes())).collect();
    let mut servers = [durable_server(), durable_server()];
    fill_fillers(&servers[0]);
    let addrs = [servers[0].addr(), servers[1].addr()];
    let mut mover = SlotMover::start(options(fault), addrs, &slots);
    let endpoints = mover.proxies.iter().map(|proxy| ProxyEndpoint::new(proxy.addr())).collect();
    let tags: Vec<&str> = MOVING.into_iter().chain(SETTLED).collect();
    let workload = Workload::new(endpoints, &tags, seed);
    let progress = MoverProgress::default();
    let (report, ()) = workload.run_while(CLIENTS, || {
        thread::scope(|scope| {
            let faults = scope.spawn(|| disturb(fault, &mut servers, &progress, &workload));
            let mut random = Random::new(seed);
            for _ in 0..MOVES {
                move_once(fault, &mut mover, &progress, &workload, &mut random);
            }
            faults.join().expect("the servers restart");
        });
    });
    judge(fault, &workload, report, &servers);
}

/// Migrates the slots once. Clients continue between the steps, and a proxy may be killed.
fn move_once(
    fault: Fault,
    mover: &mut SlotMover,
    progress: &MoverProgress,
    workload: &Workload,
    random: &mut Random,
) {
    let dies_before = random.below(8);
    let turns = random.below(2) == 0;
    let mut step = 0;
    mover.move_slots(progress, |mover| {
        // While the slots are locked, few requests complete.
        if step != 1 {
            workload.wait_requests(REQUESTS_BETWEEN);
        }
        let index = usize::try_from(random.below(2)).expect("a small number");
        if fault == Fault::FreezeProxy && step != 1 {
            mover.proxies[index].freeze();
            workload.wait_requests(REQUESTS_MEANWHILE);
            mover.proxies[index].thaw();
        }
        if fault == Fault::KillProxy && step == dies_before {
            let addr = mover.restart_proxy(index).expect("there are two");
            workload.endpoints[index].change(addr);
        }
        // Roll back the migration, and then roll back the rollback.
        if turns && step == 2 {
            for _ in 0..2 {
                mover.turn_round();
                workload.wait_requests(REQUESTS_BETWEEN);
            }
        }
        step += 1;
    });
}

/// Causes server failures during the migrations.
fn disturb(
    fault: Fault,
    servers: &mut [RedisServer; 2],
    progress: &MoverProgress,
    workload: &Workload,
) {
    if matches!(fault, Fault::None | Fault::KillProxy | Fault::FreezeProxy) {
        return;
    }
    for number in 0..FAULTS {
        // Alternate between migrating, unlocked and locked slots.
        progress.wait_steps(number * MOVES / FAULTS * 3 + (number + 2) % 3);
        let source = progress.source();
        match fault {
            Fault::KillSource | Fault::KillTarget => {
                let is_source = fault == Fault::KillSource;
                let server = &mut servers[if is_source { source } else { 1 - source }];
                server.kill();
                workload.wait_requests_or(REQUESTS_MEANWHILE, FAULT_MAX);
                server.restart();
            }
            Fault::FreezeSource | Fault::FreezeTarget => {
                let is_source = fault == Fault::FreezeSource;
                let server = &mut servers[if is_source { source } else { 1 - source }];
                server.freeze();
                workload.wait_requests_or(REQUESTS_MEANWHILE, FAULT_MAX);
                server.thaw();
            }
            Fault::CutConnections => {
                for cut in 0..5 {
                    servers[(source + cut) % 2]
                        .client()
                        .text(&["CLIENT", "KILL", "TYPE", "normal"]);
                    workload.wait_requests(REQUESTS_MEANWHILE);
                }
            }
            Fault::None | Fault::KillProxy | Fault::FreezeProxy => {}
        }
    }
}

/// Checks the results of the clients, and the location of the keys.
fn judge(fault: Fault, workload: &Workload, mut report: Report, servers: &[RedisServer; 2]) {
    eprintln!("{} events, errors: {:#?}", report.history.len(), report.errors);
    if fault == Fault::None {
        assert_eq!(report.errors, BTreeMap::new(), "no errors without failures");
    } else if fault != Fault::FreezeProxy {
        // A server that is thawed early enough causes no errors.
        assert!(!report.errors.is_empty(), "the failure caused no errors");
    }
    // The proxies may still consider a server down.
    integration::wait_until("all servers are used again", integration::DEADLINE, || {
        let all_well = workload.endpoints.iter().all(|endpoint| {
            MOVING.iter().chain(&SETTLED).all(|tag| {
                (0..4).all(|_| {
                    let mut client = integration::RawClient::connect(endpoint.addr());
                    client.text(&["EXISTS", &format!("absent:{{{tag}}}")]) == ":0\r\n"
                })
            })
        });
        if all_well { Ok(()) } else { Err("errors") }
    });
    report.history.merge(workload.read_all());
    if let Err(wrong) = report.history.check() {
        panic!("{wrong}");
    }
    // After an even number of migrations, all keys are on the first server again.
    let mut clients = [servers[0].client(), servers[1].client()];
    for database in ["0", "1"] {
        for client in &mut clients {
            client.text(&["SELECT", database]);
        }
        assert_eq!(clients[1].text(&["DBSIZE"]), ":0\r\n", "keys remain on the second server");
    }
    clients[0].text(&["SELECT", "0"]);
    let Value::Array(fillers) = Value::read(&clients[0].command(&["KEYS", "filler:*"])) else {
        panic!("KEYS has no array");
    };
    assert_eq!(fillers.len(), MOVING.len() * FILLERS, "all unused keys exist");
}

#[test]
fn slots_migrate_without_client_requests() {
    let servers = [RedisServer::start(), RedisServer::start()];
    let slots = [slot_of(b"m"), slot_of(b"n")];
    let addrs = [servers[0].addr(), servers[1].addr()];
    let mut mover = SlotMover::start(KeywayProxy::options(), addrs, &slots);
    let mut client = mover.proxies[0].client();
    for number in 0..300 {
        let key = format!("{{m}}{number}");
        assert_eq!(client.text(&["SET", &key, "value"]), "+OK\r\n");
    }
    for moves in 1..=4 {
        mover.move_slots(&MoverProgress::default(), |_| {});
        let [here, there] = [moves % 2, 1 - moves % 2].map(|server| &servers[server]);
        assert_eq!(here.client().text(&["DBSIZE"]), ":300\r\n");
        assert_eq!(there.client().text(&["DBSIZE"]), ":0\r\n");
        for proxy in &mover.proxies {
            assert_eq!(proxy.client().text(&["GET", "{m}7"]), "$5\r\nvalue\r\n");
        }
    }
}

#[test]
fn migrations_without_failures_cause_no_errors() {
    run(Fault::None);
}

#[test]
fn no_write_is_lost_when_the_source_dies() {
    run(Fault::KillSource);
}

#[test]
fn no_write_is_lost_when_the_target_dies() {
    run(Fault::KillTarget);
}

#[test]
fn no_write_is_lost_when_the_source_freezes() {
    run(Fault::FreezeSource);
}

#[test]
fn no_write_is_lost_when_the_target_freezes() {
    run(Fault::FreezeTarget);
}

#[test]
fn no_write_is_lost_when_a_proxy_dies() {
    run(Fault::KillProxy);
}

#[test]
fn no_write_is_lost_when_a_proxy_freezes() {
    run(Fault::FreezeProxy);
}

#[test]
fn no_write_is_lost_when_server_connections_are_closed() {
    note_fault();
    run(Fault::CutConnections);
}
