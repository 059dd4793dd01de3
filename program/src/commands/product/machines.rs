//! `maintenance` and `drill`, for one server or group, and for all servers of a host.

use std::collections::BTreeSet;

use admin_api::problems::ProblemKind;
use admin_api::product::{GroupReport, ProductReport, ServerReport};
use anyhow::{Result, bail, ensure};
use dashboard::Order;
use routing::machine_of;

use super::Client;
use crate::cli::values::{GroupOrHost, Place};
use crate::commands::slots::warn;

pub(super) fn is_on(addr: &str, host: &str) -> bool {
    machine_of(addr) == machine_of(&format!("{host}:1"))
}

/// The servers of a host, its primaries first.
fn servers_on<'r>(report: &'r ProductReport, host: &str) -> Result<Vec<&'r str>> {
    let all = report.groups.iter().flat_map(|group| group.servers.iter().enumerate());
    let mut own = Vec::from_iter(all.filter(|(_, server)| is_on(&server.addr, host)));
    ensure!(!own.is_empty(), "no group has a server on {host}: `status` shows their addresses");
    own.sort_by_key(|(place, _)| *place);
    Ok(own.into_iter().map(|(_, server)| server.addr.as_str()).collect())
}

pub(super) async fn maintain(dashboard: &Client<'_>, place: &Place) -> Result<String> {
    let one =
        async |addr: &str| dashboard.text_of(&Order::Maintain { addr: addr.to_owned() }).await;
    let host = match place {
        Place::Server(addr) => return one(addr.as_str()).await,
        Place::Host(host) => host,
        Place::Either(addr) => addr.host(),
    };
    let report = dashboard.next_product().await?;
    let servers = servers_on(&report, host)?;
    if let Place::Either(addr) = place
        && servers.contains(&addr.as_str())
    {
        if servers.len() > 1 {
            warn(&format!(
                "this only prepares {addr}: for all servers of {host}, write `{host}:*`"
            ));
        }
        return one(addr.as_str()).await;
    }
    // The machine may have a member of the coordinator, too.
    let is_elsewhere = |text: &str| !text.split(' ').any(|word| is_on(word, host));
    let mut silent = report.details.iter().filter(|it| it.kind == ProblemKind::SilentMember);
    if let Some(problem) = silent.find(|it| is_elsewhere(&it.text)) {
        bail!("do not stop {host}: {}. To go on anyway, name its servers one by one", problem.text);
    }
    // A machine that shuts down stops all servers, so one refusal must not keep the other primaries there.
    let (mut lines, mut refusals) = (Vec::new(), Vec::new());
    for addr in servers {
        match one(addr).await {
            Ok(line) => lines.push(line),
            Err(error) => refusals.push(format!("{error:#}")),
        }
    }
    ensure!(
        refusals.is_empty(),
        "do not stop {host}: {}. {} of its servers are in maintenance until they restart",
        refusals.join("; "),
        lines.len()
    );
    Ok(format!("{}\nall servers of {host} can be stopped now", lines.join("\n")))
}

pub(super) async fn drill(dashboard: &Client<'_>, subject: &GroupOrHost) -> Result<String> {
    let host = match subject {
        GroupOrHost::Group(group) => {
            return dashboard.text_of(&Order::Drill { group: *group }).await;
        }
        GroupOrHost::Host(host) => host,
    };
    let report = dashboard.next_product().await?;
    servers_on(&report, host)?;
    let mut lines = vec![format!("if the machine {host} were lost now:"), observers(&report, host)];
    lines.extend(report.groups.iter().filter_map(|group| copies(&report, group, host)));
    lines.push("- not checked: most members of a coordinator must be on other machines".to_owned());
    for group in &report.groups {
        if group.servers.first().is_some_and(|primary| is_on(&primary.addr, host)) {
            let text = dashboard.text_of(&Order::Drill { group: group.id }).await?;
            lines.push(format!("\n{}", text.trim_end_matches("\nnothing was changed")));
        }
    }
    Ok(lines.join("\n") + "\nnothing was changed")
}

/// Whether enough dashboards and proxies would remain for a failover.
fn observers(report: &ProductReport, host: &str) -> String {
    let dashboards = BTreeSet::from_iter(report.dashboards.iter().chain([&report.leader]));
    let leaders = dashboards.iter().filter(|addr| !is_on(addr, host)).count();
    let proxies = report.proxies.iter().filter(|it| !is_on(&it.admin_addr, host));
    let proxies = proxies.filter(|proxy| proxy.error.is_none()).count();
    let effect = match () {
        () if proxies == 0 => ": NO CLIENT WOULD BE SERVED",
        () if leaders == 0
            || (leaders + proxies) * 2 <= dashboards.len() + report.proxies.len() =>
        {
            ": NO PRIMARY WOULD BE REPLACED"
        }
        () => "",
    };
    format!(
        "- {leaders} of {} dashboards and {proxies} of {} proxies would remain{effect}",
        dashboards.len(),
        report.proxies.len()
    )
}

/// What a group would lose.
fn copies(report: &ProductReport, group: &GroupReport, host: &str) -> Option<String> {
    let (lost, others): (Vec<_>, Vec<_>) =
        group.servers.iter().enumerate().partition(|(_, server)| is_on(&server.addr, host));
    let role = if lost.first()?.0 == 0 { "its primary" } else { "a replica" };
    let has_keys = |(place, server): &&(usize, &ServerReport)| match place {
        0 => server.error.is_none(),
        _ => report.is_synchronized(server),
    };
    let kept = Vec::from_iter(others.iter().filter(has_keys).map(|(_, it)| it.addr.as_str()));
    let rest = match kept.is_empty() {
        true => "NO OTHER MACHINE IS KNOWN TO HAVE ITS KEYS".to_owned(),
        false => format!("its keys remain on {}", kept.join(", ")),
    };
    Some(format!("- group {} would lose {role}, and {rest}", group.id))
}
