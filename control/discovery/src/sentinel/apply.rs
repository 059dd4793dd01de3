//! Switches slots to the primaries that a majority of the Sentinels names.

use std::sync::Arc;
use std::time::Duration;

use actors::topology::{PrimarySwitch, QuerySlots, SwitchPrimaries};
use actors::worker::Settings;
use net::client::within;
use routing::BackendAddr;
use slog::{info, warn};
use tokio::task::JoinSet;

use super::core::Primaries;
use super::watch::WatchContext;
use super::{core, requests};

/// The limit for a server to return its run id. A server that is down fails immediately; only one that hangs
/// takes this long.
const RUN_ID_TIMEOUT: Duration = Duration::from_millis(100);

/// Switches the slots of every group to its primary. Returns `false` if that must be repeated.
pub(super) async fn apply(context: &WatchContext, primaries: &Primaries) -> bool {
    let Ok(table) = context.topology.send(QuerySlots).await else {
        return false;
    };
    let switches = without_aliases(context, core::switches(&table, primaries)).await;
    if switches.is_empty() {
        return true;
    }
    for PrimarySwitch { group, old, new } in &switches {
        info!(context.log, "sentinels replaced a primary"; "group" => group, "old" => %old,
            "new" => %new);
    }
    context.losses.note();
    match context.topology.send(SwitchPrimaries(switches)).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => {
            warn!(context.log, "primary not replaced yet"; "error" => %error);
            false
        }
        Err(_) => false,
    }
}

/// Removes switches between two addresses of the same server, such as its name and its IP address.
/// Both report the same run id. If one does not answer, the switch is kept.
async fn without_aliases(
    context: &WatchContext,
    switches: Vec<PrimarySwitch>,
) -> Vec<PrimarySwitch> {
    let mut checks = JoinSet::new();
    for switch in switches {
        let settings = Arc::clone(&context.settings);
        checks.spawn(async move {
            let (old, new) =
                tokio::join!(run_id(&settings, &switch.old), run_id(&settings, &switch.new));
            let is_alias = old.is_some() && old == new;
            (!is_alias).then_some(switch)
        });
    }
    checks.join_all().await.into_iter().flatten().collect()
}

async fn run_id(settings: &Settings, server: &BackendAddr) -> Option<String> {
    let run_id = requests::run_id(server, settings.credentials_of(server));
    within(RUN_ID_TIMEOUT, run_id).await.ok().filter(|id| !id.is_empty())
}
