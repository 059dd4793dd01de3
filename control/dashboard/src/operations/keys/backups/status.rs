//! The results that the commands for backups report, and the problems that follow from them.

use admin_api::backups::{BackupFailure, BackupNote};
use admin_api::problems::ProblemKind;

use super::Backups;
use crate::clients::store::Document;
use crate::error::Result;
use crate::events::now;
use crate::order::OrderResult;
use crate::problem::Problem;

/// Without scheduled backups, there may be no later backup that ends the problem of a failure. So the problem
/// ends after this many seconds.
const UNSCHEDULED_FAILURE_SECONDS: u64 = 26 * 3600;

impl Backups {
    /// Stores the result of a command.
    pub(in crate::operations::keys) async fn note(&self, note: &BackupNote) -> Result<OrderResult> {
        self.status.borrow_mut().add(note, now());
        let status = self.status.borrow().clone();
        self.control.store_document(Document::BackupStatus, &status).await?;
        Ok(OrderResult::Done)
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        let is_scheduled = self.control.settings.expects_backups;
        let is_current = |failure: &&BackupFailure| {
            is_scheduled || now().saturating_sub(failure.time) < UNSCHEDULED_FAILURE_SECONDS
        };
        let status = self.status.borrow();
        let mut problems = Vec::new();
        if let Some(failure) = status.failure.as_ref().filter(is_current) {
            let text = format!("the last backup of the keys has failed: {}", failure.reason);
            problems.push(Problem::new(ProblemKind::FailedBackup, text));
        }
        if let Some(failure) = status.restore_failure.as_ref().filter(is_current) {
            let text = format!("the last trial restore of a backup has failed: {}", failure.reason);
            problems.push(Problem::new(ProblemKind::FailedRestore, text));
        }
        if is_scheduled && self.last_backup.get().is_none() {
            let text = "backups of the keys are scheduled, but none has succeeded: start their \
                        job now, and read its output";
            problems.push(Problem::new(ProblemKind::NoBackup, text).warning());
        }
        problems
    }
}
