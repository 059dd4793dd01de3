//! What a seed draws: the options of a site, and rounds of clients and events. It fixes the plan, not the timing.
//!
//! Everything that is drawn is a *row* with a name. A *pattern* is a list of words that must all match. A word matches the
//! rows that begin with it, or with one of its parts between `|`.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use integration::random::Random;

use crate::clients::CLIENTS;
use crate::events::EVENTS;
use crate::interruptions::Steps;

/// A site has one row of each line. A repeated row is more likely.
const SITE: &[&str] = &[
    "layout=one-host layout=machines",
    "servers=redis7 servers=redis8 servers=valkey servers=mixed servers=upgrading servers=module",
    "groups=2 groups=3",
    "replicas=0 replicas=1 replicas=1 replicas=1 replicas=2",
    "persistence=none persistence=snapshot persistence=aof persistence=aof persistence=aof-always",
    "memory=unlimited memory=limited memory=cache memory=evicting-replicas",
    "keys=few keys=many",
    "store=own store=directory store=etcd store=zookeeper",
    "proxies=1 proxies=2 proxies=3",
    "dashboards=0 dashboards=1 dashboards=2 dashboards=3",
    "failover=advise failover=on failover=on",
    "durability=off durability=off durability=on durability=on durability=on durability=strict",
    "reads=primary reads=primary reads=replicas",
    "tls=off tls=off tls=on",
    "users=off users=off users=on-proxies users=on-servers",
    "rules=off rules=off rules=on",
    "compression=off compression=off compression=off compression=on",
    "method=copy method=copy method=migrate",
    "settings=equal settings=equal settings=uneven",
    "failures=error failures=disconnect",
    "limits=default limits=default limits=tight",
];

/// The same for a round. `at` is the moment of a move at which the next event begins, and `hits` the side that it hits.
/// `events=interrupted` is one of the [`OPERATIONS`] with one of the [`INTERRUPTIONS`].
const ROUND: &[&str] = &[
    "events=1 events=1 events=1 events=interrupted events=2 events=2 events=4 events=interrupted events=interrupted events=interrupted",
    "length=1s length=1s length=15s length=15s length=35s",
    "at=start at=copy at=clean-up",
    "hits=source hits=target",
    "databases=0 databases=1 databases=both",
];

/// The operations that move keys or roles.
const OPERATIONS: &str = "move|apply|placement|promotion";

/// The faults of processes that take part in them: their primaries, the leader, and any proxy.
const INTERRUPTIONS: &str = "primary:|refusal:|dashboard:|proxy:|machine:|link:";

/// A site with a dashboard may begin with an import, during which the events of a round happen.
const IMPORTS: [&str; 2] = ["import=psync", "import=scan"];

/// What happens to its source afterwards.
const SOURCES: [&str; 3] = ["source=runs", "source=stops", "source=old-file"];

/// The four events of a machine that fails with all that runs on it.
const MACHINES: [[&str; 4]; 3] = [
    ["member:kill", "dashboard:kill", "proxy:kill", "primary:kill"],
    ["member:kill", "dashboard:kill", "proxy:wipe", "primary:wipe"],
    ["member:freeze", "dashboard:freeze", "proxy:freeze", "primary:freeze"],
];

/// Patterns that make no sense, or that the manual excludes.
const IMPOSSIBLE: &[&str] = &[
    "layout=machines groups=2|replicas=0|persistence=none|persistence=snapshot|memory=evicting|failover=advise",
    "layout=machines store=own|store=directory|store=zookeeper|proxies=1|proxies=2|dashboards=1|dashboards=2",
    "store=own dashboards=1|dashboards=2|dashboards=3|failover=on|reads=replicas",
    "store=own apply|durability=on|durability=strict|promotion|dashboard:|proxy:wipe",
    "store=own move|placement hot-restart",
    "placement move",
    "apply move|placement|promotion|backup|dashboard:wipe|replica:flush|memory=evicting|servers=upgrading",
    "layout=one-host link:|machine:|primary:rejected",
    "layout=machines events=4",
    // They are faults of several processes already.
    "link:|machine: primary:|replica:|refusal:|proxy:|dashboard:|member:",
    "link: machine:",
    "layout=machines dashboard: proxy:|hot-restart",
    "machine:power-of-all|machine:stop durability=off",
    "primary:kill-with-another persistence=none|persistence=snapshot",
    "servers=upgrading promotion-planned",
    "settings=uneven store=own",
    // A failover would take the unfit replica.
    "promotion-to-unfit events=interrupted|events=2|events=4|memory=evicting|import=|servers=upgrading",
    "promotion-to-new servers=redis|servers=valkey|servers=mixed|servers=module",
    // After a promotion, only the primary has all writes, so it must keep its file.
    "servers=upgrading durability=off|persistence=none|persistence=snapshot|reads=replicas|compression=on",
    "servers=upgrading store=own|replicas=0|failover=advise|memory=evicting|import=|dashboard:wipe",
    "servers=upgrading primary:wipe|machine:power|machine:stop|machine:deaf-replaced|events=4",
    // MIGRATE needs equal versions, and leaves the only copy of a key on its target.
    "method=migrate servers=mixed|servers=upgrading|persistence=none|persistence=snapshot|memory=evicting",
    "method=migrate move|apply dashboard:wipe|replica:flush",
    "method=migrate move|apply primary:wipe durability=off",
    "store=own backup|usage",
    // An import refuses the first three, and its sources are lost with the store.
    "import= events=interrupted|link:|machine:|primary:rejected|apply|move|placement|backup|dashboard:wipe|refusal:|replica:flush|events=4|memory=evicting",
    "durability=on|durability=strict failover=advise|replicas=0|memory=evicting|replica:flush",
    "durability=strict replicas=1 layout=one-host|import=",
    "store=directory|store=etcd|store=zookeeper dashboards=0",
    "store=directory dashboards=2|dashboards=3",
    // No copy of the slots is left.
    "store=directory proxies=1 proxy:wipe dashboard:wipe",
    "store=own|store=directory member:",
    "store=etcd|store=zookeeper dashboard:disk|dashboard:wipe",
    "replicas=0 promotion|replica:|reads=replicas|memory=evicting",
    "memory=evicting reads=replicas",
    // The stream alone fills such a replica. Redis 7.0 then refuses it for good, and the round cannot begin.
    "memory=evicting client:long-pipeline|client:bulk-load",
    "limits=default client:memory-filler",
    // They need more memory than that.
    "limits=tight client:long-pipeline|client:large-jobs",
    "replica:flush store=own|reads=replicas|memory=evicting|primary:|refusal:",
    "replica:flush move hits=target",
    "member:full store=zookeeper",
    "events=4 store=own|store=directory|dashboards=1|dashboards=2|proxies=1",
    "compression=on client:functions",
    "client:replica servers=mixed|servers=upgrading|users=on",
    "client:module servers=redis|servers=valkey|servers=mixed|servers=upgrading",
    "client:fractions servers=redis|servers=valkey|servers=mixed|servers=module",
    "client:large-jobs durability=off|memory=limited|memory=cache|compression=on",
    // Only the requests for one server keep their order.
    "client:order move|apply|placement|reads=replicas",
];

/// Patterns with faults of the product that are not fixed yet. Only `KEYWAY_SYSTEM_ROWS=all` draws them. A fix removes its line.
const OPEN_FAULTS: &[&str] = &[];

/// A row that is never drawn: groups may flap.
pub(crate) const WITHOUT_PAUSE: &str = "pause=none";

/// A row that is never drawn: transactions may span several servers, as those of Sidekiq do.
pub(crate) const SPLIT_TRANSACTIONS: &str = "transactions=split";

/// The rows of a site, or of a site and a round.
#[derive(Clone, Default)]
pub(crate) struct Rows(Vec<&'static str>);

impl Rows {
    pub(crate) fn has(&self, pattern: &str) -> bool {
        let has_row = |start: &str| self.0.iter().any(|row| row.starts_with(start));
        pattern.split(' ').all(|word| word.split('|').any(has_row))
    }

    pub(crate) fn is_durable(&self) -> bool {
        !self.has("durability=off")
    }

    /// The number in the row that begins with this name.
    pub(crate) fn number(&self, name: &str) -> usize {
        self.0
            .iter()
            .find_map(|row| row.strip_prefix(name)?.trim_end_matches('s').parse().ok())
            .unwrap()
    }

    /// Adds a row, unless it is excluded.
    pub(crate) fn add(&mut self, row: &'static str) -> bool {
        self.0.push(row);
        let has_all = std::env::var("KEYWAY_SYSTEM_ROWS").is_ok_and(|rows| rows == "all");
        let patterns = IMPOSSIBLE.iter().chain(OPEN_FAULTS.iter().filter(|_| !has_all));
        let is_excluded =
            patterns.filter(|pattern| pattern.contains(&row[..3])).any(|pattern| self.has(pattern));
        self.0.pop_if(|_| is_excluded).is_none()
    }

    fn add_one_of(&mut self, rows: &[&'static str], random: &mut Random) -> Option<&'static str> {
        (0..100).map(|_| *random.pick(rows)).find(|row| self.add(row))
    }

    /// Adds a row of each line.
    fn with(&self, table: &[&'static str], random: &mut Random) -> Self {
        let draw = |_| {
            let mut rows = self.clone();
            for line in table {
                rows.add_one_of(&Vec::from_iter(line.split(' ')), random)?;
            }
            Some(rows)
        };
        (0..100).find_map(draw).expect("each line has a possible row")
    }
}

pub(crate) struct Round {
    pub(crate) rows: Rows,
    /// In the order in which they begin.
    pub(crate) events: Vec<&'static str>,
    /// For the victims, the slots and the requests.
    pub(crate) seed: u64,
}

impl Round {
    fn draw(site: &Rows, random: &mut Random) -> Self {
        let (mut rows, mut events) = (site.with(ROUND, random), Vec::<&str>::new());
        // A process has one fault at a time.
        let subject =
            |name: &str| name.split([':', '-']).next().map(|it| it.replace("refusal", "primary"));
        if rows.has("events=4") {
            events.extend(random.pick(&MACHINES).iter().filter(|name| rows.add(name)));
        }
        let patterns = match () {
            () if rows.has("events=interrupted") => vec![OPERATIONS, INTERRUPTIONS],
            () => vec![""; rows.number("events=") - events.len()],
        };
        for pattern in patterns {
            let others = EVENTS.iter().filter(|(name, ..)| {
                Rows(vec![name]).has(pattern)
                    && events.first().is_none_or(|first| subject(first) != subject(name))
            });
            let names = Vec::from_iter(others.flat_map(|(name, weight, _)| vec![*name; *weight]));
            events.extend(rows.add_one_of(&names, random));
        }
        events.sort_by_key(|name| match *name {
            // The proxy has to deliver the replies that wait for this replica.
            "hot-restart" | "proxy:stop" if rows.has("replica:") => 3,
            _ if Rows(vec![name]).has(OPERATIONS) && !rows.has("at=start") => 0,
            // It needs working processes.
            "hot-restart" => 1,
            _ => 2,
        });
        for (name, percent, _) in CLIENTS {
            // Only these use each link all the time, and the load balancer.
            let is_needed = matches!(*name, "client:workers" | "client:unlimited")
                && rows.has("link:|machine:");
            if random.below(100) < *percent || is_needed {
                rows.add(name);
            }
        }

        Self { rows, events, seed: random.below(u64::MAX) }
    }

    /// Whether something fails on purpose.
    pub(crate) fn has_fault(&self) -> bool {
        self.events.iter().any(|name| name.contains(':'))
    }
}

pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) site: Rows,
    pub(crate) import: Option<Round>,
    pub(crate) rounds: Vec<Round>,
    /// Puts gates before the store, the servers and a proxy.
    pub(crate) steps: Option<Arc<Steps>>,
}

impl Plan {
    pub(crate) fn draw(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let site = Rows::default().with(SITE, &mut random);
        let rounds = (0..3).map(|_| Round::draw(&site, &mut random)).collect();
        let mut rows = site.clone();
        let has_import = random.below(3) == 0
            && !site.has("store=own")
            && rows.add(random.pick::<&str>(&IMPORTS));
        let mut import = has_import.then(|| Round::draw(&rows, &mut random));
        if let Some(round) = &mut import {
            round.rows.add_one_of(&SOURCES, &mut random);
        }
        Self { seed, site, import, rounds, steps: None }
    }

    /// One round with these rows, and otherwise the first possible row of each line. The events keep their order.
    pub(crate) fn scripted(script: &'static str) -> Self {
        let mut rows = Rows::default();
        script.split_whitespace().for_each(|row| {
            assert!(all_rows().0.contains(&row) && rows.add(row), "`{row}` is not possible");
        });
        for line in SITE.iter().chain(ROUND) {
            if !rows.has(&line.replace(' ', "|")) {
                assert!(line.split(' ').any(|row| rows.add(row)), "no row of `{line}` is possible");
            }
        }
        rows.0.sort_by_key(|row| {
            !SITE.iter().any(|line| line.split(' ').any(|option| option == *row))
        });
        let site = Rows(rows.0[..SITE.len()].to_vec());
        let events = script
            .split_whitespace()
            .filter(|row| EVENTS.iter().any(|event| event.0 == *row))
            .collect();
        let mut round = Some(Round { rows, events, seed: 0 });
        Self {
            seed: 0,
            site,
            import: round.take_if(|round| round.rows.has("import=")),
            rounds: Vec::from_iter(round),
            steps: None,
        }
    }

    /// Whether one of its rounds matches.
    pub(crate) fn has(&self, pattern: &str) -> bool {
        self.import.iter().chain(&self.rounds).any(|round| round.rows.has(pattern))
    }

    /// Each option of the site with each event, up to the round after which the site may be used up.
    pub(crate) fn pairs(&self) -> BTreeSet<(&'static str, &'static str)> {
        let count = self
            .rounds
            .iter()
            .take_while(|round| !crate::round::may_lose_old_keys(&round.rows))
            .count();
        let events = self.rounds.iter().take(count + 1).flat_map(|round| &round.events);
        let feed = self.import.iter().flat_map(|it| it.rows.0.get(SITE.len()));
        let faults = self
            .import
            .iter()
            .flat_map(|it| it.events.iter().map(|event| (it.rows.0[SITE.len()], *event)));
        let pairs =
            events.chain(feed).flat_map(|event| self.site.0.iter().map(|option| (*option, *event)));
        pairs.chain(faults).collect()
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}: {}", self.seed, self.site.0.join(" "))?;
        if let Some(round) = &self.import {
            write!(f, "\n  {}", round.rows.0[SITE.len()..].join(" "))?;
        }
        for (number, round) in self.rounds.iter().enumerate() {
            write!(f, "\n  round {number}: {}", round.rows.0[SITE.len()..].join(" "))?;
        }
        Ok(())
    }
}

fn all_rows() -> Rows {
    let options = SITE.iter().chain(ROUND).flat_map(|line| line.split(' '));
    Rows(
        options
            .chain(IMPORTS)
            .chain(SOURCES)
            .chain(EVENTS.iter().map(|row| row.0))
            .chain(CLIENTS.iter().map(|row| row.0))
            .collect(),
    )
}

#[test]
fn the_dangerous_combinations_are_frequent() {
    let rounds = Vec::from_iter((0..100).flat_map(|seed| Plan::draw(seed).rounds));
    let count = |pattern: &str| rounds.iter().filter(|round| round.rows.has(pattern)).count();
    assert!(3 * count(&format!("{OPERATIONS} {INTERRUPTIONS}")) >= rounds.len());
    for store in ["own", "directory", "etcd", "zookeeper"] {
        assert!(
            count("layout=machines replicas=1") > count(&format!("layout=one-host store={store}"))
        );
    }
}

#[test]
fn patterns_only_name_rows_that_exist() {
    let all = all_rows();
    for start in IMPOSSIBLE
        .iter()
        .chain(&[OPERATIONS, INTERRUPTIONS])
        .chain(OPEN_FAULTS)
        .flat_map(|pattern| pattern.split([' ', '|']))
    {
        assert!(all.has(start), "{start}");
    }
}
