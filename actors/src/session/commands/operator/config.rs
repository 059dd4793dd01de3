//! CONFIG GET, SET and RESETSTAT for operators.
//!
//! The parameters are those of the servers. SLOWLOG and LATENCY are commands of the proxy, so their
//! limits are also changed in the proxy, and CONFIG GET returns the values of the proxy. `requirepass`
//! is the password for the clients of the proxy, and is never sent to a server. ACL users cannot read any password.

use std::sync::Arc;

use bytes::Bytes;
use config::Secret;
use resp::value::Value;
use slog::info;

use super::{ask, request};
use crate::auth::secret_parameters::{is_password, is_secret};
use crate::message::client_error::text;
use crate::session::commands::{Call, OnDisconnect};
use crate::session::reply_writer::{ReplyFormat, ReplyWriter};
use crate::worker::Shared;

const PASSWORD_NOT_ALONE: &str = "ERR with a new requirepass, CONFIG SET cannot have other \
    parameters: the password is that of the proxy, not of the servers";
const PASSWORD_REQUIRED: &str = "ERR requirepass cannot be empty, because session_auth is set";
const PASSWORD_NOT_TEXT: &str = "ERR requirepass must be valid UTF-8";
const PASSWORD_FROZEN: &str =
    "ERR requirepass cannot change while a new process replaces the proxy; try again";

pub(super) fn get(call: &mut Call<'_>) {
    let servers = call.servers();
    let format = call.format;
    let request = request(call);
    let shared = Arc::clone(&call.worker.shared);
    let hides_secrets = call.client.is_acl_user();
    call.defer(OnDisconnect::Finish, async move {
        let reply = ask(&servers, &request, format).await;
        with_own_values(&reply, &shared, hides_secrets, format).unwrap_or_else(|| reply.to_vec())
    });
}

/// Replaces the values of parameters that the proxy implements itself. `None` if the reply is an error.
fn with_own_values(
    reply: &Bytes,
    shared: &Shared,
    hides_secrets: bool,
    format: ReplyFormat,
) -> Option<Vec<u8>> {
    let pairs = match Value::decode(reply).ok()??.0 {
        Value::Map(pairs) => pairs,
        Value::Array(items) => {
            let mut items = items.into_iter();
            std::iter::from_fn(|| items.next().zip(items.next())).collect()
        }
        _ => return None,
    };
    let password = shared.users.password();
    let own = shared.thresholds.parameters();
    let mut encoded = Vec::with_capacity(reply.len());
    let mut writer = ReplyWriter::new(&mut encoded, format);
    writer.map(pairs.len());
    for (name, value) in &pairs {
        let name = name.as_bytes().unwrap_or_default();
        let own = own.iter().find(|(own, _)| name.eq_ignore_ascii_case(own.as_bytes()));
        writer.bulk(name);
        writer.bulk(match own {
            Some((_, own)) => own.as_bytes(),
            None if hides_secrets && is_secret(name) => b"",
            None if is_password(name) => password.expose().as_bytes(),
            None => value.as_bytes().unwrap_or_default(),
        });
    }
    Some(encoded)
}

pub(super) fn set(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let values = match set_password(call) {
        Ok(others) if others.is_empty() => return reply.ok(),
        Ok(others) => others,
        Err(error) => return reply.error(error),
    };
    let words = call.args.iter().take(2).chain(values.iter().map(|value| &**value));
    let mut request = Vec::new();
    resp::encode::request(&mut request, &words.collect::<Vec<_>>());
    let servers = call.servers();
    let format = call.format;
    let request = Bytes::from(request);
    let shared = Arc::clone(&call.worker.shared);
    let workers = call.links.workers.clone();
    call.defer(OnDisconnect::Finish, async move {
        let reply = ask(&servers, &request, format).await;
        if reply.starts_with(b"+") {
            let mut is_changed = false;
            for pair in values.as_chunks::<2>().0 {
                is_changed |= shared.thresholds.set(&pair[0], &pair[1]);
            }
            if is_changed {
                workers.ask(|worker| worker.worker().update_thresholds()).await;
            }
        }
        reply.to_vec()
    });
}

/// Applies `requirepass`; the current password is accepted and changes nothing. Returns the names
/// and values of the other parameters, which are for the servers.
fn set_password(call: &Call<'_>) -> Result<Vec<Box<[u8]>>, &'static str> {
    let args = call.args;
    let worker = call.worker;
    let mut others = Vec::new();
    for index in (2..args.len()).step_by(2) {
        let (name, value) = args.get(index).zip(args.get(index + 1)).ok_or(text::SYNTAX)?;
        if !is_password(name) {
            others.extend([name, value].map(Box::from));
        } else if !worker.shared.users.password().matches(value) {
            if worker.settings.default_user().is_some() {
                return Err("ERR `acl_file` has the passwords of the user `default`");
            }
            if args.len() > 4 {
                return Err(PASSWORD_NOT_ALONE);
            }
            if value.is_empty() && !worker.settings.session_credentials.password.is_empty() {
                return Err(PASSWORD_REQUIRED);
            }
            let password = std::str::from_utf8(value).map_err(|_| PASSWORD_NOT_TEXT)?;
            if !worker.shared.users.set_password(Secret::new(password)) {
                return Err(PASSWORD_FROZEN);
            }
            info!(worker.log, "password for clients changed"; "session" => call.client.record.id,
                "peer" => %call.client.record.peer);
        }
    }
    Ok(others)
}

/// CONFIG RESETSTAT. It also resets the statistics of commands and errors in the INFO of the proxy.
pub(super) fn reset_stat(call: &mut Call<'_>) {
    let servers = call.servers();
    let format = call.format;
    let request = request(call);
    let workers = call.links.workers.clone();
    call.defer(OnDisconnect::Finish, async move {
        let reply = ask(&servers, &request, format).await;
        if reply.starts_with(b"+") {
            workers.ask(|worker| worker.worker().counters.reset_commands()).await;
        }
        reply.to_vec()
    });
}
