//! Enumerates small groups and their restarts, with a model that knows where each acknowledged write is.
//!
//! | property | what must hold                                                                              |
//! |----------|---------------------------------------------------------------------------------------------|
//! | copies   | no decision destroys the last copy of an acknowledged write                                 |
//! | remedies | a promotion that `status` prints as the remedy hides no acknowledged write                  |
//! | service  | with a proof for the files, clients get all durable writes that any server has              |
//! | healing  | with such a proof and whole files, all servers follow one primary without an operator       |

mod servers;
mod site;

use routing::durability::DurabilityMode;

use self::servers::{File, Role, Write};
use self::site::Site;
use super::{P, R};
use crate::product::Cause;
use crate::product::failover::{PrimaryState, Recents, ReplicaState};

/// What has happened to the group before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Past {
    Nothing,
    /// The files were rewritten under load, and no dashboard has seen equal offsets since.
    Busy,
    UnevenFiles,
    /// A replica has stopped and left the set, and the primary has continued.
    ReplicaStopped,
    /// Like `ReplicaStopped`, and the primary has rewritten its file since.
    ReplicaStoppedLongAgo,
    /// The primary has handed over, followed its successor, and stopped.
    HandedOver,
    /// The primary has crashed with a write that nobody else has, and was replaced.
    FailedOver,
    /// A replica was promoted after a full synchronization, and its disk still has the earlier file.
    PromotedDuringRewrite,
    /// Like `PromotedDuringRewrite`, but the primary has crashed. Only its disk has the writes in between.
    FailedOverDuringRewrite,
}

/// What happens to a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    KeepsRunning,
    Restarts,
    /// It only returns when the others have had the time to decide.
    ReturnsLate,
    /// Its file lacks so many writes.
    Loses(usize),
    LosesAndReturnsLate(usize),
    /// It has rewritten its file in the last moment.
    Rewrites,
    /// Its file also has the last writes after that. Its base may have the earlier size.
    RewritesEarlier,
    LosesItsDisk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    Parked,
    /// With the role that it had.
    AsBefore,
    AsPrimary,
}

const MODES: [DurabilityMode; 3] =
    [DurabilityMode::Off, DurabilityMode::On, DurabilityMode::Strict];
const PASTS: [Past; 9] = [
    Past::Nothing,
    Past::Busy,
    Past::UnevenFiles,
    Past::ReplicaStopped,
    Past::ReplicaStoppedLongAgo,
    Past::HandedOver,
    Past::FailedOver,
    Past::PromotedDuringRewrite,
    Past::FailedOverDuringRewrite,
];
const FATES: [Fate; 9] = [
    Fate::KeepsRunning,
    Fate::Restarts,
    Fate::ReturnsLate,
    Fate::Loses(2),
    Fate::Loses(4),
    Fate::LosesAndReturnsLate(2),
    Fate::Rewrites,
    Fate::RewritesEarlier,
    Fate::LosesItsDisk,
];
const STARTS: [Start; 3] = [Start::Parked, Start::AsBefore, Start::AsPrimary];

/// The unit test checks one of so many groups of two servers.
const QUICK_STEP: usize = 409;

/// The same for the stage `simulation`. `KEYWAY_GROUP_STEP=1` checks all of them, in some minutes.
const STEP: usize = 53;

/// The comparisons in which the dashboard can act before the next thing happens.
const ROUNDS: usize = 4;

#[derive(Clone, Debug)]
struct Case {
    mode: DurabilityMode,
    syncs_each_write: bool,
    past: Past,
    /// By how much each of the last writes changes the number of keys.
    last_keys: i64,
    /// Of each server.
    fates: Vec<Fate>,
    start: Start,
    keys_expire: bool,
    /// No dashboard remembers the last answers.
    dashboards_restart: bool,
}

/// Reads a number as digits with different bases.
struct Digits(usize);

impl Digits {
    fn take<T: Copy>(&mut self, values: &[T]) -> T {
        let value = values[self.0 % values.len()];
        self.0 /= values.len();
        value
    }
}

impl Case {
    /// The case with this number. `None`: there are fewer.
    fn numbered(size: usize, number: usize) -> Option<Self> {
        let mut digits = Digits(number);
        let case = Self {
            mode: digits.take(&MODES),
            syncs_each_write: digits.take(&[false, true]),
            past: digits.take(&PASTS),
            last_keys: digits.take(&[0, 1, -5]),
            fates: (0..size).map(|_| digits.take(&FATES)).collect(),
            start: digits.take(&STARTS),
            keys_expire: digits.take(&[false, true]),
            dashboards_restart: digits.take(&[false, true]),
        };
        (digits.0 == 0).then_some(case)
    }

    /// A file that is synchronized after each write loses none.
    fn is_possible(&self) -> bool {
        let loses = |fate: &Fate| matches!(fate, Fate::Loses(_) | Fate::LosesAndReturnsLate(_));
        !(self.syncs_each_write && self.fates.iter().any(loses))
    }

    fn live_through_past(&self, site: &mut Site) {
        site.has_uneven_files = self.past == Past::UnevenFiles;
        if self.past == Past::Busy {
            site.servers.iter_mut().for_each(servers::Server::rewrite_file);
            site.write(3, 0);
            site.servers.iter_mut().for_each(servers::Server::end_rewrite);
        }
        for _ in 0..3 {
            site.write(25, 0);
            site.world.wait(3);
            let unsent = (self.past == Past::Busy).then(|| site.write_to_primary(0));
            site.look();
            if let Some(write) = unsent {
                site.replicate(write);
            }
        }
        match self.past {
            Past::Nothing | Past::Busy | Past::UnevenFiles => {}
            Past::ReplicaStopped => continue_without(site, R),
            Past::ReplicaStoppedLongAgo => {
                continue_without(site, R);
                site.server(P).rewrite_file();
                site.look();
                for _ in 0..3 {
                    site.write(25, 0);
                    site.world.wait(3);
                    site.look();
                }
            }
            Past::HandedOver => {
                hand_over(site);
                continue_without(site, P);
            }
            Past::FailedOver => {
                let lost = site.write_to_primary(0);
                site.stop(P);
                settle(site);
                // Without durable writes, the failover has reported it.
                site.acknowledged.retain(|write| *write != lost);
            }
            Past::PromotedDuringRewrite => {
                begin_first_rewrite(site);
                hand_over(site);
            }
            Past::FailedOverDuringRewrite => {
                begin_first_rewrite(site);
                site.stop(P);
                settle(site);
            }
        }
    }

    /// The last writes, which no dashboard sees, and the end of the processes.
    fn fail(&self, site: &mut Site) {
        for (server, fate) in site.servers.iter_mut().zip(&self.fates) {
            if *fate == Fate::RewritesEarlier && server.process.is_some() {
                server.rewrite_file();
            }
        }
        site.write(5, self.last_keys);
        site.write_to_primary(self.last_keys);
        for (place, fate) in self.fates.iter().enumerate() {
            let server = &mut site.servers[place];
            let was_running = server.process.is_some();
            match *fate {
                Fate::KeepsRunning => continue,
                Fate::Loses(count) | Fate::LosesAndReturnsLate(count) if was_running => {
                    server.file.cut(count);
                }
                Fate::Rewrites if was_running => server.rewrite_file(),
                Fate::LosesItsDisk => server.file = File::of(None),
                _ => {}
            }
            let addr = server.addr;
            site.stop(addr);
        }
        site.is_late = self.keys_expire;
        if self.dashboards_restart {
            site.world.recents = Recents::default();
        }
    }

    fn start_servers(&self, site: &mut Site, primary: &'static str, is_late: bool) {
        let now = site.world.now;
        for (server, fate) in site.servers.iter_mut().zip(&self.fates) {
            let returns_late = matches!(fate, Fate::ReturnsLate | Fate::LosesAndReturnsLate(_));
            if server.process.is_some() || (returns_late && !is_late) {
                continue;
            }
            let role = match self.start {
                Start::Parked if server.file.writes.is_some() => Role::Parked,
                Start::AsBefore if server.addr != primary => Role::Waiting(primary),
                _ => Role::Primary,
            };
            server.start(role, now);
        }
    }

    /// Lets the servers return, and the dashboard act.
    fn run(&self) -> Outcome {
        let mut site = Site::new(self.fates.len(), self.mode, self.syncs_each_write);
        self.live_through_past(&mut site);
        self.fail(&mut site);
        let primary = site.primary();
        let earlier_failovers = site.failovers;
        let mut surviving = site.acknowledged.clone();
        surviving.retain(|write| site.servers.iter().any(|server| server.has(write)));

        let mut has_harmful_remedy = false;
        for is_late in [false, true] {
            self.start_servers(&mut site, primary, is_late);
            for round in 1..=2 * ROUNDS {
                if let Some(addr) = site.repair(false).lossless_successor() {
                    has_harmful_remedy |= site.failovers > earlier_failovers
                        && site.primary() == addr
                        && !has_all(&mut site, addr, &surviving);
                }
                if round % ROUNDS == 0 {
                    site.connect_replicas();
                    site.end_rewrites();
                    site.world.wait(10);
                }
            }
            if site.look().primary == PrimaryState::Serving {
                site.write(10, 0);
            }
        }

        let compared = site.look();
        let is_served = compared.primary == PrimaryState::Serving;
        let mut states = compared.replicas.iter().map(|(_, state)| state);
        let is_destroyed = |write: &Write| site.servers.iter().all(|server| !server.has(write));
        Outcome {
            is_healed: is_served && states.all(|state| *state == ReplicaState::Following),
            has_destroyed: surviving.iter().any(is_destroyed),
            has_failover: site.failovers > earlier_failovers,
            has_harmful_remedy,
            hides_writes: is_served && !has_all(&mut site, &compared.lineage.primary, &surviving),
        }
    }

    fn check(&self) {
        let outcome = self.run();
        let expect =
            |holds: bool, property: &str| assert!(holds, "{property}: {self:?} {outcome:?}");
        let all_fates = |is_met: fn(&Fate) -> bool| self.fates.iter().all(is_met);
        let is_durable = !self.mode.is_off();
        let is_parked = self.start == Start::Parked;
        let has_disk_proof = is_durable && self.syncs_each_write;
        let has_even_files = self.past != Past::UnevenFiles;

        // See `is_given_up`. Like a failover, it can lose writes that were not durable.
        let may_give_up = !is_parked && self.keys_expire;
        let may_lose = !is_durable && (outcome.has_failover || may_give_up);
        expect(!outcome.has_destroyed || may_lose, "copies");
        expect(!(outcome.has_harmful_remedy && is_durable), "remedies");

        let has_comparable_files = all_fates(|fate| {
            !matches!(fate, Fate::Rewrites | Fate::RewritesEarlier | Fate::LosesItsDisk)
        });
        if is_durable && has_comparable_files && (has_disk_proof || (is_parked && has_even_files)) {
            expect(!outcome.hides_writes, "service");
        }

        let has_old_file =
            matches!(self.past, Past::PromotedDuringRewrite | Past::FailedOverDuringRewrite);
        let has_whole_files = all_fates(|fate| matches!(fate, Fate::Restarts | Fate::ReturnsLate));
        let has_proof = has_disk_proof || (is_parked && has_even_files);
        if has_whole_files && has_proof && !has_old_file {
            expect(outcome.is_healed, "healing");
        }
    }
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
struct Outcome {
    is_healed: bool,
    /// An acknowledged write has survived the failure, and no server has it any more.
    has_destroyed: bool,
    /// The serving primary lacks such a write.
    hides_writes: bool,
    has_failover: bool,
    has_harmful_remedy: bool,
}

fn has_all(site: &mut Site, addr: &str, writes: &[Write]) -> bool {
    writes.iter().all(|write| site.server(addr).has(write))
}

fn settle(site: &mut Site) {
    for _ in 0..ROUNDS {
        site.repair(false);
        site.connect_replicas();
    }
}

fn continue_without(site: &mut Site, addr: &'static str) {
    site.write(1, 0);
    site.stop(addr);
    site.repair(true);
    site.write(5, 0);
}

/// `r:1` misses some writes, restarts, and copies the primary.
fn begin_first_rewrite(site: &mut Site) {
    continue_without(site, R);
    site.write(20, 1);
    let now = site.world.now;
    site.server(R).start(Role::Parked, now);
    site.repair(true);
    site.connect_replicas();
    site.repair(true);
}

/// A planned promotion of `r:1`.
fn hand_over(site: &mut Site) {
    let compared = site.look();
    site.promote(R, &compared, Cause::Planned);
    for addr in site.replicas(P) {
        site.server(addr).running().role = Role::Waiting(P);
    }
    site.server(P).running().role = Role::Parked;
    settle(site);
}

/// Checks each case whose number is a multiple of `step`. With a prime step, all values of each digit occur.
fn check_cases(size: usize, step: usize) {
    let cases = (0..).map_while(|index| Case::numbered(size, index * step));
    cases.filter(Case::is_possible).for_each(|case| case.check());
}

fn check_groups(step: usize) {
    check_cases(2, step);
    // There are nine times as many groups of three servers.
    check_cases(3, 12 * step + 1);
}

#[test]
fn no_decision_destroys_the_last_copy_of_an_acknowledged_write() {
    check_groups(QUICK_STEP);
}

mod simulation {
    use super::*;

    #[test]
    fn no_decision_destroys_the_last_copy_in_many_more_groups() {
        let step = std::env::var("KEYWAY_GROUP_STEP").map_or(STEP, |text| text.parse().unwrap());
        check_groups(step);
    }
}
