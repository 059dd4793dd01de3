//! Checks migrations for the proxies of Codis 3, and describes their effect on a failover.
//!
//! A `codis-proxy` moves the keys of a migrating slot only with the commands of Codis servers. With other servers, every
//! request for such a slot fails.
//!
//! Bounds: one question for each proxy and source, with a timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator::codis3::{ActionState, Proxy};
use futures_util::future::join_all;
use net::Connector;
use net::client::within;
use routing::BackendAddr;
use tokio::time::timeout;

use crate::clients::proxies::blocked::is_codis;
use crate::control::Control;
use crate::product::Refusal;

/// The timeout for the questions before a migration.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

const REPLY_BYTES_MAX: usize = 64 << 10;

/// The command with which a `codis-proxy` moves a key. All Codis servers have it.
const MOVE_COMMAND: &[u8] = b"slotsmgrttagone";

/// The admin addresses of the proxies of Codis that accept clients.
async fn serving(control: &Control) -> Vec<String> {
    let ask = async |proxy: Proxy| {
        if !is_codis(&control.proxies, &proxy).await {
            return None;
        }
        let stats = timeout(CHECK_TIMEOUT, control.proxies.stats(&proxy)).await;
        let is_waiting = matches!(stats, Ok(Ok(stats)) if !stats.online);
        (!is_waiting).then_some(proxy.admin_addr)
    };
    let answers = join_all(control.all_proxies().into_iter().map(ask)).await;
    let mut addrs = Vec::from_iter(answers.into_iter().flatten());
    addrs.sort_unstable();
    addrs
}

/// The line of a drill about the proxies of Codis, if the product has any.
pub(crate) async fn failover_delay(control: &Control) -> Option<String> {
    let addrs = serving(control).await;
    (!addrs.is_empty()).then(|| {
        format!(
            "- if the primary hangs, all clients also wait for the codis-proxy {}: up to its \
             `backend_recv_timeout`, 30s by default",
            addrs.join(", ")
        )
    })
}

/// Refuses migrations from these servers if a `codis-proxy` could not serve their slots.
pub(crate) async fn check_sources(
    control: &Control,
    sources: impl IntoIterator<Item = &BackendAddr>,
) -> Result<(), Refusal> {
    let addrs = serving(control).await;
    if addrs.is_empty() {
        return Ok(());
    }
    for source in sources {
        if lacks_codis_commands(control, source).await == Some(true) {
            return Err(Refusal::new(format!(
                "the codis-proxy {} can only move keys from Codis servers, and {source} is \
                 none: its clients would get errors. Replace it with a proxy of Keyway, or \
                 remove it",
                addrs.join(", ")
            )));
        }
    }
    Ok(())
}

/// Refuses a `codis-proxy` while slots that it could not serve migrate, or wait for their migration.
pub(crate) async fn check_joining(control: &Control, proxy: &Proxy) -> Result<(), Refusal> {
    // Whether a batch of each source is known to use MIGRATE.
    let mut sources: BTreeMap<u16, bool> = BTreeMap::new();
    control.read(|product| {
        // A copy only needs locks, which a `codis-proxy` supports. So pending slots do not count if
        // slots are copied: a batch that cannot be copied checks the proxies again before it
        // begins.
        let open = product.slots().iter().filter(|slot| match slot.action.state {
            ActionState::Nothing => false,
            ActionState::Pending => !control.settings.copies_slots,
            _ => true,
        });
        for slot in open.filter(|slot| slot.group_id != 0) {
            *sources.entry(slot.group_id).or_default() |= slot.action.keeps_target;
        }
    });
    if sources.is_empty() || !is_codis(&control.proxies, proxy).await {
        return Ok(());
    }
    for (group, uses_migrate) in sources {
        let Some(source) = control.primary_addr(group) else { continue };
        if uses_migrate || lacks_codis_commands(control, &source).await == Some(true) {
            return Err(Refusal::new(format!(
                "the codis-proxy {} can only move keys from Codis servers, and slots migrate \
                 from {source}: its clients would get errors. Add it when the migrations have \
                 ended",
                proxy.admin_addr
            )));
        }
    }
    Ok(())
}

/// Whether a server lacks the commands of Codis. `None` if the server does not answer.
async fn lacks_codis_commands(control: &Control, addr: &BackendAddr) -> Option<bool> {
    let asked = async {
        let credentials = &control.settings.logins.of(addr.as_str());
        let mut client =
            Connector::new(addr).with_credentials(credentials).connect(REPLY_BYTES_MAX).await?;
        client.execute(&[b"COMMAND", b"INFO", MOVE_COMMAND]).await
    };
    let reply = within(CHECK_TIMEOUT, asked).await.ok()?;
    Some(reply.as_array()?.first()?.is_null())
}
