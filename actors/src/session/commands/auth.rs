//! AUTH, and the authentication that it shares with HELLO.

use config::Secret;
use net::Credentials;
use slog::info;

use super::Call;
use crate::audit::{AuditEntry, RefusalKind};
use crate::auth::login::LoginStatus;
use crate::auth::verdict::Verdict;
use crate::message::client_error::{CloseReason, text};
use crate::session::authentication;
use crate::session::dialect_rules::FailedAuth;
use crate::session::reply_writer::ReplyWriter;
use crate::users::acl_log::{AclEvent, shown};

pub(super) fn auth(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let rules = call.rules();
    let has_password = call.worker.requires_login();
    if !has_password && rules.accepts_auth_without_password {
        return reply.ok();
    }
    let args = call.args;
    let authenticated = match (args.get(1), args.get(2)) {
        (_, Some(_)) if args.len() > 3 && rules.has_users => Err(text::SYNTAX),
        (_, Some(_)) if !rules.has_users => Err(text::AUTH_ARITY),
        (Some(_), None) if !has_password => Err(text::NO_PASSWORD_SET),
        (Some(password), None) => authenticate(call, None, password),
        (Some(user), Some(password)) => authenticate(call, Some(user), password),
        (None, _) => Ok(false),
    };
    match authenticated {
        Ok(true) => return reply.ok(),
        Ok(false) => {
            if rules.failed_auth != FailedAuth::ChangesNothing {
                call.client.set_authenticated(false, call.worker.clock.now_ms());
            }
            refuse_password(call);
        }
        Err(text) => reply.error(text),
    }
    if rules.failed_auth == FailedAuth::ClosesConnection {
        call.effects.close = Some(CloseReason::AfterReply);
    }
}

/// Authenticates the client if the password is correct. Without a user name, the password is that
/// of the configured user. A wrong password changes nothing, as in Redis.
///
/// # Errors
/// The servers could not check an ACL user.
pub(super) fn authenticate(
    call: &mut Call<'_>,
    user: Option<&[u8]>,
    password: &[u8],
) -> Result<bool, &'static str> {
    let worker = call.worker;
    let now_ms = call.worker.clock.now_ms();
    let own = Credentials {
        user: worker.settings.session_credentials.user.clone(),
        password: worker.shared.users.password(),
    };
    let user = user.unwrap_or(own.user_or_default().as_bytes());
    match call.client.verdict.take().map(|verdict| *verdict) {
        Some(Verdict::Login(login, LoginStatus::Valid)) => {
            if !call.client.log_in(login, true, worker, &call.links.logins) {
                return Err(text::MAX_USER_CLIENTS);
            }
        }
        Some(Verdict::Login(_, LoginStatus::Unknown)) => return Err(text::ACL_UNCHECKED),
        None if is_own_login(
            &own,
            &worker.settings.config.second_client_password,
            user,
            password,
        ) && worker.settings.default_user().is_none() =>
        {
            *call.client.record.user.borrow_mut() = own.user_or_default().into();
            call.client.set_authenticated(true, now_ms);
        }
        _ => {
            let object = "AUTH".to_owned();
            let user = shown(user);
            if let Some(audit) = &worker.settings.audit {
                let entry = AuditEntry { user: user.clone(), ..call.client.record.audited("auth") };
                audit.queue(
                    &entry.ended(Some(text::WRONG_PASS.to_owned())),
                    Some(RefusalKind::Login),
                );
            }
            let event = AclEvent { reason: "auth", context: "toplevel", object, user };
            let client = call.client.record.line(now_ms, &worker.commands);
            worker.shared.users.log.add(event, client, now_ms);
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether `user` is the name of the proxy's own user, and `password` one of its passwords.
fn is_own_login(own: &Credentials, second: &Secret, user: &[u8], password: &[u8]) -> bool {
    let with_second = || Credentials { user: own.user.clone(), password: second.clone() };
    authentication::is_valid(own, user, password)
        || (!second.is_empty() && authentication::is_valid(&with_second(), user, password))
}

/// Replies to a wrong password after a delay. The next request of the client waits for the reply,
/// so that a pipeline of guesses pays the delay for each of them.
pub(super) fn refuse_password(call: &mut Call<'_>) {
    let worker = call.worker;
    let record = &call.client.record;
    let now_ms = worker.clock.now_ms();
    worker.counters.wrong_passwords_total.add(1);
    let delay = worker.failed_logins.add(now_ms);
    if let Some(count) = worker.failed_logins.take_unlogged(now_ms) {
        info!(worker.log, "wrong password from a client"; "session" => record.id,
            "peer" => %record.peer, "worker" => worker.index, "since_last_line" => count);
    }
    let format = call.format;
    call.effects.is_barrier = true;
    call.effects.deferred = Some(Box::pin(async move {
        tokio::time::sleep(delay).await;
        let mut encoded = Vec::new();
        ReplyWriter::new(&mut encoded, format).error(text::WRONG_PASS);
        encoded
    }));
}
