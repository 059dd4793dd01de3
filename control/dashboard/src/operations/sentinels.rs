//! The Redis Sentinels of the product. They replace dead primaries; the dashboard configures and follows them.
//!
//! ```text
//! once per second: all Sentinels ── which primaries do they monitor? ──┬──► follow: most of them have a new one
//!                                                                      └──► configure: one has the wrong ones
//! ```
//!
//! | change                        | what happens                                                               |
//! |-------------------------------|----------------------------------------------------------------------------|
//! | a Sentinel is added, removed  | noted in the product; all Sentinels and proxies get the new list           |
//! | a group is added, removed     | the next round notices that no Sentinel, or one too many, monitors it      |
//! | the dashboard promotes        | no Sentinel monitors the group meanwhile ([`release`]), or it would undo it |
//! | a Sentinel has lost its state | the next round configures it again                                         |
//!
//! Proxies switch to a new primary by themselves, and report it in their statistics.
//!
//! Bounds: one request per Sentinel at a time; one configuration at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use admin_api::stats::Stats;
use coordinator::codis3::{PromotingState, Proxy, Sentinels};
use futures_util::future::join_all;
use slog::{info, warn};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::clients::observer::Observer;
use crate::clients::sentinels as requests;
use crate::clients::sentinels::{SentinelState, Wanted, resolve};
use crate::clients::servers::Observed;
use crate::control::Control;
use crate::control::notes::Configured;
use crate::error::{DashboardError, Result};
use crate::events::now;
use crate::operations::new_servers::known_as;
use crate::product::failover::obstacle::Obstacle;
use crate::product::{Product, ProductChange, Refusal, switch_primary};

const PERIOD: Duration = Duration::from_secs(1);

/// The delay before a failed configuration is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The last answers of the Sentinels, by address.
type States = BTreeMap<String, Observed<SentinelState>>;

/// What prevents a failover by the Sentinels.
pub(crate) fn problem(control: &Control) -> Option<String> {
    let sentinels = control.read(|product| product.sentinels().servers.len());
    let quorum = control.settings.sentinels.quorum;
    // The range begins at 1, because a product without Sentinels has no such problem.
    let is_short = (1..quorum).contains(&sentinels);
    let short = || {
        format!(
            "the Sentinels replace no primary: `sentinel_quorum` is {quorum}, but the product \
             has only {sentinels} of them"
        )
    };
    let error = control.sentinels.error.borrow().clone();
    is_short.then(short).or(error.map(|error| format!("not all Sentinels are configured: {error}")))
}

/// Follows and configures the Sentinels until the task is aborted.
pub(crate) async fn run(control: Rc<Control>, observer: Rc<Observer>) {
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut next_attempt = Instant::now();
    loop {
        ticks.tick().await;
        let sentinels = control.read(|product| product.sentinels().clone());
        if sentinels == Sentinels::default() {
            observer.note_sentinels(States::new());
            control.sentinels.error.replace(None);
            continue;
        }
        let states = read_states(&control, &sentinels.servers).await;
        follow_majority(&control, &states, sentinels.servers.len()).await;
        let (wanted, _) = wanted(&control, &states).await;
        let is_wrong = |state: &Observed<SentinelState>| {
            state.answer.as_ref().is_ok_and(|state| !wanted.is_monitored(state))
        };
        let wrong: Vec<&String> =
            states.iter().filter(|(_, state)| is_wrong(state)).map(|(addr, _)| addr).collect();
        if (sentinels.out_of_sync || !wrong.is_empty()) && next_attempt <= Instant::now() {
            {
                let mut done = control.sentinels.turn.lock().await;
                done.finished.retain(|finished| !wrong.contains(&finished));
            }
            let failure = configure(&control).await.err().map(|error| error.to_string());
            if failure.is_some() {
                next_attempt = Instant::now() + RETRY_DELAY;
            }
            let is_new = failure != *control.sentinels.error.borrow();
            if let Some(error) = failure.as_ref()
                && is_new
            {
                warn!(
                    control.log,
                    "cannot configure the Sentinels, trying again";
                    "error" => error
                );
            }
            control.sentinels.error.replace(failure);
        }
        observer.note_sentinels(states);
    }
}

/// Asks Sentinels for their state, all at the same time.
async fn read_states(control: &Control, sentinels: &[String]) -> States {
    let observe = async |sentinel: &str| {
        let answer = requests::state(&control.settings, sentinel).await;
        Observed { answer, at: now(), seen: Instant::now() }
    };
    on_all(sentinels, observe).await
}

/// Sends a request to each Sentinel and returns the answers.
async fn on_all<T>(sentinels: &[String], request: impl AsyncFn(&str) -> T) -> BTreeMap<String, T> {
    let ask = async |sentinel: &String| (sentinel.clone(), request(sentinel).await);
    join_all(sentinels.iter().map(ask)).await.into_iter().collect()
}

/// The primaries that more than half of all Sentinels name.
pub fn agreed_primaries<'s>(
    states: impl IntoIterator<Item = &'s SentinelState>,
    sentinels: usize,
) -> BTreeMap<u16, String> {
    let mut votes: BTreeMap<(u16, &str), usize> = BTreeMap::new();
    for one in states.into_iter().flat_map(|state| state.monitored.values()) {
        if let Ok(group) = u16::try_from(one.group) {
            *votes.entry((group, &one.addr)).or_default() += 1;
        }
    }
    let agreed = votes.into_iter().filter(|(_, votes)| *votes > sentinels / 2);
    agreed.map(|((group, addr), _)| (group, addr.to_owned())).collect()
}

async fn follow_majority(control: &Control, states: &States, sentinels: usize) {
    let answers = states.values().filter_map(|state| state.answer.as_ref().ok());
    for (group, addr) in agreed_primaries(answers, sentinels) {
        if let Err(error) = follow(control, group, &addr).await {
            warn!(control.log, "cannot follow the Sentinels"; "group" => group, "error" => %error);
        }
    }
}

/// Takes over the primaries to which a proxy has switched.
pub(crate) async fn follow_proxy(control: &Control, stats: &Stats) -> Result<()> {
    if !stats.sentinels.switched || control.read(|product| product.sentinels().servers.is_empty()) {
        return Ok(());
    }
    for (group, addr) in &stats.sentinels.primaries {
        let Ok(group) = group.parse::<u16>() else { continue };
        follow(control, group, addr).await?;
    }
    Ok(())
}

/// Makes the server that the Sentinels have promoted the primary of its group.
async fn follow(control: &Control, group: u16, named: &str) -> Result<()> {
    let known = control.read(|product| product.group(group).cloned()).unwrap_or_default();
    let Some(primary) = known.servers.first() else { return Ok(()) };
    if is_same(&primary.addr, named).await {
        return Ok(());
    }
    // A Sentinel that was not reachable for a long time may name a server that is a replica by now.
    // So the server itself has to report the role of a primary.
    if !control.servers.role(named).await.is_ok_and(|role| role.primary.is_none()) {
        return Ok(());
    }
    let is_listed = known.servers.iter().any(|server| server.addr == named);
    let addr = if is_listed {
        named.to_owned()
    } else {
        known_as(control, named).await.unwrap_or_default()
    };
    if !control.change_if(|product| switch_primary(product, group, &addr)).await? {
        return Ok(());
    }
    info!(
        control.log,
        "the Sentinels have replaced a primary";
        "group" => group,
        "primary" => &addr
    );
    let action = format!("the Sentinels have made {addr} the primary of group {group}");
    control.report(action).await;
    control.fill_group(group).await
}

/// Whether two addresses are equal, or a name and its IP address.
async fn is_same(one: &str, other: &str) -> bool {
    if one == other {
        return true;
    }
    let one = resolve(one).await;
    let other = resolve(other).await;
    one.is_some() && one == other
}

/// What the Sentinels have to monitor, and why groups are missing. A group is not touched while the dashboard or the
/// Sentinels replace its primary.
async fn wanted(control: &Control, states: &States) -> (Wanted, Vec<String>) {
    let groups = control.read(|product| product.groups().cloned().collect::<Vec<_>>());
    let mut wanted = Wanted::default();
    let mut errors = Vec::new();
    for group in groups {
        let (id, Some(primary)) = (u32::from(group.id), group.servers.first()) else { continue };
        if group.promoting.state != PromotingState::Nothing {
            wanted.untouched.insert(id);
            continue;
        }
        let Some(addr) = resolve(&primary.addr).await else {
            errors.push(format!("group {id}: the name of {} cannot be resolved", primary.addr));
            wanted.untouched.insert(id);
            continue;
        };
        let answers = states.values().filter_map(|state| state.answer.as_ref().ok());
        let named = answers.flat_map(|state| state.monitored.values());
        let others: BTreeSet<&String> = named
            .filter(|one| one.group == id && one.endpoint != Some(addr))
            .map(|one| &one.addr)
            .collect();
        let mut promoted = None;
        for other in
            others.into_iter().filter(|other| group.servers.iter().any(|one| one.addr == **other))
        {
            if control.servers.role(other).await.is_ok_and(|role| role.primary.is_none()) {
                promoted = Some(other);
            }
        }
        if let Some(other) = promoted {
            errors.push(format!(
                "group {id}: the Sentinels make {other} the primary at the moment: try again in \
                 some seconds"
            ));
            wanted.untouched.insert(id);
        } else {
            wanted.primaries.insert(id, addr);
        }
    }
    (wanted, errors)
}

/// Lets all Sentinels monitor all groups, also those that were configured before, and sends the list of
/// Sentinels to all proxies.
pub(crate) async fn configure_all(control: &Control) -> Result<()> {
    control.sentinels.turn.lock().await.finished.clear();
    let configured = configure(control).await;
    control.sentinels.error.replace(configured.as_ref().err().map(ToString::to_string));
    configured
}

/// Like [`configure_all`], but only for the Sentinels and proxies that need it.
async fn configure(control: &Control) -> Result<()> {
    let mut done = control.sentinels.turn.lock().await;
    let sentinels = control.read(|product| product.sentinels().servers.clone());
    let proxies = control.all_proxies();
    if done.servers != sentinels {
        *done = Configured { servers: sentinels.clone(), finished: BTreeSet::new() };
    }
    let states = read_states(control, &sentinels).await;
    // The product follows the Sentinels first. Otherwise the configuration would restore a primary
    // that they have just replaced.
    follow_majority(control, &states, sentinels.len()).await;
    let (wanted, mut errors) = wanted(control, &states).await;
    let open: Vec<String> =
        sentinels.iter().filter(|addr| !done.finished.contains(*addr)).cloned().collect();
    let configure = async |addr: &str| requests::configure(&control.settings, addr, &wanted).await;
    for (sentinel, configured) in on_all(&open, configure).await {
        match configured {
            Ok(()) => drop(done.finished.insert(sentinel)),
            Err(error) => errors.push(format!("the Sentinel {sentinel}: {error}")),
        }
    }
    let form = Sentinels { servers: sentinels.clone(), out_of_sync: false };
    let open = proxies.into_iter().filter(|proxy| !done.finished.contains(&proxy.token));
    let send = async |proxy: Proxy| (control.proxies.set_sentinels(&proxy, &form).await, proxy);
    for (sent, proxy) in join_all(open.map(send)).await {
        match sent {
            Ok(()) => drop(done.finished.insert(proxy.token)),
            Err(error) => errors.push(format!("the proxy {}: {error}", proxy.admin_addr)),
        }
    }
    if !errors.is_empty() {
        return Err(DashboardError::Unfinished(errors.join("; ")));
    }
    let in_sync = |product: &Product| {
        let known = product.sentinels();
        (known.out_of_sync && known.servers == sentinels).then_some(ProductChange::Sentinels(form))
    };
    control.change_if(in_sync).await.map(drop)
}

/// Adds Sentinels to the product. They are configured in the next round.
pub(crate) async fn add(control: &Control, addrs: &[String]) -> Result<()> {
    let mut servers = control.read(|product| product.sentinels().servers.clone());
    for addr in addrs {
        config::check_server(addr).map_err(|error| Refusal::new(error.to_string()))?;
        if servers.contains(addr) {
            return Err(Refusal::new(format!("the Sentinel {addr} is already known")).into());
        }
        let checked = requests::check(&control.settings, addr).await;
        checked.map_err(|error| DashboardError::Server(format!("the Sentinel {addr}: {error}")))?;
        servers.push(addr.clone());
    }
    let states = read_states(control, &servers).await;
    let mut ids = BTreeMap::new();
    for (addr, state) in &states {
        let id = state.answer.as_ref().ok().and_then(|state| state.info.get("run_id"));
        if let Some(known) = id.and_then(|id| ids.insert(id, addr)) {
            return Err(Refusal::new(format!("{known} and {addr} are the same Sentinel")).into());
        }
    }
    let added = |product: &Product| {
        let mut servers = product.sentinels().servers.clone();
        servers.extend(
            addrs.iter().filter(|addr| !product.sentinels().servers.contains(addr)).cloned(),
        );
        Ok(vec![ProductChange::Sentinels(Sentinels { servers, out_of_sync: true })])
    };
    control.change(added).await.map(drop)
}

/// Removes a Sentinel, which monitors the product no longer. With `is_forced`, also if it does not answer.
pub(crate) async fn remove(control: &Control, addr: &str, is_forced: bool) -> Result<()> {
    let _turn = control.sentinels.turn.lock().await;
    let unknown = || Refusal::new(format!("the Sentinel {addr} is not known"));
    if !control.read(|product| product.sentinels().servers.iter().any(|known| known == addr)) {
        return Err(unknown().into());
    }
    if let Err(error) = requests::forget(&control.settings, addr, None).await {
        if !is_forced {
            return Err(DashboardError::Unfinished(format!(
                "the Sentinel {addr} still monitors the product: {error}; if it has stopped \
                 permanently, remove it with force"
            )));
        }
        warn!(
            control.log,
            "a Sentinel that does not answer was removed; it must not start again with its old \
            configuration";
            "sentinel" => addr,
            "error" => %error
        );
    }
    let removed = |product: &Product| {
        let mut servers = product.sentinels().servers.clone();
        servers.retain(|known| known != addr);
        Ok(vec![ProductChange::Sentinels(Sentinels { servers, out_of_sync: true })])
    };
    control.change(removed).await?;
    // The servers are asked for their Sentinels again. With the cached number, the removed Sentinel
    // would count as an unknown one.
    control.all_servers().iter().for_each(|addr| control.servers.expire_settings(addr));
    Ok(())
}

/// Ends the monitoring of a group before the dashboard replaces its primary. Otherwise the Sentinels would restore the
/// old one.
pub(crate) async fn release(control: &Control, group: u16) -> Result<()> {
    let sentinels = control.read(|product| product.sentinels().servers.clone());
    if sentinels.is_empty() {
        return Ok(());
    }
    let _turn = control.sentinels.turn.lock().await;
    let forget = async |addr: &str| requests::forget(&control.settings, addr, Some(group)).await;
    let released = on_all(&sentinels, forget).await;
    let failed: Vec<String> = released
        .iter()
        .filter_map(|(addr, released)| Some(format!("{addr}: {}", released.as_ref().err()?)))
        .collect();
    // The Sentinels that have failed may still monitor the group. That is harmless unless they are
    // a majority, which is needed to replace a primary.
    if failed.len() <= sentinels.len() / 2 {
        return Ok(());
    }
    Err(DashboardError::Server(format!(
        "the Sentinels could restore the old primary, because most of them do not answer ({}): \
         start them, or remove them from the product with force",
        failed.join("; ")
    )))
}

/// Why the dashboard does not replace primaries; `None` if it does.
pub(crate) fn failover_obstacle(control: &Control) -> Option<Obstacle> {
    #[cfg(feature = "sim")]
    if crate::sim::has_defect(crate::sim::Defect::IgnoredSentinels) {
        return None;
    }
    let has_sentinels = control.read(|product| !product.sentinels().servers.is_empty());
    has_sentinels.then_some(Obstacle::Sentinels)
}

#[cfg(test)]
mod tests;
