//! `--wait`: polls the product until migrations have ended. It can be interrupted.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::problems::ProblemKind;
use admin_api::product::{GroupReport, ProblemReport, ProductReport};
use anyhow::{Result, bail};
use tokio::time::{Instant, sleep};

use super::Client;
use crate::commands::slots::{FAILED_POLLS_MAX, show, warn};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The state of the awaited work, as one report shows it.
pub(super) enum Step<T> {
    /// The work continues. The text is a line about its progress.
    Running(String),
    Ended(T),
}

/// Returns when the group is removed.
pub(super) async fn wait_drained(dashboard: &Client<'_>, id: u16) -> Result<()> {
    let step = |report: &ProductReport| match report.groups.iter().find(|group| group.id == id) {
        None => Ok(Step::Ended(())),
        Some(group) if !group.is_draining => bail!("the drain of group {id} was cancelled"),
        Some(group) => Ok(Step::Running(format!("group {id} has {} slots", group.slots.len()))),
    };
    follow(dashboard, step).await
}

/// Returns when no slot migrates. Fails unless the slots of the plan have their groups then.
pub(super) async fn wait_arrived(dashboard: &Client<'_>, plan: &BTreeMap<u16, u16>) -> Result<()> {
    let step = |report: &ProductReport| {
        let is_wrong = |group: &GroupReport| {
            group
                .slots
                .iter()
                .any(|slot| plan.get(&slot.number()).is_some_and(|id| *id != group.id))
        };
        match report.moving_slots().len() {
            0 if report.groups.iter().any(is_wrong) => {
                bail!("the migration of some slots was cancelled")
            }
            0 => Ok(Step::Ended(())),
            count => Ok(Step::Running(format!("{count} slots are left"))),
        }
    };
    follow(dashboard, step).await
}

/// Polls until the end. The progress and its problems go to standard error.
pub(super) async fn follow<T>(
    dashboard: &Client<'_>,
    step: impl Fn(&ProductReport) -> Result<Step<T>>,
) -> Result<T> {
    follow_patiently(dashboard, Duration::ZERO, step).await
}

/// Like [`follow`], for work during which problems are normal. They are only shown if it takes longer than `patience`.
pub(super) async fn follow_patiently<T>(
    dashboard: &Client<'_>,
    patience: Duration,
    step: impl Fn(&ProductReport) -> Result<Step<T>>,
) -> Result<T> {
    let begun = Instant::now();
    let mut failed_polls = 0;
    let mut last_line = String::new();
    let mut last_problems = Vec::new();
    loop {
        match dashboard.product().await {
            // Without its coordinator, a dashboard shows an earlier state. Such a report says
            // nothing about the progress, so it counts as a failed poll.
            Ok(report) if report.outdated_for.is_some() && failed_polls < FAILED_POLLS_MAX => {
                failed_polls += 1;
            }
            Ok(report) if report.outdated_for.is_some() => {
                bail!("the dashboard has lost its coordinator, its work may continue later");
            }
            Ok(report) => {
                failed_polls = 0;
                match step(&report)? {
                    Step::Ended(result) => return Ok(result),
                    Step::Running(line) if line != last_line => {
                        show(&format!("{line}\n"));
                        last_line = line;
                    }
                    Step::Running(_) => {}
                }
                let is_relevant = |one: &ProblemReport| {
                    begun.elapsed() >= patience
                        && (!one.is_warning || one.kind == ProblemKind::PausedMigrations)
                };
                let problems = report.details.into_iter().filter(is_relevant);
                let problems: Vec<String> = problems.map(|one| one.text).collect();
                problems
                    .iter()
                    .filter(|text| !last_problems.contains(*text))
                    .for_each(|text| warn(text));
                last_problems = problems;
            }
            Err(error) if failed_polls >= FAILED_POLLS_MAX => {
                bail!("cannot read the progress, the work may still run: {error:#}");
            }
            Err(_) => failed_polls += 1,
        }
        sleep(POLL_INTERVAL).await;
    }
}
