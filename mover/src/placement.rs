//! Changes the placement rules of proxies without a dashboard, and suggests rules for them.
//!
//! A change reserves all slots like a move, so that neither begins during the other. Nothing is journaled: after a crash,
//! each proxy has the old, the pending or the new rules, which is safe, and the next request gives all the same ones.

use std::rc::Rc;

use actix::prelude::*;
use admin_api::SlotSet;
use admin_api::placement::{PlacementAdvice, PlacementReport, PlacementRequest};
use routing::placement::{PlacementRule, RuleSet};
use transfer::{SlotPrimaries, advise, change_rules};

use crate::accept::check_movers;
use crate::actor::MoverActor;
use crate::error::MoverError;
use crate::moves::{Moves, Reserved};
use crate::steps::{Named, ask_tables, proxies};
use crate::work::context;

/// Changes the placement rules of this proxy and others, and returns them.
#[derive(Message)]
#[rtype(result = "Result<RuleSet, MoverError>")]
pub struct ChangeRules(pub PlacementRequest);

/// Suggests rules for the clients of this proxy, and of those with these admin addresses.
#[derive(Message)]
#[rtype(result = "Result<PlacementAdvice, MoverError>")]
pub struct SuggestRules(pub Vec<String>);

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

fn unfit(text: String) -> MoverError {
    MoverError::Unfit { text }
}

/// Changes the rules of all named proxies, and returns them.
async fn change(moves: &Rc<Moves>, request: &PlacementRequest) -> Result<RuleSet, MoverError> {
    let slots = SlotSet::of(moves.key_space.slots().collect());
    let _reserved = Reserved::take(moves, &slots)?;
    let proxies = proxies(moves, &request.proxies);
    check_movers(moves, &proxies, &slots).await?;
    let tables = ask_tables(&proxies).await.map_err(unfit)?;
    let addrs = |table: &[admin_api::SlotForm]| {
        Vec::from_iter(table.iter().map(|it| it.backend_addr.clone()))
    };
    let own = tables.first().map(|table| addrs(table)).unwrap_or_default();
    if tables.iter().flatten().any(|slot| slot.locked || !slot.migrate_from.is_empty()) {
        return Err(unfit("slots migrate: change the rules afterwards".to_owned()));
    }
    if tables.iter().any(|table| addrs(table) != own) {
        return Err(unfit(
            "the proxies have different slots: give them the same ones first".to_owned(),
        ));
    }
    let primaries = SlotPrimaries::of(own.iter().map(String::as_str));
    let sets: Vec<RuleSet> = reports(&proxies).await?.into_iter().map(|it| it.placement).collect();
    // With one server, no rule can hide a key.
    let own_rules = sets.first().filter(|_| primaries.are_same()).map(|set| &set.rules[..]);
    let old = settled(&sets).or(own_rules).ok_or_else(|| {
        unfit("the proxies have different rules: stop the wrong ones, and copy the `slots.json` of another one to them".to_owned())
    })?;
    // After a crash, a rule to remove may be gone on some proxies, or only be pending.
    let mut edit = request.edit.clone();
    let is_known = |rule| {
        sets.iter()
            .any(|set| set.rules.iter().chain(set.next.iter().flatten()).any(|it| it == rule))
    };
    edit.remove = request
        .edit
        .remove
        .iter()
        .filter(|rule| old.contains(rule) || !is_known(*rule))
        .cloned()
        .collect();
    let new = edit.applied_to(old).map_err(|error| unfit(error.to_string()))?;
    let set = async |set: RuleSet| {
        for (_, proxy) in &proxies {
            proxy
                .set_placement(set.clone())
                .await
                .map_err(|error| format!("{}: {error}", proxy.name()))?;
        }
        Ok(())
    };
    if sets.iter().any(|set| set.next.is_some()) {
        set(RuleSet::of(old.to_vec())).await.map_err(unfit)?;
    }
    change_rules((old, &new), &primaries, &context(moves, "placement"), set)
        .await
        .map_err(unfit)?;
    Ok(RuleSet::of(new))
}

/// The rules that all proxies can get without a search. One without pending rules has not begun the last change, or has
/// completed it.
fn settled(sets: &[RuleSet]) -> Option<&[PlacementRule]> {
    let rules = &sets.iter().find(|set| set.next.is_none()).or(sets.first())?.rules;
    sets.iter().all(|set| set.rules == *rules || set.next.as_ref() == Some(rules)).then_some(rules)
}

/// Suggests rules for the clients of all named proxies.
async fn suggest(moves: &Moves, others: &[String]) -> Result<PlacementAdvice, MoverError> {
    let proxies = proxies(moves, others);
    let mut all = Vec::new();
    for (report, (_, proxy)) in reports(&proxies).await?.into_iter().zip(&proxies) {
        let readiness =
            proxy.readiness().await.map_err(|error| unfit(format!("{}: {error}", proxy.name())))?;
        all.push((report, readiness));
    }
    let table = moves.deps.fleet.own().slots().await.map_err(|error| unfit(error.to_string()))?;
    let primaries = SlotPrimaries::of(table.iter().map(|slot| slot.backend_addr.as_str()));
    Ok(advise(all, &(moves.deps.rules)().rules, &primaries, &context(moves, "placement")).await)
}

async fn reports(proxies: &[Named]) -> Result<Vec<PlacementReport>, MoverError> {
    let mut reports = Vec::new();
    for (_, proxy) in proxies {
        reports.push(
            proxy.placement().await.map_err(|error| unfit(format!("{}: {error}", proxy.name())))?,
        );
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
