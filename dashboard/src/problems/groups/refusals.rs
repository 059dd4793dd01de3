//! The problems of a primary that answers, but refuses writes or soon will.

use super::{GroupFacts, Problem};
use crate::servers::{WriteRefusal, high_memory_use};

const MORE_MEMORY: &str = "Raise its maxmemory, delete keys, or add a group and rebalance";

impl GroupFacts<'_> {
    pub(super) fn refusing_primary(&self) -> Option<Problem> {
        let problem = |text: &str| {
            Problem::new("refusing_primary", format!("the primary {} {text}", self.addr()))
        };
        let WriteRefusal::Error(error) = self.write_refusal.as_ref()? else {
            return Some(problem(
                "lets all writes wait. If it is paused, send CLIENT UNPAUSE to it",
            ));
        };
        let refuses = |advice: &str| problem(&format!("refuses writes ({error}). {advice}"));
        Some(match error.split(' ').next()? {
            "MISCONF" => Problem {
                remedy: self
                    .compared
                    .candidate
                    .as_ref()
                    .ok()
                    .map(|best| self.promotion(&best.addr)),
                ..refuses("It cannot write to its disk: its log has the reason")
            },
            "OOM" => refuses(MORE_MEMORY),
            "NOREPLICAS" => refuses("Connect more replicas, or lower its min-replicas-to-write"),
            "LOADING" => refuses("Wait until it has loaded its data"),
            _ => refuses("Its log may have the reason"),
        })
    }

    /// Not for a cache that has keys to evict.
    pub(super) fn nearly_full_primary(&self) -> Option<Problem> {
        let info = self.last.get(self.addr())?.observed.answer.as_ref().ok()?;
        let (percent, policy) = (high_memory_use(info)?, info.get("maxmemory_policy")?);
        let has_deadlines =
            || info.values().any(|it| it.starts_with("keys=") && !it.contains(",expires=0,"));
        let evicts =
            policy.starts_with("allkeys") || (policy.starts_with("volatile") && has_deadlines());
        let text = format!(
            "the primary {} uses {percent}% of its maxmemory, and refuses writes at 100%. {MORE_MEMORY}",
            self.addr()
        );
        (!evicts).then(|| Problem::new("nearly_full_primary", text).warning())
    }
}
