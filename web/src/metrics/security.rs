//! The metrics of certificates and of the audit log, which proxies and dashboards have.

use actors::audit::AuditLog;
use net::watched::{FileStatus, WatchedFiles};

use super::exposition::Exposition;
use super::table::{Kind, Metric, metrics};

metrics! {
    ALL;
    EXPIRY: Gauge, "keyway_certificate_expiry_timestamp_seconds", ["setting"],
        "When the certificate in use expires, in Unix time. For a file with authorities: the last \
         one.";
    FILE_PROBLEM: Gauge, "keyway_file_problem", ["setting"],
        "1 if a file with certificates or users is invalid, so that its previous content is used, \
         or if its certificate has expired.";
    AUDIT_LOST: Counter, "keyway_audit_lines_lost_total", [],
        "Lines that could not be written to the audit log.";
}

/// The current state of the watched files and of the audit log.
#[derive(Default)]
pub(crate) struct SecurityView {
    pub(crate) files: Vec<FileStatus>,
    pub(crate) audit_lost: u64,
}

impl SecurityView {
    pub(crate) fn now(files: &WatchedFiles, audit: Option<&AuditLog>) -> Self {
        Self { files: files.statuses(), audit_lost: audit.map_or(0, AuditLog::lost) }
    }

    pub(super) fn write(&self, text: &mut Exposition) {
        let mut expiries = text.family(&EXPIRY);
        for file in &self.files {
            if let Some(time) = file.expires {
                expiries.sample(&[&file.setting], time);
            }
        }
        let mut problems = text.family(&FILE_PROBLEM);
        for file in &self.files {
            problems.sample(&[&file.setting], u8::from(file.problem.is_some()));
        }
        text.single(&AUDIT_LOST, self.audit_lost);
    }
}
