//! `keyway admin placement` and `readiness`, for proxies with or without a dashboard.

use std::time::Duration;

use admin_api::placement::{
    DISMISS_PATH, PLACEMENT_PATH, PlacementAdvice, PlacementReport, PlacementRequest,
    RuleChangePlan, VOUCHES_PATH,
};
use admin_api::readiness::{OtherClient, READINESS_PATH, ReadinessReport};
use anyhow::{Context as _, Result, ensure};
use dashboard::Order;
use routing::placement::{Dismissal, RuleEdit, RuleSet, UsageVerdict, unescaped};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::product;
use super::slots::{print, warn};
use crate::admin::client::Proxy;
use crate::admin::text::printable;
use crate::admin::{placement, tables};
use crate::cli::{ChangeArgs, PlacementCommand};
use crate::process::output;
use crate::process::output::{Failure, has_colours};

/// The exit status of `suggest` for each verdict but "ready".
const STATUS_UNKNOWN: u8 = 3;
const STATUS_NOT_READY: u8 = 4;

/// A request that fails after this time has only timed out, and its change continues. The command then polls
/// the rules for up to an hour.
const REQUEST_TIME: Duration = Duration::from_secs(50);
const POLL_PAUSE: Duration = Duration::from_secs(1);
const POLLS_MAX: usize = 3600;

/// The process that has the rules.
pub(super) enum Owner<'a> {
    Dashboard(product::Client<'a>),
    /// A proxy, with the admin addresses of the other proxies.
    Proxy(&'a Proxy, Vec<String>),
}

/// The output of `placement list`.
#[derive(Serialize)]
struct Listing {
    #[serde(flatten)]
    placement: RuleSet,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    vouched_scripts: Vec<String>,
}

impl Listing {
    fn text(&self) -> String {
        let line =
            |digest: &String| format!("an operator vouches for the script {}\n", printable(digest));
        let vouches: String = self.vouched_scripts.iter().map(line).collect();
        placement::rules(&self.placement) + &vouches
    }
}

impl Owner<'_> {
    async fn rules(&self) -> Result<RuleSet> {
        Ok(self.listing().await?.placement)
    }

    async fn listing(&self) -> Result<Listing> {
        Ok(match self {
            Self::Dashboard(dashboard) => {
                let product = dashboard.product().await?;
                Listing { placement: product.placement, vouched_scripts: product.vouched_scripts }
            }
            Self::Proxy(proxy, _) => {
                let report: PlacementReport = read(&proxy.get(PLACEMENT_PATH).await?)?;
                let vouched_scripts = report.usage.unwrap_or_default().vouches.digests();
                Listing { placement: report.placement, vouched_scripts }
            }
        })
    }

    async fn vouch(&self, digest: &str, is_withdrawn: bool) -> Result<()> {
        match self {
            Self::Dashboard(dashboard) => {
                let digest = digest.to_owned();
                dashboard.order(&Order::VouchForScript { digest, is_withdrawn }).await?;
            }
            Self::Proxy(proxy, _) => {
                let report: PlacementReport = read(&proxy.get(PLACEMENT_PATH).await?)?;
                let mut vouches = report.usage.unwrap_or_default().vouches;
                vouches.decide(digest, is_withdrawn)?;
                proxy.put(VOUCHES_PATH, serde_json::to_vec(&vouches)?).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn advice(&self) -> Result<PlacementAdvice> {
        self.advice_with(&[]).await
    }

    async fn advice_with(&self, spread: &[String]) -> Result<PlacementAdvice> {
        let request = PlacementRequest { spread: spread.to_vec(), ..PlacementRequest::default() };
        let advice: PlacementAdvice = read(
            &self
                .send(Order::SuggestPlacement { spread: spread.to_vec() }, "suggest", request)
                .await?,
        )?;
        ensure!(
            advice.spread == spread,
            "the proxy has a version before 0.4, which knows no `--spread`"
        );
        Ok(advice)
    }

    /// Removes the records of some requests, and returns how many were removed.
    async fn dismiss(&self, records: Dismissal) -> Result<u64> {
        match self {
            Self::Dashboard(dashboard) => {
                Ok(read::<String>(&dashboard.order(&Order::DismissRecords { records }).await?)?
                    .parse()?)
            }
            Self::Proxy(proxy, _) => {
                read(&proxy.put(DISMISS_PATH, serde_json::to_vec(&records)?).await?)
            }
        }
    }

    /// Shows what a change will do.
    async fn plan(&self, edit: &RuleEdit) -> Result<RuleChangePlan> {
        let plan: RuleChangePlan = read(
            &self
                .send(
                    Order::PlanPlacement { edit: edit.clone() },
                    "plan",
                    PlacementRequest { edit: edit.clone(), ..PlacementRequest::default() },
                )
                .await?,
        )?;
        plan.warnings.iter().for_each(|text| warn(text));
        output::report("plan", &placement::plan(&plan));
        Ok(plan)
    }

    /// Makes a change, or only returns its plan.
    async fn change(&self, edit: RuleEdit, args: &ChangeArgs) -> Result<Option<RuleChangePlan>> {
        let plan = self.plan(&edit).await;
        if args.dry_run {
            return plan.inspect(|plan| plan.risk.iter().for_each(|text| warn(text))).map(Some);
        }
        // A failed plan does not stop the change: earlier versions have no plans, and the change reports any
        // other error again.
        let RuleEdit { add, remove, before, replace } = edit.clone();
        let begun = Instant::now();
        let order = Order::ChangePlacement { add, remove, before, replace };
        let request =
            PlacementRequest { edit, is_confirmed: args.yes, ..PlacementRequest::default() };
        let Err(error) = self.send(order, "change", request).await else { return Ok(None) };
        let Ok(plan) = plan else { return Err(error) };
        if begun.elapsed() < REQUEST_TIME {
            return Err(error);
        }
        warn("the change takes long, and continues even if this command is stopped");
        for _ in 0..POLLS_MAX {
            match self.rules().await? {
                now if now.next.is_some() => sleep(POLL_PAUSE).await,
                now if now.rules == plan.rules => return Ok(None),
                _ => break,
            }
        }
        Err(error)
    }

    async fn send(&self, order: Order, action: &str, request: PlacementRequest) -> Result<String> {
        match self {
            Self::Dashboard(dashboard) => dashboard.order(&order).await,
            Self::Proxy(proxy, others) => {
                let body =
                    serde_json::to_vec(&PlacementRequest { proxies: others.clone(), ..request })?;
                proxy.post(&format!("placement/{action}/{{xauth}}"), body, others).await
            }
        }
    }
}

fn read<T: DeserializeOwned>(body: &str) -> Result<T> {
    admin_api::from_json(body).context("read the response")
}

/// Runs a command.
pub(super) async fn run(
    owner: &Owner<'_>,
    command: &PlacementCommand,
    is_json: bool,
) -> Result<(), Failure> {
    let plan = match command {
        PlacementCommand::List => None,
        PlacementCommand::Vouch { digest, withdraw } => {
            owner.vouch(digest, *withdraw).await?;
            None
        }
        PlacementCommand::Add { rules, before, change } => {
            owner
                .change(
                    RuleEdit { add: rules.all(), before: before.clone(), ..RuleEdit::default() },
                    change,
                )
                .await?
        }
        PlacementCommand::Remove { rules, change } => {
            owner.change(RuleEdit { remove: rules.all(), ..RuleEdit::default() }, change).await?
        }
        PlacementCommand::Suggest { apply, spread, change } => {
            return suggest(owner, spread, (*apply || change.dry_run).then_some(change), is_json)
                .await;
        }
        PlacementCommand::Dismiss { command, prefix, .. } => {
            let prefix = prefix
                .as_deref()
                .map(unescaped)
                .transpose()
                .map_err(anyhow::Error::new)?
                .unwrap_or_default();
            let count = owner.dismiss(Dismissal { command: command.clone(), prefix }).await?;
            return Ok(print(&if is_json {
                json!({"dismissed": count}).to_string()
            } else {
                format!("{count} records were dismissed")
            })?);
        }
    };
    Ok(print(&match plan {
        Some(plan) if is_json => serde_json::to_string(&plan)?,
        Some(plan) => {
            format!("the rules would be:\n{}", placement::rules(&RuleSet::of(plan.rules)))
        }
        None if is_json => serde_json::to_string(&owner.listing().await?)?,
        None => owner.listing().await?.text(),
    })?)
}

async fn suggest(
    owner: &Owner<'_>,
    spread: &[String],
    change: Option<&ChangeArgs>,
    is_json: bool,
) -> Result<(), Failure> {
    let mut advice = owner.advice_with(spread).await?;
    advice.warnings.iter().for_each(|text| warn(text));
    let add = Vec::from_iter(advice.rules.iter().map(|one| one.rule.clone()));
    let edit = RuleEdit { add, replace: advice.replace.clone(), ..RuleEdit::default() };
    let is_applied = if let Some(args) = change
        && edit != RuleEdit::default()
    {
        owner.change(edit, args).await.map(|plan| plan.is_none())
    } else {
        Ok(false)
    };
    if matches!(is_applied, Ok(true)) {
        // The suggested rules are the current ones now, so their verdict is the current one.
        advice.current = advice.judgement.clone();
    }
    let text = placement::advice(&advice, matches!(is_applied, Ok(true)), has_colours());
    print(&if is_json { serde_json::to_string(&advice)? } else { text })?;
    // A failed change is only reported now, so that the advice is printed in any case.
    is_applied?;
    match advice.judgement.verdict {
        UsageVerdict::Ready => Ok(()),
        UsageVerdict::Unknown => Err(Failure::Status(STATUS_UNKNOWN)),
        UsageVerdict::NotReady => Err(Failure::Status(STATUS_NOT_READY)),
    }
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
        &json!({"format": placement.stored_format(), "slots": slots, "placement": placement}),
    )?)
}

/// `readiness` for all proxies of a dashboard.
pub(super) async fn readiness(
    dashboard: product::Client<'_>,
    proxy: Option<&Proxy>,
    is_json: bool,
) -> Result<()> {
    let mut flaws = dashboard.product().await?.details;
    flaws.retain(|problem| dashboard::product::FLAW_KINDS.iter().any(|kind| problem.kind == *kind));
    let advice = Owner::Dashboard(dashboard).advice().await?;
    if is_json {
        // Scripts that name a proxy also read the fields of its own report.
        let mut fields = match proxy {
            Some(proxy) => read(&proxy.page(READINESS_PATH, &[]).await?)?,
            None => serde_json::Map::new(),
        };
        let advice = PlacementAdvice { judgement: advice.current.clone(), ..advice };
        if let Value::Object(of_product) = serde_json::to_value(advice)? {
            fields.extend(of_product);
        }
        fields.insert("server_flaws".to_owned(), json!(flaws));
        return print(&serde_json::to_string(&fields)?);
    }
    advice.warnings.iter().chain(flaws.iter().map(|flaw| &flaw.text)).for_each(|text| warn(text));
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
        // Only the dashboard knows which proxies belong to the product, so none of them is reported
        // as a foreign client here.
        clients.retain(|client| !client.is_proxy);
    }
    if is_json {
        let mut report: serde_json::Map<String, Value> = read(&own)?;
        report.insert("other_clients".to_owned(), json!(clients));
        if let Value::Object(judgement) = json!(advice.unwrap_or_default().current) {
            report.extend(judgement);
        }
        return Ok(serde_json::to_string_pretty(&report)?);
    }
    Ok(own
        + &advice.map(|advice| offer(&advice, has_colours())).unwrap_or_default()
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

/// The verdict for some proxies, and the rules that their clients need.
pub(super) fn offer(advice: &PlacementAdvice, has_colours: bool) -> String {
    advice.warnings.iter().for_each(|text| warn(text));
    format!("\n{}", placement::advice(advice, false, has_colours))
}
