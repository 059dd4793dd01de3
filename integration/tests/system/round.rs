//! One round of clients and events, and the rules that it has to meet (docs/internals/testing.md).
//!
//! The *old keys* are written once, and have reached all replicas. So no failover explains their loss.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use integration::raw_client::encode;
use integration::value::Value;
use integration::wait::let_pass;
use integration::{DEADLINE, Deadline, RawClient, wait_until};

use crate::clients::{self, Findings, ask, texts};
use crate::events::Scene;
use crate::operator::LOOK_PERIOD;
use crate::plan::{Round, Rows};
use crate::site::{Site, Victim};

/// Only the old keys are in this database.
pub(crate) const OLD_DATABASE: u8 = 2;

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

fn in_old_database(mut client: RawClient) -> RawClient {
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
    }
}

/// Whether a primary returns with fewer writes than it has acknowledged.
fn restarts_with_less(rows: &Rows) -> bool {
    rows.has("primary:wipe") || rows.has("primary:kill persistence=none|persistence=snapshot")
}

/// Whether nobody could keep the replicas from following such a primary.
fn has_no_guard(rows: &Rows) -> bool {
    rows.has("store=own") || rows.has("dashboards=1 dashboard:kill|dashboard:wipe|dashboard:freeze")
}

/// Whether the faults can take all copies of a group.
pub(crate) fn may_lose_old_keys(rows: &Rows) -> bool {
    restarts_with_less(rows)
        && (rows.has("replicas=0|memory=evicting|replica:kill|replica:wipe") || has_no_guard(rows))
}

/// Breaks if the site may have lost old keys.
pub(crate) fn run(site: &mut Site, round: &Round, number: usize) -> ControlFlow<()> {
    site.note(&format!("round {number}"));
    for server in site.servers.iter().filter(|_| round.rows.has("persistence=snapshot")) {
        wait_until("a snapshot is saved", DEADLINE, || {
            server.client().text(&["SAVE"]).strip_prefix('+').map(drop).ok_or(())
        });
    }
    let before = product(site);
    let (entrances, reference) = (site.entrances(), site.reference.addr());
    let (mut scene, mut survivors) = (Scene::new(site, round), BTreeSet::new());
    let findings = clients::run_while(round, &entrances, reference, || {
        let doomed = Some(scene.group).filter(|_| has_no_guard(&round.rows));
        round.events.iter().for_each(|event| scene.begin(event));
        if round.rows.has("primary:kill|primary:wipe") {
            survivors = sample_of_old_keys(scene.site, doomed);
        }
        if round.has_fault() {
            watch(&scene, before["failovers"][0].is_null());
        }
        scene.repair();
        scene.site.recover();
        scene.remove_rules();
        scene.check_backup();
    });
    let destroyed = survivors.difference(&sample_of_old_keys(scene.site, None)).count();
    let allowed = if round.rows.has("move") { BATCH_SAMPLE_MAX } else { 0 };
    assert!(
        destroyed <= allowed,
        "Y-2: {destroyed} of {} sampled keys have survived the faults, but not what followed",
        survivors.len()
    );
    judge_clients(&scene, findings, &before);
    check_resources(scene.site, number + 1);
    if may_lose_old_keys(&round.rows) {
        return ControlFlow::Break(());
    }
    check_old_keys(&scene.site.rows, scene.site.proxies[0].client());
    // Only the lost store knew of the copy.
    if round.rows.has("move dashboard:wipe") {
        return ControlFlow::Break(());
    }
    check_leftovers(scene.site)?;
    if round.rows.has("dashboard:wipe") {
        // Proxies do not know the groups without slots, so `recover` cannot bring them back.
        let primaries =
            scene.site.primaries().into_iter().map(|at| scene.site.servers[at].addr().to_string());
        scene.site.admin(&format!("group ensure {}", Vec::from_iter(primaries).join(" "))).unwrap();
        scene.site.recover();
    }
    ControlFlow::Continue(())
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
    let lacks_proxy = rows.has("proxy:kill|proxy:wipe|proxy:freeze store=directory|proxies=1");
    let must_fail_over = is_first_failover
        && rows.has("failover=on primary: replicas=1|replicas=2 length=15s|length=35s")
        && !(lacks_proxy
            || rows.has("replica:|promotion|memory=evicting|member:full")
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
        product["failovers"][0].is_object()
            || (product["groups"][group]["slots"] == "" && product["moving"] == "")
    };
    let mut unnoticed = Deadline::after(UNNOTICED_MAX);
    while end.remaining().is_some() {
        match site.probe() {
            Ok(()) if must_fail_over && site.status().is_ok_and(is_settled) => {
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

fn judge_clients(scene: &Scene<'_>, mut findings: Findings, before: &serde_json::Value) {
    let Scene { site, round, owners, moved: (slots, target), .. } = scene;
    let (after, now) = (product(site), site.owners());
    let new = |list: &str| {
        let is_new = |entry: &&serde_json::Value| !before[list].as_array().unwrap().contains(entry);
        Vec::from_iter(after[list].as_array().into_iter().flatten().filter(is_new))
    };
    new("events").iter().for_each(|event| site.note(&format!("event: {}", event["action"])));
    let group_of = |failover: &&serde_json::Value| {
        site.server_at(failover["new"].as_str().unwrap()) / site.group_size()
    };
    let mut losers = Vec::from_iter(new("failovers").iter().map(group_of));
    losers.extend(restarts_with_less(&round.rows).then_some(scene.group));
    // With durable writes, only a forced promotion or the loss of all members explains a loss.
    let is_forced =
        new("failovers").iter().any(|it| it["is_manual"] == true && it["is_loss_unknown"] == true);
    losers.retain(|_| {
        round.rows.has("durability=off") || is_forced || may_lose_old_keys(&round.rows)
    });
    // The keys of all clients were in this slot for a while.
    if round.rows.has("placement") && losers.contains(&now[routing::slot_of(b"xa").index()]) {
        findings.differences.clear();
    }
    findings
        .differences
        .retain(|(slot, _)| !losers.contains(&owners[*slot]) && !losers.contains(&now[*slot]));
    let differences = Vec::from_iter(
        findings.differences.iter().take(5).map(|(slot, text)| format!("slot {slot}: {text:.700}")),
    );
    site.note(&format!("{} requests; errors: {:?}", findings.requests, findings.errors));
    assert!(
        differences.is_empty(),
        "Y-1, Y-2: no failover and no restart explains this:\n{}",
        differences.join("\n")
    );
    if !round.has_fault() {
        assert!(findings.errors.is_empty(), "Y-3: clients have got errors: {:?}", findings.errors);
        assert!(
            !round.rows.has("move") || now[slots.clone()].iter().all(|owner| owner == target),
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
    }
}

/// Breaks if a source has kept keys, as it has reported: they would stop further moves.
fn check_leftovers(site: &Site) -> ControlFlow<()> {
    let report = if site.dashboard_addrs.is_empty() {
        site.admin("slots status").unwrap()
    } else {
        product(site).to_string()
    };
    if report.contains("kept_keys") || report.contains("incomplete") {
        return ControlFlow::Break(());
    }
    wait_until("Y-5: each old key is in one group", DEADLINE, || {
        let size = |at: usize| {
            texts(&ask(&mut in_old_database(site.servers[at].client()), "DBSIZE"))[0]
                .parse::<usize>()
                .unwrap()
        };
        let sizes = Vec::from_iter(site.primaries().into_iter().map(size));
        if sizes.iter().sum::<usize>() == old_keys(&site.rows).len() {
            Ok(ControlFlow::Continue(()))
        } else {
            Err(sizes)
        }
    })
}

fn check_resources(site: &Site, rounds: usize) {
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
        let is_own =
            |name: &&String| name.starts_with("keyway") && !name.starts_with("keyway-scripts-");
        assert_eq!(replies.iter().flatten().find(is_own), None, "Y-5: on {}", server.addr());
    }
    let proxies = site.proxies.iter().map(integration::KeywayProxy::process_id);
    for id in proxies.chain(site.dashboards.iter().map(integration::KeywayDashboard::process_id)) {
        let sizes = std::fs::read_to_string(format!("/proc/{id}/statm")).unwrap();
        let pages: usize = sizes.split(' ').nth(1).unwrap().parse().unwrap();
        let descriptors = std::fs::read_dir(format!("/proc/{id}/fd")).unwrap().count();
        assert!(
            pages < MEMORY_PAGES_MAX && descriptors < DESCRIPTORS_MAX,
            "Y-5: {pages} pages, {descriptors} descriptors"
        );
    }
}
