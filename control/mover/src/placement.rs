//! Changes the placement rules of proxies without a dashboard, and suggests rules for them.
//!
//! A change reserves all slots like a move, so that neither begins during the other. Its state is in the
//! rules of the proxies. The journal only has the addresses of these proxies, so that this proxy can continue
//! after an error or a crash.

use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use admin_api::SlotSet;
use admin_api::placement::{PlacementAdvice, PlacementRequest, RuleChangePlan};
use routing::placement::{KeyUsage, PlacementRule, RuleSet};
use slog::warn;
use transfer::{ProxyReports, RuleChange, SlotPrimaries, advise};

use crate::accept::check_movers;
use crate::actor::MoverActor;
use crate::error::{AskError, MoverError};
use crate::moves::{Moves, Reserved};
use crate::steps::{Named, ask_tables, proxies};
use crate::work::context;

/// The pause before an incomplete change is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Returns what [`ChangeRules`] would do.
#[derive(Message)]
#[rtype(result = "Result<RuleChangePlan, MoverError>")]
pub struct PlanRules(pub PlacementRequest);

/// Changes the placement rules of this proxy and others, and returns them.
#[derive(Message)]
#[rtype(result = "Result<RuleSet, MoverError>")]
pub struct ChangeRules(pub PlacementRequest);

/// Suggests rules for the clients of this proxy, and of the others in the request.
#[derive(Message)]
#[rtype(result = "Result<PlacementAdvice, MoverError>")]
pub struct SuggestRules(pub PlacementRequest);

impl Handler<PlanRules> for MoverActor {
    type Result = ResponseFuture<Result<RuleChangePlan, MoverError>>;

    fn handle(&mut self, order: PlanRules, _ctx: &mut Self::Context) -> Self::Result {
        let moves = Rc::clone(&self.moves);
        Box::pin(async move {
            let fleet = RuleFleet::query(&moves, &order.0.proxies).await?;
            fleet.edit(&fleet.own_rules().rules, &order.0, false).await.map_err(MoverError::unfit)
        })
    }
}

impl Handler<ChangeRules> for MoverActor {
    type Result = ResponseFuture<Result<RuleSet, MoverError>>;

    fn handle(&mut self, order: ChangeRules, _ctx: &mut Self::Context) -> Self::Result {
        let moves = Rc::clone(&self.moves);
        Box::pin(async move { change(&moves, &order.0).await })
    }
}

impl Handler<SuggestRules> for MoverActor {
    type Result = ResponseFuture<Result<PlacementAdvice, MoverError>>;

    fn handle(&mut self, order: SuggestRules, _ctx: &mut Self::Context) -> Self::Result {
        let moves = Rc::clone(&self.moves);
        Box::pin(async move { suggest(&moves, &order.0).await })
    }
}

/// Completes the changes that an error or a crash has interrupted.
pub(crate) async fn resume_changes(moves: Rc<Moves>) {
    moves.ready().await;
    let mut last = String::new();
    loop {
        let others = moves.rule_change.borrow().clone();
        if let Some(mut proxies) = others
            && !moves.is_halted.get()
            && !moves.has_reserved()
        {
            proxies.retain(|addr| !moves.is_forgotten(addr));
            let request =
                PlacementRequest { proxies, is_confirmed: true, ..PlacementRequest::default() };
            // An error is only logged if it differs from the previous one.
            if let Err(error) = change(&moves, &request).await
                && std::mem::replace(&mut last, error.to_string()) != last
            {
                warn!(
                    moves.deps.log,
                    "a change of the placement rules is not complete";
                    "error" => %error
                );
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Changes the rules of all named proxies, and returns them.
async fn change(moves: &Rc<Moves>, request: &PlacementRequest) -> Result<RuleSet, MoverError> {
    let slots = SlotSet::of(moves.key_space.slots().collect());
    let _reserved = Reserved::take(moves, &slots)?;
    check_movers(moves, &proxies(moves, &request.proxies), &slots).await?;
    let fleet = RuleFleet::query(moves, &request.proxies).await?;
    let old = Box::pin(fleet.settle(request.is_confirmed)).await.map_err(MoverError::unfit)?;
    let plan = Box::pin(fleet.edit(&old, request, true)).await.map_err(MoverError::unfit)?;
    Ok(RuleSet::of(plan.rules))
}

/// The proxies of a change, beginning with this one.
struct RuleFleet<'f> {
    moves: &'f Moves,
    others: &'f [String],
    proxies: Vec<Named>,
    reports: Vec<ProxyReports>,
    primaries: SlotPrimaries,
}

impl<'f> RuleFleet<'f> {
    async fn query(moves: &'f Moves, others: &'f [String]) -> Result<Self, MoverError> {
        let proxies = proxies(moves, others);
        let tables = ask_tables(&proxies).await.map_err(MoverError::unfit)?;
        if tables.iter().flatten().any(|slot| slot.locked || !slot.migrate_from.is_empty()) {
            return Err(MoverError::unfit("slots migrate: change the rules afterwards"));
        }
        let mut all = tables
            .iter()
            .map(|table| SlotPrimaries::of(table.iter().map(|slot| slot.backend_addr.as_str())));
        let primaries = all.next().filter(|own| all.all(|other| other == *own));
        let primaries = primaries.ok_or_else(|| {
            MoverError::unfit("the proxies have different slots: give them the same ones first")
        })?;
        Ok(Self { moves, others, reports: reports(&proxies).await?, proxies, primaries })
    }

    fn own_rules(&self) -> RuleSet {
        (self.moves.deps.rules)()
    }

    fn check_running(&self) -> Result<(), String> {
        if self.moves.is_halted.get() { Err("the proxy stops".to_owned()) } else { Ok(()) }
    }

    /// Gives rules to all proxies. The journal has the change from before the first step until after the last one.
    async fn set(&self, set: RuleSet) -> Result<(), String> {
        let journal = async |entry: Option<Vec<String>>| {
            let before = self.moves.rule_change.replace(entry.clone());
            if before == entry {
                return Ok(());
            }
            self.moves.save().await.map_err(|error| error.to_string())
        };
        if set.next.is_some() {
            self.check_running()?;
            journal(Some(self.others.to_vec())).await?;
        }
        // An error at one proxy does not keep the rules from the others. The first error is
        // returned.
        let mut result = Ok(());
        for (_, proxy) in &self.proxies {
            let answer = proxy.set_placement(set.clone()).await;
            result = result.and(answer.map_err(|error| format!("{}: {error}", proxy.name())));
        }
        if set.next.is_none() && result.is_ok() { journal(None).await } else { result }
    }

    /// Ends an interrupted change, and returns the rules that all proxies have afterwards.
    async fn settle(&self, is_confirmed: bool) -> Result<Vec<PlacementRule>, String> {
        let own = self.own_rules();
        let sets = Vec::from_iter(self.reports.iter().map(|(report, _)| report.placement.clone()));
        // With one server, no rule can hide a key.
        let mut rules = settled(&sets)
            .or(self.primaries.are_same().then_some(&own.rules))
            .map(Vec::from)
            .ok_or(
                "the proxies have different rules: stop the wrong ones, and copy the \
                 `slots.json` of another one to them",
            )?;
        // Keys only move while the new rules are pending on all proxies. So only in this state can
        // the interrupted change have moved keys, and it is resumed. Otherwise it is just ended.
        if let Some(new) = &own.next
            && own.wait_ms.is_some()
            && sets.iter().all(|set| *set == own)
        {
            let context = context(self.moves, "placement");
            let change = RuleChange {
                old: &own.rules,
                new,
                primaries: &self.primaries,
                context: &context,
                check_driver: &|| self.check_running(),
                replicas: &|_, _| transfer::AwaitedReplicas::default(),
            };
            if !is_confirmed {
                confirm(change.risk_of_other_clients(&self.reports).await.as_ref())?;
            }
            self.set(own.clone()).await?;
            rules = change.resume().await?.rules;
        }
        if sets.iter().any(|set| set.next.is_some()) {
            self.set(RuleSet::of(rules.clone())).await?;
        }
        Ok(rules)
    }

    /// Plans a change, and also executes it if `must_apply` is set.
    async fn edit(
        &self,
        old: &[PlacementRule],
        request: &PlacementRequest,
        must_apply: bool,
    ) -> Result<RuleChangePlan, String> {
        // An interrupted change may have removed a rule already, or never have added it.
        let known = self.reports.iter().flat_map(|(report, _)| {
            report.placement.rules.iter().chain(report.placement.next.iter().flatten())
        });
        let mut edit = request.edit.clone();
        edit.remove.retain(|rule| old.contains(rule) || known.clone().all(|other| other != rule));
        let new = edit.applied_to(old).map_err(|error| error.to_string())?;
        let context = context(self.moves, "placement");
        let change = RuleChange {
            old,
            new: &new,
            primaries: &self.primaries,
            context: &context,
            check_driver: &|| self.check_running(),
            replicas: &|_, _| transfer::AwaitedReplicas::default(),
        };
        let plan = change.plan(&self.reports).await?;
        if must_apply {
            if !request.is_confirmed {
                confirm(plan.risk.as_ref())?;
            }
            change
                .run((&plan, request.is_confirmed), &self.reports, async |set| self.set(set).await)
                .await?;
        }
        Ok(plan)
    }
}

/// Turns a risk into an error that asks for a confirmation.
fn confirm(risk: Option<&String>) -> Result<(), String> {
    match risk {
        Some(risk) => Err(format!("{risk}. To accept this, repeat the command with --yes")),
        None => Ok(()),
    }
}

/// The rules that all proxies can get without a search. A proxy without pending rules has not begun the last
/// change, or has completed it.
fn settled(sets: &[RuleSet]) -> Option<&[PlacementRule]> {
    let rules = &sets.iter().find(|set| set.next.is_none()).or(sets.first())?.rules;
    sets.iter().all(|set| set.rules == *rules || set.next.as_ref() == Some(rules)).then_some(rules)
}

/// Suggests rules for the clients of all named proxies.
async fn suggest(moves: &Moves, request: &PlacementRequest) -> Result<PlacementAdvice, MoverError> {
    let all = reports(&proxies(moves, &request.proxies)).await?;
    let table = moves.deps.fleet.own().slots().await.map_err(MoverError::unfit)?;
    let primaries = SlotPrimaries::of(table.iter().map(|slot| slot.backend_addr.as_str()));
    let rules = (moves.deps.rules)().rules;
    let context = context(moves, "placement");
    advise(all, &KeyUsage::default(), (&rules, &request.spread), &primaries, &context)
        .await
        .map_err(MoverError::unfit)
}

pub(crate) async fn reports(proxies: &[Named]) -> Result<Vec<ProxyReports>, MoverError> {
    let mut reports = Vec::new();
    for (_, proxy) in proxies {
        let failed = |error| MoverError::unfit(AskError::of(&**proxy, error));
        reports.push((
            proxy.placement().await.map_err(failed)?,
            proxy.readiness().await.map_err(failed)?,
        ));
    }
    Ok(reports)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_change_is_completed_only_if_a_proxy_has_completed_it() {
        let [old, new] = ["a", "b"].map(|text| RuleSet::parse([text]).unwrap());
        let pending = RuleSet { next: Some(new.rules.clone()), ..old.clone() };
        let settled = |sets: [&RuleSet; 2]| settled(&sets.map(Clone::clone)).map(<[_]>::to_vec);
        assert_eq!(settled([&pending, &old]), Some(old.rules.clone()));
        assert_eq!(settled([&pending, &pending]), Some(old.rules.clone()));
        assert_eq!(settled([&pending, &new]), Some(new.rules.clone()));
        assert_eq!(settled([&old, &new]), None);
    }
}
