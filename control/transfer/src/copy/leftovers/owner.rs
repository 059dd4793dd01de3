//! Decides whether leftovers may be deleted after the server of their slots has become another process (INVARIANT M-7).
//!
//! | leftovers                        | are deleted if the new process                                         |
//! |----------------------------------|------------------------------------------------------------------------|
//! | on the source, after a switch    | has a history that contains the switch, or has an equal copy of each   |
//! | an unfinished copy on the target | has most keys of a sample: no client has used the unfinished copy      |

use std::collections::BTreeMap;

use net::client::info_field;
use serde::{Deserialize, Serialize};

use super::Leftovers;
use crate::copy::proof::lacked_by;
use crate::error::{TransferError, key_text};
use crate::key_transfer::KeyTransfer;
use crate::server::scan::Scan;
use crate::server::{ServerConn, ServerError};
use crate::shared::compare::first_without_copy;

/// How many keys of each database a sample has.
const SAMPLE_KEYS: usize = 100;

/// The `run_id` of servers when a copy began, by their address.
pub type RunIds = BTreeMap<String, String>;

/// The place of a switch in the history of its target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchMark {
    run_id: String,
    /// The replication id and the offset of the target at the switch. `None` before the switch.
    position: Option<(String, u64)>,
}

impl SwitchMark {
    /// The mark before the switch, for the process with this INFO.
    pub(in crate::copy) fn of_process(info: &str) -> Self {
        Self { run_id: info_field(info, "run_id").unwrap_or_default().to_owned(), position: None }
    }

    /// Notes that the process has the whole copy at this INFO. Without a backlog, its offset does not count writes.
    pub(in crate::copy) fn complete(&mut self, info: &str) {
        let has_backlog = info_field(info, "repl_backlog_active") == Some("1");
        let id = if has_backlog { info_field(info, "master_replid") } else { None };
        self.position = id.map(str::to_owned).zip(offset(info, "master_repl_offset"));
    }

    /// Whether both switches have had the same process as their target.
    #[must_use]
    pub fn has_process_of(&self, other: &Self) -> bool {
        self.run_id == other.run_id
    }

    /// Whether the server with this INFO has all writes up to the switch.
    fn is_in_history(&self, info: &str) -> bool {
        // A promoted replica reports the history of its old primary as `master_replid2`, and the
        // first offset after its part of that history as `second_repl_offset`.
        let follows = |(id, switch): &(String, u64)| {
            info_field(info, "master_replid2") == Some(id)
                && offset(info, "second_repl_offset") > Some(*switch)
        };
        info_field(info, "run_id").unwrap_or_default() == self.run_id
            || self.position.as_ref().is_some_and(follows)
    }
}

fn offset(info: &str, name: &str) -> Option<u64> {
    info_field(info, name)?.parse().ok()
}

impl KeyTransfer {
    /// The current processes of both servers, for [`Leftovers::reason_to_keep`].
    ///
    /// # Errors
    /// A server does not answer.
    pub async fn run_ids(&self) -> Result<RunIds, TransferError> {
        let mut ids = RunIds::new();
        for mut conn in <[ServerConn; 2]>::from(self.connect_both().await?) {
            ids.insert(
                conn.addr().to_string(),
                SwitchMark::of_process(&conn.info("server").await?).run_id,
            );
        }
        Ok(ids)
    }
}

impl Leftovers {
    /// Returns why the leftovers must not be deleted, or `None` if they may be. Without a `switch`, they are
    /// an unfinished copy, or an earlier version has left them.
    ///
    /// # Errors
    /// A server does not answer or refuses a request.
    pub async fn reason_to_keep(
        &mut self,
        before: &RunIds,
        switch: Option<&SwitchMark>,
    ) -> Result<Option<String>, TransferError> {
        let info = self.owner.info("default").await?;
        let owner = self.owner.addr().clone();
        let is_other = |id: &String| *id != SwitchMark::of_process(&info).run_id;
        let reason = match switch {
            Some(switch) if !switch.is_in_history(&info) => {
                self.first_difference().await?.map(|key| {
                    format!(
                        "was restarted or promoted, may lack writes from before the switch, and \
                         has no equal copy of {key}"
                    )
                })
            }
            None if before.get(owner.as_str()).is_some_and(is_other)
                && self.lacks_most().await? =>
            {
                Some("has restarted and lacks most of these keys".to_owned())
            }
            _ => None,
        };
        Ok(reason.map(|reason| format!("{owner} {reason}, so they may be the last copy")))
    }

    async fn first_difference(&mut self) -> Result<Option<String>, ServerError> {
        for database in self.conn.databases().await? {
            self.conn.select(database).await?;
            let mut scan = Scan::new(&self.transfer.context.placement);
            while !scan.is_over() {
                let keys = scan.next_of(&mut self.conn, &self.transfer.request.slots).await?;
                self.owner.select(database).await?;
                if let Some(key) =
                    first_without_copy(&mut self.conn, &mut self.owner, &keys).await?
                {
                    return Ok(Some(format!("the key `{}` of database {database}", key_text(key))));
                }
            }
        }
        Ok(None)
    }

    async fn lacks_most(&mut self) -> Result<bool, ServerError> {
        let mut sampled = 0;
        let mut lacked = 0;
        for database in self.conn.databases().await? {
            self.conn.select(database).await?;
            let mut scan = Scan::new(&self.transfer.context.placement);
            let mut keys = Vec::new();
            while !scan.is_over() && keys.len() < SAMPLE_KEYS {
                keys.extend(scan.next_of(&mut self.conn, &self.transfer.request.slots).await?);
            }
            sampled += keys.len();
            lacked += lacked_by(&mut self.owner, database, keys).await?.len();
        }
        Ok(2 * lacked > sampled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_contains_the_switch_if_it_branches_off_later() {
        let target = "run_id:1\nmaster_replid:a\nmaster_repl_offset:50\nrepl_backlog_active:1";
        let promoted = "run_id:2\nmaster_replid:b\nmaster_replid2:a\nsecond_repl_offset:51";
        let mut switch = SwitchMark::of_process(target);
        switch.complete(&target.replace("active:1", "active:0"));
        assert!(switch.is_in_history(target) && !switch.is_in_history(promoted));
        switch.complete(target);
        assert!(switch.is_in_history(promoted));
        for (old, new) in [(":51", ":50"), (":51", ":-1"), ("2:a", "2:c")] {
            assert!(!switch.is_in_history(&promoted.replace(old, new)), "{new}");
        }
    }
}
