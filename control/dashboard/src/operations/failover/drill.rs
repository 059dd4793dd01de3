//! What would happen if a primary died, or all machines lost power. Nothing is changed.

use std::time::Duration;

use admin_api::problems::ProblemKind;
use tokio::time::timeout;

use super::Failover;
use super::power::PowerLoss;
use crate::control::{Control, codis_proxies, histories};
use crate::error::Result;
use crate::order::OrderResult;
use crate::problem::Problem;
use crate::product::{Candidate, Comparison, PrimaryState, Refusal};

/// The time that a failover needs in addition to its timers, if the port of the primary is closed.
const SWITCH_TIME: Duration = Duration::from_secs(1);
/// The time that a failover needs in addition to its timers, if each question has to time out.
const SILENT_SWITCH_TIME: Duration = Duration::from_secs(4);

/// The time limit for the current state of a server.
const STATE_TIMEOUT: Duration = Duration::from_millis(500);

/// The problems that concern the failovers of all groups.
const SHARED_PROBLEMS: [ProblemKind; 5] = [
    ProblemKind::Store,
    ProblemKind::NoCoordinator,
    ProblemKind::SilentMember,
    ProblemKind::MissingDashboard,
    ProblemKind::ProxyFiles,
];

impl Failover {
    /// Why the primary of a group would not be replaced if it died now, by the last answers.
    pub(crate) fn obstacle_now(&self, compared: &Comparison) -> Option<String> {
        let by_circumstances = self.circumstances(compared.lineage.group, None).obstacle_if_dead();
        match (by_circumstances.or_else(|| compared.obstacle.clone()), &compared.candidate) {
            (Some(obstacle), _) => Some(obstacle.to_string()),
            (None, Err(reason)) => Some(reason.to_string()),
            (None, Ok(_)) => None,
        }
    }

    /// Describes the failover of a group, with its problems.
    pub(crate) async fn drill(
        &self,
        group: u16,
        problems: impl FnOnce() -> Vec<Problem>,
    ) -> Result<OrderResult> {
        let control = &self.control;
        let known = control.read(|product| product.existing_group(group).cloned())?;
        let Some(primary) = known.servers.first().map(|server| server.addr.clone()) else {
            return Err(Refusal::new(format!("group {group} has no server")).into());
        };
        // Dashboards that have just stopped must not count as observers.
        self.read_dashboards().await;
        let answers = self.detector.ask(std::slice::from_ref(&primary), self.observers()).await;
        let needed = answers.known / 2 + 1;
        let mut lines = vec![format!("if the primary {primary} of group {group} died now:")];
        lines.push(format!(
            "- {} of {} dashboards and proxies could report it, {needed} are needed{}",
            answers.responding,
            answers.known,
            if answers.responding < needed { ": IT WOULD NOT BE FOUND" } else { "" }
        ));
        if let Some(silent) = answers.silent.get(&primary) {
            lines.push(format!("- it does not answer {} even now", silent.join(", ")));
        }
        // Roles and settings may just have changed.
        known.servers.iter().for_each(|server| control.servers.forget_settings(&server.addr));
        let _ = timeout(STATE_TIMEOUT, histories::refresh(control, group)).await;
        let compared = control.comparison(group);
        let compared =
            compared.ok_or_else(|| Refusal::new(format!("group {group} has no server")))?;
        let problems = problems();
        match &compared.candidate {
            Ok(candidate) => {
                let loss = loss(control, &compared, candidate);
                lines.push(format!(
                    "- {} would be the new primary; writes that would be lost: {loss}",
                    candidate.addr
                ));
                let obstacle = self.circumstances(group, Some(answers.known)).obstacle_if_dead();
                let has_store = problems.iter().all(|one| one.kind != ProblemKind::Store);
                lines.push(match compared.obstacle.clone().or(obstacle) {
                    None if !has_store => "- but only when the store takes its writes".to_owned(),
                    None => times(control, &compared),
                    Some(reason) => format!("- but not by itself: {reason}"),
                });
            }
            Err(reason) => lines.push(format!("- NO REPLICA WOULD TAKE OVER: {reason}")),
        }
        lines.extend(
            problems
                .into_iter()
                .filter(|one| one.group == Some(group) || SHARED_PROBLEMS.contains(&one.kind))
                .map(|one| format!("- {}", one.text)),
        );

        lines.extend(codis_proxies::failover_delay(control).await);
        lines
            .push(format!("if all machines lost power now, {}", PowerLoss::of(control, &compared)));
        lines.push("nothing was changed".to_owned());
        Ok(OrderResult::Text(lines.join("\n")))
    }
}

/// How long the group would take no writes.
fn times(control: &Control, compared: &Comparison) -> String {
    let failover = control.settings.failover;
    let lineage = &compared.lineage;
    let recents = control.servers.recents();
    let last = recents.of(&lineage.primary, &lineage.run_id);
    let saves_nothing =
        control.is_durable() || last.is_some_and(|state| state.keeps_no_more_than_replicas());
    let timer = if failover.is_early() && saves_nothing { Duration::ZERO } else { failover.after };
    let text = |time: Duration| {
        config::duration_text(Duration::from_secs(
            time.as_millis().div_ceil(1000).try_into().unwrap_or(u64::MAX),
        ))
    };
    let machine = if control.leases.are_possible() {
        format!(
            "{} after the loss of its machine",
            text(failover.after.max(control.leases.time_to_end()) + SILENT_SWITCH_TIME)
        )
    } else {
        "until you act if its machine is lost with a proxy or this dashboard".to_owned()
    };
    format!(
        "- requests would fail or wait for up to {} after a crash, {} after a hang, and {machine}",
        text(timer + SWITCH_TIME),
        text(failover.after + SILENT_SWITCH_TIME)
    )
}

/// What the candidate lacks.
fn loss(control: &Control, compared: &Comparison, candidate: &Candidate) -> String {
    if control.is_durable() {
        return "none that was acknowledged, because it is in sync".to_owned();
    }
    let lineage = &compared.lineage;
    let recents = control.servers.recents();
    // The remembered offsets are those of the accepted process. Another process has writes that
    // they do not show, so the loss is then unknown.
    let is_same = matches!(compared.primary, PrimaryState::Serving | PrimaryState::Silent);
    match recents.of(&lineage.primary, &lineage.run_id) {
        Some(last) if is_same && !lineage.has_refused(&candidate.addr) => {
            last.loss(candidate.offset).to_string()
        }
        _ => "unknown".to_owned(),
    }
}
