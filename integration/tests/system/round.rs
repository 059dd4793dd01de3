//! One round of clients and events, and the rules that it has to meet (docs/internals/testing.md).
//!
//! Most *old keys* have a time to live that outlasts the test. They are written once, and have reached all replicas. So no failover explains their loss.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use integration::raw_client::encode;
use integration::value::Value;
use integration::wait::let_pass;
use integration::{DEADLINE, Deadline, RawClient, wait_until};

use crate::clients::{self, Shared, ask, exchange, texts, words};
use crate::events::Scene;
use crate::findings::{Findings, Span};
use crate::judge::Facts;
use crate::operator::{LOOK_PERIOD, tags_of_groups};
use crate::plan::{Round, Rows};
use crate::site::{Site, Victim};

/// Only the old keys are in this database.
pub(crate) const OLD_DATABASE: u8 = 2;

/// The time to live of old keys.
const OLD_KEY_SECONDS: i64 = 86_400;

/// Requests may fail for this time before `status` has a problem.
const UNNOTICED_MAX: Duration = Duration::from_secs(12);

/// The sampled keys in one batch of a clean-up, which may be on its way when its target dies.
const BATCH_SAMPLE_MAX: usize = 200;

const MEMORY_PAGES_MAX: usize = (400 << 20) / 4096;
const DESCRIPTORS_MAX: usize = 400;

pub(crate) fn old_keys(rows: &Rows) -> Vec<String> {
    (0..if rows.has("keys=many") { 20_000 } else { 500 })
        .map(|number| format!("old:{number}"))
        .collect()
}

fn has_time_to_live(old_key: &str) -> bool {
    !old_key.ends_with('7')
}

pub(crate) fn in_old_database(mut client: RawClient) -> RawClient {
    ask(&mut client, &format!("SELECT {OLD_DATABASE}"));
    client
}

pub(crate) fn write_old_keys(rows: &Rows, client: RawClient) {
    let mut client = in_old_database(client);
    for keys in old_keys(rows).chunks(500) {
        ask(
            &mut client,
            &keys.iter().fold("MSET".to_owned(), |all, key| all + " " + key + " " + key),
        );
        let expiring = keys.iter().filter(|key| has_time_to_live(key));
        let requests = expiring.map(|key| words(&format!("EXPIRE {key} {OLD_KEY_SECONDS}")));
        let replies = exchange(&mut client, &Vec::from_iter(requests)).unwrap();
        assert!(replies.iter().all(|reply| *reply == Value::Number(1)), "{replies:?}");
    }
}

/// Whether a primary returns with fewer writes than it has acknowledged.
fn restarts_with_less(rows: &Rows) -> bool {
    rows.has("primary:wipe")
        || rows.has("primary:kill|primary:restart persistence=none|persistence=snapshot")
}

/// Whether nobody could keep the replicas from following such a primary.
fn has_no_guard(rows: &Rows) -> bool {
    rows.has("store=own") || rows.has("dashboards=1 dashboard:kill|dashboard:wipe|dashboard:freeze")
}

/// Whether the faults can take all copies of a group.
pub(crate) fn may_lose_old_keys(rows: &Rows) -> bool {
    let loses_replicas = rows.has("replicas=0|memory=evicting")
        || rows.has("replicas=1 replica:wipe")
        || rows.has("replicas=1 replica:kill persistence=none|persistence=snapshot");
    restarts_with_less(rows) && (loses_replicas || has_no_guard(rows))
}

/// Breaks if the site may have lost old keys.
pub(crate) fn run(site: &mut Site, round: &Round, number: usize) -> ControlFlow<()> {
    site.note(&format!("round {number}"));
    for server in site.servers.iter().filter(|_| round.rows.has("persistence=snapshot")) {
        wait_until("a snapshot is saved", DEADLINE, || {
            server.client().text(&["SAVE"]).strip_prefix('+').map(drop).ok_or(())
        });
    }
    let (mut survivors, mut backup) = (BTreeSet::new(), None);
    let is_first_failover = product(site)["failovers"][0].is_null();
    let findings = play(
        site,
        round,
        |scene| {
            let doomed = has_no_guard(&round.rows).then_some(scene.group);
            round.events.iter().for_each(|event| scene.begin(event));
            if round.rows.has("primary:kill|primary:restart|primary:wipe") {
                survivors = sample_of_old_keys(scene.site, doomed);
            }
            if round.has_fault() {
                watch(scene, is_first_failover);
                check_availability(scene, is_first_failover);
            }
            scene.repair();
        },
        |scene| backup = scene.finish_backup(),
    );
    let destroyed = survivors.difference(&sample_of_old_keys(site, None)).count();
    let allowed = if round.rows.has("move|apply") { BATCH_SAMPLE_MAX } else { 0 };
    assert!(
        destroyed <= allowed,
        "Y-2: {destroyed} of {} sampled keys have survived the faults, but not what followed",
        survivors.len()
    );
    if let Some((dir, start)) = backup {
        crate::keys::check_backup(&round.rows, dir.path(), start, &findings.ledgers);
    }
    check_site(site, round, number)
}

/// Runs the clients while events happen, until the site has recovered and `afterwards` has run. Then judges what they have found.
pub(crate) fn play(
    site: &mut Site,
    round: &Round,
    events: impl FnOnce(&mut Scene<'_>),
    afterwards: impl FnOnce(&mut Scene<'_>),
) -> Findings {
    let before = product(site);
    let shared = Shared::new(site);
    let mut scene = Scene::new(site, round);
    let mut facts = None;
    let findings = clients::run_while(round, &shared, || {
        let replicated_at = SystemTime::now();
        scene.site.wait_for_replicas();
        events(&mut scene);
        let faults = scene.faults_since.map(|start| Span { start, end: scene.repaired_at });
        scene.finish_commands();
        scene.site.settle();
        let recovered_at = SystemTime::now();
        scene.site.note("the site has recovered");
        scene.restore_group();
        scene.site.recover();
        if !may_lose_old_keys(&round.rows) && round.rows.has("placement") {
            // The old rules would find a key that has not moved.
            check_old_keys(&round.rows, scene.site.proxies[0].client());
        }
        scene.remove_rules();
        afterwards(&mut scene);
        facts = Some(Facts {
            rows: round.rows.clone(),
            owners: [scene.owners.clone(), scene.site.owners()],
            group: scene.group,
            moved: scene.moved.clone(),
            primaries: scene.primaries.iter().copied().chain(scene.other_primary).collect(),
            harms: scene.harms.clone(),
            unanswered_proxy: scene.unanswered_proxy,
            replicated_at,
            faults,
            recovered_at,
            failovers: new_failovers(scene.site, &before),
        });
    });
    judge_clients(&scene, &facts.unwrap(), &findings);
    findings
}

/// Checks the old keys and what is left on the servers. Breaks if the site cannot have a further round.
pub(crate) fn check_site(site: &Site, round: &Round, number: usize) -> ControlFlow<()> {
    check_resources(site, number + 1);
    if may_lose_old_keys(&round.rows) {
        return ControlFlow::Break(());
    }
    check_old_keys(&site.rows, site.proxies[0].client());
    // Only the lost store knew of the copy.
    if round.rows.has("move dashboard:wipe") {
        return ControlFlow::Break(());
    }
    check_leftovers(site, round)
}

/// Null without a dashboard.
fn product(site: &Site) -> serde_json::Value {
    let product = site
        .dashboard_addrs
        .first()
        .map(|_| wait_until("a dashboard leads", DEADLINE, || site.status()));
    product.unwrap_or_default()
}

/// A tenth of the old keys that the running servers have, without those of one group.
fn sample_of_old_keys(site: &Site, without: Option<usize>) -> BTreeSet<String> {
    let is_asked = |at: &usize| {
        let is_evicting = site.rows.has("memory=evicting") && !at.is_multiple_of(site.group_size());
        !site.down.contains(&Victim::Server(*at))
            && Some(at / site.group_size()) != without
            && !is_evicting
    };
    let request = |at: usize| {
        let mut client = site.servers[at].client();
        let sent = client.try_send(
            [encode(&["SELECT", &OLD_DATABASE.to_string()]), encode(&["KEYS", "old:*0"])].concat(),
        );
        sent.map(|()| client)
    };
    wait_until("the servers list their keys", DEADLINE, || {
        let mut keys = BTreeSet::new();
        // All are asked before a reply is read, because a clean-up may be running.
        for mut client in
            (0..site.servers.len()).filter(is_asked).map(request).collect::<Result<Vec<_>, _>>()?
        {
            match Value::read(&client.try_read_reply().and_then(|_| client.try_read_reply())?) {
                Value::Error(text) => return Err(std::io::Error::other(text)),
                names => keys.extend(texts(&names)),
            }
        }
        Ok(keys)
    })
}

/// Lets the faults last. Meanwhile `status` has to show failures, and a replica has to take over if it can.
fn watch(Scene { site, round, group, .. }: &Scene<'_>, is_first_failover: bool) {
    let rows = &round.rows;
    let lacks_proxy =
        rows.has("proxy:stop|proxy:kill|proxy:wipe|proxy:freeze store=directory|proxies=1");
    let must_fail_over = is_first_failover
        && rows.has(
            "failover=on primary:kill|primary:wipe|primary:freeze replicas=1|replicas=2 \
             length=15s|length=35s",
        )
        && !(lacks_proxy
            || rows.has("replica:|promotion|memory=evicting|member:full")
            || rows.has("method=migrate move-cancelled")
            || rows.has("dashboard: dashboards=1"));
    // Only the time limit for a reply needs more than 15 seconds.
    let seconds =
        rows.number("length=").min(if rows.has("primary:freeze|refusal:pause") { 35 } else { 15 });
    let end = Deadline::after(if must_fail_over {
        DEADLINE
    } else {
        Duration::from_secs(seconds as u64)
    });
    // A move may have taken the last slots of the group. Then there is nothing to take over.
    let is_settled = |product: serde_json::Value| {
        let addr = site.servers[group * site.group_size()].addr().to_string();
        let has_slots = product["groups"]
            .as_array()
            .unwrap()
            .iter()
            .any(|group| group["slots"] != "" && group["servers"].to_string().contains(&addr));
        product["failovers"][0].is_object() || (!has_slots && product["moving"] == "")
    };
    let may_refuse = rows.has("durability=strict replicas=1");
    let mut unnoticed = Deadline::after(UNNOTICED_MAX);
    while end.remaining().is_some() {
        match site.probe() {
            result
                if (result.is_ok() || may_refuse)
                    && must_fail_over
                    && site.status().is_ok_and(is_settled) =>
            {
                return;
            }
            Err(error) if site.status().is_ok_and(|it| it["problems"][0].is_null()) => {
                assert!(
                    unnoticed.remaining().is_some(),
                    "Y-4: `status` has no problem, but {error}"
                );
            }
            _ => unnoticed = Deadline::after(UNNOTICED_MAX),
        }
        let_pass(LOOK_PERIOD);
    }
    assert!(
        !must_fail_over,
        "Y-4: no replica has taken over: {:?} {:?}",
        site.probe(),
        site.status().map(|it| it["problems"].clone())
    );
}

/// While one link or one machine fails, some proxy has to write to each group.
fn check_availability(Scene { site, round, owners, .. }: &Scene<'_>, is_first_failover: bool) {
    let rows = &round.rows;
    // `failover_pause` can delay a later failover.
    let is_promised = rows.has("link:") || (rows.has("machine:") && is_first_failover);
    let stops_all_servers = rows.has("machine:power-of-all|machine:stop-servers");
    if !is_promised || round.events.len() > 1 || stops_all_servers || rows.has("durability=strict")
    {
        return;
    }
    let tags = tags_of_groups(owners, 0);
    wait_until("Y-4: each group takes writes through some proxy", DEADLINE, || {
        let_pass(LOOK_PERIOD);
        let writes =
            site.write_everywhere(tags.len(), |_, group| format!("probe:{{{}}}", tags[group]));
        let is_served = |group: usize| writes.iter().any(|of_proxy| of_proxy[group]);
        if (0..tags.len()).all(is_served) {
            Ok(())
        } else {
            Err((writes, site.status().map(|it| it["problems"].clone())))
        }
    });
}

/// Prints the events since an earlier state, and returns the group and the time of each failover.
fn new_failovers(site: &Site, before: &serde_json::Value) -> Vec<(usize, SystemTime)> {
    let after = product(site);
    let new = |list: &str| {
        let is_new = |entry: &&serde_json::Value| {
            let is_same = |old: &serde_json::Value| {
                ["time", "action", "new"].iter().all(|field| old[field] == entry[field])
            };
            !before[list].as_array().unwrap().iter().any(is_same)
        };
        Vec::from_iter(after[list].as_array().into_iter().flatten().filter(is_new))
    };
    new("events").iter().for_each(|event| site.note(&format!("event: {}", event["action"])));
    let facts_of = |failover: &serde_json::Value| {
        let group = site.server_at(failover["new"].as_str().unwrap()) / site.group_size();
        // The report has whole seconds.
        (group, UNIX_EPOCH + Duration::from_secs(failover["time"].as_u64().unwrap() + 1))
    };
    new("failovers").into_iter().map(facts_of).collect()
}

fn judge_clients(
    Scene { site, round, moved: (slots, target), .. }: &Scene<'_>,
    facts: &Facts,
    findings: &Findings,
) {
    let mut errors = BTreeMap::<_, usize>::new();
    findings.errors.iter().for_each(|error| *errors.entry(&error.text).or_default() += 1);
    site.note(&format!("{} requests; errors: {errors:?}", findings.requests));
    let violations = facts.violations(findings);
    assert!(violations.is_empty(), "{}\nthe faults: {:?}", violations.join("\n"), facts.harms);
    if round.events.contains(&"move") && !round.has_fault() {
        assert!(
            facts.owners[1][slots.clone()].iter().all(|owner| owner == target),
            "Y-3: slots have not moved"
        );
    }
}

pub(crate) fn check_old_keys(rows: &Rows, client: RawClient) {
    let (all, mut client) = (old_keys(rows), in_old_database(client));
    for keys in all.chunks(500) {
        let values = texts(&ask(&mut client, &format!("MGET {}", keys.join(" "))));
        assert_eq!(
            keys.iter().zip(&values).find(|(key, value)| key != value),
            None,
            "Y-2: an old key is lost"
        );
        let requests = Vec::from_iter(keys.iter().map(|key| words(&format!("TTL {key}"))));
        for (key, reply) in keys.iter().zip(exchange(&mut client, &requests).unwrap()) {
            let expected =
                if has_time_to_live(key) { OLD_KEY_SECONDS / 2..=OLD_KEY_SECONDS } else { -1..=-1 };
            let is_kept = matches!(reply, Value::Number(seconds) if expected.contains(&seconds));
            assert!(is_kept, "Y-2: the time to live of {key} is {reply:?}");
        }
    }
}

/// Breaks if a source has kept keys, as it has reported: they would stop further moves.
fn check_leftovers(site: &Site, round: &Round) -> ControlFlow<()> {
    let report = if site.dashboard_addrs.is_empty() {
        site.admin("slots status").unwrap()
    } else {
        product(site).to_string()
    };
    // A cancel is the way to end a move whose server is gone.
    let has_given_up =
        round.rows.has("move-cancelled primary:|refusal:") && report.contains("keeps stray keys");
    if report.contains("kept_keys") || report.contains("incomplete") || has_given_up {
        return ControlFlow::Break(());
    }
    wait_until("Y-5: each old key is in one group", DEADLINE, || {
        let size = |at: usize| {
            texts(&ask(&mut in_old_database(site.servers[at].client()), "DBSIZE"))[0]
                .parse::<usize>()
                .unwrap()
        };
        // The primary of an emptied group may return with an old snapshot, and an empty replica proves no loss.
        let owners = site.owners();
        let counts = |at: &usize| {
            !restarts_with_less(&round.rows) || owners.contains(&(at / site.group_size()))
        };
        let sizes = Vec::from_iter(site.primaries().into_iter().filter(counts).map(size));
        if sizes.iter().sum::<usize>() == old_keys(&site.rows).len() {
            Ok(ControlFlow::Continue(()))
        } else {
            Err(sizes)
        }
    })
}

fn check_resources(site: &Site, rounds: usize) {
    // The user of a source stays, without permissions, if the source or the target is replaced.
    let keeps_source_users = site.rows.has("method=migrate")
        && product(site)["events"].to_string().contains("has the new primary");
    for server in &site.servers {
        let mut client = server.client();
        let replies = ["ACL USERS", "KEYS keyway*", "SELECT 15", "KEYS keyway*"]
            .map(|line| texts(&ask(&mut client, line)));
        // Each proxy has a user for scripts. That of a proxy which a round has killed can stay for a minute.
        wait_until("Y-5: script users are deleted", DEADLINE, || {
            let users = texts(&ask(&mut server.client(), "ACL USERS"));
            let count = users.iter().filter(|name| name.starts_with("keyway-scripts-")).count();
            if count <= site.proxies.len() + rounds { Ok(()) } else { Err(users) }
        });
        let is_own = |name: &&String| {
            name.starts_with("keyway")
                && !name.starts_with("keyway-scripts-")
                && !(keeps_source_users && name.starts_with("keyway-source-"))
        };
        assert_eq!(replies.iter().flatten().find(is_own), None, "Y-5: on {}", server.addr());
    }
    let proxies = site.proxies.iter().map(integration::KeywayProxy::process_id);
    let children = site
        .proxies
        .iter()
        .filter(|_| site.network.is_some())
        .map(integration::KeywayProxy::dashboard_id);
    for id in proxies
        .chain(children)
        .chain(site.dashboards.iter().map(integration::KeywayDashboard::process_id))
    {
        let sizes = std::fs::read_to_string(format!("/proc/{id}/statm")).unwrap();
        let pages: usize = sizes.split(' ').nth(1).unwrap().parse().unwrap();
        let descriptors = std::fs::read_dir(format!("/proc/{id}/fd")).unwrap().count();
        assert!(
            pages < MEMORY_PAGES_MAX && descriptors < DESCRIPTORS_MAX,
            "Y-5: {pages} pages, {descriptors} descriptors"
        );
    }
}
