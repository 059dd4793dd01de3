//! `keyway admin group ensure`: adds the servers of a list that the product does not have yet.

use admin_api::product::ProductReport;
use anyhow::{Context as _, Result, bail};
use dashboard::Order;
use routing::BackendAddr;

use super::Client;

/// Returns the orders that were executed.
pub(super) async fn run(dashboard: &Client<'_>, groups: &[Vec<BackendAddr>]) -> Result<Vec<Order>> {
    let (mut report, mut executed, mut addrs) =
        (dashboard.product().await?, Vec::new(), Vec::new());
    for servers in groups {
        if group_of(&report, servers)?.is_none() {
            addrs.extend(servers.first().map(ToString::to_string));
        }
    }
    // In one order, so that the first groups share the slots.
    if !addrs.is_empty() {
        let order = Order::AddServers { addrs };
        dashboard.order(&order).await?;
        executed.push(order);
        report = dashboard.product().await?;
    }
    for servers in groups {
        let group = group_of(&report, servers)?.context("a new group has just been removed")?;
        for server in servers.iter().filter(|server| report.group_of(server.as_str()).is_none()) {
            let order =
                Order::AddReplica { group, addr: server.to_string(), datacenter: String::new() };
            if let Err(error) = dashboard.order(&order).await {
                // A replica that already follows is found by its IP address. Its name replaces that.
                let is_alias = |addr: &&String| {
                    format!("{error:#}").ends_with(&format!("is the same server as {addr}"))
                        && servers.iter().all(|one| one.as_str() != *addr)
                };
                let replicas = report
                    .groups
                    .iter()
                    .filter(|one| one.id == group)
                    .flat_map(|one| one.servers.iter().skip(1));
                let Some(addr) = replicas.map(|one| &one.addr).find(is_alias).cloned() else {
                    return Err(error);
                };
                dashboard.order(&Order::RemoveServer { group, addr }).await?;
                dashboard.order(&order).await?;
            }
            executed.push(order);
        }
    }
    Ok(executed)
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
