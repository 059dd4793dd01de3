//! `keyway admin group ensure`: adds the servers of a list that the product does not have yet.

use admin_api::product::ProductReport;
use anyhow::{Context as _, Error, Result, bail};
use dashboard::Order;
use routing::BackendAddr;

use super::Client;
use crate::admin::error::RequestError;

/// Adds the missing servers, and returns the orders that were executed. A server whose keys would be lost is
/// refused, and the error names the command that accepts the loss.
pub(super) async fn run(dashboard: &Client<'_>, groups: &[Vec<BackendAddr>]) -> Result<Vec<Order>> {
    let mut report = dashboard.product().await?;
    let mut executed = Vec::new();
    let mut addrs = Vec::new();
    for servers in groups {
        if group_of(&report, servers)?.is_none() {
            addrs.extend(servers.first().map(ToString::to_string));
        }
    }
    // All new groups are added with a single request, so that the first groups share the slots.
    if !addrs.is_empty() {
        let confirming_command = format!("group add {} --yes", addrs.join(" "));
        let order = Order::AddServers { addrs };
        if let Err(error) = dashboard.order(&order).await {
            return Err(refusal(&[risk_of(error)?], &[confirming_command]));
        }
        executed.push(order);
        report = dashboard.product().await?;
    }
    // A machine that returns can have several servers. Their refusals are collected, so that one
    // error names all confirming commands.
    let mut risks = Vec::new();
    let mut confirming_commands = Vec::new();
    for servers in groups {
        let group = group_of(&report, servers)?.context("a new group has just been removed")?;
        for server in servers.iter().filter(|server| report.group_of(server.as_str()).is_none()) {
            let order =
                Order::AddReplica { group, addr: server.to_string(), datacenter: String::new() };
            if let Err(error) = dashboard.order(&order).await {
                let Some(addr) = alias_in(&error, &report, group, servers) else {
                    risks.push(risk_of(error)?);
                    confirming_commands.push(format!("group add-replica {group} {server} --yes"));
                    continue;
                };
                dashboard.order(&Order::RemoveServer { group, addr }).await?;
                dashboard.order(&order).await?;
            }
            executed.push(order);
        }
    }
    if risks.is_empty() { Ok(executed) } else { Err(refusal(&risks, &confirming_commands)) }
}

/// The address under which a group already has the server that `error` refuses. The dashboard finds a replica
/// that already follows by its IP address, and the listed name has to replace that address.
fn alias_in(
    error: &Error,
    report: &ProductReport,
    group: u16,
    listed: &[BackendAddr],
) -> Option<String> {
    let group = report.groups.iter().find(|known| known.id == group)?;
    let is_alias = |addr: &&String| {
        format!("{error:#}").ends_with(&format!("is the same server as {addr}"))
            && listed.iter().all(|server| server.as_str() != *addr)
    };
    group.servers.iter().skip(1).map(|replica| &replica.addr).find(is_alias).cloned()
}

/// The risk of an order that only lacks a confirmation. Any other error is returned.
fn risk_of(error: Error) -> Result<String> {
    match error.downcast_ref() {
        Some(RequestError::Unconfirmed(risk)) => Ok(risk.clone()),
        _ => Err(error),
    }
}

fn refusal(risks: &[String], confirming_commands: &[String]) -> Error {
    let risks = risks.join("; ");
    let commands = confirming_commands.join("` and `keyway admin ");
    RequestError::Refused(format!(
        "{risks}. To accept this, run `keyway admin {commands}`, and then repeat this command"
    ))
    .into()
}

/// The group that has some of these servers.
pub(super) fn group_of(report: &ProductReport, servers: &[BackendAddr]) -> Result<Option<u16>> {
    let mut known = servers.iter().filter_map(|one| Some((one, report.group_of(one.as_str())?.id)));
    let Some((first, id)) = known.next() else { return Ok(None) };
    if let Some((other, other_id)) = known.find(|(_, other_id)| *other_id != id) {
        bail!("{first} belongs to group {id}, but {other} to group {other_id}");
    }
    Ok(Some(id))
}
