//! Checks the servers of a list of groups, before `keyway admin apply` takes its first step.
//!
//! Bounds: one question and one handshake for each server, all at the same time.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::problems::ProblemKind;
use admin_api::product::FlawReport;
use futures_util::future::join_all;

use crate::clients::servers::StateError;
use crate::control::Control;
use crate::product::fitness::{Flaw, Role, Server, Severity, flaws};
use crate::product::{Product, ServerState};

/// The answer of each server, or why it has none.
type States = BTreeMap<String, Result<ServerState, StateError>>;

/// The flaws that the servers would have in these groups.
pub(crate) async fn check(control: &Control, groups: &[Vec<String>]) -> Vec<FlawReport> {
    let product = control.read(Product::clone);
    let sources =
        Vec::from_iter(product.used_groups().into_iter().filter_map(|id| product.primary(id)));
    let known = product.groups().filter_map(|group| product.primary(group.id));
    let states =
        ask(control, groups.iter().flatten().map(String::as_str).chain(known).collect()).await;
    let server = |addr: &str| {
        let (addr, state) = states.get_key_value(addr)?;
        Some(Server { addr, state: state.as_ref().ok()? })
    };
    let sources = Vec::from_iter(sources.into_iter().filter_map(server));
    let bytes =
        sources.iter().fold(0, |sum: u64, source| sum.saturating_add(source.state.profile.dataset));
    let share = bytes / groups.len().max(1) as u64;
    let mut reports = Vec::new();
    for listed in groups {
        let existing =
            listed.iter().find_map(|addr| product.primary(product.group_of_server(addr)?.id));
        let Some(primary) = existing.or(listed.first().map(String::as_str)) else { continue };
        let demands = control.demands(listed.len() - 1);
        for addr in listed {
            let Some(own) = server(addr) else {
                reports.extend(
                    states
                        .get(addr)
                        .and_then(|state| state.clone().err())
                        .map(|error| silent(&product, addr, &error)),
                );
                continue;
            };
            let role = if addr == primary { Role::Primary } else { Role::Replica(server(primary)) };
            let mut all = flaws(own, role, demands);
            if addr == primary {
                let arriving = share.saturating_sub(own.state.profile.dataset);
                let of_source =
                    |source: &Server<'_>| flaws(own, Role::Peer(*source, arriving), demands);
                all.extend(sources.iter().map(of_source).max_by_key(Vec::len).unwrap_or_default());
                all.dedup();
            }
            reports.extend(all.into_iter().map(|flaw| report(addr, flaw)));
        }
    }
    reports
}

async fn ask(control: &Control, addrs: BTreeSet<&str>) -> States {
    let examine = async |addr: &str| {
        control.servers.check_certificate(addr).await;
        (addr.to_owned(), control.examine(addr).await)
    };
    join_all(addrs.into_iter().map(examine)).await.into_iter().collect()
}

/// The flaw of a server that does not answer. Only a server that answers can be added.
fn silent(product: &Product, addr: &str, error: &StateError) -> FlawReport {
    let severity = if product.group_of_server(addr).is_some() {
        Severity::Unknown
    } else {
        Severity::Unusable
    };
    let text =
        format!("{error}, so it is unknown whether it is fit: start it, or check its address");
    report(addr, Flaw { kind: ProblemKind::UncheckedServer, severity, text })
}

fn report(addr: &str, Flaw { kind, severity, text }: Flaw) -> FlawReport {
    FlawReport {
        addr: addr.to_owned(),
        kind: kind.name().to_owned(),
        text,
        is_unusable: severity == Severity::Unusable,
        is_loss: severity == Severity::Loss,
    }
}
