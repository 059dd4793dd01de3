//! Refuses a start after which two products would use the same servers, or clients would reach other servers than the given ones.
//!
//! Bounds: [`PATIENCE`] for another dashboard, [`ANSWER_TIMEOUT`] for the servers. A start waits until its coordinator answers.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result};
use config::{Served, StatePath};
use dashboard::product::Product;
use dashboard::{Place, Relocation, RelocationError, dashboard_among};
use net::Connector;
use routing::{BackendAddr, SlotTable};
use slog::{Logger, warn};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::start::{RefusedStart, other_states, primaries};
use crate::state::SavedSlots;

/// How long a start waits while another dashboard is connected to a server. That dashboard may be ending, or
/// may be creating this product.
const PATIENCE: Duration = Duration::from_secs(6);
const PAUSE: Duration = Duration::from_millis(500);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
const REPLY_BYTES_MAX: usize = 64 << 20;

/// The timeout for reading a product from both of its stores. The old process waits twice as long.
const MOVING_PRODUCT_TIMEOUT: Duration = Duration::from_secs(30);

/// The file with the servers that the last start has named. They may all have left the product since.
const SERVERS_FILE: &str = "given-servers.txt";

/// The file with the address on which the running dashboard listens.
pub(super) const DASHBOARD_FILE: &str = "dashboard-listen.txt";

fn refused(text: String) -> anyhow::Error {
    RefusedStart::OtherProduct(text).into()
}

pub(super) fn has(product: &Product, addr: &str) -> bool {
    product.groups().flat_map(|group| &group.servers).any(|server| server.addr == addr)
}

/// Checks a new address of the dashboard. In a hot restart, the old dashboard still listens on the last one.
pub(super) async fn dashboard_port(served: &Served) -> Result<()> {
    let StatePath::Directory(dir) = &served.proxy.state_dir else { return Ok(()) };
    let file = dir.join(DASHBOARD_FILE);
    let addr = &served.dashboard.admin_addr;
    if std::fs::read_to_string(file).ok().as_ref() != Some(addr) {
        crate::proxy::sockets::bind("the dashboard", addr).await?;
    }
    Ok(())
}

/// Reads the product before a hot restart. Fails if the new dashboard could not get the product, so that the
/// old process continues.
pub(super) async fn before_hot_restart(store: &Relocation) -> Result<Product> {
    let is_pending = store.is_pending().await;
    let limit = if is_pending { MOVING_PRODUCT_TIMEOUT } else { ANSWER_TIMEOUT };
    match timeout(limit, store.read()).await {
        Ok(Ok(product)) => Ok(product),
        Ok(Err(RelocationError::Refused(text))) => Err(refused(text)),
        read if is_pending => {
            Ok(read.with_context(|| format!("{} does not answer", store.place))??)
        }
        _ => Ok(Product::default()),
    }
}

/// The servers from which the dashboard creates the product; none if there is one, or if the proxy has its slots.
pub(super) async fn first_servers(
    served: &Served,
    store: &Relocation,
    log: &Logger,
) -> Result<Vec<String>> {
    let StatePath::Directory(dir) = &served.proxy.state_dir else { return Ok(Vec::new()) };
    let given = Vec::from_iter(served.proxy.servers.iter().map(|url| url.addr.clone()));
    let product = unshared_product(served, store, &given, log).await?;
    let saved = SavedSlots::read(dir)?.current.map(|table| primaries(&table)).unwrap_or_default();
    let is_new = product.groups().next().is_none() && saved.is_empty();
    let file = dir.join(SERVERS_FILE);
    let text = given.join("\n");
    let last = std::fs::read_to_string(&file).ok();
    if given.is_empty() {
        return Ok(given);
    }
    let is_known =
        |addr: &String| has(&product, addr) || saved.iter().any(|server| server.as_str() == addr);
    // A process that has begun with a hot restart has saved slots, but has written no list of
    // servers. So saved slots without a list count as unchanged.
    let is_unchanged = last.as_ref().map_or(!saved.is_empty(), |last| *last == text);
    if is_new {
        let addrs: Vec<BackendAddr> =
            given.iter().map(|addr| addr.parse()).collect::<Result<_, _>>()?;
        other_states::check(&served.proxy, Some(dir), &SlotTable::spread(&addrs)?, None, log)
            .map_err(|error| match error {
                RefusedStart::Joined { dir, .. } => refused(format!(
                    "these servers belong to the product of `{}`: start with the earlier \
                     `product_name`, `state_dir` and coordinator. If its keys are not needed any \
                     more, delete that directory",
                    dir.display()
                )),
                error => error.into(),
            })?;
        let to_sample = if served.proxy.allow_stray_keys { &[] } else { &addrs[..] };
        for addr in to_sample {
            if let Ok(Some(slots)) = timeout(ANSWER_TIMEOUT, sampled_slots(served, addr)).await
                && let Some(gap) = unlikely_gap(&slots)
            {
                return Err(refused(format!(
                    "{addr} seems to be one of several servers of a product: its keys leave out \
                     slots {}-{}. A new product would hide the keys of the others. Start with the \
                     earlier `state_dir` or coordinator, or without servers to restore a backup. \
                     If this server has all keys, set KEYWAY_ALLOW_STRAY_KEYS=true",
                    gap.start,
                    gap.end - 1
                )));
            }
        }
    } else if !is_unchanged && !given.iter().any(is_known) {
        return Err(refused(format!(
            "the product `{}` in {} has none of the given servers: start without servers to serve \
             it, or choose another --product-name for a new one",
            store.product_name, store.place
        )));
    }
    if last.as_ref() != Some(&text) {
        std::fs::create_dir_all(dir)
            .and_then(|()| std::fs::write(&file, text))
            .with_context(|| format!("write `{}`", file.display()))?;
    }
    Ok(if is_new { given } else { Vec::new() })
}

/// Reads the product. Only the dashboards of one coordinator may share servers.
async fn unshared_product(
    served: &Served,
    store: &Relocation,
    given: &[String],
    log: &Logger,
) -> Result<Product> {
    let has_coordinator = matches!(store.place, Place::Coordinator { .. });
    let mut end = None;
    loop {
        let product = match store.read().await {
            Err(RelocationError::Refused(text)) => return Err(refused(text)),
            Err(error) if has_coordinator => {
                warn!(log, "waiting for the coordinator"; "error" => %error);
                sleep(PAUSE).await;
                continue;
            }
            read => read?,
        };
        let mut addrs = BTreeSet::from_iter(
            product.groups().filter_map(|group| Some(&group.servers.first()?.addr)),
        );
        // For a new product, the given servers are checked. An existing product in a coordinator
        // needs no check, because other dashboards are expected on its servers.
        if addrs.is_empty() {
            addrs.extend(given);
        } else if has_coordinator {
            return Ok(product);
        }
        let Some((server, peer)) = other_dashboard(served, addrs).await else { return Ok(product) };
        if Instant::now() >= *end.get_or_insert(Instant::now() + PATIENCE) {
            return Err(refused(format!(
                "another dashboard manages {server}: it is connected from {peer}. Two products \
                 would hide each other's keys. Add a proxy with `keyway proxy --dashboard`, or \
                 give all machines the same coordinator, beginning with the one that runs"
            )));
        }
        sleep(PAUSE).await;
    }
}

/// Finds a server to which a dashboard is connected. Returns the server, and the address of that dashboard's
/// connection.
async fn other_dashboard(
    served: &Served,
    addrs: BTreeSet<&String>,
) -> Option<(BackendAddr, String)> {
    let logins = crate::dashboard::logins(&served.dashboard);
    let mut questions = JoinSet::new();
    for addr in addrs.into_iter().filter_map(|addr| addr.parse::<BackendAddr>().ok()) {
        let credentials = logins.of(addr.as_str());
        questions.spawn_local(timeout(ANSWER_TIMEOUT, async move {
            let mut client = Connector::new(&addr)
                .with_credentials(&credentials)
                .connect(REPLY_BYTES_MAX)
                .await
                .ok()?;
            let list = client.request(&[b"CLIENT", b"LIST"]).await.ok()?;
            Some((addr, dashboard_among(list.as_bytes()?)?))
        }));
    }
    questions.join_all().await.into_iter().flatten().flatten().next()
}

/// The slots of some keys of each database.
async fn sampled_slots(served: &Served, addr: &BackendAddr) -> Option<BTreeSet<usize>> {
    let credentials = crate::dashboard::logins(&served.dashboard).of(addr.as_str());
    let mut client =
        Connector::new(addr).with_credentials(&credentials).connect(REPLY_BYTES_MAX).await.ok()?;
    let info = client.info("keyspace").await.ok()?;
    let mut slots = BTreeSet::new();
    for database in info.lines().filter_map(|line| line.strip_prefix("db")?.split(':').next()) {
        client.execute(&[b"SELECT", database.as_bytes()]).await.ok()?;
        let reply = client.execute(&[b"SCAN", b"0", b"COUNT", b"2000"]).await.ok()?;
        slots.extend(
            reply
                .as_array()?
                .get(1)?
                .as_array()?
                .iter()
                .filter_map(|key| Some(routing::slot_of(key.as_bytes()?).index())),
        );
    }
    Some(slots)
}

/// Consecutive slots without keys, where a server with all keys would be expected to use at least twenty.
fn unlikely_gap(slots: &BTreeSet<usize>) -> Option<std::ops::Range<usize>> {
    let starts = [0].into_iter().chain(slots.iter().map(|slot| slot + 1));
    let gaps = starts.zip(slots.iter().chain([&routing::SLOTS])).map(|(start, end)| start..*end);
    // If keys are spread evenly, a gap is expected to have `gap.len() * slots.len() / SLOTS` of the
    // used slots. With 20 expected, finding none is no chance.
    gaps.max_by_key(ExactSizeIterator::len)
        .filter(|gap| gap.len() * slots.len() >= 20 * routing::SLOTS)
}
