//! The problems of the groups, the slots and the Sentinels.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::problems::ProblemKind;
use admin_api::product::{EventReport, SilentPrimaryReport};
use coordinator::codis3::{Dashboard, Group};

use super::groups::GroupFacts;
use crate::clients::observer::Observations;
use crate::clients::proxies::Unanswered;
use crate::clients::servers::LastAnswer;
use crate::control::Control;
use crate::events::now;
use crate::operations::failover::Failover;
use crate::operations::roles::Roles;
use crate::order::{Allowed, Order, RESTORE_TEXT};
use crate::problem::{Problem, Remedy};
use crate::product::fitness::{Demands, Flaw, Role, Server, flaws};
use crate::product::{Comparison, PrimaryState, Product, Share, copies};

/// The problems of all groups, those of primaries first.
pub(crate) fn of_groups(
    control: &Control,
    roles: &Roles,
    failover: &Failover,
    all: &BTreeMap<u16, Comparison>,
    silent: &[SilentPrimaryReport],
    observed: &Observations,
) -> Vec<Problem> {
    let last = control.servers.last();
    let maintained = control.maintained.borrow();
    control.read(|product| {
        let used = product.used_groups();
        let mut slots = BTreeMap::<u16, Vec<u16>>::new();
        for slot in product.slots() {
            slots.entry(slot.group_id).or_default().push(slot.id);
        }
        let with_leftovers = copies::groups_with_leftovers(product);
        let spare =
            all.iter().find(|(id, one)| one.primary == PrimaryState::Serving && used.contains(id));
        let problems = |group: &Group| {
            let compared = all.get(&group.id)?;
            let facts = GroupFacts {
                group,
                compared,
                last: &last,
                roles,
                slots: slots.get(&group.id).map_or(&[], Vec::as_slice),
                is_used: used.contains(&group.id),
                has_leftovers: with_leftovers.contains(&group.id),
                receives_keys: product.receives_keys(group.id),
                silent: silent.iter().find(|one| one.group == group.id),
                write_refusal: control.servers.write_refusal(&compared.lineage.primary),
                growth: control.servers.growth(&compared.lineage.primary),
                proxy_refusal: proxy_refusal(product, observed, &compared.lineage.primary),
                demands: control.demands(compared.replicas.len()),
                hindrance: failover.hindrance(group.id, compared),
                spare: spare.map(|(id, _)| *id).filter(|id| *id != group.id),
                is_maintained: &|addr| maintained.contains_key(addr),
                now: now(),
            };
            Some(facts.problems())
        };
        let (primaries, others): (Vec<_>, Vec<_>) = product.groups().filter_map(problems).unzip();
        let of_groups = primaries.into_iter().flatten().chain(others.into_iter().flatten());
        of_groups.chain(of_peers(product, &last)).chain(shared_hosts(product)).collect()
    })
}

/// The groups whose replicas do not survive the machine of their primary, although the product has other machines.
fn shared_hosts(product: &Product) -> Vec<Problem> {
    let hosts = |group: &Group| {
        BTreeSet::from_iter(group.servers.iter().map(|server| routing::machine_of(&server.addr)))
    };
    let all = BTreeSet::from_iter(product.groups().flat_map(hosts));
    let warning = |group: &Group| {
        let mut own = hosts(group);
        let shares_one_host = own.len() == 1 && group.servers.len() > 1;
        if !shares_one_host {
            return None;
        }
        let host = own.pop_first()?;
        let text = format!(
            "group {}: all its servers are on {host}, so the loss of that machine loses its \
             keys. Give it a replica on another one",
            group.id
        );
        Some(Problem::new(ProblemKind::SharedHost, text).warning().of_group(group.id))
    };
    if all.len() > 1 { product.groups().filter_map(warning).collect() } else { Vec::new() }
}

/// What the primaries with slots lack of each other.
fn of_peers(product: &Product, last: &BTreeMap<String, LastAnswer>) -> Vec<Problem> {
    let primary = |group: u16| {
        let addr = product.primary(group)?;
        Some((group, Server { addr, state: last.get(addr)?.state.as_ref()? }))
    };
    let primaries = Vec::from_iter(product.used_groups().into_iter().filter_map(primary));
    let lacks = |server: Server<'_>, other: Server<'_>| {
        flaws(server, Role::Peer(other, 0), Demands::default())
    };
    // Comparing all pairs would be slow, and most servers are alike. So `kinds` collects the
    // servers that have something which each earlier one lacks, and all are compared with these.
    let mut kinds: Vec<Server<'_>> = Vec::new();
    for (_, server) in &primaries {
        if kinds.iter().all(|kind| !lacks(*kind, *server).is_empty()) {
            kinds.push(*server);
        }
    }
    let problems = |(group, server): &(u16, Server<'_>)| {
        let flaws = kinds.iter().map(|kind| lacks(*server, *kind)).find(|flaws| !flaws.is_empty());
        let named = |flaw: Flaw| {
            Problem::from(Flaw { text: format!("group {group}: {}", flaw.text), ..flaw })
                .of_group(*group)
        };
        Vec::from_iter(flaws.into_iter().flatten().map(named))
    };
    primaries.iter().flat_map(problems).collect()
}

/// A proxy whose requests `primary` has just refused, and the cause.
fn proxy_refusal<'a>(
    product: &'a Product,
    observed: &'a Observations,
    primary: &str,
) -> Option<(&'a str, &'a str)> {
    observed.proxies.iter().find_map(|(token, last)| {
        let cause = last.answer.as_ref().ok()?.registration.as_ref()?.refusals.get(primary)?;
        Some((product.proxy(token)?.admin_addr.as_str(), cause.as_str()))
    })
}

/// Slots without a group.
pub(crate) fn of_slots(control: &Control, product: &Product) -> Option<Problem> {
    let offline = product.slots().iter().filter(|slot| slot.group_id == 0).count();
    let is_restore =
        |event: &EventReport| event.error.is_none() && event.action.starts_with(RESTORE_TEXT);
    if offline > 0 && control.events.all().iter().any(is_restore) {
        // After a restore, no rebalance is offered as the remedy. The backup may lack the server
        // that has the keys of these slots, so nothing could warn that a rebalance hides them.
        let text = format!(
            "{offline} slots are offline: assign them to a group. If another server has their \
             keys, create a group for it first; if they have none, rebalance"
        );
        return Some(Problem::new(ProblemKind::OfflineSlots, text));
    }
    (offline > 0 && product.groups().next().is_some()).then(|| {
        Problem::new(
            ProblemKind::OfflineSlots,
            format!("{offline} slots are offline: assign them to a group"),
        )
        .with_remedy(Remedy {
            label: "Spread the slots".to_owned(),
            command: "rebalance --yes".to_owned(),
            order: Order::Rebalance {
                is_confirmed: true,
                by: Share::Slots,
                allow: Allowed::default(),
            },
        })
    })
}

/// The problems of damaged documents in the store. This leader has begun without their content.
pub(crate) fn of_documents(control: &Control) -> Vec<Problem> {
    let problem = |(path, cause)| {
        let text = format!(
            "the node `{path}` of the store is damaged ({cause}), so the dashboard has forgotten \
             what it had recorded there. Check the store. Then delete the node if it is still \
             damaged, and restart the leading dashboard"
        );
        Problem::new(ProblemKind::DamagedState, text)
    };
    control.store.damaged().into_iter().map(problem).collect()
}

/// The problem of two dashboards with the same token. A token is derived from the hardware addresses of the
/// machine.
pub(crate) fn of_tokens(dashboards: &[Dashboard]) -> Option<Problem> {
    let mut addr_by_token = BTreeMap::new();
    for Dashboard { token, admin_addr, .. } in dashboards {
        let first = *addr_by_token.entry(token).or_insert(admin_addr);
        if first != admin_addr {
            let text = format!(
                "the dashboards {first} and {admin_addr} have the same token, so their machines \
                 have equal hardware addresses: give each its own, or let each dashboard listen \
                 on the address of its machine"
            );
            return Some(Problem::new(ProblemKind::EqualTokens, text).warning());
        }
    }
    None
}

/// Sentinels that do not answer.
pub(crate) fn of_sentinels(last: &Observations) -> Vec<Problem> {
    let silent =
        last.sentinels.iter().filter_map(|(addr, one)| Some((addr, one.answer.as_ref().err()?)));
    let problem = |(addr, error): (&String, &Unanswered)| {
        let text = format!(
            "the Sentinel {addr} does not answer ({}): start it again, or remove it",
            error.cause()
        );
        Problem::new(ProblemKind::SilentSentinel, text).with_remedy(Remedy {
            label: "Remove the Sentinel".to_owned(),
            command: format!("sentinels remove {addr} --force"),
            order: Order::RemoveSentinel { addr: addr.clone(), is_forced: true },
        })
    };
    silent.map(problem).collect()
}
