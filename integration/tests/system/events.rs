//! The table of the events, and the faults of single processes. The name of a fault has a colon.

mod machines;
mod operations;

use std::ops::Range;
use std::process::Child;
use std::sync::mpsc::{self, TryRecvError};
use std::time::{Duration, SystemTime};

use integration::ports::free_port;
use integration::random::Random;
use integration::raw_client::encode;
use integration::value::Value;
use integration::{DEADLINE, RawClient, wait_until};

use crate::clients::ask;
use crate::judge::Harm;
use crate::operator::QUARTER;
use crate::plan::Round;
use crate::round::OLD_DATABASE;
use crate::site::{Coordinator, Site, UNANSWERED_POPS, Victim};
pub(crate) use operations::{NEW_RULES, TAG_OF_NEW_RULES};

/// The name of each event, its weight, and what begins it.
pub(crate) const EVENTS: &[(&str, usize, Begin)] = &[
    ("move", 18, |it| it.move_slots()),
    ("move-cancelled", 4, |it| it.cancel_move()),
    ("apply", 4, |it| it.remove_group()),
    ("promotion-planned", 12, |it| it.promote()),
    ("promotion-to-new-version", 40, |it| it.promote_new_version()),
    ("promotion-to-unfit", 8, |it| it.refuse_promotion()),
    ("placement", 8, |it| it.add_rules()),
    ("backup-by-forks", 6, |it| it.save_keys(None)),
    ("backup-by-changes", 4, |it| it.save_changes()),
    ("usage", 3, |it| it.measure_keys()),
    ("hot-restart", 4, |it| it.replace_proxy()),
    ("link:one-way", 14, |it| it.cut_link(false)),
    ("link:both-ways", 20, |it| it.cut_link(true)),
    ("machine:deaf", 12, |it| it.deafen()),
    ("machine:deaf-replaced", 16, |it| it.replace_deaf_machine()),
    ("machine:isolated", 4, |it| it.isolate()),
    ("machine:reboot", 14, |it| it.reboot()),
    ("machine:stop-servers", 8, |it| it.stop_servers()),
    ("machine:power", 6, |it| it.cut_power()),
    ("machine:power-of-all", 14, |it| it.cut_all_power()),
    ("primary:disconnect", 2, |it| it.disconnect()),
    ("primary:kill-with-another", 2, |it| it.kill_two()),
    ("primary:kill", 6, |it| it.kill(it.primary(), false)),
    ("primary:restart", 3, |it| it.restart_primary()),
    ("primary:rejected", 8, |it| it.reject_primary()),
    ("primary:kill-twice", 2, |it| it.kill_twice()),
    ("primary:kill-ahead", 10, |it| it.kill_ahead()),
    ("primary:wipe", 8, |it| it.kill(it.primary(), true)),
    ("primary:freeze", 5, |it| it.freeze(it.primary())),
    ("primary:slow", 4, |it| it.slow_down()),
    ("replica:kill", 3, |it| it.kill(Victim::Server(it.replica), false)),
    ("replica:wipe", 1, |it| it.kill(Victim::Server(it.replica), true)),
    ("replica:flush", 2, |it| it.flush_replica()),
    ("replica:freeze", 2, |it| it.freeze(Victim::Server(it.replica))),
    ("proxy:stop", 2, |it| it.stop_proxy()),
    ("proxy:kill", 2, |it| it.kill(Victim::Proxy(it.proxy), false)),
    ("proxy:wipe", 1, |it| it.kill(Victim::Proxy(it.proxy), true)),
    ("proxy:freeze", 2, |it| it.freeze(Victim::Proxy(it.proxy))),
    ("proxy:disk", 3, |it| it.fill_disk(it.site.proxies[it.proxy].process_id())),
    ("dashboard:kill", 4, |it| it.kill(Victim::Dashboard(it.leader), false)),
    ("dashboard:wipe", 1, |it| it.kill(Victim::Dashboard(it.leader), true)),
    ("dashboard:freeze", 2, |it| it.freeze(Victim::Dashboard(it.leader))),
    ("dashboard:disk", 3, |it| {
        it.harms.push((Victim::Dashboard(it.leader), Harm::Refusing));
        it.fill_disk(it.site.dashboards[it.leader].process_id());
    }),
    ("member:kill", 4, |it| it.kill(Victim::Member(it.member), false)),
    ("member:full", 1, |it| it.fill_etcd()),
    ("member:freeze", 3, |it| it.freeze(Victim::Member(it.member))),
    ("refusal:misconf", 1, |it| it.fail_to_save()),
    ("refusal:oom", 1, |it| {
        let repair = match () {
            () if it.site.rows.has("memory=limited") => "CONFIG SET maxmemory 128mb",
            () if it.site.rows.has("memory=cache") => {
                "CONFIG SET maxmemory 128mb maxmemory-policy allkeys-lru"
            }
            () => "CONFIG SET maxmemory 0",
        };
        it.refuse("CONFIG SET maxmemory-policy noeviction maxmemory 1", repair);
    }),
    ("refusal:noreplicas", 1, |it| {
        it.refuse("CONFIG SET min-replicas-to-write 9", "CONFIG SET min-replicas-to-write 0");
    }),
    ("refusal:pause", 1, |it| it.refuse("CLIENT PAUSE 100000 WRITE", "CLIENT UNPAUSE")),
    ("refusal:busy", 1, |it| {
        it.refuse("CONFIG SET lua-time-limit 100;EVAL while(1)do_end 0", "SCRIPT KILL");
    }),
    ("refusal:loading", 1, |it| {
        let slowly = "CONFIG SET key-load-delay 5000 loading-process-events-interval-bytes 1024";
        it.refuse(&format!("{slowly};DEBUG RELOAD"), "CONFIG SET key-load-delay 0");
    }),
    ("refusal:readonly", 1, |it| it.demote("yes")),
    ("refusal:masterdown", 1, |it| it.demote("no")),
];

/// In this time, each busy client sends a request.
const REQUEST_TIME: Duration = Duration::from_millis(300);

type Begin = fn(&mut Scene<'_>);
type Repair = Box<dyn FnOnce(&mut Site)>;

/// A site, and what the events of a round hit.
pub(crate) struct Scene<'a> {
    pub(crate) site: &'a mut Site,
    pub(crate) round: &'a Round,
    /// The group of each slot before the round.
    pub(crate) owners: Vec<usize>,
    /// The slots of the move, and their new group.
    pub(crate) moved: (Range<usize>, usize),
    /// The group of the primary and the replica.
    pub(crate) group: usize,
    pub(crate) primaries: Vec<usize>,
    /// A further server that a promotion beside a fault can have left as the primary.
    pub(crate) other_primary: Option<usize>,
    pub(crate) harms: Vec<(Victim, Harm)>,
    pub(crate) unanswered_proxy: Option<usize>,
    pub(crate) faults_since: Option<SystemTime>,
    pub(crate) repaired_at: SystemTime,
    pub(crate) leader: usize,
    random: Random,
    machine: usize,
    replica: usize,
    proxy: usize,
    member: usize,
    repairs: Vec<Repair>,
    /// The commands that run in the background.
    placing: Option<Child>,
    applying: Option<Child>,
    measuring: Option<Child>,
    promoting: Option<Child>,
    /// With its directory, its start, and the replica that makes it record changes.
    saving: Option<(Child, tempfile::TempDir, SystemTime, Option<RawClient>)>,
}

impl<'a> Scene<'a> {
    pub(crate) fn new(site: &'a mut Site, round: &'a Round) -> Self {
        let mut random = Random::new(round.seed);
        let mut below = |end: usize| usize::try_from(random.below(end.max(1) as u64)).unwrap();
        let (owners, primaries, size) = (site.owners(), site.primaries(), site.group_size());
        let first = below(3);
        let slots = first * QUARTER..(first + 2 + below(3 - first)) * QUARTER;
        let source = owners[slots.start];
        let target = (source + 1 + below(primaries.len() - 1)) % primaries.len();
        let group = if round.rows.has("move|apply hits=target") { target } else { source };
        let leader = site.leader().unwrap_or(0);
        site.note(&format!(
            "dashboard {leader} leads; primaries: {primaries:?}; the events hit group {group}"
        ));
        Self {
            replica: group * size + (primaries[group] + 1 + below(size - 1)) % size,
            proxy: below(site.proxies.len()),
            leader,
            machine: [leader, site.machine_of(primaries[group])][below(2)],
            member: below(3),
            moved: (slots, target),
            repairs: Vec::new(),
            placing: None,
            applying: None,
            measuring: None,
            promoting: None,
            other_primary: None,
            harms: Vec::new(),
            unanswered_proxy: None,
            faults_since: None,
            repaired_at: SystemTime::now(),
            random,
            saving: None,
            site,
            round,
            owners,
            group,
            primaries,
        }
    }

    /// Replaces what was drawn. The site has its first primaries, and one replica for each.
    pub(crate) fn aim(&mut self, group: usize, proxy: usize, moved: (Range<usize>, usize)) {
        self.group = group;
        self.replica = self.primaries[group] + 1;
        self.other_primary = self.round.rows.has("promotion").then_some(self.replica);
        self.proxy = proxy;
        self.leader = self.site.leader().unwrap();
        self.moved = moved;
    }

    pub(crate) fn begin(&mut self, event: &str) {
        if event.contains(':') {
            self.faults_since.get_or_insert_with(SystemTime::now);
        }
        EVENTS.iter().find(|row| row.0 == event).unwrap().2(self);
        self.site.note(&format!("{event} has begun; down: {:?}", self.site.down));
    }

    /// Ends all faults.
    pub(crate) fn repair(&mut self) {
        while let Some(repair) = self.repairs.pop() {
            repair(self.site);
        }
        self.site.down.clear();
        self.repaired_at = SystemTime::now();
        self.site.note("no fault is left");
    }

    fn primary(&self) -> Victim {
        Victim::Server(self.primaries[self.group])
    }

    /// Kills the primary a second after it has lost its replicas.
    fn kill_ahead(&mut self) {
        let (size, primary) = (self.site.group_size(), self.primaries[self.group]);
        let is_replica =
            |at: &usize| *at != primary && !self.site.down.contains(&Victim::Server(*at));
        let replicas =
            Vec::from_iter((self.group * size..(self.group + 1) * size).filter(is_replica));
        let set_password = |site: &Site, password: &str| {
            for at in &replicas {
                site.servers[*at].client().command(&["CONFIG", "SET", "masterauth", password]);
            }
        };
        set_password(self.site, "wrong");
        ask(&mut self.site.servers[primary].client(), "CLIENT KILL TYPE replica");
        integration::wait::let_pass(Duration::from_secs(1));
        self.kill(self.primary(), false);
        set_password(self.site, self.site.password());
    }

    fn freeze(&mut self, victim: Victim) {
        self.site.freeze(victim);
        self.harms.push((victim, Harm::Frozen));
        self.repairs.push(Box::new(move |site| site.thaw(victim)));
    }

    /// The primary only serves others between slow commands.
    fn slow_down(&mut self) {
        let mut client = self.site.servers[self.primaries[self.group]].client();
        ask(&mut client, "CLIENT SETNAME keyway-test");
        let (repaired, repair) = mpsc::sync_channel::<()>(0);
        let sleeper = std::thread::spawn(move || {
            // A change of its role closes the connection.
            while repair.try_recv() == Err(TryRecvError::Empty)
                && client
                    .try_command(&["DEBUG", "SLEEP", "0.3"])
                    .is_ok_and(|reply| reply == b"+OK\r\n")
            {}
        });
        self.harms.push((self.primary(), Harm::Frozen));
        self.repairs.push(Box::new(move |_| {
            drop(repaired);
            sleeper.join().unwrap();
        }));
    }

    fn kill(&mut self, victim: Victim, loses_files: bool) {
        self.site.kill(victim);
        self.note_kill(victim, loses_files);
        self.repairs.push(Box::new(move |site| {
            if loses_files {
                site.wipe(victim);
            }
            site.restart(victim);
        }));
    }

    fn note_kill(&mut self, victim: Victim, loses_files: bool) {
        let is_volatile =
            matches!(victim, Victim::Server(_)) && !self.round.rows.has("persistence=aof");
        self.harms
            .push((victim, if loses_files || is_volatile { Harm::LostData } else { Harm::Killed }));
    }

    fn stop_proxy(&mut self) {
        let proxy = Victim::Proxy(self.proxy);
        integration::wait::let_pass(REQUEST_TIME);
        self.site.proxies[self.proxy].terminate();
        let log = self.site.proxies[self.proxy].log().text();
        self.unanswered_proxy = log.contains(UNANSWERED_POPS).then_some(self.proxy);
        self.site.down.insert(proxy);
        self.site.down.extend(self.site.network.as_ref().map(|_| Victim::Dashboard(self.proxy)));
        self.harms.push((proxy, Harm::Stopped));
        self.repairs.push(Box::new(move |site| site.restart(proxy)));
    }

    /// The primary closes the connections of its clients, several times.
    fn disconnect(&mut self) {
        self.harms.push((self.primary(), Harm::CutOff));
        for _ in 0..5 {
            ask(
                &mut self.site.servers[self.primaries[self.group]].client(),
                "CLIENT KILL TYPE normal",
            );
            integration::wait::let_pass(REQUEST_TIME / 5);
        }
    }

    fn kill_two(&mut self) {
        self.kill(self.primary(), false);
        self.kill(Victim::Server(self.primaries[(self.group + 1) % self.primaries.len()]), false);
    }

    fn restart_primary(&mut self) {
        self.site.restart(self.primary());
        self.note_kill(self.primary(), false);
    }

    /// The primary crashes again before its replicas have a new snapshot.
    fn kill_twice(&mut self) {
        self.restart_primary();
        integration::wait::let_pass(Duration::from_secs(2));
        self.kill(self.primary(), false);
    }

    /// The replica loses the old keys, and keeps its offset.
    fn flush_replica(&self) {
        let mut client = self.site.servers[self.replica].client();
        for line in [
            "CONFIG SET replica-read-only no",
            &format!("SELECT {OLD_DATABASE}"),
            "FLUSHDB",
            "CONFIG SET replica-read-only yes",
        ] {
            ask(&mut client, line);
        }
    }

    fn fill_etcd(&mut self) {
        let set_full = |site: &Site, is_full| {
            if let Coordinator::Etcd(all) = &site.coordinator {
                all[0].set_full(is_full);
            }
        };
        set_full(self.site, true);
        self.harms.push((Victim::Member(0), Harm::Refusing));
        self.repairs.push(Box::new(move |site| set_full(site, false)));
    }

    fn fill_disk(&mut self, process: u32) {
        let free = integration::disk::fill(process);
        self.repairs.push(Box::new(|_| free()));
    }

    /// Sends requests to the primary, and others for the repair. `_` is a space within a word.
    fn refuse(&mut self, requests: &str, repair: &'static str) {
        let at = self.primaries[self.group];
        self.harms.push((self.primary(), Harm::Refusing));
        let mut client = self.site.servers[at].client();
        ask(&mut client, "CLIENT SETNAME keyway-test");
        let requests = Vec::from_iter(requests.split(';').map(|line| {
            encode(&Vec::from_iter(line.split(' ').map(|word| word.replace('_', " "))))
        }));
        // The last one may block.
        client.send(requests.concat());
        self.repairs.push(Box::new(move |site| {
            for line in repair.split(';') {
                let words = Vec::from_iter(line.split(' '));
                wait_until(line, DEADLINE, || {
                    match site.servers[at].client().try_command(&words) {
                        Ok(reply) if reply[0] != b'-' => Ok(()),
                        other => Err(other.map(|reply| Value::read(&reply))),
                    }
                });
            }
            check_accepted(&mut client, requests.len());
        }));
    }

    /// Makes the primary the replica of a server that does not exist. A dashboard has to repair that.
    fn demote(&mut self, serves_reads: &str) {
        let repair = match self.site.dashboard_addrs.is_empty() {
            true => "CONFIG SET replica-serve-stale-data yes;REPLICAOF NO ONE",
            false => "CONFIG SET replica-serve-stale-data yes",
        };
        self.refuse(
            &format!(
                "CONFIG SET replica-serve-stale-data {serves_reads};REPLICAOF 127.0.0.1 {}",
                free_port()
            ),
            repair,
        );
    }

    /// A directory takes the place of the snapshot.
    fn fail_to_save(&mut self) {
        let server = &self.site.servers[self.primaries[self.group]];
        let path = server.dir().join("dump.rdb");
        server.delete_snapshot();
        std::fs::create_dir(&path).unwrap();
        self.refuse("CONFIG SET save 9999_1;BGSAVE SCHEDULE", "CONFIG SET save ");
        self.repairs.push(Box::new(move |_| std::fs::remove_dir(path).unwrap()));
    }
}

/// Fails if a server has not understood the requests for a fault. A change of its role closes the connection.
fn check_accepted(client: &mut RawClient, requests: usize) {
    for reply in (0..requests).map_while(|_| client.try_read_reply().ok()) {
        let text = String::from_utf8_lossy(&reply);
        assert!(
            !text.starts_with('-') || text.contains("killed") || text.contains("in progress"),
            "{text}"
        );
    }
}
