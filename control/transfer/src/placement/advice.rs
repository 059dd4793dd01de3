//! Suggests rules from what proxies and servers see, checks them, and estimates their effect.
//!
//! Bounds: those of `traffic.rs`; about [`SAMPLE_KEYS`] stored keys, within [`SAMPLE_TIMEOUT`].

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::placement::{AdvisedRule, PlacementAdvice, joined_commands};
use routing::placement::{
    KeyLinks, KeyPair, KeyUsage, Placement, PlacementRule, RuleReplacement, StoredKey, UseKind,
    suggest,
};
use routing::{BackendAddr, SlotId};
use tokio::time::timeout;

use super::traffic::watch;
use super::{ProxyReports, SlotPrimaries, on_each};
use crate::other_clients::OtherClients;
use crate::request::TransferContext;
use crate::scan::{Scan, extrapolate};
use crate::server::ServerError;

const SAMPLE_KEYS: usize = 10_000;
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The beginning of a stored key that is kept.
const KEY_BYTES_MAX: usize = 256;

/// Weights are thousandths of a key.
const UNIT: u64 = 1000;

/// What the servers show.
#[derive(Default)]
struct Samples {
    /// The first key of some requests.
    requests: Vec<StoredKey>,
    stored: Vec<StoredKey>,
    /// For how many keys each stored one stands.
    weights: Vec<u64>,
}

/// The records of all proxies. Those of earlier versions only have examples.
#[must_use]
pub fn usage_of(proxies: &[ProxyReports]) -> KeyUsage {
    KeyUsage::joined(proxies.iter().map(|(report, _)| {
        report.usage.clone().unwrap_or_else(|| {
            let mut links = KeyLinks::default();
            for one in &report.uses {
                let kind = if one.can_split { UseKind::Splittable } else { UseKind::Atomic };
                for (first, second) in one.keys.iter().zip(one.keys.iter().skip(1)) {
                    links.note(&KeyPair {
                        kind,
                        command: &one.command,
                        databases: [one.database; 2],
                        keys: [first, second],
                        is_pattern: false,
                    });
                }
            }
            KeyUsage { links: links.iter().cloned().collect(), ..KeyUsage::default() }
        })
    }))
}

/// Finds what the clients of some proxies need. The context has the current rules.
pub async fn advise(
    proxies: Vec<ProxyReports>,
    rules: &[PlacementRule],
    primaries: &SlotPrimaries,
    context: &TransferContext,
) -> PlacementAdvice {
    let commands = joined_commands(proxies.iter().flat_map(|(_, it)| it.commands.clone()));
    let reports = Vec::from_iter(proxies.iter().map(|(_, report)| report.clone()));
    let OtherClients { found: other_clients, errors: warnings } =
        OtherClients::find(primaries.servers(), &reports, context).await;
    let (mut usage, mut samples) = (usage_of(&proxies), Samples::default());
    let mut advice = PlacementAdvice {
        commands,
        other_clients,
        warnings,
        recorded_seconds: usage.seconds,
        ..PlacementAdvice::default()
    };
    if !usage.scripts.is_empty() || usage.links.iter().any(|link| link.is_apart(&context.placement))
    {
        samples = sample(primaries, context, &mut usage, &mut advice.warnings).await;
    }
    let unnamed = advice.other_clients.iter().filter(|client| client.is_proxy);
    let mut gaps = Vec::from_iter(unnamed.map(|proxy| {
        format!("the requests of the proxy {} were not examined: name it with --proxy", proxy.addr)
    }));
    gaps.sort_unstable();
    gaps.dedup();
    gaps.extend(proxies.is_empty().then(|| "no proxy has recorded requests".to_owned()));
    if proxies.iter().any(|(report, _)| report.usage.is_none()) {
        gaps.push(
            "a proxy has an earlier version, which records only some requests and no scripts"
                .to_owned(),
        );
    }
    let splits = proxies.iter().all(|(report, _)| report.splits_transactions);
    let (old, current) = (rules.to_vec(), context.placement.clone());
    // The search can take a second, and a dashboard has one thread.
    let search = tokio::task::spawn_blocking(move || {
        let found = suggest(&old, &usage.links, &samples.stored);
        let new = Vec::from_iter(found.iter().map(|one| one.rule.clone()));
        let placement = Placement::new(current.key_space(), &new);
        advice.current = usage.judge(&current, splits, gaps.clone());
        advice.judgement = usage.judge(&placement, splits, gaps);
        advice.needs_split = !splits && usage.links.iter().any(|link| link.is_apart(&placement));
        advice.unsolved = Vec::from_iter(usage.unsolvable);
        for one in found.into_iter().filter(|one| !old.contains(&one.rule)) {
            advice.rules.push(samples.effect(one.rule, one.framework, &placement));
        }
        advice.replace = (old != new).then_some(RuleReplacement { old, new });
        advice
    });
    search.await.unwrap_or_default()
}

/// Also adds the scripts that run meanwhile to the records.
async fn sample(
    primaries: &SlotPrimaries,
    context: &TransferContext,
    usage: &mut KeyUsage,
    warnings: &mut Vec<String>,
) -> Samples {
    let (mut samples, count) = (Samples::default(), SAMPLE_KEYS / primaries.servers().len().max(1));
    let ask = async |server: &BackendAddr| {
        (
            watch(server, context).await,
            timeout(SAMPLE_TIMEOUT, stored_keys(server, context, count)).await,
        )
    };
    for (server, (watched, stored)) in on_each(primaries, ask).await {
        match watched {
            Ok((keys, links)) => {
                samples.requests.extend(keys);
                let seen = KeyUsage {
                    links: links.iter().cloned().collect(),
                    dropped: links.dropped,
                    ..KeyUsage::default()
                };
                *usage = KeyUsage::joined([std::mem::take(usage), seen]);
            }
            Err(error) => warnings.push(format!(
                "MONITOR failed on {server}, so the keys of scripts cannot be observed: {error}"
            )),
        }
        let Ok(Ok(stored)) = stored else {
            warnings.push(format!("the keys of {server} could not be counted, so a rule may take more of them than it needs"));
            continue;
        };
        samples.weights.extend(stored.iter().map(|(_, weight)| weight));
        samples.stored.extend(stored.into_iter().map(|(key, _)| key));
    }
    samples
}

/// About `count` keys of a server, with their weights.
async fn stored_keys(
    server: &BackendAddr,
    context: &TransferContext,
    count: usize,
) -> Result<Vec<(StoredKey, u64)>, ServerError> {
    let mut conn = context.connect(server, None).await?;
    let (databases, mut all) = (net::probe::databases(&conn.info("keyspace").await?), Vec::new());
    let count = count.div_ceil(databases.len().max(1));
    for database in databases {
        let (mut scan, mut keys) = (Scan::new(&context.placement), Vec::new());
        conn.select(database.index).await?;
        while !scan.is_over() && keys.len() < count {
            keys.extend(scan.next_keys(&mut conn).await?);
        }
        keys.truncate(count);
        let weight = extrapolate(UNIT, keys.len() as u64, &[database]);
        all.extend(keys.iter().map(|key| {
            ((database.index, key.get(..KEY_BYTES_MAX).unwrap_or(key).to_vec()), weight)
        }));
    }
    Ok(all)
}

impl Samples {
    /// A rule of a placement with its effect.
    fn effect(
        &self,
        rule: PlacementRule,
        framework: Option<&str>,
        placement: &Placement,
    ) -> AdvisedRule {
        let fullest = |keys: &mut dyn Iterator<Item = (&StoredKey, u64)>| {
            let mut sums: BTreeMap<SlotId, u64> = BTreeMap::new();
            for ((database, key), weight) in keys
                .filter(|((database, key), _)| placement.of(*database).rule_of(key) == Some(&rule))
            {
                *sums.entry(placement.of(*database).slot_of(key)).or_default() += weight;
            }
            sums.into_values().max().unwrap_or(0)
        };
        let keys = fullest(&mut self.stored.iter().zip(self.weights.iter().copied())) / UNIT;
        let requests = fullest(&mut self.requests.iter().map(|key| (key, 1)));
        let requests =
            (!self.requests.is_empty()).then(|| requests as f64 / self.requests.len() as f64);
        AdvisedRule { rule, framework: framework.map(str::to_owned), keys, requests }
    }
}
