//! Refuses the commands of a transaction after its MULTI was refused.
//!
//! The proxies that the setting `compat` imitates refuse MULTI. Client libraries send MULTI, the
//! commands and EXEC in one write. If the proxy refused only MULTI, it would execute the commands, the
//! library would report an error, and a retry would execute them again. So the proxy refuses all
//! requests up to EXEC or DISCARD, with the replies of a Redis whose transaction has failed: EXEC gets
//! EXECABORT, DISCARD gets OK.
//!
//! A client that waits for the reply to MULTI may send neither EXEC nor DISCARD, and return the connection to
//! a pool. [`ABANDONED_AFTER_MS`] after MULTI, the proxy refuses the next request and closes the connection,
//! and the pool opens a new one. The proxy does not execute that request, because a slow network can delay
//! the rest of a transaction just as long. Requests that were sent without waiting for replies extend that
//! time.

use command::{Command, LocalCommand, Plan, Planned, Rejection};

/// A client that has not sent EXEC within this time has probably abandoned its transaction.
const ABANDONED_AFTER_MS: u64 = 1000;

/// The reply to a request that follows a refused MULTI.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransactionReply {
    /// To EXEC: EXECABORT.
    Aborted,
    /// To DISCARD: OK.
    Discarded,
    /// To other requests: an error.
    NotExecuted {
        /// Whether the connection is closed after the reply.
        closes: bool,
    },
}

/// Whether the client is in a transaction whose MULTI was refused.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RefusedTransaction {
    /// When MULTI arrived, or the last request that did not wait for the reply to an earlier one;
    /// `None` outside of a transaction.
    active_ms: Option<u64>,
}

impl RefusedTransaction {
    #[inline]
    pub(super) fn is_open(&self) -> bool {
        self.active_ms.is_some()
    }

    /// Begins to refuse a transaction if the refused request is a valid MULTI.
    pub(super) fn note_refused(&mut self, planned: &Planned<'_>, now_ms: u64) {
        let is_multi = planned.command.is_some_and(|command| command.name() == "multi");
        if is_multi && !matches!(planned.plan, Plan::Reject(Rejection::WrongArity { .. })) {
            self.active_ms = Some(now_ms);
        }
    }

    /// Returns the reply to a request within the transaction; `None` if it is served as usual.
    /// `is_pipelined`: the client has not received the replies to all earlier requests.
    #[cold]
    pub(super) fn intercept(
        &mut self,
        planned: &Planned<'_>,
        is_pipelined: bool,
        now_ms: u64,
    ) -> Option<TransactionReply> {
        if is_pipelined {
            self.active_ms = Some(now_ms);
        }
        let active_ms = self.active_ms?;
        match (planned.command.map(Command::name), &planned.plan) {
            (Some("exec"), _) => {
                self.active_ms = None;
                Some(TransactionReply::Aborted)
            }
            (Some("discard"), _) => {
                self.active_ms = None;
                Some(TransactionReply::Discarded)
            }
            (_, Plan::Local(LocalCommand::Quit | LocalCommand::Reset)) => {
                self.active_ms = None;
                None
            }
            // Requests that change no data are served: those that are refused anyway, and the commands with
            // which pools check their connections.
            (_, Plan::Reject(_) | Plan::Local(LocalCommand::Ping | LocalCommand::Echo)) => None,
            _ => {
                let closes = now_ms.saturating_sub(active_ms) > ABANDONED_AFTER_MS;
                Some(TransactionReply::NotExecuted { closes })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use command::{Args, CommandTable};
    use resp::request::{RequestFramer, RequestLimits};

    use super::*;

    /// Refuses MULTI at 0 ms. Returns the reply to the last of these requests, which follow at these
    /// times.
    fn reply_after_multi(is_pipelined: bool, requests: &[(&str, u64)]) -> Option<TransactionReply> {
        let table = CommandTable::load().unwrap();
        let mut transaction = RefusedTransaction::default();
        let mut plan = |line: &str, now_ms| {
            let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
            let (mut frame, mut spans) = (Vec::new(), Vec::new());
            resp::encode::request(&mut frame, &words);
            RequestFramer::new(RequestLimits::default()).next(&frame, &mut spans).unwrap();
            let planned = table.plan(&Args::new(&frame, &spans));
            if transaction.is_open() {
                return transaction.intercept(&planned, is_pipelined, now_ms);
            }
            transaction.note_refused(&planned, now_ms);
            None
        };
        plan("MULTI", 0);
        requests.iter().map(|(request, now_ms)| plan(request, *now_ms)).last().flatten()
    }

    #[test]
    fn requests_after_a_refused_multi_are_not_executed() {
        let reply = |request, now_ms| reply_after_multi(false, &[(request, now_ms)]);
        let not_executed = |closes| Some(TransactionReply::NotExecuted { closes });
        assert_eq!(reply("SET a 1", 1000), not_executed(false));
        assert_eq!(reply("SET a 1", 1001), not_executed(true));
        assert_eq!(reply("EXEC", 2000), Some(TransactionReply::Aborted));
        assert_eq!(reply("DISCARD", 2000), Some(TransactionReply::Discarded));
        for served in ["PING", "QUIT", "RESET", "GET", "NONSENSE"] {
            assert_eq!(reply(served, 0), None, "{served}");
        }
    }

    #[test]
    fn a_busy_connection_with_an_abandoned_transaction_is_closed() {
        let requests = [("SET a 1", 500), ("PING", 900), ("SET a 1", 1400)];
        let closes = Some(TransactionReply::NotExecuted { closes: true });
        assert_eq!(reply_after_multi(false, &requests), closes);
        // The client has not seen the error of MULTI yet.
        let continues = Some(TransactionReply::NotExecuted { closes: false });
        assert_eq!(reply_after_multi(true, &requests), continues);
    }
}
