//! `keyway admin placement` and `readiness`, for proxies with or without a dashboard.

use admin_api::placement::{PLACEMENT_PATH, PlacementAdvice, PlacementReport, PlacementRequest};
use admin_api::readiness::{OtherClient, READINESS_PATH, ReadinessReport};
use admin_api::slots::SAVED_FORMAT;
use anyhow::{Context as _, Result};
use dashboard::Order;
use routing::placement::{RuleEdit, RuleSet};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::product;
use super::slots::{print, warn};
use crate::admin::client::Proxy;
use crate::admin::text::printable;
use crate::admin::{placement, tables};
use crate::cli::PlacementCommand;
use crate::output::has_colours;

/// The process that has the rules.
pub(super) enum Owner<'a> {
    Dashboard(product::Client<'a>),
    /// With the admin addresses of the other proxies.
    Proxy(&'a Proxy, Vec<String>),
}

impl Owner<'_> {
    async fn rules(&self) -> Result<RuleSet> {
        match self {
            Self::Dashboard(dashboard) => Ok(dashboard.product().await?.placement),
            Self::Proxy(proxy, _) => {
                Ok(read::<PlacementReport>(&proxy.get(PLACEMENT_PATH).await?)?.placement)
            }
        }
    }

    pub(super) async fn advice(&self) -> Result<PlacementAdvice> {
        read(&self.send(Order::SuggestPlacement, "suggest", RuleEdit::default()).await?)
    }

    async fn change(&self, edit: RuleEdit) -> Result<()> {
        let RuleEdit { add, remove, before } = edit.clone();
        self.send(Order::ChangePlacement { add, remove, before }, "change", edit).await.map(drop)
    }

    async fn send(&self, order: Order, action: &str, edit: RuleEdit) -> Result<String> {
        match self {
            Self::Dashboard(dashboard) => dashboard.order(&order).await,
            Self::Proxy(proxy, others) => {
                let body = serde_json::to_vec(&PlacementRequest { edit, proxies: others.clone() })?;
                proxy.post(&format!("placement/{action}/{{xauth}}"), body, others).await
            }
        }
    }
}

fn read<T: DeserializeOwned>(body: &str) -> Result<T> {
    serde_json::from_str(body).context("read the response")
}

/// Runs a command.
pub(super) async fn run(
    owner: &Owner<'_>,
    command: &PlacementCommand,
    is_json: bool,
) -> Result<()> {
    match command {
        PlacementCommand::List => {}
        PlacementCommand::Add { rules, before } => {
            owner
                .change(RuleEdit { add: rules.all(), remove: Vec::new(), before: before.clone() })
                .await?;
        }
        PlacementCommand::Remove { rules } => {
            owner.change(RuleEdit { remove: rules.all(), ..RuleEdit::default() }).await?;
        }
        PlacementCommand::Suggest { apply } => {
            let advice = owner.advice().await?;
            advice.warnings.iter().for_each(|text| warn(text));
            let add: Vec<_> = advice.rules.iter().map(|one| one.rule.clone()).collect();
            let changed = match *apply && !add.is_empty() {
                true => owner.change(RuleEdit { add, ..RuleEdit::default() }).await,
                false => Ok(()),
            };
            let text = placement::advice(&advice, *apply && changed.is_ok(), has_colours());
            print(&if is_json { serde_json::to_string(&advice)? } else { text })?;
            return changed;
        }
    }
    let rules = owner.rules().await?;
    print(&if is_json { serde_json::to_string(&rules)? } else { placement::rules(&rules) })
}

/// The slots of a proxy for `--fillslots`: their array, or an object that also has the rules if there are any.
pub(super) async fn slot_file(proxy: &Proxy, slots: String) -> Result<String> {
    // A codis-proxy has no such report.
    let Ok(report) = proxy.page(READINESS_PATH, &[]).await else { return Ok(slots) };
    let placement = read::<ReadinessReport>(&report)?.placement;
    if placement.is_empty() {
        return Ok(slots);
    }
    let slots: Value = read(&slots)?;
    Ok(serde_json::to_string_pretty(
        &json!({"format": SAVED_FORMAT, "slots": slots, "placement": placement}),
    )?)
}

/// `readiness` for all proxies of a dashboard.
pub(super) async fn readiness(dashboard: product::Client<'_>, is_json: bool) -> Result<()> {
    let advice = Owner::Dashboard(dashboard).advice().await?;
    if is_json {
        return print(&serde_json::to_string(&advice)?);
    }
    advice.warnings.iter().for_each(|text| warn(text));
    let table = (!advice.commands.is_empty())
        .then(|| tables::readiness_table(&advice.commands, has_colours()) + "\n");
    print(
        &(table.unwrap_or_default()
            + &placement::advice(&advice, false, has_colours())
            + &other_clients(&advice.other_clients)),
    )
}

/// Completes the `own` report of a proxy for `readiness`. The connections of `others` are expected on its servers.
pub(super) async fn readiness_of_proxy(
    proxy: &Proxy,
    others: Vec<String>,
    own: String,
    is_json: bool,
) -> Result<String> {
    let advice = Owner::Proxy(proxy, others).advice().await;
    let mut clients = advice.as_ref().ok().map(|advice| advice.other_clients.clone());
    if let Some(clients) = &mut clients
        && super::slots::dashboard_of(proxy).await.is_some()
    {
        // Only the dashboard knows which proxies take part.
        clients.retain(|client| !client.is_proxy);
    }
    if is_json {
        let mut report: serde_json::Map<String, Value> = read(&own)?;
        report.insert("other_clients".to_owned(), json!(clients));
        return Ok(serde_json::to_string_pretty(&report)?);
    }
    Ok(own
        + &offer(&advice.unwrap_or_default(), has_colours())
        + &other_clients(&clients.unwrap_or_default()))
}

fn other_clients(clients: &[OtherClient]) -> String {
    if clients.is_empty() {
        return String::new();
    }
    let lines = Vec::from_iter(clients.iter().map(|client| printable(&client.to_string())));
    format!(
        "\nthese programs would miss keys and lose writes after a move:\n- {}\n",
        lines.join("\n- ")
    )
}

/// The rules that the commands of some proxies need; empty if there are none.
pub(super) fn offer(advice: &PlacementAdvice, has_colours: bool) -> String {
    advice.warnings.iter().for_each(|text| warn(text));
    if advice.rules.is_empty() && !advice.needs_split {
        return String::new();
    }
    format!("\n{}", placement::advice(advice, false, has_colours))
}
