//! Writes the commands for operators and denied requests to the audit log.
//!
//! Bounds: [`ARGS_MAX`] arguments of 256 bytes. Values of keys are never written.

use acl::AclPermissions;
use command::{Args, Command, Plan};

use super::{Outcome, Request, Stage};
use crate::audit::replies::end;
use crate::audit::{AuditEntry, RefusalKind};
use crate::session::SessionActor;
use crate::stats::slow_log::argv::is_secret;
use crate::users::acl_log::shown;

const ARGS_MAX: usize = 32;

/// The commands that change all keys or the code on the servers, but are not marked as commands for
/// administrators.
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

/// Records a command for operators. If the proxy runs the command, `audit/replies.rs` adds its result.
pub(super) struct AuditTrail;

impl Stage for AuditTrail {
    /// Audited commands have no key, so they never use the fast path.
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
    // The name of a subcommand, such as `acl|setuser`, takes two arguments.
    let start = 1 + usize::from(command.name().contains('|'));
    let is_hidden = |index, arg: &[u8]| match command.name() {
        "acl|setuser" => index > start && !is_public_rule(arg),
        // The user and the command are followed by keys and values.
        "acl|dryrun" => index > start + 1,
        _ => command.hides_arguments() && is_secret(args, command, index),
    };
    let text =
        |(index, arg)| if is_hidden(index, arg) { "(redacted)".to_owned() } else { shown(arg) };
    args.iter().enumerate().skip(start).take(ARGS_MAX).map(text).collect()
}

/// Whether an argument of `ACL SETUSER` is a rule without a secret. Anything else may be a mistyped password.
fn is_public_rule(arg: &[u8]) -> bool {
    const FLAGS: &str =
        "on off nopass reset resetpass resetdbs sanitize-payload skip-sanitize-payload";
    // A selector may be one argument, or several.
    arg.split(|byte| *byte == b' ').all(|word| {
        let word = word.strip_prefix(b"(").unwrap_or(word);
        let word = word.strip_suffix(b")").unwrap_or(word);
        word.is_empty()
            || word.starts_with(b"db=")
            || FLAGS.split(' ').any(|flag| word.eq_ignore_ascii_case(flag.as_bytes()))
            || AclPermissions::default().apply(word).is_ok()
    })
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
