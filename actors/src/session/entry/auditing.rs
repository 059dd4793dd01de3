//! Writes the commands for operators and denied requests to the audit log.
//!
//! Bounds: [`ARGS_MAX`] arguments of 256 bytes. Values of keys are never written.

use std::sync::Arc;

use command::{Args, Command, Plan};

use super::{Outcome, Request, Stage};
use crate::audit::{AuditEntry, AuditLog, RefusalKind};
use crate::auth::users::acl_log::shown;
use crate::session::SessionActor;
use crate::session::commands::DeferredReply;
use crate::stats::slow_log::argv::is_secret;

const ARGS_MAX: usize = 32;

/// The commands that change all keys or the code on the servers, but are not marked as those of administrators.
const OTHERS: [&str; 8] = [
    "flushall",
    "flushdb",
    "swapdb",
    "script|flush",
    "function|load",
    "function|delete",
    "function|flush",
    "function|restore",
];

/// Records a command for operators. The result of one that the proxy runs follows in [`with_result`].
pub(super) struct AuditTrail;

impl Stage for AuditTrail {
    /// Such commands have no key.
    #[inline]
    fn may_skip(_: &SessionActor) -> bool {
        true
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        if session.worker.settings.audit.is_some() {
            note(session, request);
        }
        Outcome::Continue
    }
}

#[inline(never)]
fn note(session: &mut SessionActor, request: &Request<'_>) {
    let is_audited =
        |command: &&Command| command.is_for_administrators() || OTHERS.contains(&command.name());
    let (Some(log), Some(command)) =
        (&session.worker.settings.audit, request.planned.command.filter(is_audited))
    else {
        return;
    };
    let entry = AuditEntry {
        details: arguments(command, &request.args).into(),
        ..session.client.record.audited(command.name())
    };
    match &request.planned.plan {
        Plan::Reject(rejection) => {
            let mut reply = Vec::new();
            rejection.encode(&mut reply);
            end(log, entry, &reply);
        }
        _ if request.is_queued => log.queue(&AuditEntry { result: "queued", ..entry }, None),
        Plan::Local(_) => session.stages.audited = Some(Box::new(entry)),
        _ => log.queue(&AuditEntry { result: "sent", ..entry }, None),
    }
}

fn arguments(command: &Command, args: &Args<'_>) -> Vec<String> {
    let start = 1 + usize::from(command.name().contains('|'));
    let is_hidden = |index, arg: &[u8]| match command.name() {
        "acl|setuser" => index > start && matches!(arg.first(), Some(b'>' | b'<' | b'#' | b'!')),
        _ => command.hides_arguments() && is_secret(args, command, index),
    };
    let text =
        |(index, arg)| if is_hidden(index, arg) { "(redacted)".to_owned() } else { shown(arg) };
    args.iter().enumerate().skip(start).take(ARGS_MAX).map(text).collect()
}

/// Records a request that the rules of its user have not allowed, with its keys.
pub(super) fn note_denied(session: &SessionActor, request: &Request<'_>, error: &str) {
    let Some(log) = &session.worker.settings.audit else { return };
    let unknown = || shown(request.args.get(0).unwrap_or_default());
    let name = request.planned.command.map_or_else(unknown, |command| command.name().to_owned());
    let keys: Vec<_> = request
        .commands
        .request_keys(&request.args)
        .into_iter()
        .take(ARGS_MAX)
        .map(shown)
        .collect();
    let entry = AuditEntry { details: keys.into(), ..session.client.record.audited(&name) };
    log.queue(&entry.ended(Some(error.to_owned())), Some(RefusalKind::Request));
}

/// Records a command that the proxy has run. Its reply is `deferred`, or else `written`.
#[cold]
pub(super) fn with_result(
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

/// A command that is also recorded if it is cancelled.
struct Running {
    log: Arc<AuditLog>,
    entry: Option<AuditEntry>,
}

impl Running {
    fn end(&mut self, reply: &[u8]) {
        self.entry.take().into_iter().for_each(|entry| end(&self.log, entry, reply));
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(entry) = self.entry.take() {
            self.log.queue(&AuditEntry { result: "sent", ..entry }, None);
        }
    }
}

fn end(log: &AuditLog, entry: AuditEntry, reply: &[u8]) {
    // The error of ACL SETUSER can quote a password.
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
