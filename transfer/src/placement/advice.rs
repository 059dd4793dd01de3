//! Suggests rules from what proxies and servers see, and estimates their effect.
//!
//! Bounds: those of `traffic.rs`; [`COUNT_TIME`] for the keys of a server; [`SCRIPTS_MAX`] kinds of scripts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use admin_api::placement::{AdvisedRule, PlacementAdvice, PlacementReport, joined_commands};
use admin_api::readiness::ReadinessReport;
use routing::placement::{
    Placement, PlacementRule, RuleEdit, SuggestedRule, UsedKeys, shape_of, suggest,
};
use routing::{BackendAddr, SlotId};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::SlotPrimaries;
use super::traffic::{SeenRequest, watch};
use crate::error::key_text;
use crate::other_clients::OtherClients;
use crate::request::TransferContext;
use crate::scan::{Scan, extrapolate};
use crate::server::{ServerConn, ServerError};

/// After this time, the number of keys is estimated from those that were seen.
const COUNT_TIME: Duration = Duration::from_secs(1);

const SCRIPTS_MAX: usize = 256;

/// The requests without a rule that are shown, and the keys of each.
const EXAMPLES_MAX: usize = 5;

/// A number for each rule and slot.
type BySlot = BTreeMap<(String, SlotId), u64>;

/// Finds what the clients of some proxies need. The context has the current rules.
pub async fn advise(
    proxies: Vec<(PlacementReport, ReadinessReport)>,
    rules: &[PlacementRule],
    primaries: &SlotPrimaries,
    context: &TransferContext,
) -> PlacementAdvice {
    let commands = joined_commands(proxies.iter().flat_map(|(_, it)| it.commands.clone()));
    let splits = proxies.iter().all(|(report, _)| report.splits_transactions);
    let reports = Vec::from_iter(proxies.iter().map(|(_, report)| report.clone()));
    let OtherClients { found: other_clients, errors: warnings } =
        OtherClients::find(primaries.servers(), &reports, context).await;
    let mut uses: Vec<UsedKeys> = proxies.into_iter().flat_map(|(report, _)| report.uses).collect();
    let mut advice =
        PlacementAdvice { commands, other_clients, warnings, ..PlacementAdvice::default() };
    if uses.is_empty() && !advice.commands.iter().any(|one| one.is_script) {
        return advice;
    }
    let mut seen = Vec::new();
    for (server, watched) in
        on_each(primaries, context, async |server, context| watch(server, context).await).await
    {
        match watched {
            Ok(requests) => seen.extend(requests),
            Err(error) => advice.warnings.push(format!(
                "MONITOR failed on {server}, so the keys of scripts are unknown: {error}"
            )),
        }
    }
    if advice.commands.iter().any(|one| one.is_script)
        && seen.iter().all(|one| one.script_keys.is_empty())
    {
        advice.warnings.push(
            "no script has used a key just now: repeat this while the application is busy"
                .to_owned(),
        );
    }
    uses.extend(of_scripts(&seen, &context.placement));
    let found = suggest(rules, &uses);
    advice.needs_split = !splits && found.apart.iter().any(|one| one.can_split);
    advice.unsolved =
        found.apart.iter().filter(|one| !one.can_split).take(EXAMPLES_MAX).map(example).collect();
    let keyless =
        seen.iter().find_map(|one| one.script_keys.first().filter(|_| one.keys.is_empty()));
    advice.unsolved.extend(
        keyless.map(|(_, key, _)| format!("a script that declares no key uses {}", key_text(key))),
    );
    let add = found.rules.iter().map(|one| one.rule.clone()).collect();
    let Ok(all) = (RuleEdit { add, ..RuleEdit::default() }).applied_to(rules) else {
        return advice;
    };
    let placement = Placement::new(context.placement.key_space(), &all);
    let context = TransferContext { placement, ..context.clone() };
    add_effects(&mut advice, found.rules, &seen, primaries, &context).await;
    advice
}

/// Adds rules with their effect. The context has them already.
async fn add_effects(
    advice: &mut PlacementAdvice,
    rules: Vec<SuggestedRule>,
    seen: &[SeenRequest],
    primaries: &SlotPrimaries,
    context: &TransferContext,
) {
    let (mut keys, mut requests) = (BySlot::new(), BySlot::new());
    if !rules.is_empty() {
        let count = async |server: &BackendAddr, context: &TransferContext| {
            timeout(COUNT_TIME * 5, count_keys(server, context)).await
        };
        for (server, counted) in on_each(primaries, context, count).await {
            match counted {
                Ok(Ok((counts, tagged))) => {
                    counts
                        .into_iter()
                        .for_each(|(place, count)| *keys.entry(place).or_default() += count);
                    advice.warnings.extend(rules.iter().filter(|one| tagged.contains(&one.rule.to_string())).map(|one| {
                        format!("`{}` overrides the hash tags of keys on {server}: commands that rely on them can fail", one.rule)
                    }));
                }
                _ => advice.warnings.push(format!("the keys of {server} could not be counted")),
            }
        }
    }
    for one in seen {
        one.keys
            .first()
            .into_iter()
            .for_each(|key| add_key(&mut requests, &context.placement, one.database, key));
    }
    for one in rules {
        let text = one.rule.to_string();
        let most = |counts: &BySlot| {
            counts.iter().filter(|(it, _)| it.0 == text).map(|(_, count)| *count).max().unwrap_or(0)
        };
        let share = (!seen.is_empty()).then(|| most(&requests) as f64 / seen.len() as f64);
        let framework = one.framework.map(str::to_owned);
        advice.rules.push(AdvisedRule {
            keys: most(&keys),
            requests: share,
            rule: one.rule,
            framework,
        });
    }
}

/// Watches the servers, and describes a script that writes a key on a server that does not have its slot.
///
/// # Errors
/// No server could be watched.
pub async fn misplaced_write(
    primaries: &SlotPrimaries,
    context: &TransferContext,
) -> Result<Option<String>, String> {
    let mut result = Err(String::new());
    for (server, watched) in
        on_each(primaries, context, async |server, context| watch(server, context).await).await
    {
        let seen = match watched {
            Ok(seen) => seen,
            Err(error) => {
                result = result.map_err(|_| error.to_string());
                continue;
            }
        };
        let mut keys =
            seen.iter().flat_map(|one| &one.script_keys).filter(|(.., is_written)| *is_written);
        let found = keys.find(|(database, key, _)| {
            !primaries.is_on(context.placement.of(*database).slot_of(key), &server)
        });
        result = Ok(result.ok().flatten().or(found.map(|(_, key, _)| key_text(key))));
    }
    result
}

async fn on_each<T: 'static>(
    primaries: &SlotPrimaries,
    context: &TransferContext,
    ask: impl AsyncFn(&BackendAddr, &TransferContext) -> T + Copy + 'static,
) -> Vec<(BackendAddr, T)> {
    let mut tasks = JoinSet::new();
    for server in primaries.servers() {
        let context = context.clone();
        tasks.spawn_local(async move {
            let answer = ask(&server, &context).await;
            (server, answer)
        });
    }
    tasks.join_all().await
}

/// Each key that a script uses in another slot than its first declared one, together with that key.
fn of_scripts(seen: &[SeenRequest], placement: &Placement) -> Vec<UsedKeys> {
    let mut uses = BTreeMap::new();
    for one in seen {
        let Some(declared) = one.keys.first() else { continue };
        for (_, key, _) in one.script_keys.iter().filter(|(database, ..)| *database == one.database)
        {
            let (command, keys) = (one.command.clone(), vec![declared.clone(), key.clone()]);
            let new = UsedKeys { command, database: one.database, keys, ..UsedKeys::default() };
            if new.is_apart(placement) && uses.len() < SCRIPTS_MAX {
                uses.entry((one.database, shape_of(declared), shape_of(key)))
                    .or_insert(new)
                    .calls += 1;
            }
        }
    }
    uses.into_values().collect()
}

fn example(one: &UsedKeys) -> String {
    let keys = one.keys.iter().take(EXAMPLES_MAX).map(|key| key_text(key));
    Vec::from_iter(std::iter::once(one.command.to_uppercase()).chain(keys)).join(" ")
}

fn add_key(counts: &mut BySlot, placement: &Placement, database: u32, key: &[u8]) {
    let slots = placement.of(database);
    if let Some(rule) = slots.rule_of(key) {
        *counts.entry((rule.to_string(), slots.slot_of(key))).or_default() += 1;
    }
}

/// Estimates the keys of a server that have a rule of the context. Also returns the rules that override hash tags.
async fn count_keys(
    server: &BackendAddr,
    context: &TransferContext,
) -> Result<(BySlot, BTreeSet<String>), ServerError> {
    let (mut tagged, key_space) = (BTreeSet::new(), context.placement.key_space());
    let mut conn = ServerConn::connect(server, &(context.credentials_of)(server), None).await?;
    let (databases, mut all) =
        (net::probe::databases(&conn.info("keyspace").await?), BySlot::new());
    for database in &databases {
        let end = Instant::now() + COUNT_TIME / u32::try_from(databases.len()).unwrap_or(u32::MAX);
        let (mut scan, mut counts) = (Scan::new(&context.placement), BySlot::new());
        conn.select(database.index).await?;
        while !scan.is_over() && (scan.seen == 0 || Instant::now() < end) {
            for key in scan.next_keys(&mut conn).await? {
                add_key(&mut counts, &context.placement, database.index, &key);
                let slots = context.placement.of(database.index);
                if key_space.hash_tag(&key).is_some()
                    && slots.slot_of(&key) != key_space.slot_of(&key)
                {
                    tagged.extend(slots.rule_of(&key).map(ToString::to_string));
                }
            }
        }
        for (place, count) in counts {
            *all.entry(place).or_default() +=
                extrapolate(count, scan.seen, std::slice::from_ref(database));
        }
    }
    Ok((all, tagged))
}
