//! `keyway admin --dashboard`: sends requests to a dashboard and shows the product.

mod apply;
mod check_server;
mod client;
mod ensure;
mod first_rewrites;
mod health;
mod import;
pub(super) mod keys;
pub(super) mod lookups;
mod machines;
mod orders;
mod progress;
pub(super) mod slots;

use std::collections::BTreeMap;

use admin_api::client::parse;
use admin_api::http::Method;
use admin_api::product::EventReport;
use anyhow::{Context as _, Result, anyhow};
use dashboard::product::Share;
use dashboard::{Allowed, Logins, Order};
use routing::BackendAddr;

use super::slots::warn;
use crate::admin::error::RequestError;
use crate::admin::product;
use crate::cli::{
    GroupCommand, MigrationsCommand, ProductCommand, ProxiesCommand, SentinelsCommand,
};
use crate::process::output;
use crate::process::output::Failure;
pub(super) use client::Client;
use orders::order;

/// Runs the command.
pub(crate) async fn run(
    (addr, others): (&BackendAddr, &[BackendAddr]),
    (login, servers): (Option<&str>, &Logins),
    command: &ProductCommand,
    is_json: bool,
) -> Result<(), Failure> {
    let dashboard =
        Client::new(addr, login).with_others(others).with_confirmation(command.confirmation());
    let text = match command {
        ProductCommand::Keys { command } => {
            keys::run(&dashboard, command, servers, is_json).await?
        }
        ProductCommand::Import { command } => import::run(&dashboard, command, is_json).await?,
        command => execute(&dashboard, command, is_json).await?,
    };
    Ok(output::print(format!("{}\n", text.trim_end()).as_bytes())?)
}

async fn execute(
    dashboard: &Client<'_>,
    command: &ProductCommand,
    is_json: bool,
) -> Result<String> {
    let shown = |text: String| Ok(if is_json { serde_json::to_string(&text)? } else { text });
    match command {
        ProductCommand::Status => {
            let report = dashboard.product().await?;
            let text = || product::status(&report, output::has_colours());
            Ok(if is_json { serde_json::to_string(&report)? } else { text() })
        }
        ProductCommand::Health(args) => shown(health::run(dashboard, args).await?),
        ProductCommand::Proxies {
            command: ProxiesCommand::Remove { proxy, if_listed: true, .. },
        } if !has_proxy(dashboard, proxy).await? => {
            shown(format!("{}: no proxy has the admin address {proxy}", dashboard.addr))
        }
        ProductCommand::Events { limit, user } => {
            events(dashboard, *limit, user.as_deref(), is_json).await
        }
        ProductCommand::Apply(args) => apply::run(dashboard, args, is_json).await,
        ProductCommand::Group { command: GroupCommand::CheckServer { server, run_id } } => {
            let report = dashboard.product().await?;
            let role = check_server::role(&report, server.as_str(), run_id.as_deref())
                .with_context(|| format!("{server} is not ready"))?;
            Ok(if is_json { serde_json::to_string(role)? } else { role.to_owned() })
        }
        ProductCommand::Rebalance {
            by, yes, wait, allow_eviction, allow_broken_scripts, ..
        } => {
            rebalance(
                dashboard,
                *by,
                (*yes, *wait),
                orders::allowed(*allow_eviction, *allow_broken_scripts),
                is_json,
            )
            .await
        }
        ProductCommand::Backups(command) if let Some(file) = command.saved() => {
            super::backups::save(dashboard, file, is_json).await
        }
        ProductCommand::Group { command: GroupCommand::Ensure { groups } } => {
            let orders = ensure::run(dashboard, groups).await?;
            let lines = orders.iter().map(|order| format!("{}: {order}: done\n", dashboard.addr));
            Ok(if is_json {
                serde_json::to_string(&orders)?
            } else if orders.is_empty() {
                format!("{}: no server is missing", dashboard.addr)
            } else {
                lines.collect()
            })
        }
        ProductCommand::Group { command: GroupCommand::Synchronize { servers, .. } } => {
            synchronize(dashboard, servers, is_json).await
        }
        ProductCommand::Maintenance { server } => {
            shown(machines::maintain(dashboard, server).await?)
        }
        ProductCommand::Drill { group } => shown(machines::drill(dashboard, group).await?),
        ProductCommand::Durability { .. } => {
            shown(dashboard.text_of(&order(dashboard, command).await?).await?)
        }
        command => change(dashboard, command, is_json).await,
    }
}

async fn has_proxy(dashboard: &Client<'_>, admin_addr: &BackendAddr) -> Result<bool> {
    let report = dashboard.next_product().await?;
    Ok(report.proxies.iter().any(|proxy| proxy.admin_addr == admin_addr.as_str()))
}

async fn events(
    dashboard: &Client<'_>,
    limit: usize,
    user: Option<&str>,
    is_json: bool,
) -> Result<String> {
    let limit = limit.to_string();
    let mut query = vec![("limit", limit.as_str())];
    query.extend(user.map(|user| ("user", user)));
    let body = dashboard.request(Method::GET, "/api/keyway/events", &query, vec![]).await?;
    if is_json {
        return Ok(body);
    }
    let events: Vec<EventReport> =
        parse(body.as_bytes()).map_err(|error| anyhow!("{}: {error}", dashboard.addr))?;
    Ok(product::events(&events, output::has_colours()))
}

/// Synchronizes each server, even after a refusal, so that one error shows everything that `--yes` would
/// delete.
async fn synchronize(
    dashboard: &Client<'_>,
    servers: &[BackendAddr],
    is_json: bool,
) -> Result<String> {
    let mut lines = Vec::new();
    let mut has_failed = false;
    for order in servers.iter().map(|server| Order::Synchronize { addr: server.to_string() }) {
        let result = dashboard.order(&order).await;
        has_failed |= result.is_err();
        lines.push(match result {
            Ok(body) if is_json => body,
            Ok(_) => format!("{}: {order}: done", dashboard.addr),
            Err(error) => format!("{error:#}"),
        });
    }
    anyhow::ensure!(!has_failed, lines.join("\n"));
    Ok(lines.join("\n"))
}

/// Executes a command that has one order.
async fn change(dashboard: &Client<'_>, command: &ProductCommand, is_json: bool) -> Result<String> {
    let order = order(dashboard, command).await?;
    if let ProductCommand::Migrations {
        command: MigrationsCommand::Resume { allow_eviction: true },
    } = command
    {
        dashboard.order(&Order::AllowEviction).await?;
    }
    // `confirmation` is the flag that accepts a risk, and whether the user has given it.
    let is_confirmed = command.confirmation().is_some_and(|(_, is_given)| is_given);
    let body = dashboard.migration_order(&order, is_confirmed).await?;
    let mut is_queued = order.is_queued();
    if let ProductCommand::Group { command: GroupCommand::Drain { group, wait: true, .. } } =
        command
    {
        progress::wait_drained(dashboard, *group).await?;
        is_queued = false;
    }
    if needs_sentinel_resync(command) {
        let resynced = dashboard.order(&Order::ResyncSentinels).await;
        resynced.context("the change is stored, but is not complete everywhere")?;
    }
    if is_json {
        return Ok(body);
    }
    // Some results need an explanation, such as lost writes.
    let result = parse::<String>(body.as_bytes()).ok().filter(|text| text != "OK");
    let text = described(command, &order);
    let state = if is_queued { "queued, see `status`" } else { "done" };
    Ok(format!("{}: {text}: {}", dashboard.addr, result.as_deref().unwrap_or(state)))
}

/// Starts a rebalance, or shows its plan and why it would be refused.
async fn rebalance(
    dashboard: &Client<'_>,
    by: Share,
    (is_confirmed, waits): (bool, bool),
    allow: Allowed,
    is_json: bool,
) -> Result<String> {
    // A plan counts running migrations as finished, but they can be cancelled. `--wait` promises
    // the result, so it first lets them end.
    if waits {
        progress::wait_arrived(dashboard, &BTreeMap::new()).await?;
    }
    warn_of_crowded_slots(dashboard).await;
    let order = Order::Rebalance { is_confirmed, by, allow };
    let body = dashboard.migration_order(&order, is_confirmed).await?;
    let plan: BTreeMap<u16, u16> =
        parse(body.as_bytes()).map_err(|error| anyhow!("{}: {error}", dashboard.addr))?;
    if !is_confirmed && !plan.is_empty() {
        let slots = plan.clone().into_iter().collect();
        if let Err(error) = dashboard.order(&Order::CheckMigrations { slots, allow }).await {
            // Earlier versions do not have this order.
            if !RequestError::is_unknown_order(&error) {
                warn(&format!("{error:#}"));
            }
        }
    }
    if waits {
        progress::wait_arrived(dashboard, &plan).await?;
    }
    if waits && !is_json && !plan.is_empty() {
        return Ok(format!("{}: {} slots have moved", dashboard.addr, plan.len()));
    }
    Ok(if is_json { body } else { product::plan(&plan, by, is_confirmed) })
}

/// Warns about crowded slots. Errors are ignored: earlier versions do not have this order, and the rebalance
/// reports any other failure itself.
async fn warn_of_crowded_slots(dashboard: &Client<'_>) {
    if let Ok(body) = dashboard.order(&Order::FindCrowdedSlots).await
        && let Ok(text) = admin_api::from_json::<String>(&body)
    {
        text.lines().for_each(warn);
    }
}

/// The text of an order, with the address of a proxy as the user has given it instead of its token.
fn described(command: &ProductCommand, order: &Order) -> String {
    let text = order.to_string();
    let (ProductCommand::Proxies { command }, Some(token)) = (command, order.proxy_token()) else {
        return text;
    };
    let (ProxiesCommand::Add { proxy, .. }
    | ProxiesCommand::Resend { proxy }
    | ProxiesCommand::Drain { proxy }
    | ProxiesCommand::Remove { proxy, .. }) = command;
    text.replace(token, proxy.as_str())
}

/// Whether the command changes the list of Sentinels, and so must be followed by a resync. The
/// resync is a request of its own, so that the user sees the errors of the Sentinels and the
/// proxies.
fn needs_sentinel_resync(command: &ProductCommand) -> bool {
    let ProductCommand::Sentinels { command } = command else { return false };
    !matches!(command, SentinelsCommand::Resync)
}
