//! The problems of a primary that answers, but refuses writes or soon will.

use super::{GroupFacts, Problem};
use crate::clients::servers::{WriteRefusal, high_memory_use};
use admin_api::problems::ProblemKind;
use net::migrate::ServerMemory;

/// A primary that is full within this time has a warning.
const FILLING_MINUTES: u64 = 6 * 60;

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

    /// The problem of a primary that answers INFO with an error. No promotion solves it, because the primary
    /// is alive.
    pub(super) fn blocked_primary(&self) -> Option<Problem> {
        let cause = self.cause(self.addr());
        let password_advice =
            format!("Its password must be `{}`", config::setting_names().server_password);
        let advice = [
            (
                "BUSY",
                "Send SCRIPT KILL or FUNCTION KILL to it. If the script has written, only \
                 SHUTDOWN NOSAVE ends it",
            ),
            ("max number of clients", "Close some of its clients, or raise its maxclients"),
            ("WRONGPASS", &password_advice),
            ("NOAUTH", &password_advice),
            ("DENIED", "Give it a password, or turn its protected-mode off"),
        ];
        let (_, advice) = advice.iter().find(|(error, _)| cause.contains(error))?;
        Some(Problem::new(
            ProblemKind::RefusingPrimary,
            format!("the primary {} refuses requests ({cause:.200}). {advice}", self.addr()),
        ))
    }

    /// The problem of a primary whose requests from a proxy fail, for a reason that no other check has found.
    pub(super) fn refused_clients(&self) -> Option<Problem> {
        let (proxy, cause) = self.proxy_refusal?;
        let text = format!(
            "requests of the proxy {proxy} to the primary {} fail ({cause:.200}). The logs of \
             both may have the reason",
            self.addr()
        );
        Some(Problem::new(ProblemKind::RefusedRequests, text))
    }

    pub(super) fn unchecked_primary(&self) -> Option<Problem> {
        let WriteRefusal::Unknown(error) = self.write_refusal.as_ref()? else { return None };
        let text = format!(
            "it is unknown whether the primary {} accepts writes: permit SETRANGE to the \
             dashboard ({error})",
            self.addr()
        );
        Some(Problem::new(ProblemKind::UncheckedPrimary, text).warning())
    }

    /// The problem of a primary whose memory is nearly full, unless it is a cache that has keys to
    /// evict.
    pub(super) fn nearly_full_primary(&self) -> Option<Problem> {
        let info = self.last.get(self.addr())?.observed.answer.as_ref().ok()?;
        let policy = info.get("maxmemory_policy")?;
        let has_deadlines = || {
            info.values().any(|value| value.starts_with("keys=") && !value.contains(",expires=0,"))
        };
        if policy.starts_with("allkeys") || (policy.starts_with("volatile") && has_deadlines()) {
            return None;
        }
        let (kind, text) = match high_memory_use(info) {
            Some(percent) => (
                ProblemKind::NearlyFullPrimary,
                format!("uses {percent}% of its maxmemory, and refuses writes at 100%"),
            ),
            None => (
                ProblemKind::FillingPrimary,
                filling(self.state(self.addr())?.profile.memory, self.growth?)?,
            ),
        };
        Some(
            Problem::new(kind, format!("the primary {} {text}. {MORE_MEMORY}", self.addr()))
                .warning(),
        )
    }
}

/// The text for a primary whose memory will soon be full. The time has coarse steps, because each new text is
/// announced.
fn filling(
    ServerMemory { used, limit, .. }: ServerMemory,
    bytes_per_second: u64,
) -> Option<String> {
    let time = match limit.checked_sub(used)?.checked_div(bytes_per_second)? / 60 {
        0..15 => "15 minutes".to_owned(),
        15..60 => "an hour".to_owned(),
        minutes @ ..FILLING_MINUTES => format!("{} hours", minutes / 60 + 1),
        _ => return None,
    };
    Some(format!("will be full within {time} if it keeps growing, and then refuses writes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_memory_that_is_full_within_six_hours_has_a_text() {
        for (limit, growth, expected) in [
            (0, 1, None),
            (1000, 0, None),
            (900, 1, Some("within 15 minutes")),
            (3600, 1, Some("within an hour")),
            (21_600, 1, Some("within 6 hours")),
            (21_601, 1, None),
        ] {
            let text = filling(ServerMemory { used: 1, limit, evicts: false }, growth);
            assert_eq!(text.is_some(), expected.is_some(), "{limit}");
            assert!(text.unwrap_or_default().contains(expected.unwrap_or_default()), "{limit}");
        }
    }
}
