//! The problems of a primary that answers, but refuses writes or soon will.

use super::{GroupFacts, Problem};
use crate::clients::servers::{WriteRefusal, high_memory_use};
use admin_api::problems::ProblemKind;

const PASSWORD_ADVICE: &str = "Its password must be product_auth";
const MORE_MEMORY: &str = "Raise its maxmemory, delete keys, or add a group and rebalance";

impl GroupFacts<'_> {
    pub(super) fn refusing_primary(&self) -> Option<Problem> {
        let problem = |text: &str| {
            Problem::new(
                ProblemKind::RefusingPrimary,
                format!("the primary {} {text}", self.addr()),
            )
        };
        let error = match self.write_refusal.as_ref()? {
            WriteRefusal::Error(error) => error,
            WriteRefusal::Paused => {
                return Some(problem(
                    "lets all writes wait. If it is paused, send CLIENT UNPAUSE to it",
                ));
            }
            WriteRefusal::Unknown(_) => return None,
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

    /// It answers INFO with an error. No promotion ends that, because it is alive.
    pub(super) fn blocked_primary(&self) -> Option<Problem> {
        let cause = self.cause(self.addr());
        let advice = [
            (
                "BUSY",
                "Send SCRIPT KILL or FUNCTION KILL to it. If the script has written, only SHUTDOWN NOSAVE ends it",
            ),
            ("max number of clients", "Close some of its clients, or raise its maxclients"),
            ("WRONGPASS", PASSWORD_ADVICE),
            ("NOAUTH", PASSWORD_ADVICE),
            ("DENIED", "Give it a password, or turn its protected-mode off"),
        ];
        let (_, advice) = advice.iter().find(|(error, _)| cause.contains(error))?;
        Some(Problem::new(
            ProblemKind::RefusingPrimary,
            format!("the primary {} refuses requests ({cause:.200}). {advice}", self.addr()),
        ))
    }

    /// Clients get errors, although no rule knows why.
    pub(super) fn refused_clients(&self) -> Option<Problem> {
        let (proxy, cause) = self.proxy_refusal?;
        let text = format!(
            "requests of the proxy {proxy} to the primary {} fail ({cause:.200}). The logs of both may have the reason",
            self.addr()
        );
        Some(Problem::new(ProblemKind::RefusedRequests, text))
    }

    pub(super) fn unchecked_primary(&self) -> Option<Problem> {
        let WriteRefusal::Unknown(error) = self.write_refusal.as_ref()? else { return None };
        let text = format!(
            "it is unknown whether the primary {} accepts writes: permit SETRANGE to the dashboard ({error})",
            self.addr()
        );
        Some(Problem::new(ProblemKind::UncheckedPrimary, text).warning())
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
        (!evicts).then(|| Problem::new(ProblemKind::NearlyFullPrimary, text).warning())
    }
}
