//! The flaws of servers that differ from a usual one in some fields.

use super::*;
use admin_api::problems::ProblemKind;

const DAY: u64 = 86_400;
const USUAL: &str = "redis_version=7.0.15 role=master master_replid=a used_memory=11000000 used_memory_dataset=10000000 \
    maxmemory=0 maxmemory_policy=noeviction notify-keyspace-events= databases=16 keyway_sync_delay=5";
const LINKED: &str = "role=slave master_host=a master_port=1 master_link_status=up";

fn state(fields: &str) -> ServerState {
    let fields = USUAL
        .split(' ')
        .chain(fields.split_whitespace())
        .map(|field| field.split_once('=').unwrap());
    ServerState::of(&fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

fn found(own: &str, other: &str, role: fn(Server<'_>) -> Role<'_>) -> Vec<(ProblemKind, Severity)> {
    let (own, other) = (state(own), state(other));
    let demands = Demands { replicas: 1, sentinels: 1, limits_writes: false, now: 100 * DAY };
    let role = role(Server { addr: "a:1", state: &other });
    let flaws = flaws(Server { addr: "b:1", state: &own }, role, demands);
    flaws.into_iter().map(|flaw| (flaw.kind, flaw.severity)).collect()
}

#[test]
fn a_successor_is_only_refused_for_what_its_primary_would_not_do() {
    let loss = |kind| vec![(kind, Severity::Loss)];
    let cache = "maxmemory=9000000 maxmemory_policy=allkeys-lru";
    let full = "maxmemory=11000100 maxmemory_policy=allkeys-lru";
    let other_policy = vec![
        (ProblemKind::SmallServer, Severity::Loss),
        (ProblemKind::DifferentSettings, Severity::Warning),
    ];
    let on_time = "keyway_clock_lead=[-1,1]";
    let slow_clock = vec![(ProblemKind::DifferentClock, Severity::Warning)];
    let failed = "rdb_last_bgsave_status=err replica-ignore-disk-write-errors=yes";
    for (own, primary, expected) in [
        ("", "", vec![]),
        ("maxmemory=8000000", "", loss(ProblemKind::SmallServer)),
        ("maxmemory=12000000", "", vec![]),
        ("keyway_clock_lead=[5000,5002]", on_time, loss(ProblemKind::DifferentClock)),
        ("keyway_clock_lead=[-5002,-5000]", on_time, slow_clock),
        ("keyway_clock_lead=[900,902]", on_time, vec![]),
        // A slow answer proves nothing.
        ("keyway_clock_lead=[0,4000]", "keyway_clock_lead=[-4000,0]", vec![]),
        ("maxmemory=8000000", "maxmemory=20000000", loss(ProblemKind::SmallServer)),
        (cache, cache, vec![]),
        (cache, "maxmemory=9000000", other_policy.clone()),
        // A full cache can be just below its limit.
        ("maxmemory=11000100", full, other_policy.clone()),
        ("maxmemory=11000100 maxmemory_policy=volatile-lru", full, other_policy.clone()),
        (full, "maxmemory=11000100", other_policy.clone()),
        (full, full, vec![]),
        // It is not a replica yet, so it has none of the keys.
        (
            "master_link_status=down used_memory=1000000 used_memory_dataset=0 maxmemory=8000000",
            "",
            loss(ProblemKind::SmallServer),
        ),
        (failed, "", loss(ProblemKind::FailingDisk)),
        (failed, failed, vec![]),
        ("rdb_last_bgsave_status=err", failed, vec![(ProblemKind::FailingDisk, Severity::Warning)]),
        ("rdb_last_bgsave_status=err save=", "", vec![]),
        (
            "rdb_last_bgsave_status=err redis_version=6.2.0",
            "rdb_last_bgsave_status=err redis_version=6.2.0",
            vec![],
        ),
    ] {
        assert_eq!(
            found(&format!("{LINKED} {own}"), primary, |primary| Role::Replica(Some(primary))),
            expected,
            "{own} | {primary}"
        );
    }
}

#[test]
fn a_peer_needs_what_clients_would_miss() {
    for (own, other, expected) in [
        ("", "", None),
        ("", "notify-keyspace-events=xE", Some(ProblemKind::DifferentSettings)),
        ("notify-keyspace-events=AKE", "notify-keyspace-events=xE", None),
        (
            "notify-keyspace-events=AE",
            "notify-keyspace-events=AEm",
            Some(ProblemKind::DifferentSettings),
        ),
        ("", "notify-keyspace-events=x", None),
        (
            "",
            "maxmemory=90000000 maxmemory_policy=allkeys-lru",
            Some(ProblemKind::DifferentSettings),
        ),
        ("", "maxmemory_policy=allkeys-lru", None),
        ("databases=1", "", Some(ProblemKind::DifferentSettings)),
        ("", "databases=1", None),
        ("", "keyway_modules=name=search,ver=1", Some(ProblemKind::MissingModule)),
        ("keyway_modules=name=search,ver=1", "", None),
        ("keyway_indexes=[\"a\"]", "keyway_indexes=[\"a\",\"b\"]", Some(ProblemKind::MissingIndex)),
        ("maxmemory=12000000", "", Some(ProblemKind::SmallServer)),
    ] {
        let expected = Vec::from_iter(expected.map(|kind| (kind, Severity::Warning)));
        assert_eq!(
            found(own, other, |other| Role::Peer(other, 5_000_000)),
            expected,
            "{own} | {other}"
        );
    }
}

#[test]
fn some_flaws_need_no_comparison() {
    let certificate =
        |start: u64, end: u64| format!("keyway_certificate=[{},{}]", start * DAY, end * DAY);
    let expiring = Some((ProblemKind::ExpiringCertificate, Severity::Warning));
    for (own, expected) in [
        ("pubsub_channels=1 keyway_sentinels=1", None),
        (
            "pubsub_channels=1 keyway_sentinels=2",
            Some((ProblemKind::UnknownSentinel, Severity::Contested)),
        ),
        ("pubsub_channels=0 keyway_sentinels=2", None),
        ("pubsub_channels=1", Some((ProblemKind::UncheckedServer, Severity::Unknown))),
        ("keyway_sync_delay=", Some((ProblemKind::UncheckedServer, Severity::Unknown))),
        ("cluster_enabled=1", Some((ProblemKind::UnusableServer, Severity::Unusable))),
        (&certificate(0, 115), None),
        (&certificate(0, 113), expiring),
        (&certificate(0, 99), expiring),
        // One that is renewed every few days.
        (&certificate(98, 102), None),
    ] {
        assert_eq!(found(own, "", |_| Role::Primary), Vec::from_iter(expected), "{own}");
    }
}

#[test]
fn only_a_server_without_persistence_is_warned_of_the_file_of_a_synchronization() {
    let warning = Some((ProblemKind::OldSnapshot, Severity::Warning));
    for (own, expected) in [
        ("repl-diskless-sync=no save=", warning),
        ("repl-diskless-sync=yes save=", None),
        ("repl-diskless-sync=no save=3600", None),
        ("repl-diskless-sync=no save= aof_enabled=1 aof_current_size=0", None),
        ("save=", None),
    ] {
        assert_eq!(found(own, "", |_| Role::Primary), Vec::from_iter(expected), "{own}");
    }
}

#[test]
fn what_endangers_the_data_at_a_restart_is_a_warning() {
    let warning = |kind| vec![(kind, Severity::Warning)];
    for (own, expected) in [
        ("repl-diskless-sync-max-replicas=0", vec![]),
        ("repl-diskless-sync-max-replicas=1", warning(ProblemKind::FastSync)),
        ("repl-diskless-sync-max-replicas=2", vec![]),
        ("aof_enabled=1 aof_last_bgrewrite_status=err", warning(ProblemKind::FailingDisk)),
        ("aof_enabled=0 aof_last_bgrewrite_status=err", vec![]),
    ] {
        assert_eq!(found(own, "", |_| Role::Primary), expected, "{own}");
    }
}

#[test]
fn a_limit_for_clients_that_one_reply_can_exceed_is_a_warning() {
    for (own, is_low) in [
        ("maxmemory-clients=0", false),
        ("maxmemory-clients=10485760", true),
        ("maxmemory-clients=536870912", false),
        ("maxmemory-clients=5% maxmemory=0", false),
        ("maxmemory-clients=5% maxmemory=4000000000", true),
        ("maxmemory-clients=50% maxmemory=4000000000", false),
    ] {
        let expected = is_low.then_some((ProblemKind::LowClientMemory, Severity::Warning));
        assert_eq!(found(own, "", |_| Role::Primary), Vec::from_iter(expected), "{own}");
    }
}

#[test]
fn a_server_that_saves_at_its_shutdown_does_not_stop_unsaved() {
    assert!(state("save= shutdown-on-sigterm=nosave").profile.stops_unsaved);
    assert!(!state("save= shutdown-on-sigterm=save").profile.stops_unsaved);
}
