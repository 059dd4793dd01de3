//! The statistics of a product, in the JSON of Codis' dashboard.

use std::borrow::Cow;
use std::collections::BTreeMap;

use admin_api::stats::Stats;
use config::FailoverMode;
use dashboard::stored::{Group, GroupServer, PromotingState, Proxy, Sentinels, Slot, SyncState};
use dashboard::{
    MonitoredGroup, Observed, ProductOverview, SentinelState, ServerInfo, Unanswered,
    agreed_primaries,
};
use serde::Serialize;
use serde_json::Value;

/// The number of keys that Codis moves with one command.
pub(super) const KEYS_PER_COMMAND: u64 = 500;

pub(super) const MICROS_PER_SECOND: u64 = 1_000_000;

/// A longer downtime is not real, and is shown as 0: before Redis 5, a server that has got another
/// primary reports the time since 1970 as the downtime of its link.
const DOWN_SECONDS_MAX: i64 = 1_000_000_000;

const DOWN_SECONDS: &str = "master_link_down_since_seconds";

/// The statistics of a product, as Codis' dashboard writes them in JSON.
#[derive(Serialize)]
pub(super) struct ProductStats<'o> {
    closed: bool,
    slots: &'o [Slot],
    group: Models<Vec<&'o Group>, BTreeMap<&'o str, Answer<'o, ServerInfo>>>,
    proxy: Models<Vec<&'o Proxy>, BTreeMap<&'o str, Answer<'o, Stats>>>,
    slot_action: SlotAction,
    sentinels: SentinelStats<'o>,
}

#[derive(Serialize)]
struct Models<M, S> {
    models: M,
    stats: S,
}

/// The last answer of a proxy or a server.
#[derive(Serialize)]
struct Answer<'o, T: Clone> {
    #[serde(skip_serializing_if = "Option::is_none")]
    stats: Option<Cow<'o, T>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<RemoteError<'o>>,
    unixtime: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    timeout: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RemoteError<'o> {
    cause: &'o str,
    stack: Option<()>,
}

#[derive(Serialize)]
struct SlotAction {
    interval: u64,
    disabled: bool,
    progress: Status,
    /// The number of running migrations.
    executor: usize,
}

#[derive(Serialize)]
struct Status {
    status: String,
}

#[derive(Serialize)]
struct SentinelStats<'o> {
    model: &'o Sentinels,
    stats: BTreeMap<&'o str, SentinelAnswer<'o>>,
    #[serde(rename = "masters")]
    primaries: BTreeMap<String, String>,
}

/// The last answer of a Sentinel.
#[derive(Serialize)]
struct SentinelAnswer<'o> {
    #[serde(flatten)]
    answer: Answer<'o, ServerInfo>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    sentinel: BTreeMap<&'o str, SentinelGroup<'o>>,
}

/// A group that a Sentinel monitors.
#[derive(Serialize)]
struct SentinelGroup<'o> {
    #[serde(rename = "master")]
    primary: &'o BTreeMap<String, String>,
    #[serde(rename = "slaves", skip_serializing_if = "<[_]>::is_empty")]
    replicas: &'o [BTreeMap<String, String>],
}

/// The statistics of a product.
pub(super) fn stats(overview: &ProductOverview) -> ProductStats<'_> {
    let ProductOverview { product, observations, .. } = overview;
    let running = overview.migrations.first();
    let status = running.map_or_else(String::new, |running| {
        let slot = running.slots.first().copied().unwrap_or_default();
        match &running.error {
            Some(error) => format!("[ERROR] Slot[{slot:04}]: {error}"),
            None => format!("[OK] Slot[{slot:04}]={}", running.keys),
        }
    });
    ProductStats {
        closed: false,
        slots: product.slots(),
        group: Models { models: product.groups().collect(), stats: server_answers(overview) },
        proxy: Models { models: product.proxies(), stats: answers(&observations.proxies) },
        slot_action: SlotAction {
            interval: interval_micros(overview.keys_per_second),
            disabled: overview.is_paused,
            progress: Status { status },
            executor: overview.migrations.len(),
        },
        sentinels: SentinelStats {
            model: product.sentinels(),
            stats: sentinel_answers(&observations.sentinels),
            primaries: sentinel_primaries(overview),
        },
    }
}

/// Codis has a pause between the commands that move keys, not a rate.
fn interval_micros(keys_per_second: u64) -> u64 {
    (KEYS_PER_COMMAND * MICROS_PER_SECOND).checked_div(keys_per_second).unwrap_or(0)
}

/// The last answers of the servers. `codis-ha` shuts down every server that does not follow the primary of
/// its group. So a server whose role this dashboard is changing appears as a replica of that primary, with a
/// link that is down.
fn server_answers(overview: &ProductOverview) -> BTreeMap<&str, Answer<'_, ServerInfo>> {
    let mut answers = answers(&overview.observations.servers);
    for group in overview.product.groups() {
        let Some((primary, replicas)) = group.servers.split_first() else { continue };
        let silent = overview.silent_primaries.iter().find(|report| report.group == group.id);
        let best = silent.and_then(|report| report.replica.as_ref());
        for replica in replicas {
            let answer = answers.get_mut(replica.addr.as_str());
            let Some(info) = answer.and_then(|answer| answer.stats.as_mut()) else { continue };
            if is_changing(overview, group, replica) || is_parked(info) {
                show_as_replica(info.to_mut(), &primary.addr);
            }
            // `codis-ha` promotes the replica with the shortest downtime, and the promotion of a
            // replica with older data would be refused. So all replicas but the best one get -1,
            // which Redis reports for a link that was never up.
            if best.is_some_and(|best| *best != replica.addr) && info.contains_key(DOWN_SECONDS) {
                info.to_mut().insert(DOWN_SECONDS.to_owned(), "-1".to_owned());
            }
        }
    }
    answers
}

/// Whether this dashboard is going to let a server follow its primary.
fn is_changing(overview: &ProductOverview, group: &Group, server: &GroupServer) -> bool {
    group.promoting.state != PromotingState::Nothing
        || !matches!(server.action.state, SyncState::Nothing | SyncState::Synced)
        || (overview.failover != FailoverMode::Off && overview.wrong_roles.contains(&server.addr))
}

/// Whether a replica is parked: it follows port 0 instead of a primary.
fn is_parked(info: &ServerInfo) -> bool {
    info.get("master_port").is_some_and(|port| port == "0")
}

fn show_as_replica(info: &mut ServerInfo, primary: &str) {
    if info.get("master_addr").is_some_and(|addr| addr == primary) {
        return;
    }
    // `codis-ha` only promotes a replica with a downtime, and only a parked replica has the data of its
    // primary.
    let down = info.remove(DOWN_SECONDS).and_then(|seconds| seconds.parse::<i64>().ok());
    if let Some(down) = down
        && is_parked(info)
    {
        let down = if down < DOWN_SECONDS_MAX { down } else { 0 };
        info.insert(DOWN_SECONDS.to_owned(), down.to_string());
    }
    let (host, port) = routing::host_and_port(primary).rsplit_once(':').unwrap_or_default();
    let fields = [
        ("master_addr", primary),
        ("master_host", host),
        ("master_port", port),
        ("master_link_status", "down"),
    ];
    info.extend(fields.map(|(name, value)| (name.to_owned(), value.to_owned())));
}

fn answers<T: Clone>(observed: &BTreeMap<String, Observed<T>>) -> BTreeMap<&str, Answer<'_, T>> {
    observed.iter().map(|(name, last)| (name.as_str(), answer(last, |all| all))).collect()
}

/// The last answer, or the part of it that the statistics contain.
fn answer<'o, A, T: Clone>(
    observed: &'o Observed<A>,
    part: impl Fn(&'o A) -> &'o T,
) -> Answer<'o, T> {
    let (stats, error, timeout) = match &observed.answer {
        Ok(stats) => (Some(Cow::Borrowed(part(stats))), None, false),
        Err(Unanswered::Late) => (None, None, true),
        Err(Unanswered::MayBeFull(cause) | Unanswered::Error(cause)) => {
            (None, Some(RemoteError { cause, stack: None }), false)
        }
    };
    Answer { stats, error, unixtime: observed.at, timeout }
}

fn sentinel_answers(
    observed: &BTreeMap<String, Observed<SentinelState>>,
) -> BTreeMap<&str, SentinelAnswer<'_>> {
    let answers = observed.iter().map(|(addr, observed)| {
        let sentinel = observed.answer.as_ref().map(monitored).unwrap_or_default();
        (addr.as_str(), SentinelAnswer { answer: answer(observed, |state| &state.info), sentinel })
    });
    answers.collect()
}

/// The groups that a Sentinel monitors, by name.
fn monitored(state: &SentinelState) -> BTreeMap<&str, SentinelGroup<'_>> {
    let groups = state.monitored.iter().map(|(name, group)| {
        let MonitoredGroup { primary, replicas, .. } = group;
        (name.as_str(), SentinelGroup { primary, replicas })
    });
    groups.collect()
}

/// The primaries that most Sentinels name, by group.
fn sentinel_primaries(overview: &ProductOverview) -> BTreeMap<String, String> {
    let observed = overview.observations.sentinels.values();
    let states = observed.filter_map(|observed| observed.answer.as_ref().ok());
    let agreed = agreed_primaries(states, overview.product.sentinels().servers.len());
    agreed.into_iter().map(|(group, addr)| (group.to_string(), addr)).collect()
}

/// What one Sentinel monitors, or its INFO.
pub(super) fn of_sentinel(state: &SentinelState, wants_groups: bool) -> serde_json::Result<Value> {
    if wants_groups {
        serde_json::to_value(monitored(state))
    } else {
        serde_json::to_value(&state.info)
    }
}
