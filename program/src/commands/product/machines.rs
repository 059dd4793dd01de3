//! `maintenance` and `drill`, for one server or group, and for all servers of a host.

use admin_api::machines::{Machine, Observers};
use admin_api::product::GroupReport;
use anyhow::{Result, bail, ensure};
use dashboard::Order;
use routing::machine_of;

use super::Client;
use crate::cli::values::{GroupOrHost, Place};
use crate::commands::slots::warn;

/// Whether an address is on this host. `machine_of` takes an address, so the host gets an arbitrary
/// port.
pub(super) fn is_on(addr: &str, host: &str) -> bool {
    machine_of(addr) == machine_of(&format!("{host}:1"))
}

/// The servers of a host, its primaries first. It is an error if there are none.
fn servers_on<'r>(machine: &Machine<'r>, host: &str) -> Result<Vec<&'r str>> {
    let servers = machine.servers();
    ensure!(!servers.is_empty(), "no group has a server on {host}: `status` shows their addresses");
    Ok(servers)
}

pub(super) async fn maintain(dashboard: &Client<'_>, place: &Place) -> Result<String> {
    let maintain_server =
        async |addr: &str| dashboard.text_of(&Order::Maintain { addr: addr.to_owned() }).await;
    let host = match place {
        Place::Server(addr) => return maintain_server(addr.as_str()).await,
        Place::Host(host) => host,
        Place::Either(addr) => addr.host(),
    };
    let report = dashboard.next_product().await?;
    let machine = Machine::new(&report, host);
    let servers = servers_on(&machine, host)?;
    if let Place::Either(addr) = place
        && servers.contains(&addr.as_str())
    {
        if servers.len() > 1 {
            warn(&format!(
                "this only prepares {addr}: for all servers of {host}, write `{host}:*`"
            ));
        }
        return maintain_server(addr.as_str()).await;
    }
    if let Some(obstacle) = machine.silent_member_elsewhere() {
        bail!("do not stop {host}: {obstacle}. To go on anyway, name its servers one by one");
    }
    if machine.has_last_proxy() {
        warn(&format!(
            "{host} has the last proxy that answers: while it is stopped, no client is served"
        ));
    }
    // A machine that shuts down stops all servers, so one refusal must not keep the other primaries there.
    let mut lines = Vec::new();
    let mut refusals = Vec::new();
    for addr in servers {
        match maintain_server(addr).await {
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
    let machine = Machine::new(&report, host);
    // Only for its error: a host without servers is refused.
    servers_on(&machine, host)?;
    let mut lines = vec![
        format!("if the machine {host} were lost now:"),
        observers(&machine.other_observers()),
    ];
    let groups = report.groups.iter().filter(|group| machine.has_server_of(group));
    lines.extend(groups.map(|group| copies(&machine, group)));
    lines.push("- not checked: most members of a coordinator must be on other machines".to_owned());
    for group in report.groups.iter().filter(|group| machine.has_primary_of(group)) {
        let text = dashboard.text_of(&Order::Drill { group: group.id }).await?;
        lines.push(format!("\n{}", text.trim_end_matches("\nnothing was changed")));
    }
    Ok(lines.join("\n") + "\nnothing was changed")
}

/// Whether enough dashboards and proxies would remain for a failover.
fn observers(remaining: &Observers) -> String {
    let effect = if remaining.proxies == 0 {
        ": NO CLIENT WOULD BE SERVED"
    } else if remaining.can_fail_over() {
        ""
    } else {
        ": NO PRIMARY WOULD BE REPLACED"
    };
    let Observers { dashboards, dashboards_before, proxies, proxies_before } = remaining;
    format!(
        "- {dashboards} of {dashboards_before} dashboards and {proxies} of {proxies_before} \
         proxies would remain{effect}"
    )
}

/// What a group would lose with a machine.
fn copies(machine: &Machine<'_>, group: &GroupReport) -> String {
    let role = if machine.has_primary_of(group) { "its primary" } else { "a replica" };
    let kept = machine.other_copies(group);
    let rest = if kept.is_empty() {
        "NO OTHER MACHINE IS KNOWN TO HAVE ITS KEYS".to_owned()
    } else {
        format!("its keys remain on {}", kept.join(", "))
    };
    format!("- group {} would lose {role}, and {rest}", group.id)
}
