//! `keyway admin group check-server`: whether a server has its place in the product. Pure.
//!
//! The readiness probes of the chart use this command, so that Kubernetes stops no primary while its replica
//! lacks the keys.

use admin_api::product::ProductReport;
use anyhow::{Context as _, Result, bail, ensure};

/// The role of a server that is ready: `primary` or `replica`. The error says why the server is not ready.
pub(super) fn role(
    report: &ProductReport,
    addr: &str,
    run_id: Option<&str>,
) -> Result<&'static str> {
    ensure!(report.outdated_for.is_none(), "the dashboard has no contact with its coordinator");
    let mut servers = report.groups.iter().flat_map(|group| group.servers.iter().enumerate());
    let (place, server) =
        servers.find(|(_, server)| server.addr == addr).context("no group has it")?;
    if let Some(error) = &server.error {
        bail!("it does not answer the dashboard: {error}");
    }
    ensure!(
        !server.role.is_empty() && run_id.is_none_or(|id| id == server.run_id),
        "the dashboard has not seen this process yet"
    );
    ensure!(!server.is_in_maintenance, "it is in maintenance");
    ensure!(!server.has_wrong_role, "it has the wrong role, or has lost data: see `status`");
    ensure!(
        place == 0 || report.is_synchronized(server),
        "it is not synchronized with its primary"
    );
    // Such a primary stays ready, because the chart only delays the stop of a primary that is ready.
    ensure!(
        place == 0 || server.is_in_first_rewrite != Some(true),
        "its keys are not on its disk yet"
    );
    Ok(if place == 0 { "primary" } else { "replica" })
}

#[cfg(test)]
mod tests {
    use admin_api::SlotSet;
    use admin_api::product::{GroupReport, ServerReport};
    use routing::durability::DurabilityMode;

    use super::*;

    fn check(change: impl Fn(&mut ProductReport), expected: [&str; 2]) {
        let server = |addr: &str, role: &str, lag| ServerReport {
            addr: addr.to_owned(),
            role: role.to_owned(),
            run_id: "new".to_owned(),
            lag,
            ..ServerReport::default()
        };
        let servers = vec![server("a:1", "master", None), server("b:1", "slave", Some(0))];
        let groups = vec![GroupReport {
            servers,
            slots: SlotSet::of(crate::start::slots::KEY_SPACE.slots().collect()),
            ..GroupReport::default()
        }];
        let mut report = ProductReport { groups, ..ProductReport::default() };
        change(&mut report);
        for (addr, expected) in ["a:1", "b:1"].into_iter().zip(expected) {
            let found = role(&report, addr, Some("new"))
                .map_or_else(|it| format!("no: {it}"), str::to_owned);
            assert!(found.starts_with(expected), "{addr}: {found}");
        }
    }

    #[test]
    fn only_a_primary_and_its_synchronized_replicas_are_ready() {
        let behind = ["primary", "no: it is not synchronized"];
        check(|_| (), ["primary", "replica"]);
        check(|it| it.groups[0].servers[1].lag = None, behind);
        check(|it| it.durability = DurabilityMode::On, behind);
        check(
            |it| it.groups[0].servers[1].run_id.clear(),
            ["primary", "no: the dashboard has not seen"],
        );
        check(
            |it| it.groups[0].servers[0].has_wrong_role = true,
            ["no: it has the wrong", "replica"],
        );
        check(|it| it.groups[0].servers[1].is_in_maintenance = true, ["primary", "no: it is in"]);
        for (place, expected) in [(0, "replica"), (1, "no: its keys are not on its disk")] {
            check(
                |report| report.groups[0].servers[place].is_in_first_rewrite = Some(true),
                ["primary", expected],
            );
        }
        check(|it| it.groups.clear(), ["no: no group"; 2]);
        check(|it| it.outdated_for = Some(1), ["no: the dashboard has no contact"; 2]);
    }
}
