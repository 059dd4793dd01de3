//! Planned operations and faults. The name of a fault has a colon.

use std::ops::Range;
use std::time::Duration;

use integration::ports::free_port;
use integration::random::Random;
use integration::raw_client::encode;
use integration::value::Value;
use integration::{DEADLINE, Deadline, RawClient, wait_until};

use crate::clients::ask;
use crate::operator::QUARTER;
use crate::plan::Round;
use crate::round::OLD_DATABASE;
use crate::site::{Coordinator, Site, Victim};

/// The name of each event, its weight, and what begins it.
pub(crate) const EVENTS: &[(&str, usize, Begin)] = &[
    ("move", 30, |it| it.move_slots()),
    ("promotion", 6, |it| it.promote()),
    ("placement", 10, |it| it.add_rules()),
    ("backup", 8, |it| it.save_keys()),
    ("hot-restart", 4, |it| it.site.replace_proxy(it.proxy)),
    ("primary:kill", 6, |it| it.kill(it.primary(), false)),
    ("primary:kill-twice", 2, |it| it.kill_twice()),
    ("primary:kill-ahead", 4, |it| it.kill_ahead()),
    ("primary:wipe", 8, |it| it.kill(it.primary(), true)),
    ("primary:freeze", 5, |it| it.freeze(it.primary())),
    ("replica:kill", 1, |it| it.kill(Victim::Server(it.replica), false)),
    ("replica:wipe", 1, |it| it.kill(Victim::Server(it.replica), true)),
    ("replica:flush", 2, |it| it.flush_replica()),
    ("replica:freeze", 1, |it| it.freeze(Victim::Server(it.replica))),
    ("proxy:kill", 2, |it| it.kill(Victim::Proxy(it.proxy), false)),
    ("proxy:wipe", 1, |it| it.kill(Victim::Proxy(it.proxy), true)),
    ("proxy:freeze", 2, |it| it.freeze(Victim::Proxy(it.proxy))),
    ("proxy:disk", 3, |it| it.fill_disk(it.site.proxies[it.proxy].process_id())),
    ("dashboard:kill", 4, |it| it.kill(Victim::Dashboard(it.leader), false)),
    ("dashboard:wipe", 1, |it| it.kill(Victim::Dashboard(it.leader), true)),
    ("dashboard:freeze", 2, |it| it.freeze(Victim::Dashboard(it.leader))),
    ("dashboard:disk", 3, |it| it.fill_disk(it.site.dashboards[it.leader].process_id())),
    ("member:kill", 4, |it| it.kill(Victim::Member(it.member), false)),
    ("member:full", 1, |it| it.fill_etcd()),
    ("member:freeze", 3, |it| it.freeze(Victim::Member(it.member))),
    ("refusal:misconf", 1, |it| it.fail_to_save()),
    ("refusal:oom", 1, |it| {
        it.refuse(
            "CONFIG SET maxmemory-policy noeviction maxmemory 1",
            "CONFIG SET maxmemory 128mb",
        );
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

/// They move about half of the old keys and of those of the clients, in both directions.
const NEW_RULES: &str = "old:1*=a own:*=xa";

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
    primaries: Vec<usize>,
    replica: usize,
    proxy: usize,
    leader: usize,
    member: usize,
    repairs: Vec<Repair>,
    /// The command that adds [`NEW_RULES`].
    placing: Option<std::process::Child>,
    /// The command that saves the keys, and its directory.
    saving: Option<(std::process::Child, tempfile::TempDir)>,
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
        let group = if round.rows.has("move hits=target") { target } else { source };
        Self {
            replica: group * size + (primaries[group] + 1 + below(size - 1)) % size,
            proxy: below(site.proxies.len()),
            leader: site.leader().unwrap_or(0),
            member: below(3),
            moved: (slots, target),
            repairs: Vec::new(),
            placing: None,
            saving: None,
            site,
            round,
            owners,
            group,
            primaries,
        }
    }

    pub(crate) fn begin(&mut self, event: &str) {
        EVENTS.iter().find(|row| row.0 == event).unwrap().2(self);
        self.site.note(&format!("{event} has begun; down: {:?}", self.site.down));
    }

    /// Ends all faults.
    pub(crate) fn repair(&mut self) {
        while let Some(repair) = self.repairs.pop() {
            repair(self.site);
        }
        self.site.down.clear();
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

    /// Runs a command. False if a fault explains its refusal.
    fn order(&self, line: &str) -> bool {
        let mut result = self.site.admin(line);
        let end = Deadline::after(DEADLINE);
        while result.as_ref().is_err_and(|it| it.contains("keys are being saved"))
            && self.repairs.is_empty()
            && end.remaining().is_some()
        {
            integration::wait::let_pass(crate::operator::LOOK_PERIOD);
            result = self.site.admin(line);
        }
        let is_clean = result.as_ref().is_ok_and(|text| !text.contains("its writes are lost"));
        let lacks_keys =
            line.starts_with("promote") && self.round.rows.has("memory=evicting|replica:flush");
        assert!(is_clean || lacks_keys || !self.repairs.is_empty(), "Y-3: `{line}`: {result:?}");
        result.is_ok()
    }

    /// Returns at the moment of the move at which the next event begins.
    fn move_slots(&mut self) {
        let (Range { start, end }, target) = self.moved;
        let watched = if self.round.rows.has("at=copy") { target } else { self.owners[start] };
        let watch = self.round.rows.has("events=2 at=copy|at=clean-up").then(|| {
            let mut client = self.site.servers[self.primaries[watched]].client();
            ask(&mut client, &format!("SELECT {OLD_DATABASE}"));
            (ask(&mut client, "DBSIZE"), client)
        });
        let to = self.site.servers[self.primaries[target]].addr();
        if self.order(&format!("slots move --slots {start}-{} --to {to} --yes", end - 1))
            && let Some((before, mut client)) = watch
        {
            let end = Deadline::after(DEADLINE);
            while ask(&mut client, "DBSIZE") == before {
                assert!(end.remaining().is_some(), "Y-3: the move makes no progress");
                integration::wait::let_pass(Duration::from_millis(1));
            }
        }
    }

    /// Returns when keys move, or the command has ended.
    fn add_rules(&mut self) {
        let place = if self.round.rows.has("rules=on") {
            format!(" --before {}", crate::site::RULES)
        } else {
            String::new()
        };
        self.placing =
            self.site.start_admin(&format!("placement add {NEW_RULES} --yes{place}")).ok();
        let Some(child) = self.placing.as_mut().filter(|_| self.repairs.is_empty()) else { return };
        let reads = || {
            self.primaries.iter().map(|at| self.site.servers[*at].calls("pexpiretime")).sum::<u64>()
        };
        let before = reads();
        wait_until("keys move", DEADLINE, || {
            (reads() > before || child.try_wait().unwrap().is_some()).then_some(()).ok_or(())
        });
    }

    /// Returns to the rules of the site, after it has recovered.
    pub(crate) fn remove_rules(&mut self) {
        let Some(child) = self.placing.take() else { return };
        let added = self.site.finish_admin("placement add", child);
        assert!(added.is_ok() || self.round.events.len() > 1, "Y-3: {added:?}");
        self.site.recover();
        if self.site.admin("placement list").unwrap().contains("old:1*") {
            wait_until("the rules are removed", DEADLINE, || {
                self.site.admin(&format!("placement remove {NEW_RULES} --yes"))
            });
            self.site.recover();
        }
    }

    fn save_keys(&mut self) {
        let (dir, settings) = (
            tempfile::tempdir().unwrap(),
            self.site.dir_of(Victim::Dashboard(0)).join("dashboard.toml"),
        );
        let line = format!("keys save {} --config {}", dir.path().display(), settings.display());
        self.saving = self.site.start_admin(&line).ok().map(|child| (child, dir));
    }

    /// Only a fault explains a missing backup, and none a wrong one.
    pub(crate) fn check_backup(&mut self) {
        let Some((child, dir)) = self.saving.take() else { return };
        match self.site.finish_admin("keys save", child) {
            Ok(_) => crate::keys::check_backup(&self.round.rows, dir.path()),
            Err(text) => {
                assert!(self.round.has_fault(), "Y-3: {text}");
                assert_eq!(
                    dir.path().read_dir().unwrap().count(),
                    0,
                    "Y-5: a failed backup has left files"
                );
            }
        }
    }

    fn promote(&mut self) {
        if self.order(&format!("promote {}", self.site.servers[self.replica].addr())) {
            std::mem::swap(&mut self.primaries[self.group], &mut self.replica);
        }
    }

    fn freeze(&mut self, victim: Victim) {
        self.site.freeze(victim);
        self.repairs.push(Box::new(move |site| site.thaw(victim)));
    }

    fn kill(&mut self, victim: Victim, loses_files: bool) {
        self.site.kill(victim);
        self.repairs.push(Box::new(move |site| {
            if loses_files {
                site.wipe(victim);
            }
            site.restart(victim);
        }));
    }

    /// The primary crashes again before its replicas have a new snapshot.
    fn kill_twice(&mut self) {
        self.site.servers[self.primaries[self.group]].restart();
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
        self.repairs.push(Box::new(move |site| set_full(site, false)));
    }

    fn fill_disk(&mut self, process: u32) {
        let free = integration::disk::fill(process);
        self.repairs.push(Box::new(|_| free()));
    }

    /// Sends requests to the primary, and others for the repair. `_` is a space within a word.
    fn refuse(&mut self, requests: &str, repair: &'static str) {
        let at = self.primaries[self.group];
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
