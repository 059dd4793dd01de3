//! The placement rules of a product. Each slot update of a proxy contains them.
//!
//! Pending rules are stored like others, and no slot changes its group meanwhile. A new leader returns to the old ones:
//! no proxy gets the new rules before they are stored.

use std::rc::Rc;

use admin_api::placement::PlacementReport;
use admin_api::readiness::ReadinessReport;
use coordinator::codis3::{ActionState, Proxy};
use routing::placement::{RuleEdit, RuleSet, suggest};
use tokio::task::JoinSet;
use transfer::{SlotPrimaries, change_rules};

use super::order::OrderResult;
use crate::control::Control;
use crate::error::DashboardError;
use crate::migrations::arrivals::context;
use crate::product::{Product, ProductChange, Refusal};

/// Gives a new product the rules of the settings, and ends the change of an earlier leader.
pub(crate) async fn begin(control: &Control) {
    let is_new = control.store.generations().current().number == 0
        && control.read(|it| it.groups().next().is_none());
    let stored = control.read(|product| product.placement().clone());
    let set =
        if is_new { control.settings.placement.clone() } else { RuleSet::of(stored.rules.clone()) };
    if set != stored {
        // After an error the leader has resigned. The proxies are updated when they are queried.
        let _ = control.change(|_| Ok(vec![ProductChange::Placement(set)])).await;
    }
}

pub(super) async fn change(control: &Control, edit: &RuleEdit) -> Result<(), DashboardError> {
    let _turn = control
        .placing
        .try_lock()
        .map_err(|_| Refusal::new("the rules are being changed: try again"))?;
    let before = control.read(Product::clone);
    check_idle(&before, &before)?;
    let old = &before.placement().rules;
    let new = edit.applied_to(old).map_err(|error| Refusal::new(error.to_string()))?;
    let set = async |set: RuleSet| {
        if set.next.is_some() {
            reports(control).await.map_err(|error| error.to_string())?;
        }
        let plan = |product: &Product| {
            if set.next.is_some() {
                check_idle(product, &before)?;
            }
            Ok(Vec::from_iter(
                (*product.placement() != set).then(|| ProductChange::Placement(set.clone())),
            ))
        };
        control.change(plan).await.map_err(|error| error.to_string())?;
        control.fill(&[]).await.map_err(|error| error.to_string())?;
        if set.next.is_none() {
            return Ok(());
        }
        // One may have joined meanwhile, and those without a lease get no updates.
        let reports = reports(control).await.map_err(|error| error.to_string())?;
        match reports.iter().all(|(report, _)| report.placement == set) {
            true => Ok(()),
            false => Err("a proxy has missed the change: try again".to_owned()),
        }
    };
    let changed =
        change_rules((old, &new), &primaries(&before), &context(control, 0, 0), set).await;
    Ok(changed.map_err(Refusal::new)?)
}

/// Refuses a change of the rules unless all slots have the same servers as `before`, and keep them.
fn check_idle(product: &Product, before: &Product) -> Result<(), Refusal> {
    let is_idle = product
        .slots()
        .iter()
        .all(|slot| slot.action.state == ActionState::Nothing && slot.leftovers.is_empty());
    let addrs = |product: &Product| {
        Vec::from_iter(
            product.slots().iter().map(|it| product.primary(it.group_id).map(str::to_owned)),
        )
    };
    if is_idle && addrs(product) == addrs(before) {
        return Ok(());
    }
    Err(Refusal::new(
        "slots migrate, or their old group still has their keys: change the rules afterwards",
    ))
}

fn primaries(product: &Product) -> SlotPrimaries {
    SlotPrimaries::of(
        product.slots().iter().map(|slot| product.primary(slot.group_id).unwrap_or_default()),
    )
}

/// Suggests rules for the clients of all proxies.
pub(super) async fn advise(control: &Control) -> Result<OrderResult, DashboardError> {
    let reports = reports(control).await?;
    let (rules, primaries) =
        control.read(|product| (product.placement().rules.clone(), primaries(product)));
    Ok(OrderResult::Advice(
        transfer::advise(reports, &rules, &primaries, &context(control, 0, 0)).await,
    ))
}

/// Fails for a proxy that does not answer, or knows no rules.
async fn reports(control: &Control) -> Result<Vec<(PlacementReport, ReadinessReport)>, Refusal> {
    let mut questions = JoinSet::new();
    for proxy in control.read(|product| Vec::from_iter(product.proxies().into_iter().cloned())) {
        let client = Rc::clone(&control.proxies);
        questions.spawn_local(async move {
            let report = client.placement(&proxy).await.map_err(Refusal::new)?;
            Ok((report, client.readiness(&proxy).await.unwrap_or_default()))
        });
    }
    questions.join_all().await.into_iter().collect()
}

/// Refuses a proxy that would ignore the rules of the product.
pub(crate) async fn check_proxy(control: &Control, proxy: &Proxy) -> Result<(), Refusal> {
    if control.read(|product| product.placement().is_empty()) {
        return Ok(());
    }
    control.proxies.placement(proxy).await.map(drop).map_err(Refusal::new)
}

/// The risk of migrations that end the time of a single group, if clients use commands that need it.
pub(crate) async fn risk_of_growth(
    control: &Control,
    moved: usize,
    proxies: &[ReadinessReport],
) -> Option<String> {
    let commands = proxies.iter().flat_map(|it| &it.commands).filter(|one| !one.is_script);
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
    let uses: Vec<_> =
        reports(control).await.into_iter().flatten().flat_map(|(it, _)| it.uses).collect();
    let rules = suggest(&product.placement().rules, &uses).rules;
    let rules = Vec::from_iter(rules.iter().map(|one| format!("`{}`", one.rule))).join(", ");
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
    let is_safe = old.rules == new.rules || old.next.as_ref() == Some(&new.rules);
    let text = |set: &RuleSet| Vec::from_iter(set.rules.iter().map(ToString::to_string)).join(" ");
    (!is_safe).then(|| {
        format!("the placement rules `{}` would be replaced by `{}`, so clients may not find their keys", text(old), text(new))
    })
}
