//! CLIENT: reads and changes the connections of clients to this proxy.
//!
//! No request reaches a backend, because backend connections are shared between clients. LIST and
//! KILL ask all workers.

use std::rc::Rc;

use command::Args;

use super::{Call, parse_client_text, parse_integer};
use crate::auth::logins::is_acl_user;
use crate::client::blocked_clients::Unblock;
use crate::client::record::{ClientFilter, ClientType};
use crate::message::client_error::{CloseReason, text};
use crate::session::reply_writer::ReplyWriter;
use crate::worker::Settings;

pub(super) fn id(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    reply.unsigned(call.client.record.id);
}

pub(super) fn set_name(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    match parse_client_text(call.args.get(2).unwrap_or_default()) {
        Some(name) => {
            *call.client.record.name.borrow_mut() = name.into();
            reply.ok();
        }
        None => reply.error(text::CLIENT_NAME),
    }
}

pub(super) fn get_name(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    match &**call.client.record.name.borrow() {
        "" => reply.null_bulk(),
        name => reply.bulk(name.as_bytes()),
    }
}

pub(super) fn set_info(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let attribute = call.args.get(2).unwrap_or_default();
    let mut library = call.client.record.library();
    let field = if attribute.eq_ignore_ascii_case(b"LIB-NAME") {
        &mut library.name
    } else if attribute.eq_ignore_ascii_case(b"LIB-VER") {
        &mut library.version
    } else {
        let shown = String::from_utf8_lossy(attribute);
        return reply.error(&format!("ERR Unrecognized option '{shown}'"));
    };
    if let Some(value) = parse_client_text(call.args.get(3).unwrap_or_default()) {
        *field = value.into();
        *call.client.record.library.borrow_mut() = Some(Box::new(library));
        reply.ok();
    } else {
        let shown = String::from_utf8_lossy(attribute).to_ascii_lowercase();
        reply.error(&format!("ERR {shown} cannot contain spaces, newlines or special characters."));
    }
}

pub(super) fn info(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let mut line = call.client.record.line(call.worker.clock.now_ms(), &call.worker.commands);
    line.push('\n');
    reply.text(&line);
}

pub(super) fn unblock(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let Some(id) = call.args.get(2).and_then(parse_integer) else {
        return reply.error(text::NOT_INTEGER);
    };
    let how = match call.args.get(3) {
        None => Unblock::Timeout,
        Some(word) if word.eq_ignore_ascii_case(b"TIMEOUT") => Unblock::Timeout,
        Some(word) if word.eq_ignore_ascii_case(b"ERROR") => Unblock::Error,
        Some(_) => {
            return reply.error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
        }
    };
    let was_blocked = u64::try_from(id)
        .is_ok_and(|client| call.worker.shared.blocked_clients.unblock(client, how));
    reply.integer(i64::from(was_blocked));
}

pub(super) fn reply_mode(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let mode = call.args.get(2).unwrap_or_default();
    if mode.eq_ignore_ascii_case(b"ON") {
        call.client.enable_replies();
    } else if mode.eq_ignore_ascii_case(b"OFF") {
        call.client.disable_replies();
    } else if mode.eq_ignore_ascii_case(b"SKIP") {
        call.client.skip_next_reply();
    } else {
        return reply.error(text::SYNTAX);
    }
    reply.ok();
}

/// NO-EVICT and NO-TOUCH change how a server treats one connection. Clients have no connection of
/// their own to a server, so only the arguments are checked.
pub(super) fn no_evict(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let mode = call.args.get(2).unwrap_or_default();
    if mode.eq_ignore_ascii_case(b"ON") || mode.eq_ignore_ascii_case(b"OFF") {
        reply.ok();
    } else {
        reply.error(text::SYNTAX);
    }
}

pub(super) fn list(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let filter = match list_filter(call.args) {
        Ok(filter) => filter,
        Err(error) => return reply.error(&error.to_string()),
    };
    let lines = call.links.workers.ask(move |worker| worker.client_lines(&filter));
    call.ask_workers(lines, |lines, reply| {
        let mut lines: Vec<_> = lines.into_iter().flatten().collect();
        lines.sort_unstable_by_key(|(id, _)| *id);
        let text: String = lines.into_iter().map(|(_, line)| line + "\n").collect();
        reply.text(&text);
    });
}

pub(super) fn kill(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let own_id = call.client.record.id;
    let settings = &call.worker.settings;
    let now_ms = i64::try_from(call.worker.clock.now_ms()).unwrap_or(i64::MAX);
    let (filter, is_old_form) = match kill_filter(call.args, own_id, settings, now_ms) {
        Ok(parsed) => parsed,
        Err(error) => return reply.error(&error.to_string()),
    };
    let is_own = filter.matches(&call.client.record);
    if is_own {
        // As in Redis, a client that closes its own connection receives the reply.
        call.effects.close = Some(CloseReason::Killed);
    }
    let acl_user = filter.user.clone().filter(|user| is_acl_user(settings, user));
    let logins = Rc::clone(&call.links.logins);
    let closed = call.links.workers.ask(move |worker| worker.close_clients(&filter, own_id));
    let killed = async move {
        let killed = closed.await.into_iter().sum::<u64>() + u64::from(is_own);
        match acl_user {
            Some(user) if killed == 0 && !logins.exists(&user).await => {
                Err(FilterError::NoSuchUser(user))
            }
            _ => Ok(killed),
        }
    };
    call.ask_workers(killed, move |killed, reply| match (is_old_form, killed) {
        (_, Err(error)) => reply.error(&error.to_string()),
        (true, Ok(0)) => reply.error(text::NO_SUCH_CLIENT),
        (true, Ok(_)) => reply.ok(),
        (false, Ok(killed)) => reply.unsigned(killed),
    });
}

/// Why the filter of CLIENT LIST or CLIENT KILL is refused. The text is the reply to the client.
#[derive(Debug, thiserror::Error)]
enum FilterError {
    #[error("{}", text::SYNTAX)]
    Syntax,
    #[error("ERR Invalid client ID")]
    InvalidListId,
    #[error("{}", text::CLIENT_ID)]
    InvalidKillId,
    #[error("{}", text::MAXAGE)]
    MaxAgeNotInteger,
    #[error("ERR maxage should be greater than 0")]
    MaxAgeNotPositive,
    #[error("ERR No such user '{0}'")]
    NoSuchUser(String),
    #[error("ERR Unknown client type '{0}'")]
    UnknownType(String),
}

/// `CLIENT LIST [TYPE type] [ID id...]`
fn list_filter(args: &Args<'_>) -> Result<ClientFilter, FilterError> {
    let mut filter = ClientFilter::default();
    let Some(option) = args.get(2) else {
        return Ok(filter);
    };
    if option.eq_ignore_ascii_case(b"TYPE") && args.len() == 4 {
        filter.client_type = Some(client_type(args.get(3).unwrap_or_default())?);
    } else if option.eq_ignore_ascii_case(b"ID") && args.len() > 3 {
        for id in args.iter().skip(3) {
            let id = parse_integer(id).and_then(|id| u64::try_from(id).ok());
            filter.ids.push(id.ok_or(FilterError::InvalidListId)?);
        }
    } else {
        return Err(FilterError::Syntax);
    }
    Ok(filter)
}

/// `CLIENT KILL addr`, the old form, or `CLIENT KILL filter value...`. The second value of the
/// result is true for the old form.
fn kill_filter(
    args: &Args<'_>,
    own_id: u64,
    settings: &Settings,
    now_ms: i64,
) -> Result<(ClientFilter, bool), FilterError> {
    let mut filter = ClientFilter::default();
    let as_text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if args.len() == 3 {
        filter.peer = Some(as_text(args.get(2).unwrap_or_default()));
        return Ok((filter, true));
    }
    let mut skips_caller = true;
    for index in (2..args.len()).step_by(2) {
        let name = args.get(index).unwrap_or_default();
        let value = args.get(index + 1).ok_or(FilterError::Syntax)?;
        if name.eq_ignore_ascii_case(b"ID") {
            let id = parse_integer(value).and_then(|id| u64::try_from(id).ok());
            let id = id.filter(|id| *id > 0).ok_or(FilterError::InvalidKillId)?;
            filter.ids.push(id);
        } else if name.eq_ignore_ascii_case(b"TYPE") {
            filter.client_type = Some(client_type(value)?);
        } else if name.eq_ignore_ascii_case(b"ADDR") {
            filter.peer = Some(as_text(value));
        } else if name.eq_ignore_ascii_case(b"LADDR") {
            filter.local = Some(as_text(value));
        } else if name.eq_ignore_ascii_case(b"USER") {
            let user = as_text(value);
            let own = ["default", settings.session_credentials.user_or_default()];
            if !own.contains(&user.as_str()) && !is_acl_user(settings, &user) {
                return Err(FilterError::NoSuchUser(user));
            }
            filter.user = Some(user);
        } else if name.eq_ignore_ascii_case(b"MAXAGE") {
            let seconds = parse_integer(value).ok_or(FilterError::MaxAgeNotInteger)?;
            if seconds <= 0 {
                return Err(FilterError::MaxAgeNotPositive);
            }
            filter.connected_until_ms = Some(now_ms.saturating_sub(seconds.saturating_mul(1000)));
        } else if name.eq_ignore_ascii_case(b"SKIPME") {
            skips_caller = value.eq_ignore_ascii_case(b"yes");
            if !skips_caller && !value.eq_ignore_ascii_case(b"no") {
                return Err(FilterError::Syntax);
            }
        } else {
            return Err(FilterError::Syntax);
        }
    }
    filter.spared_id = skips_caller.then_some(own_id);
    Ok((filter, false))
}

fn client_type(name: &[u8]) -> Result<ClientType, FilterError> {
    match &*name.to_ascii_lowercase() {
        b"normal" => Ok(ClientType::Normal),
        b"pubsub" => Ok(ClientType::Subscriber),
        b"master" | b"slave" | b"replica" => Ok(ClientType::Server),
        _ => Err(FilterError::UnknownType(String::from_utf8_lossy(name).into_owned())),
    }
}
