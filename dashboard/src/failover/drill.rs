//! What would happen if a primary died. Nothing is changed.

use std::time::Duration;

use tokio::time::timeout;

use super::{Failover, NO_SECOND_OBSERVER, recent_info};
use crate::control::Control;
use crate::error::DashboardError;
use crate::observer::Observer;
use crate::orders::OrderResult;
use crate::product::{Lost, Refusal, choose_replica};
use crate::sentinels;

/// The time from the last check until the new primary serves requests: that for a primary that hangs.
const SWITCH_TIME: Duration = Duration::from_secs(4);

/// The time limit for the current state of a server.
const STATE_TIMEOUT: Duration = Duration::from_millis(500);

impl Failover {
    /// Describes the failover of a group.
    pub(crate) async fn drill(
        &self,
        control: &Control,
        observer: &Observer,
        group: u16,
    ) -> Result<OrderResult, DashboardError> {
        let known = control.read(|product| product.existing_group(group).cloned())?;
        let Some(primary) = known.servers.first().map(|server| server.addr.clone()) else {
            return Err(Refusal::new(format!("group {group} has no server")).into());
        };
        // Without those that have just stopped.
        self.read_dashboards(control).await;
        let answers = self.ask_all(control, std::slice::from_ref(&primary)).await;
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
        // Roles may just have changed. For a server that hangs, its last known state counts.
        for server in &known.servers {
            let _ = timeout(STATE_TIMEOUT, observer.ask_server(control, &server.addr)).await;
        }
        // The primary still answers, so only the state of the replicas counts.
        match choose_replica(&known, &recent_info(control, observer), Lost::NOT_YET) {
            Ok(candidate) => {
                let loss = control.losses.loss(&primary, candidate.offset).unwrap_or_default();
                lines.push(format!(
                    "- {} would be the new primary; writes that would be lost: {loss}",
                    candidate.addr
                ));
                let is_alone =
                    answers.known < 2 && control.read(|product| !product.proxies().is_empty());
                let obstacle = sentinels::responsible(control)
                    .or_else(|| self.obstacle(control, observer, group, &candidate.addr))
                    .or_else(|| is_alone.then(|| NO_SECOND_OBSERVER.to_owned()));
                let after = control.settings.failover.after;
                lines.push(match obstacle {
                    None => format!(
                        "- clients would wait for up to {}; longer if a proxy does not answer either",
                        config::duration_text(after + SWITCH_TIME)
                    ),
                    Some(reason) => format!("- but not by itself: {reason}"),
                });
            }
            Err(reason) => lines.push(format!("- NO REPLICA WOULD TAKE OVER: {reason}")),
        }
        lines.push("nothing was changed".to_owned());
        Ok(OrderResult::Text(lines.join("\n")))
    }
}
