//! Suggests rules from what proxies and servers see, checks them, and estimates their effect.
//!
//! Bounds: those of `traffic.rs`; about [`SAMPLE_KEYS`] stored keys, within [`SAMPLE_TIMEOUT`].

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::placement::{AdvisedRule, PlacementAdvice, SpreadablePrefix, joined_commands};
use admin_api::readiness::OtherClient;
use routing::placement::{
    Evidence, KeyLinks, KeyPair, KeyUsage, Placement, PlacementRule, RuleError, RuleReplacement,
    StoredKey, SuggestedRule, UsageVerdict, UseKind, escaped, needless_rules, suggest, unescaped,
};
use routing::{BackendAddr, KeySpace, SlotId};
use tokio::time::timeout;

use super::traffic::watch;
use super::{ProxyReports, SlotPrimaries, on_each};
use crate::checks::other_clients::OtherClients;
use crate::request::TransferContext;
use crate::server::ServerError;
use crate::server::scan::{Scan, extrapolate};

const SAMPLE_KEYS: usize = 10_000;
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);

/// How many bytes of the name of a stored key are kept.
const KEY_BYTES_MAX: usize = 256;

const PREFIXES_MAX: usize = 64;

/// Weights are thousandths of a key.
const UNIT: u64 = 1000;

/// What the servers show.
#[derive(Default)]
struct Samples {
    /// The first key of some requests.
    requests: Vec<StoredKey>,
    stored: Vec<StoredKey>,
}

/// The joined records of all proxies. Proxies of earlier versions only report examples.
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

/// Finds what the clients of some proxies need, with the `earlier` records of the product. The context has the current rules.
///
/// # Errors
/// A prefix is invalid, or cannot stay spread.
pub async fn advise(
    proxies: Vec<ProxyReports>,
    earlier: &KeyUsage,
    (rules, spread): (&[PlacementRule], &[String]),
    primaries: &SlotPrimaries,
    context: &TransferContext,
) -> Result<PlacementAdvice, String> {
    let prefixes = spread
        .iter()
        .take(PREFIXES_MAX + 1)
        .map(|text| unescaped(text))
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| error.to_string())?;
    if prefixes.len() > PREFIXES_MAX {
        return Err(format!("at most {PREFIXES_MAX} prefixes can stay spread"));
    }
    let commands = joined_commands(proxies.iter().flat_map(|(_, report)| report.commands.clone()));
    let reports = Vec::from_iter(proxies.iter().map(|(_, report)| report.clone()));
    let OtherClients { found: other_clients, errors: warnings } =
        OtherClients::find(primaries.servers(), &reports, context).await;
    let mut usage = usage_of(&proxies).completed_by(earlier);
    let mut samples = Samples::default();
    let mut advice = PlacementAdvice {
        commands,
        other_clients,
        warnings,
        recorded_seconds: usage.seconds,
        spread: spread.to_vec(),
        ..PlacementAdvice::default()
    };
    if !usage.scripts.is_empty()
        || !prefixes.is_empty()
        || rules.iter().any(PlacementRule::is_join)
        || usage.links.iter().any(|link| link.is_apart(&context.placement))
    {
        samples = sample(primaries, context, &mut usage, &mut advice.warnings).await;
    }
    advice.warnings.extend(prefixes.iter().filter_map(|prefix| samples.warning_of(prefix)));
    let facts = Facts {
        gaps: gaps(&proxies, &usage, &advice.other_clients),
        splits: all_split(&proxies),
        rules: rules.to_vec(),
        placement: context.placement.clone(),
        usage,
        samples,
    };
    // The search can take a second. A dashboard has one thread, which must not block so long.
    let search = tokio::task::spawn_blocking(move || facts.finish_advice(advice, &prefixes));
    search.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

/// All that the proxies and the servers have shown.
struct Facts {
    usage: KeyUsage,
    samples: Samples,
    /// What the records lack.
    gaps: Vec<String>,
    splits: bool,
    /// The current rules, and their placement.
    rules: Vec<PlacementRule>,
    placement: Placement,
}

impl Facts {
    /// Adds the rules and the verdicts to an advice.
    fn finish_advice(
        self,
        mut advice: PlacementAdvice,
        spread: &[Vec<u8>],
    ) -> Result<PlacementAdvice, RuleError> {
        let Self { usage, samples, gaps, splits, rules, placement: current } = self;
        let evidence = Evidence { usage: &usage, stored: &samples.stored, splits };
        let found = suggest(&rules, evidence, spread)?;
        let placement = Placement::new(current.key_space(), &found.rules);
        advice.current = usage.judge(&current, splits, gaps.clone());
        advice.judgement = usage.judge(&placement, splits, gaps);
        advice.needs_split = !splits && usage.links.iter().any(|link| link.is_apart(&placement));
        advice.unsolved = usage.unsolvable.iter().cloned().collect();
        advice.rules = found.new.into_iter().map(|one| samples.effect(one, &placement)).collect();
        let offer = |(prefix, weight): (Vec<u8>, u64)| SpreadablePrefix {
            prefix: escaped(&prefix),
            keys: weight / UNIT,
            share: share(weight, &samples.stored).unwrap_or(0.0),
        };
        advice.spreadable = found.spreadable.into_iter().map(offer).collect();
        advice.spreadable_after_split =
            found.spreadable_after_split.iter().map(|prefix| escaped(prefix)).collect();
        if found.rules != rules {
            advice.replace = Some(RuleReplacement { old: rules, new: found.rules });
        } else if advice.current.verdict == UsageVerdict::Ready {
            // Rules are only called needless with the verdict `ready`: if the records have a known
            // gap, any rule may be needed.
            advice.needless = needless_rules(&rules, evidence);
        }
        // Spreading a prefix changes the text of a rule, so the command that removes it would fail afterwards.
        if !advice.needless.is_empty() {
            advice.spreadable.clear();
            advice.spreadable_after_split.clear();
        }
        Ok(advice)
    }
}

/// Whether the records of some proxies and the `earlier` ones of the product together have the verdict `ready`.
#[must_use]
pub fn is_ready(proxies: &[ProxyReports], earlier: &KeyUsage, placement: &Placement) -> bool {
    let usage = usage_of(proxies).completed_by(earlier);
    usage.judge(placement, all_split(proxies), gaps(proxies, &usage, &[])).verdict
        == UsageVerdict::Ready
}

/// Whether all proxies split transactions.
#[must_use]
pub fn all_split(proxies: &[ProxyReports]) -> bool {
    proxies.iter().all(|(report, _)| report.splits_transactions)
}

/// What the records lack (INVARIANT J-4).
fn gaps(proxies: &[ProxyReports], usage: &KeyUsage, others: &[OtherClient]) -> Vec<String> {
    let unnamed = others.iter().filter(|client| client.is_proxy);
    let mut gaps = Vec::from_iter(unnamed.map(|proxy| {
        format!("the requests of the proxy {} were not examined: name it with --proxy", proxy.addr)
    }));
    gaps.sort_unstable();
    gaps.dedup();
    if proxies.iter().any(|(report, _)| report.usage.is_none()) {
        gaps.push(
            "a proxy has an earlier version, which records only some requests and no scripts"
                .to_owned(),
        );
    } else if !usage.has_requests && !usage.has_records() {
        gaps.push("no proxy has recorded a request with a key or a channel".to_owned());
    }
    gaps
}

/// Samples the requests and the keys of all servers. Also adds the scripts that run meanwhile to `usage`.
async fn sample(
    primaries: &SlotPrimaries,
    context: &TransferContext,
    usage: &mut KeyUsage,
    warnings: &mut Vec<String>,
) -> Samples {
    let mut samples = Samples::default();
    let count = SAMPLE_KEYS / primaries.servers().len().max(1);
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
                *usage = seen.completed_by(usage);
            }
            Err(error) => warnings.push(format!(
                "MONITOR failed on {server}, so the keys of scripts cannot be observed: {error}"
            )),
        }
        let Ok(Ok(stored)) = stored else {
            warnings.push(format!(
                "the keys of {server} could not be counted, so the shares of keys are unknown"
            ));
            continue;
        };
        samples.stored.extend(stored);
    }
    samples
}

/// About `count` keys of a server, with their weights.
pub(super) async fn stored_keys(
    server: &BackendAddr,
    context: &TransferContext,
    count: usize,
) -> Result<Vec<StoredKey>, ServerError> {
    let mut conn = context.connect_unfenced(server).await?;
    let databases = conn.keyspace().await?;
    let mut all = Vec::new();
    let count = count.div_ceil(databases.len().max(1));
    for database in databases {
        let mut scan = Scan::new(&context.placement);
        let mut keys = Vec::new();
        conn.select(database.index).await?;
        while !scan.is_over() && keys.len() < count {
            keys.extend(scan.next_keys(&mut conn).await?);
        }
        keys.truncate(count);
        let weight = extrapolate(UNIT, keys.len() as u64, &[database]);
        all.extend(keys.iter().map(|key| StoredKey {
            database: database.index,
            name: key.get(..KEY_BYTES_MAX).unwrap_or(key).to_vec(),
            weight,
        }));
    }
    Ok(all)
}

/// The share of `weight` in the total weight of `keys`. `None` if there are no keys.
fn share(weight: u64, keys: &[StoredKey]) -> Option<f64> {
    (!keys.is_empty())
        .then(|| weight as f64 / keys.iter().map(|key| key.weight as f64).sum::<f64>())
}

impl Samples {
    /// A warning for a prefix that is probably mistyped. It may also be the beginning of a hash tag.
    fn warning_of(&self, prefix: &[u8]) -> Option<String> {
        let has_prefix = |key: &StoredKey| {
            let tag = KeySpace::Codis.hash_tag(&key.name).unwrap_or_default();
            key.name.starts_with(prefix) || tag.starts_with(prefix)
        };
        if self.stored.iter().any(has_prefix) {
            return None;
        }
        Some(format!(
            "the prefix `{}` matches no key in a sample of {}",
            escaped(prefix),
            self.stored.len()
        ))
    }

    /// A rule of a placement with its effect.
    fn effect(
        &self,
        SuggestedRule { rule, framework, needs }: SuggestedRule,
        placement: &Placement,
    ) -> AdvisedRule {
        let fullest = |keys: &[StoredKey]| {
            let mut sums: BTreeMap<SlotId, u64> = BTreeMap::new();
            for key in
                keys.iter().filter(|key| placement.of(key.database).applies(&rule, &key.name))
            {
                *sums.entry(placement.of(key.database).slot_of(&key.name)).or_default() +=
                    key.weight;
            }
            sums.into_values().max().unwrap_or(0)
        };
        let keys = fullest(&self.stored);
        let requests = share(fullest(&self.requests), &self.requests);
        AdvisedRule {
            framework: framework.map(str::to_owned),
            keys: keys / UNIT,
            requests,
            share: share(keys, &self.stored),
            needs,
            rule,
        }
    }
}
