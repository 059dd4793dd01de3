//! The placement rules of a product. Each slot update of a proxy contains them.
//!
//! Pending rules are stored like final ones, and no slot changes its group meanwhile. No proxy gets the new
//! rules before they are stored. The leader completes a change that an error, a failover or the end of
//! another leader has interrupted.

pub(crate) mod crowding;
pub(crate) mod records;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use admin_api::placement::NO_JOINS;
use admin_api::readiness::ReadinessReport;
use coordinator::codis3::Proxy;
use futures_util::future::try_join_all;
use routing::BackendAddr;
use routing::placement::{Evidence, PlacementRule, RuleEdit, RuleSet, suggest};
use slog::warn;
use transfer::{AwaitedReplicas, ProxyReports, RuleChange, Side, SlotPrimaries, usage_of};

use crate::clients::store::Document;
use crate::control::guard::{self, Consent};
use crate::control::{Control, all_slots};
use crate::error::Result;
use crate::order::OrderResult;
use crate::product::{Operation, Product, ProductChange, Refusal};

/// The pause before an incomplete change is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Held while the rules are changed.
pub(crate) type RuleTurn = tokio::sync::Mutex<()>;

/// Gives a new product the rules of the settings.
pub(crate) async fn begin(control: &Control) {
    let is_new = control.store.generations().current().number == 0
        && control.read(|product| product.groups().next().is_none());
    let set = control.settings.placement.clone();
    if is_new && control.read(|product| *product.placement() != set) {
        // The error needs no handling, because the leader has then resigned. No update is sent
        // either: the proxies get the rules when they are queried.
        let _ = control.change(|_| Ok(vec![ProductChange::Placement(set)])).await;
    }
}

/// Completes interrupted changes while this dashboard leads.
pub(crate) async fn run(control: Rc<Control>, turn: Rc<RuleTurn>) {
    let mut last = String::new();
    loop {
        // `replace` returns the previous error, so an error that repeats is only logged once.
        if let Ok(_turn) = turn.try_lock()
            && let Err(error) = resume(&control).await
            && std::mem::replace(&mut last, error) != last
        {
            warn!(control.log, "a change of the placement rules is not complete"; "error" => &last);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn resume(control: &Control) -> Result<(), String> {
    let pending = control.read(|product| product.placement().clone());
    let Some(new) = &pending.next else { return Ok(()) };
    let before = control.read(Product::clone);
    let mut rules = RuleSet::of(pending.rules.clone());
    if pending.wait_ms.is_some() {
        let stored = control.store.load_document(Document::ConfirmedRules).await;
        let stored = stored.map_err(|error| error.to_string())?;
        // A proxy that has confirmed the pending rules uses none of their keys, so it need not answer now.
        if serde_json::from_slice(&stored).ok().as_ref() != Some(&pending) {
            control.send_settings().await?;
            control.store_document(Document::ConfirmedRules, &pending).await?;
        }
        let checked = control.check_primaries(searched_groups(&before)).await?;
        checked.check_no_other_copies().await?;
        let check_driver = &|| checked.check_settled().map_err(String::from);
        let change = RuleChange {
            old: &pending.rules,
            new,
            primaries: &checked.of_slots(&before),
            context: &checked.context(),
            check_driver,
            replicas: &|primary, side| replicas(control, primary, side),
        };
        rules = Box::pin(change.resume()).await?;
        checked.confirm().await?;
    }
    let verb = if rules.rules == *new { "complete" } else { "undo" };
    let result = set(control, &before, rules).await;
    // The change is over once it is stored, even if `result` is an error: a proxy that has missed
    // the end gets it when it answers.
    if control.read(|product| product.placement().next.is_none()) {
        control.report(format!("{verb} an interrupted change of the placement rules")).await;
    }
    result
}

/// Changes the rules. Without any `consent`, only returns the plan.
pub(crate) async fn change(
    control: &Control,
    turn: &RuleTurn,
    edit: &RuleEdit,
    consent: Option<Consent>,
) -> Result<OrderResult> {
    let busy = |_| Refusal::new("the rules are being changed: try again");
    let turn = consent.map(|_| turn.try_lock()).transpose().map_err(busy)?;
    if turn.is_some() {
        resume(control).await.map_err(Refusal::new)?;
    }
    let before = control.read(Product::clone);
    before.admit(Operation::RuleChange)?;
    let old = &before.placement().rules;
    let new = edit.applied_to(old).map_err(|error| Refusal::new(error.to_string()))?;
    if new.iter().any(PlacementRule::is_join) {
        check_dashboards(control).await?;
    }
    let moves_keys = consent.is_some() && new != *old;
    let groups = if moves_keys { searched_groups(&before) } else { Default::default() };
    let checked = control.check_primaries(groups).await?;
    checked.check_no_other_copies().await?;
    let check_driver = &|| checked.check_settled().map_err(String::from);
    let change = RuleChange {
        old,
        new: &new,
        primaries: &checked.of_slots(&before),
        context: &checked.context(),
        check_driver,
        replicas: &|primary, side| replicas(control, primary, side),
    };
    let proxies = if new == *old { Vec::new() } else { reports(control).await? };
    let plan = change.plan(&proxies).await.map_err(Refusal::new)?;
    let Some(consent) = consent else { return Ok(OrderResult::RulePlan(plan)) };
    guard::check(consent, plan.risk.clone())?;

    let step = async |rules: RuleSet| {
        if rules.rules == new {
            checked.confirm().await?;
        }
        set(control, &before, rules).await
    };
    Box::pin(change.run((&plan, consent == Consent::Given), &proxies, step))
        .await
        .map_err(Refusal::new)?;
    Ok(OrderResult::Done)
}

/// Refuses join rules (`@join:`) while a dashboard runs whose version does not know them, and so
/// could not take over as the leader.
async fn check_dashboards(control: &Control) -> Result<(), Refusal> {
    let running =
        control.store.dashboards().await.map_err(|error| Refusal::new(error.to_string()))?;
    let is_old = |version: &str| {
        version.is_empty()
            || ["0.1.", "0.2.", "0.3."].iter().any(|prefix| version.starts_with(prefix))
    };
    match running.iter().find(|one| is_old(&one.version)) {
        Some(old) => Err(Refusal::new(format!("the dashboard {} {NO_JOINS}", old.admin_addr))),
        None => Ok(()),
    }
}

fn replicas<'c>(control: &'c Control, primary: &BackendAddr, side: Side) -> AwaitedReplicas<'c> {
    let group =
        control.read(|product| product.group_of_server(primary.as_str()).map(|group| group.id));
    control.awaited_replicas(group.unwrap_or_default(), side)
}

/// The groups between which keys may move. If a primary lacked the keys of its group, no search would find them, and they would
/// stay on the wrong server when a replica takes over.
fn searched_groups(product: &Product) -> BTreeSet<u16> {
    if primaries(product).are_same() { BTreeSet::new() } else { product.used_groups() }
}

/// Stores a step of the change that began with `before`, and gives it to all proxies.
async fn set(control: &Control, before: &Product, set: RuleSet) -> Result<(), String> {
    let plan = |product: &Product| {
        if product.placement().rules != before.placement().rules {
            return Err(Refusal::new("the product has got other rules"));
        }
        if set.next.is_some() && primaries(product) != primaries(before) {
            return Err(Refusal::new("slots have just got another server: try again"));
        }
        Ok(Vec::from_iter(
            (*product.placement() != set).then(|| ProductChange::Placement(set.clone())),
        ))
    };
    let unconfirmed = [(Document::ConfirmedRules, Some(b"null".to_vec()))];
    control.change_with(&unconfirmed, plan).await?;
    // New rules wait for the requests of all slots. An update only ends the requests to a primary
    // that hangs if it names the slots of that primary. So all slots are sent, although none has
    // changed.
    control.fill(&all_slots()).await?;
    if set.next.is_none() {
        return Ok(());
    }
    // A successful update does not prove that all proxies have the rules: one may have joined
    // meanwhile, and proxies without a lease get no updates. So each one is asked.
    let reports = reports(control).await?;
    if reports.iter().all(|(report, _)| report.placement == set) {
        Ok(control.store_document(Document::ConfirmedRules, &set).await?)
    } else {
        Err("a proxy has missed the change: try again".to_owned())
    }
}

fn primaries(product: &Product) -> SlotPrimaries {
    SlotPrimaries::of(
        product.slots().iter().map(|slot| product.primary(slot.group_id).unwrap_or_default()),
    )
}

/// Suggests rules for the clients of all proxies.
pub(crate) async fn advise(control: &Control, spread: &[String]) -> Result<OrderResult> {
    let reports = reports(control).await?;
    let earlier = records::stored(control).await?;
    let (rules, primaries) =
        control.read(|product| (product.placement().rules.clone(), primaries(product)));
    let advice =
        transfer::advise(reports, &earlier, (&rules, spread), &primaries, &control.context()).await;
    Ok(OrderResult::Advice(advice.map_err(Refusal::new)?.into()))
}

/// The stored records as the report of one more proxy, and whether all records have the verdict `ready`.
pub(crate) async fn stored_readiness(
    control: &Control,
    others: &[ReadinessReport],
) -> Result<(ReadinessReport, bool), Refusal> {
    let usage = records::stored(control).await?;
    let is_needed = usage.has_records() || others.iter().any(ReadinessReport::has_scripts);
    let all = if is_needed { reports(control).await.ok() } else { None };
    let mut report = ReadinessReport {
        only_server: others.iter().find_map(|other| other.only_server.clone()),
        placement: control.read(|product| product.placement().clone()),
        ..ReadinessReport::default()
    };
    report.add_records(&usage, all.as_deref().is_some_and(transfer::all_split));
    let placement = control.context().placement;
    Ok((report, all.is_some_and(|all| transfer::is_ready(&all, &usage, &placement))))
}

/// The placement and readiness reports of all proxies. Fails for a proxy that does not answer, or knows no
/// rules.
async fn reports(control: &Control) -> Result<Vec<ProxyReports>, Refusal> {
    let ask = async |proxy| {
        let report = control
            .proxies
            .placement(&proxy)
            .await
            .map_err(|error| Refusal::new(error.to_string()))?;
        Ok((report, control.proxies.readiness(&proxy).await.unwrap_or_default()))
    };
    try_join_all(control.all_proxies().into_iter().map(ask)).await
}

/// Refuses a proxy that would ignore the rules of the product.
pub(crate) async fn check_proxy(control: &Control, proxy: &Proxy) -> Result<(), Refusal> {
    if control.read(|product| product.placement().is_empty()) {
        return Ok(());
    }
    let report =
        control.proxies.placement(proxy).await.map_err(|error| Refusal::new(error.to_string()))?;
    if report.knows_joins || !control.read(|product| product.placement().has_joins()) {
        Ok(())
    } else {
        Err(Refusal::new(format!("the proxy {} {NO_JOINS}", proxy.admin_addr)))
    }
}

/// The risk of migrations that spread the slots of a single group over several groups, if clients use
/// commands that need all their keys on one server.
pub(crate) async fn risk_of_growth(
    control: &Control,
    moved: usize,
    proxies: &[ReadinessReport],
) -> Option<String> {
    let commands = proxies.iter().flat_map(|proxy| &proxy.commands).filter(|one| !one.is_script);
    let mut names: Vec<String> = commands.map(|one| one.command.to_uppercase()).collect();
    names.sort_unstable();
    names.dedup();
    let product = control.read(Product::clone);
    if names.is_empty()
        || product.used_groups().iter().filter(|id| **id != 0).count() > 1
        || moved == product.slots().len()
    {
        return None;
    }
    let current = &product.placement().rules;
    let usage = usage_of(&reports(control).await.unwrap_or_default());
    let rules = suggest(current, Evidence { usage: &usage, stored: &[], splits: false }, &[])
        .unwrap_or_default()
        .new
        .into_iter()
        .filter(|one| one.framework.is_some());
    let rules = Vec::from_iter(rules.map(|one| format!("`{}`", one.rule))).join(", ");
    let offer =
        if rules.is_empty() { String::new() } else { format!(", such as the rules {rules}") };
    Some(format!(
        "clients use commands that will fail, because their keys will be on several servers: {}. \
         `keyway admin placement suggest` shows what they need{offer}",
        names.join(", ")
    ))
}

/// The risk of replacing rules without a search.
pub(crate) fn risk_of_rules(old: &RuleSet, new: &RuleSet) -> Option<String> {
    if old.wait_ms.is_some() && old != new {
        return Some(
            "keys were moving for new placement rules, so clients may not find some of them"
                .to_owned(),
        );
    }
    let is_safe = old.rules == new.rules || old.next.as_ref() == Some(&new.rules);
    let text = |set: &RuleSet| Vec::from_iter(set.rules.iter().map(ToString::to_string)).join(" ");
    (!is_safe).then(|| {
        format!(
            "the placement rules `{}` would be replaced by `{}`, so clients may not find their \
             keys",
            text(old),
            text(new)
        )
    })
}
