//! The problems of a primary that has restarted, and does not serve.
//!
//! INVARIANT W-3: a problem only offers a command as its remedy if the command loses no write that is known
//! to be acknowledged. Otherwise the problem's text says what is unknown, how to look, and what each choice
//! loses.

use admin_api::problems::ProblemKind;

use super::{GroupFacts, Problem, synchronization};
use crate::product::is_clearly_more;

impl GroupFacts<'_> {
    pub(super) fn parked_primary(&self) -> Problem {
        let addr = self.addr();
        if !self.compared.lineage.run_id.is_empty() {
            let text = format!(
                "the primary {addr} is still parked, and refuses writes{}",
                self.failure(addr)
            );
            return Problem::new(ProblemKind::WrongRole, text).with_remedy(self.promotion(addr));
        }
        let text = format!(
            "the primary {addr} has started parked, and refuses writes. No dashboard has seen it \
             serve, so it is unknown whether another server of the group has later writes: compare \
             their keys. Its promotion hides these writes"
        );
        Problem::new(ProblemKind::WrongRole, text).with_choices([self.promotion(addr)])
    }

    pub(super) fn waiting_primary(&self) -> Problem {
        let wait = match (&self.compared.awaited_member, &self.compared.awaited_copy) {
            (Some(member), _) => {
                format!("until the in-sync replica {member} has started and loaded its data")
            }
            (None, Some(copy)) => format!(
                "until {copy} has started and loaded its data, because the file of the primary may \
                 be from before its last full synchronization. If {copy} is lost, remove it"
            ),
            (None, None) => "some seconds for a replica that may have more data".to_owned(),
        };
        let text = format!("the primary {} has restarted: the dashboard waits {wait}", self.addr());
        Problem::new(ProblemKind::RestartedPrimary, text)
    }

    /// The problem of a primary that lacks data of the server `best`, or may lack some. `why` is appended to
    /// the finding, and says why the primary is not replaced.
    pub(super) fn lost_primary(&self, best: &str, why: &str) -> Problem {
        let addr = self.addr();
        let problem = |text| Problem::new(ProblemKind::LostPrimary, text);
        if self.compared.lossless.contains(best) {
            return problem(self.what_primary_lacks(best) + why).with_remedy(self.promotion(best));
        }

        let is_known = self.compared.current.contains(best)
            || self.compared.has_outdated_file
            || self.keys(addr) == 0;
        let finding =
            if is_known { self.what_primary_lacks(best) } else { self.unknown_order(best) };
        let text = format!(
            "{finding}{why}. A promotion of {best} hides the writes that only other servers \
             have. Its synchronization deletes those that only {best} has"
        );
        let mut choices = [self.promotion(best), synchronization(best)];
        if !is_known && !is_clearly_more(self.keys(best), self.keys(addr)) {
            choices.reverse();
        }
        problem(text).with_choices(choices)
    }

    fn what_primary_lacks(&self, best: &str) -> String {
        let addr = self.addr();
        if self.compared.has_candidate_restarted {
            return format!(
                "all servers have restarted, and {best} has later writes than the primary {addr}"
            );
        }
        if self.compared.has_outdated_file {
            return format!(
                "the primary {addr} has restarted, and was last seen writing its first file after \
                 a full synchronization. So it ({} keys) probably has older data than {best} \
                 ({} keys). To be sure, compare some keys that have changed lately",
                self.keys(addr),
                self.keys(best)
            );
        }
        // A file loses its end in a power failure. If that end had deletions, the primary has more
        // keys than the better server, so this text does not give the numbers.
        if self.has_file(addr) && self.keys(addr) >= self.keys(best) {
            let writes = if self.compared.complete.contains(best) {
                "all acknowledged writes"
            } else {
                "kept running"
            };
            return format!(
                "the primary {addr} has restarted from its append-only file, which may lack the \
                 latest writes. {best} has {writes}"
            );
        }
        format!(
            "the primary {addr} has returned without all its data: it has {} keys, and {best} \
             has {}",
            self.keys(addr),
            self.keys(best)
        )
    }

    /// INVARIANT W-2: the numbers of keys do not show which of two servers has the later writes.
    fn unknown_order(&self, best: &str) -> String {
        let addr = self.addr();
        let look = if self.compared.lineage.server(best).has_uneven_files {
            "The same writes add different bytes to their files, as PUBLISH in a transaction does. \
             Compare the ends of their append-only files"
        } else if self.has_file(addr) && self.has_file(best) {
            "Compare the ends of their append-only files"
        } else {
            "Compare some keys that have changed lately"
        };
        format!(
            "the primary {addr} has restarted, and it is unknown whether it ({} keys) or {best} \
             ({} keys) has the latest writes. {look}",
            self.keys(addr),
            self.keys(best)
        )
    }

    fn has_file(&self, addr: &str) -> bool {
        self.state(addr).is_some_and(|state| state.aof_bytes.is_some())
    }
}
