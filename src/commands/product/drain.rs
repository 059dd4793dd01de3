//! `keyway admin group drain --wait`: polls the product until the group is removed. It can be interrupted.

use std::time::Duration;

use admin_api::product::ProblemReport;
use anyhow::{Result, bail};
use tokio::time::sleep;

use super::Client;
use crate::commands::slots::{FAILED_POLLS_MAX, show, warn};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns when the group is removed. The progress and its problems go to standard error.
pub(super) async fn wait(dashboard: &Client<'_>, id: u16) -> Result<()> {
    let (mut failed, mut last_slots, mut last_problems) = (0, None, Vec::new());
    loop {
        match dashboard.product().await {
            Ok(report) => {
                failed = 0;
                let Some(group) = report.groups.iter().find(|group| group.id == id) else {
                    return Ok(());
                };
                if !group.is_draining {
                    bail!("the drain of group {id} was cancelled");
                }
                let slots = group.slots.len();
                if last_slots.replace(slots) != Some(slots) {
                    show(&format!("group {id} has {slots} slots\n"));
                }
                let is_relevant =
                    |one: &ProblemReport| !one.is_warning || one.kind == "paused_migrations";
                let problems = report.details.into_iter().filter(is_relevant);
                let problems: Vec<String> = problems.map(|one| one.text).collect();
                problems
                    .iter()
                    .filter(|text| !last_problems.contains(*text))
                    .for_each(|text| warn(text));
                last_problems = problems;
            }
            Err(error) if failed >= FAILED_POLLS_MAX => {
                bail!("cannot read the progress, the drain may still run: {error:#}");
            }
            Err(_) => failed += 1,
        }
        sleep(POLL_INTERVAL).await;
    }
}
