//! Takes the results of audited commands from their replies.

use std::pin::Pin;
use std::sync::Arc;

use super::{AuditEntry, AuditLog, RefusalKind};
use crate::users::acl_log::shown;

type DeferredReply = Pin<Box<dyn Future<Output = Vec<u8>>>>;

/// Records a command that the proxy has run. Its reply is `deferred`, or else `written`.
#[cold]
pub(crate) fn with_result(
    log: &Arc<AuditLog>,
    entry: AuditEntry,
    written: &[u8],
    deferred: Option<DeferredReply>,
) -> Option<DeferredReply> {
    let Some(deferred) = deferred else {
        end(log, entry, written);
        return None;
    };
    let mut running = Running { log: Arc::clone(log), entry: Some(entry) };
    Some(Box::pin(async move {
        let reply = deferred.await;
        running.end(&reply);
        reply
    }))
}

/// A command whose reply is awaited. If it is dropped before the reply, its result is unknown, so
/// it is recorded as `sent`.
struct Running {
    log: Arc<AuditLog>,
    entry: Option<AuditEntry>,
}

impl Running {
    fn end(&mut self, reply: &[u8]) {
        if let Some(entry) = self.entry.take() {
            end(&self.log, entry, reply);
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(entry) = self.entry.take() {
            self.log.queue(&AuditEntry { result: "sent", ..entry }, None);
        }
    }
}

/// Records a command with this reply.
pub(crate) fn end(log: &AuditLog, entry: AuditEntry, reply: &[u8]) {
    // The error of ACL SETUSER can quote a password, so its text is cut at the first quote.
    let is_quoting = entry.action == "acl|setuser";
    let text = |error: &[u8]| {
        shown(
            error
                .split(|byte| is_quoting && *byte == b'\'')
                .next()
                .unwrap_or_default()
                .trim_ascii(),
        )
    };
    let error = reply.strip_prefix(b"-").map(text);
    let kind = error.is_some().then_some(RefusalKind::Request);
    log.queue(&entry.ended(error), kind);
}
