//! Tests for the comparison: a group whose servers are described by their INFO.

mod disks;
mod ended;
mod heir;
mod in_sync;
mod latest;
mod refusals;
mod restarts;
mod small_groups;
mod snapshot;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator::codis3::Group;
use tokio::time::Instant;

use super::obstacle::Obstacle;
use super::*;
use crate::product::server_state::ServerState;

const P: &str = "p:1";
const R: &str = "r:1";
const S: &str = "s:1";

const DEAD_FOR: Duration = Duration::from_secs(6);

/// A primary with 100 keys. Later fields replace earlier ones.
fn primary(run_id: &str, id: &str, offset: u64, more: &str) -> ServerState {
    let text = format!(
        "role:master run_id:{run_id} master_replid:{id} master_repl_offset:{offset} db0:keys=100 redis_version:7.0.15 \
         uptime_in_seconds:1 {more}"
    );
    ServerState::of(&crate::clients::servers::fields(&text.replace(' ', "\n")))
}

/// A replica of `p:1` that has lost its connection six seconds ago.
fn replica(run_id: &str, id: &str, offset: u64, more: &str) -> ServerState {
    let link = "role:slave master_host:p master_port:1 master_link_status:down master_link_down_since_seconds:6";
    primary(run_id, id, offset, &format!("{link} {more}"))
}

const UP: &str = "master_link_status:up master_last_io_seconds_ago:0";
const EMPTY: &str = "db0:keys=0";
const IS_PARKED: &str = "master_host:127.0.0.1 master_port:0";

/// The fields of a server that has left the history `a` at this offset.
fn left_at(offset: u64) -> String {
    format!("master_replid2:a second_repl_offset:{}", offset + 1)
}

struct World {
    group: Group,
    states: BTreeMap<&'static str, ServerState>,
    lineage: Lineage,
    recents: Recents,
    policy: Policy,
    members: Option<routing::durability::RunIds>,
    /// The servers without a state have not been asked yet.
    is_starting: bool,
    is_strict: bool,
    time: Instant,
    now: u64,
}

impl World {
    /// Nothing is known of the group, and no server answers.
    fn unknown() -> Self {
        let server = |addr: &str| GroupServer { addr: addr.to_owned(), ..GroupServer::default() };
        Self {
            group: Group { id: 1, servers: [P, R, S].map(server).to_vec(), ..Group::default() },
            states: BTreeMap::new(),
            lineage: Lineage::unknown(1),
            recents: Recents::default(),
            policy: Policy { repairs_roles: true, ..Policy::default() },
            members: None,
            is_starting: false,
            is_strict: false,
            time: Instant::now(),
            now: 1000,
        }
    }

    /// All servers have the history `a` until offset 500.
    fn new() -> Self {
        let mut world = Self::unknown();
        world.set(P, primary("p1", "a", 500, "aof_enabled:1 aof_current_size:9000"));
        world.set(R, replica("r1", "a", 500, UP)).set(S, replica("s1", "a", 500, UP));
        assert_eq!(world.look().steps, []);
        world
    }

    fn set(&mut self, addr: &'static str, state: ServerState) -> &mut Self {
        self.recents.note(addr, self.time, &state);
        self.states.insert(addr, state);
        self
    }

    fn wait(&mut self, seconds: u64) -> &mut Self {
        self.time += Duration::from_secs(seconds);
        self.now += seconds;
        self
    }

    /// The primary stops, and its replicas notice it.
    fn kill(&mut self) -> &mut Self {
        self.states.remove(P);
        for link in self.states.values_mut().filter_map(|state| state.link.as_mut()) {
            (link.is_up, link.idle_for) = (false, None);
        }
        self
    }

    fn die(&mut self) -> &mut Self {
        self.policy.dead_for = Some(DEAD_FOR);
        self.kill()
    }

    /// All running servers are in sync.
    fn make_durable(&mut self) -> &mut Self {
        self.members = Some(
            self.states
                .iter()
                .map(|(addr, state)| (addr.to_string(), state.run_id.clone()))
                .collect(),
        );
        self
    }

    fn advise(&mut self) -> &mut Self {
        self.policy.obstacle_if_dead = Some(Obstacle::Mode(config::FailoverMode::Advise));
        self.policy.obstacle_if_lost = Some(Obstacle::Mode(config::FailoverMode::Advise));
        self
    }

    /// `r:1` has replaced the primary at this offset, with the history `b`.
    fn promote(&mut self, offset: u64, superseded: &[&str]) -> &mut Self {
        self.lineage.heir = Some(Heir {
            addr: R.to_owned(),
            run_id: "r1".to_owned(),
            history: Some("a".to_owned()),
            has_history: true,
            superseded: superseded.iter().map(ToString::to_string).collect(),
            ..Heir::default()
        });
        self.group.servers.swap(0, 1);
        self.policy.dead_for = None;
        self.set(R, primary("r1", "b", offset, &left_at(offset)))
    }

    /// Compares, and stores the lineage.
    fn look(&mut self) -> Comparison {
        let situation = Situation {
            members: self.members.clone(),
            group: &self.group,
            observation: &|addr| match self.states.get(addr) {
                Some(state) => Observation::Answer(state),
                None if self.is_starting => Observation::Unasked,
                None => Observation::Silent(Duration::ZERO),
            },
            recents: &self.recents,
            twin: &|_| None,
            maintained: &BTreeSet::new(),
            is_migrating: false,
            is_guarded: self.policy.obstacle_if_lost.is_none(),
            is_strict: self.is_strict,
            policy: &self.policy,
            now: self.now,
        };
        let compared = compare(&situation, &self.lineage).unwrap();
        // Otherwise, the loop would store it again and again.
        assert_eq!(compare(&situation, &compared.lineage).unwrap().lineage, compared.lineage);
        self.lineage = compared.lineage.clone();
        compared
    }

    /// The steps that change a server.
    fn steps(&mut self) -> Vec<RoleStep> {
        self.look().steps.into_iter().filter(|step| !matches!(step, RoleStep::Mark(..))).collect()
    }

    fn verdict(&mut self, addr: &str) -> ReplicaState {
        self.look().replicas.into_iter().find(|(one, _)| one == addr).unwrap().1
    }

    fn chosen(&mut self) -> Result<String, String> {
        self.look().candidate.map(|candidate| candidate.addr).map_err(|reason| reason.to_string())
    }
}

fn park(addr: &str) -> RoleStep {
    RoleStep::Park(addr.to_owned())
}

fn follow(addr: &str) -> RoleStep {
    RoleStep::Follow(Permit::expected(addr))
}

fn take_over(addr: &str) -> RoleStep {
    RoleStep::TakeOver(addr.to_owned())
}

#[test]
fn wrong_roles_of_replicas_are_repaired() {
    for wrong in [
        primary("r2", "y", 0, EMPTY),
        primary("r2", "y", 0, ""),
        primary("r2", "y", 450, &left_at(400)),
        primary("r1", "y", 500, &left_at(500)),
        replica("r2", "other", 9000, &format!("{UP} master_host:other")),
        replica("r1", "a", 500, &format!("{UP} master_host:s")),
        replica("r1", "a", 500, IS_PARKED),
    ] {
        assert_eq!(World::new().set(R, wrong.clone()).steps(), [follow(R)], "{wrong:?}");
        // INVARIANT F-12.
        let parked = wrong.follows("other:1").then(|| park(R));
        let expected = Vec::from_iter(parked);
        assert_eq!(World::new().set(R, wrong.clone()).kill().steps(), expected, "{wrong:?}");
    }
    let alias = replica("r1", "a", 500, &format!("{UP} master_host:alias"));
    assert_eq!(World::new().set(R, alias.clone()).verdict(R), ReplicaState::Following);
    let with_stranger = primary("p1", "a", 500, "slave0:ip=alias,port=1,state=online");
    assert_eq!(World::new().set(P, with_stranger).set(R, alias).steps(), [follow(R)]);
}

#[test]
fn no_reads_go_to_a_replica_of_another_group() {
    let mut world = World::new();
    world.set(R, replica("r2", "other", 9000, &format!("{UP} master_host:other")));
    assert!(world.look().steps.contains(&RoleStep::Mark(R.to_owned(), SyncState::Syncing)));
    world.group.servers[1].action.state = SyncState::Syncing;
    world.set(R, replica("r2", "a", 500, UP));
    assert_eq!(world.look().steps, [RoleStep::Mark(R.to_owned(), SyncState::Synced)]);
}

#[test]
fn without_a_mandate_only_requests_are_executed() {
    let mut world = World::new();
    world.policy.repairs_roles = false;
    assert_eq!(world.set(R, primary("r2", "y", 0, EMPTY)).steps(), []);
    world.group.servers[1].action.state = SyncState::Pending;
    assert_eq!(world.steps(), [follow(R)]);
}

#[test]
fn a_primary_that_is_a_replica_leads_again_or_is_exchanged() {
    let mut world = World::new();
    world.kill().set(P, replica("p2", "a", 500, "master_host:r"));
    assert_eq!(world.steps(), [RoleStep::Lead]);
    let mut world = World::new();
    world.set(R, primary("r1", "b", 600, &left_at(500)));
    world.set(P, replica("p1", "b", 600, &format!("{UP} master_host:r {}", left_at(500))));
    assert_eq!(world.steps(), [RoleStep::Adopt(R.to_owned())]);
}

#[test]
fn a_server_with_writes_of_its_own_is_not_replaced() {
    for own in [
        primary("r1", "y", 600, &left_at(500)),
        primary("r2", "y", 9, "slave0:ip=z,port=1,state=online"),
    ] {
        let mut world = World::new();
        assert_eq!((world.set(R, own).verdict(R), world.steps()), (ReplicaState::OnlyCopy, vec![]));
        assert_eq!(world.set(R, primary("r3", "z", 0, "")).verdict(R), ReplicaState::OnlyCopy);
    }
}

#[test]
fn after_a_failover_only_superseded_writes_are_dropped() {
    let mut world = World::new();
    world
        .die()
        .promote(450, &[P])
        .set(P, primary("p1", "a", 520, ""))
        .set(S, replica("s1", "a", 500, ""));
    assert_eq!(world.steps(), [follow(P), park(S)]);
    assert_eq!(world.verdict(S), ReplicaState::OnlyCopy);
    let mut world = World::new();
    world.die().promote(450, &[]).set(P, primary("p2", "x", 0, ""));
    assert_eq!(world.verdict(P), ReplicaState::OnlyCopy);
}

#[test]
fn an_older_server_only_follows_without_a_snapshot() {
    for (offset, expected) in [(500, ReplicaState::Astray(None)), (514, ReplicaState::TooOld)] {
        let mut world = World::new();
        let newer =
            format!("{} redis_version:8.0.1 repl_backlog_first_byte_offset:1", left_at(500));
        world.promote(500, &[P, S]).set(R, primary("r1", "b", 500, &newer));
        assert_eq!(world.set(P, primary("p1", "a", offset, "")).verdict(P), expected);
    }
}

#[test]
fn the_replica_with_the_most_data_is_chosen() {
    let check = |of_r: ServerState, of_s: ServerState, datacenter_of_r: &str| {
        let mut world = World::new();
        world.group.servers[1].datacenter = datacenter_of_r.to_owned();
        assert_eq!(world.die().set(R, of_r).set(S, of_s).steps().last(), Some(&take_over(S)));
    };
    check(replica("r1", "a", 500, "slave_priority:1"), replica("s1", "a", 501, ""), "");
    check(replica("r1", "a", 500, ""), replica("s1", "a", 500, "slave_priority:1"), "");
    check(replica("r1", "a", 500, ""), replica("s1", "a", 500, ""), "far");
    // An earlier attempt has made it a primary.
    check(replica("r1", "a", 500, ""), primary("s1", "b", 501, &left_at(501)), "");
}

#[test]
fn a_replica_without_the_history_is_not_chosen() {
    for (bad, reason) in [
        (replica("r1", "other", 9000, ""), "age of its data"),
        (replica("r1", "other", 9000, &format!("{UP} master_host:other")), "age of its data"),
        (primary("r2", "y", 0, EMPTY), "never had the data"),
        (replica("r2", "a", 400, ""), "has restarted"),
        (replica("r1", "a", 500, EMPTY), "lacks keys"),
        (replica("r1", "a", 600, "loading:1"), "age of its data"),
        (replica("r1", "a", 600, "slave_priority:0"), "priority 0"),
        (replica("r1", "a", 600, "keyway_role_refusal:NOPERM"), "NOPERM"),
    ] {
        let mut world = World::new();
        assert_eq!(world.die().set(R, bad.clone()).chosen().as_deref(), Ok(S), "{bad:?}");
        world.states.remove(S);
        let why = world.chosen().unwrap_err();
        assert!(why.contains(reason) && why.contains("s:1 does not answer"), "{why}");
    }
}

#[test]
fn a_replica_is_as_old_as_its_offset() {
    let mut world = World::new();
    for second in 1..=12 {
        world
            .wait(1)
            .set(P, primary("p1", "a", 500 + second, ""))
            .set(S, replica("s1", "a", 500 + second, UP));
    }
    assert_eq!(world.verdict(R), ReplicaState::Behind);
    world.die().states.remove(S);
    assert!(world.chosen().unwrap_err().contains("r:1 was more than 10 seconds behind"));
    // Also for the next leader, and however late it looks.
    world.recents = Recents::default();
    assert!(world.chosen().is_err());
    world.set(S, replica("s1", "a", 512, "master_link_down_since_seconds:9000"));
    assert_eq!(world.chosen().as_deref(), Ok(S));
}

#[test]
fn a_promotion_that_was_given_up_is_not_repeated_after_later_writes_of_the_primary() {
    for is_return_stored in [false, true] {
        let mut world = World::new();
        world.set(P, primary("p1", "a", 600, "")).die().states.remove(S);
        world.promote(500, &[P]).group.servers.swap(0, 1);
        world.lineage.heir.as_mut().unwrap().primary_offset = 600;
        assert_eq!(world.die().chosen().as_deref(), Ok(R));
        world.wait(5).set(P, primary("p1", "a", 900, ""));
        if is_return_stored {
            world.look();
        }
        assert!(world.die().chosen().unwrap_err().contains("r:1 lacks the writes since"));
    }
}

#[test]
fn a_primary_that_sends_data_is_not_replaced() {
    let mut world = World::new();
    assert!(
        world
            .die()
            .set(R, replica("r1", "a", 500, UP))
            .chosen()
            .is_err_and(|why| why.contains("sends"))
    );
    // A primary that hangs does not close its connections.
    world.set(R, replica("r1", "a", 500, &format!("{UP} master_last_io_seconds_ago:6")));
    assert_eq!(world.chosen().as_deref(), Ok(R));
}

#[test]
fn a_parked_replica_follows_a_primary_that_answers_before_the_observers_notice_it() {
    let mut world = World::new();
    world
        .die()
        .set(R, replica("r1", "a", 500, IS_PARKED))
        .set(S, replica("s1", "a", 500, IS_PARKED));
    assert_eq!(world.steps(), [take_over(R)]);
    world.set(P, primary("p1", "a", 900, ""));
    assert_eq!(world.steps(), [follow(R), follow(S)]);
}

#[test]
fn the_replicas_of_a_dead_primary_are_parked() {
    assert_eq!(World::new().die().steps(), [park(R), park(S), take_over(R)]);
    assert_eq!(World::new().advise().kill().steps(), []);
    assert_eq!(World::new().advise().die().steps(), [park(R), park(S)]);
}

#[test]
fn the_replicas_show_the_history_of_a_primary_that_was_never_seen() {
    for (id_of_s, down_for, is_chosen) in [("a", 60, true), ("a", 90, false), ("other", 6, false)] {
        let (mut world, down) =
            (World::unknown(), format!("master_link_down_since_seconds:{down_for}"));
        world
            .die()
            .set(R, replica("r1", "a", 500, &down))
            .set(S, replica("s1", id_of_s, 400, &down));
        assert_eq!(world.chosen().is_ok(), is_chosen, "{id_of_s} {down_for}");
    }
}

#[test]
fn servers_without_replication_ids_are_known_by_their_process() {
    let old = |text: &str| {
        ServerState::of(&crate::clients::servers::fields(
            &format!("db0:keys=9 {text}").replace(' ', "\n"),
        ))
    };
    let of_r = "role:slave master_host:p master_port:1 master_link_status:up slave_repl_offset:70 master_repl_offset:0";
    let mut world = World::unknown();
    world
        .set(P, old("role:master run_id:p1 master_repl_offset:70"))
        .set(R, old(&format!("{of_r} run_id:r1")));
    assert_eq!(world.verdict(R), ReplicaState::Following);
    assert_eq!(world.die().look().candidate, Ok(Candidate { addr: R.to_owned(), offset: 70 }));
    assert!(world.set(R, old(&format!("{of_r} run_id:r2"))).die().chosen().is_err());
}
