//! Real applications with their default settings meet failovers. The reference is the restart of a plain Redis.
//!
//! No process may end, and no accepted job may be missing, unless that also happens with the reference.
//!
//! A server pauses its writes shortly before it fails. So busy clients have requests in flight, but none between its execution
//! and its reply. Such a pop loses its job with any server, and would make both results a matter of chance.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use integration::frameworks::{Application, JOB_QUEUES, OTHER_FRAMEWORKS, Role};
use integration::log::note_fault;
use integration::network::{MACHINES, isolated};
use integration::wait::{let_pass, poll};
use integration::{DEADLINE, RawClient, RedisServer, wait_until};

use crate::clients::ask;
use crate::operator::{LOOK_PERIOD, tags_of_groups};
use crate::plan::{Plan, SPLIT_TRANSACTIONS, WITHOUT_PAUSE};
use crate::processes::other_machines;
use crate::site::{Site, Victim};

/// The time in which busy clients send a write, and the confirmations of earlier ones end.
const PAUSE_TIME: Duration = Duration::from_millis(300);

/// How long the plain server is down.
const RESTART_TIME: Duration = Duration::from_secs(2);

/// What happens to a busy worker depends on the step that a fault interrupts. So the reference gets several runs to show it.
const MAX_REFERENCES: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Load {
    /// The sender is suspended during the fault.
    Idle,
    Busy,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash,
    Hang,
    Promotion,
}

/// What has gone wrong for an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Damage {
    Ended(Role, Load),
    MissingJobs,
}

fn pause_writes(server: &RedisServer) {
    ask(&mut server.client(), "CLIENT PAUSE 3000 WRITE");
    let_pass(PAUSE_TIME);
}

/// Lets an application continue after a fault. Returns the processes that had ended, and are started again.
fn resume(application: &mut Application) -> BTreeSet<Role> {
    let mut all_ended = BTreeSet::new();
    loop {
        let ended = application.wait_for_progress_or_end();
        if ended.is_empty() {
            return all_ended;
        }
        for role in ended {
            assert!(all_ended.insert(role), "{role:?} ends again; {}", application.output());
            application.restart(role);
        }
    }
}

/// Causes a fault while an application is idle, and again while it is busy.
fn meet(application: &mut Application, mut fault: impl FnMut()) -> BTreeSet<Damage> {
    let mut damages = BTreeSet::new();
    application.wait_for_progress();
    for load in [Load::Idle, Load::Busy] {
        if load == Load::Idle {
            application.set_idle(true);
            let_pass(PAUSE_TIME);
            fault();
            application.set_idle(false);
        } else {
            fault();
        }
        damages.extend(resume(application).into_iter().map(|role| Damage::Ended(role, load)));
    }
    damages
}

/// Stops the sender, and gives the worker some time for the remaining jobs.
fn missing_jobs(application: &mut Application, limit: Duration) -> Option<Damage> {
    application.stop_sender();
    let all_done = poll(limit, || application.missing_jobs().first().map_or(Ok(()), |id| Err(*id)));
    all_done.is_err().then_some(Damage::MissingJobs)
}

fn damages_of_restart(name: &'static str) -> BTreeSet<Damage> {
    let mut server = RedisServer::options().option("appendonly", "yes").start();
    let mut application = Application::start(name, server.addr(), 0);
    let mut damages = meet(&mut application, || {
        pause_writes(&server);
        server.kill();
        let_pass(RESTART_TIME);
        server.restart();
    });
    damages.extend(missing_jobs(&mut application, DEADLINE / 3));
    eprintln!(
        "{name} with the restart of a plain server: {damages:?} {:?}",
        application.missing_jobs()
    );
    damages
}

/// A site with durable writes, and the settings that `setup` writes for failovers.
fn start_site(script: &'static str) -> Site {
    note_fault();
    let mut plan = Plan::scripted(script);
    assert!(plan.site.add(WITHOUT_PAUSE) && plan.site.add(SPLIT_TRANSACTIONS));
    Site::start(&plan)
}

/// Waits until the product has another primary than this server.
fn wait_replaced(site: &Site, server: usize) {
    let addr = site.servers[server].addr().to_string();
    wait_until("a replica takes over", DEADLINE, || {
        let_pass(LOOK_PERIOD);
        let groups = site.status()?["groups"].clone();
        let is_primary = |group: &serde_json::Value| group["servers"][0]["addr"] == addr;
        if groups.as_array().unwrap().iter().any(is_primary) {
            Err(groups.to_string())
        } else {
            Ok(())
        }
    });
}

/// Waits until each group has its replica again, and the proxies have learned that.
fn wait_whole(site: &mut Site) {
    site.down.clear();
    site.recover();
    site.wait_for_replicas();
    let_pass(Duration::from_secs(1));
}

fn cause(site: &mut Site, fault: Fault, group: usize) {
    let primary = site.primaries()[group];
    let victim = Victim::Server(primary);
    site.note(&format!("{fault:?} of server {primary}"));
    match fault {
        Fault::Crash => {
            pause_writes(&site.servers[primary]);
            site.kill(victim);
            wait_replaced(site, primary);
            site.restart(victim);
        }
        Fault::Hang => {
            pause_writes(&site.servers[primary]);
            site.freeze(victim);
            wait_replaced(site, primary);
            site.thaw(victim);
        }
        Fault::Promotion => {
            let replica = site.servers[primary ^ 1].addr();
            site.admin(&format!("promote {replica}")).unwrap();
        }
    }
    wait_whole(site);
}

/// A site with one group, and an application at its first proxy.
fn start_with_application(name: &'static str) -> (Site, Application) {
    let mut site = start_site("store=directory durability=on failures=disconnect");
    wait_whole(&mut site);
    let application = Application::start(name, site.proxies[0].addr(), 0);
    (site, application)
}

/// Checks that nothing goes wrong with Keyway that does not with the reference.
fn compare(name: &'static str) {
    let (mut site, mut application) = start_with_application(name);
    let mut damages = BTreeSet::new();
    for fault in [Fault::Crash, Fault::Hang, Fault::Promotion] {
        let of_fault = meet(&mut application, || cause(&mut site, fault, 0));
        eprintln!("{name} with a {fault:?}: {of_fault:?}");
        damages.extend(of_fault);
    }
    damages.extend(missing_jobs(&mut application, DEADLINE));
    eprintln!("{name} with Keyway misses the jobs {:?}", application.missing_jobs());
    let output = application.output();
    drop((application, site));

    for _ in 0..MAX_REFERENCES {
        damages = &damages - &damages_of_restart(name);
        if damages.is_empty() {
            return;
        }
    }
    panic!("only with Keyway: {damages:?}; {output}");
}

#[test]
fn celery_survives_a_crash() {
    let (mut site, mut application) = start_with_application("celery_jobs.py");
    let damages = meet(&mut application, || cause(&mut site, Fault::Crash, 0));
    assert_eq!(damages, BTreeSet::new(), "{}", application.output());
}

/// Reads a key of each group through one proxy, on one connection. Returns the replies that are not its value.
fn read_until(is_over: &AtomicBool, mut client: RawClient, keys: &[String]) -> Vec<String> {
    let mut wrong = Vec::new();
    for key in keys.iter().cycle().take_while(|_| !is_over.load(Ordering::SeqCst)) {
        wrong.extend(Some(client.text(&["GET", key])).filter(|reply| reply != "$1\r\n1\r\n"));
        let_pass(Duration::from_millis(2));
    }
    wrong
}

/// Causes a fault while each of some proxies has a client that only reads. None of them may get an error.
fn with_readers(
    site: &mut Site,
    proxies: &[usize],
    keys: &[String],
    fault: impl FnOnce(&mut Site),
) {
    let is_over = AtomicBool::new(false);
    let clients = Vec::from_iter(proxies.iter().map(|proxy| site.proxies[*proxy].client()));
    std::thread::scope(|scope| {
        let readers =
            clients.into_iter().map(|client| scope.spawn(|| read_until(&is_over, client, keys)));
        let readers = Vec::from_iter(readers);
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| fault(site)));
        is_over.store(true, Ordering::SeqCst);
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        for reader in readers {
            assert_eq!(reader.join().unwrap(), [""; 0], "the errors of a client that only reads");
        }
    });
}

/// Switches a machine off, without any end of its connections. It returns when the other machines serve all groups.
fn lose_machine(site: &mut Site, machine: usize) {
    let primaries = site.primaries().into_iter();
    let primaries = Vec::from_iter(primaries.filter(|server| site.machine_of(*server) == machine));
    site.note(&format!("machine {machine} is lost, with the primaries {primaries:?}"));
    // Its proxy would lose the replies of the other primaries.
    for primary in site.primaries() {
        ask(&mut site.servers[primary].client(), "CLIENT PAUSE 1500 WRITE");
    }
    let_pass(PAUSE_TIME);
    for other in other_machines(machine) {
        site.cut(other, machine);
        site.cut(machine, other);
    }
    site.switch_off(&[machine]);
    primaries.iter().for_each(|primary| wait_replaced(site, *primary));
    // The load balancer has to release its clients before a restarted machine could.
    let_pass(Duration::from_secs(20));
    site.boot(&[machine]);
    wait_whole(site);
}

mod slow {
    use super::*;

    macro_rules! compare_each {
        ($($test:ident: $program:literal,)+) => {
            $(#[test]
            fn $test() {
                compare($program);
            })+

            #[test]
            fn each_framework_is_compared() {
                assert_eq!([$($program),+][..], [&JOB_QUEUES[..], &OTHER_FRAMEWORKS].concat());
            }
        };
    }

    compare_each! {
        arq: "arq_jobs.py",
        bee_queue: "bee",
        bull: "bull",
        bullmq: "bullmq",
        celery: "celery_jobs.py",
        dramatiq: "dramatiq_jobs.py",
        bullmq_flows: "flows",
        huey: "huey_jobs.py",
        laravel: "laravel_jobs.php",
        rq: "rq_jobs.py",
        saq: "saq_jobs.py",
        sidekiq: "sidekiq_jobs.rb",
        bottleneck: "bottleneck",
        django: "django_cache.py",
        rate_limiter_flexible: "limiter",
        limits: "limits_counts.py",
        python_redis_lock: "named_locks.py",
        redlock: "redlock",
        express_session: "sessions",
        php_sessions: "sessions.php",
        socket_io: "socketio",
        symfony: "symfony_cache.php",
    }

    /// The programs, each with the number of its blocked pops that take a job. A server cannot tell that the machine of their
    /// proxy is lost, so each may take one job there.
    const QUEUES: [(&str, usize); 4] =
        [("celery_jobs.py", 1), ("rq_jobs.py", 1), ("sidekiq_jobs.rb", 10), ("bullmq", 0)];

    /// A sender may end with a write in flight, as it does with any server. It is started again.
    #[test]
    fn workers_survive_ten_crashes_and_three_lost_machines_behind_haproxy() {
        isolated(|| {
            let mut site = start_site("layout=machines durability=on failures=disconnect");
            for preset in ["celery", "rq", "sidekiq", "bullmq"] {
                site.admin(&format!("placement add --preset {preset}")).unwrap();
            }
            wait_whole(&mut site);
            let tags = tags_of_groups(&site.owners(), 0);
            let keys = Vec::from_iter(tags.iter().map(|tag| format!("read:{{{tag}}}")));
            for key in &keys {
                ask(&mut site.proxies[0].client(), &format!("SET {key} 1 EX 3600"));
            }
            let mut applications =
                QUEUES.map(|(name, _)| Application::start(name, site.balancer_addr().unwrap(), 0));
            applications.iter_mut().for_each(Application::wait_for_progress);

            for number in 0..13 {
                let place = number % MACHINES;
                if number < 10 {
                    let crash = |site: &mut Site| cause(site, Fault::Crash, place);
                    with_readers(&mut site, &[0, 1, 2], &keys, crash);
                } else {
                    let loss = |site: &mut Site| lose_machine(site, place);
                    with_readers(&mut site, &other_machines(place), &keys, loss);
                }
                for application in &mut applications {
                    let ended = resume(application);
                    site.note(&format!("{}: {ended:?} had ended", application.name()));
                    assert!(!ended.contains(&Role::Worker), "{}", application.output());
                }
            }

            for (application, (_, waiting_pops)) in applications.iter_mut().zip(QUEUES) {
                missing_jobs(application, DEADLINE / 2);
                let missing = application.missing_jobs();
                let (name, done) = (application.name(), application.done_jobs());
                site.note(&format!("{name} has run {done} jobs, and misses {missing:?}"));
                assert!(missing.len() <= waiting_pops * MACHINES, "{}", application.output());
            }
        });
    }
}
