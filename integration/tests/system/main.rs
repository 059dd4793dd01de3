//! The system test: the built program with real servers and coordinators, in combinations that nobody chose.
//!
//! ```text
//! seed ─► site ─► for each round: clients + events ─► end the faults ─► follow the remedies ─► judge
//! ```
//!
//! | file          | content                                                     | a feature adds       |
//! |---------------|-------------------------------------------------------------|----------------------|
//! | `plan.rs`     | what a seed draws                                           | an option of sites   |
//! | `site.rs`     | the processes                                               | its settings         |
//! | `haproxy.rs`  | the load balancer of a site with machines                   |                      |
//! | `processes.rs` | how they fail and restart                                  |                      |
//! | `clients.rs`  | the clients, whose results are in `findings.rs`             | a client             |
//! | `judge.rs`    | which of these results a fault explains                     |                      |
//! | `commands.rs` | the generators of write commands                            | a command            |
//! | `events.rs`   | planned operations and faults                               | an event             |
//! | `operator.rs` | `status`, and its remedies                                  |                      |
//! | `round.rs`    | one round, and the rules that it has to meet                |                      |
//! | `keys.rs`     | the import with which a site may begin, and backups         |                      |
//! | `forms.rs`    | a copy replays each of these commands, between all versions |                      |
//! | `interruptions.rs` | each operation meets each fault at each step           | an operation         |
//!
//! `failovers.rs`, `partial_failures.rs`, `load_balancer.rs` and `names.rs` are scripted tests in network namespaces. `frameworks.rs`
//! has those with real applications.
//! docs/internals/testing.md has the rules and the variables.

#![cfg(test)]

mod clients;
mod commands;
mod events;
mod failovers;
mod findings;
mod forms;
mod frameworks;
mod haproxy;
mod interruptions;
mod judge;
mod keys;
mod load_balancer;
mod names;
mod operator;
mod partial_failures;
mod plan;
mod processes;
mod round;
mod site;

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use integration::Deadline;
use integration::log::note_fault;
use integration::network::isolated;
use integration::random::chaos_seed;

use plan::Plan;
use site::Site;

/// The seeds among which a long run chooses. They contain all pairs that can be drawn.
const CANDIDATES: u64 = 3000;

/// The sites that run at the same time. They mostly wait for time limits.
const SITES_AT_ONCE: usize = 3;

fn run(plan: &Plan) {
    if plan.site.has("layout=machines") {
        isolated(|| run_rounds(plan));
    } else {
        run_rounds(plan);
    }
}

fn run_rounds(plan: &Plan) {
    eprintln!("{plan}");
    note_fault();
    let mut site = Site::start(plan);
    for (number, round) in plan.rounds.iter().enumerate() {
        if round::run(&mut site, round, number).is_break() {
            break;
        }
    }
}

fn run_script(script: &'static str) {
    run(&Plan::scripted(script));
}

#[test]
fn proxies_move_their_own_slots() {
    run_script(
        "store=own servers=mixed proxies=2 move client:commands client:scan client:subscriber",
    );
}

#[test]
fn a_dashboard_moves_slots_and_promotes_a_replica() {
    run_script(
        "store=directory replicas=1 move promotion-planned client:hot-key client:resp3 client:tracking client:watch",
    );
}

#[test]
fn an_unfit_replica_is_reported_and_not_promoted() {
    run_script(
        "store=directory replicas=1 memory=cache settings=uneven promotion-to-unfit client:ledger",
    );
}

#[test]
fn a_primary_restarts_without_its_data() {
    run_script("store=etcd replicas=1 failover=on primary:wipe client:ledger client:shared-keys");
}

#[test]
fn new_rules_move_keys() {
    run_script("store=directory groups=3 placement client:commands client:queue");
}

#[test]
fn an_import_by_psync_survives_cuts_and_kills() {
    run_script("import=psync store=directory tls=on length=1s dashboard:kill");
}

#[test]
fn an_import_by_scan_survives_cuts_and_kills() {
    run_script("import=scan store=directory length=1s primary:wipe");
}

#[test]
fn a_backup_has_the_keys_of_a_site() {
    run_script("store=directory users=on-proxies tls=on groups=3 backup-by-forks client:ledger");
}

#[test]
fn libraries_repeat_no_write_while_a_server_is_down() {
    run_script(
        "store=directory groups=3 persistence=aof failures=disconnect primary:kill client:resending \
         client:unlimited client:subscriber",
    );
}

#[test]
fn heavy_neighbours_and_a_suspended_primary_leave_the_other_groups_alone() {
    run_script(
        "store=directory limits=tight length=15s primary:freeze client:bulk-load client:leaving client:memory-filler \
         client:workers client:ledger",
    );
}

const CUT_OFF_REPLICAS: &str = "store=directory durability=on servers=module primary:kill-ahead length=15s \
    client:commands client:ledger client:module-transactions";

#[test]
fn a_durable_product_loses_no_write() {
    run_script(CUT_OFF_REPLICAS);
}

fn variable<T: std::str::FromStr>(name: &str) -> Option<T> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} has the wrong value `{text}`")))
}

/// Runs a test for one value of a variable in a process of its own, which keeps its output together and frees its ports.
/// Returns that output if it passes.
fn run_apart(test: &str, name: &str, value: &str) -> Option<String> {
    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    let output = command.args(["--exact", test, "--nocapture"]).env(name, value).output().unwrap();
    // With a wrong name, the process would run no test, and succeed.
    let summary = String::from_utf8_lossy(&output.stdout);
    assert!(summary.contains("running 1 test"), "there is no test `{test}`");
    let log = String::from_utf8_lossy(&output.stderr).into_owned();
    if let Some(dir) = variable::<std::path::PathBuf>("KEYWAY_SYSTEM_LOGS") {
        let file = dir.join(value.replace('/', "_") + ".log");
        std::fs::create_dir_all(&dir).and_then(|()| std::fs::write(file, &log)).unwrap();
    }
    if !output.status.success() {
        eprintln!("{name}={value} has FAILED\n{log}");
    }
    output.status.success().then_some(log)
}

mod smoke {
    use super::*;

    #[test]
    fn the_target_dies_while_keys_move_one_by_one() {
        run_script(
            "method=migrate proxies=2 keys=many move at=copy hits=target primary:kill client:shared-keys",
        );
    }
}

mod slow {
    use super::*;

    #[test]
    fn without_durability_the_same_round_loses_writes() {
        let plan = Plan::scripted(CUT_OFF_REPLICAS);
        note_fault();
        let mut site = Site::start(&plan);
        site.admin("durability off").unwrap();
        let round = std::panic::AssertUnwindSafe(|| round::run(&mut site, &plan.rounds[0], 0));
        let failure = std::panic::catch_unwind(round).unwrap_err().downcast::<String>().unwrap();
        assert!(failure.starts_with("Y-2: the ledger"), "{failure}");
    }

    /// Always takes the seed with the most pairs of a site option and an event that have not run yet.
    #[test]
    fn drawn_seeds_pass() {
        if let Some(seed) = variable("KEYWAY_SYSTEM_SEED") {
            return run(&Plan::draw(seed));
        }
        if let Some(script) = variable::<String>("KEYWAY_SYSTEM_SCRIPT") {
            return run_script(script.leak());
        }
        let end =
            Deadline::after(Duration::from_mins(variable("KEYWAY_SYSTEM_MINUTES").unwrap_or(10)));
        let (first, rows) =
            (chaos_seed(), variable::<String>("KEYWAY_SYSTEM_WITH").unwrap_or_default());
        let plans = (first..first + CANDIDATES).map(Plan::draw).filter(|plan| plan.has(&rows));
        let plans = Vec::from_iter(plans.map(|plan| (plan.pairs(), plan)));
        let all = BTreeSet::from_iter(plans.iter().flat_map(|(pairs, _)| pairs.clone()));
        let (open, results) = (Mutex::new((plans, all.clone())), Mutex::new(Vec::new()));
        let next = || {
            let (plans, missed) = &mut *open.lock().unwrap();
            let best =
                (0..plans.len()).max_by_key(|at| plans[*at].0.intersection(missed).count())?;
            let (pairs, plan) = plans.swap_remove(best);
            missed.retain(|pair| !pairs.contains(pair));
            Some(plan)
        };
        std::thread::scope(|scope| {
            for _ in 0..variable("KEYWAY_SYSTEM_SITES").unwrap_or(SITES_AT_ONCE) {
                scope.spawn(|| {
                    while let Some(plan) = end.remaining().and_then(|_| next()) {
                        let log = run_apart(
                            "slow::drawn_seeds_pass",
                            "KEYWAY_SYSTEM_SEED",
                            &plan.seed.to_string(),
                        );
                        if let Some(log) = &log {
                            let failovers = log.matches("event: \"failover of").count();
                            eprintln!("seed {} has passed, with {failovers} failovers", plan.seed);
                        }
                        results.lock().unwrap().push((plan.seed, log.is_some()));
                    }
                });
            }
        });
        let (results, (_, missed)) = (results.into_inner().unwrap(), open.into_inner().unwrap());
        eprintln!(
            "{} seeds have missed {} of {} pairs: {missed:?}",
            results.len(),
            missed.len(),
            all.len()
        );
        let failed = Vec::from_iter(
            results.iter().filter(|(_, has_passed)| !has_passed).map(|(seed, _)| seed),
        );
        assert!(
            !results.is_empty() && failed.is_empty(),
            "repeat with `just system SEED`: {failed:?}"
        );
    }
}
