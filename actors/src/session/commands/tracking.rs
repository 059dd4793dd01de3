//! CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO.

use std::rc::Rc;
use std::sync::atomic::Ordering;

use super::{Call, OnDisconnect};
use crate::message::client_error::text;
use crate::router::tracking::TrackingChanged;
use crate::servers::Servers;
use crate::session::reply_writer::ReplyWriter;
use crate::session::tracking::end;
use crate::tracking::{NO_SUCH_CLIENT, Selection, TrackingClient, TrackingOptions};

const PING: &str = "*1\r\n$4\r\nPING\r\n";

const NOT_TRACKING: &str = "ERR CLIENT CACHING can be called only when the client is in tracking \
    mode with OPTIN or OPTOUT mode enabled";
const NO_OPT_IN: &str =
    "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.";
const NO_OPT_OUT: &str =
    "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.";

/// The client's own tracking, if it is enabled.
fn current(call: &Call<'_>) -> Option<Rc<TrackingClient>> {
    call.client.record.tracking.get().and_then(|id| call.worker.tracking.get(id))
}

pub(super) fn change(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    call.client.is_marked = false;
    let current = current(call);
    let state = call.args.get(2).unwrap_or_default();
    let is_off = state.eq_ignore_ascii_case(b"off");
    let parsed = TrackingOptions::parse(call.args).and_then(|options| {
        if is_off {
            return Ok((options.clone(), options));
        }
        let old = current.as_ref().map(|client| client.options());
        let all = options.clone().replacing(old.as_ref())?;
        Ok((options, all))
    });
    let (options, all) = match parsed {
        Ok(parsed) if state.eq_ignore_ascii_case(b"on") => parsed,
        Ok(_) if is_off => {
            end(call.worker, call.links, &call.client.record);
            return reply.ok();
        }
        Ok(_) => return reply.error(text::SYNTAX),
        Err(error) => return reply.error(&error.to_string()),
    };
    enable(call, current, options, all);
}

/// Enables or changes tracking, and replies when all servers track the client. `options` are those of this
/// request, and `all` also has the prefixes of earlier requests.
#[expect(clippy::disallowed_methods, reason = "BOUND: one message per command of the client")]
fn enable(
    call: &mut Call<'_>,
    current: Option<Rc<TrackingClient>>,
    options: TrackingOptions,
    all: TrackingOptions,
) {
    let worker = Rc::clone(call.worker);
    let record = Rc::clone(&call.client.record);
    let links = Rc::clone(call.links);
    let mode = call.client.mode();
    let format = call.format;
    let me = call.client.replies.reply_to().clone();
    call.defer(OnDisconnect::Cancel, async move {
        let mut encoded = Vec::new();
        let mut reply = ReplyWriter::new(&mut encoded, format);
        let mut redirect = None;
        if options.redirect != 0 {
            let client = options.redirect;
            let found = links.workers.ask(move |worker| worker.reply_to_client(client)).await;
            redirect = found.into_iter().flatten().next();
            if redirect.is_none() {
                reply.error(NO_SUCH_CLIENT);
                return encoded;
            }
        }
        record.is_redirect_broken.set(false);
        record.redirected_to.set(i64::try_from(options.redirect).unwrap_or(0));
        let is_new = current.is_none();
        let client = match current {
            Some(client) => {
                client.change(all, redirect);
                links.router.do_send(TrackingChanged::Options(client.id, options));
                client
            }
            None => {
                worker.shared.tracking_clients.fetch_add(1, Ordering::Relaxed);
                let client = worker.tracking.add(me, all, redirect, mode);
                record.tracking.set(Some(client.id));
                client
            }
        };
        match connect(&Servers::new(&worker, &links.router, client.mode())).await {
            Ok(()) => reply.ok(),
            Err(error) => {
                if is_new {
                    end(&worker, &links, &record);
                }
                reply.error(&error.to_string());
            }
        }
        encoded
    });
}

/// Why tracking cannot start on all servers. The text is the reply to the client.
#[derive(Debug, thiserror::Error)]
#[error("ERR cannot enable client-side caching on all servers: {reason}")]
struct ConnectError {
    reason: String,
}

/// Waits until every server has answered on a connection of this client.
async fn connect(servers: &Servers) -> Result<(), ConnectError> {
    let failed = |reason: &str| ConnectError { reason: reason.to_owned() };
    let list = servers.list().await.map_err(|failure| failed(&failure.to_string()))?;
    let replies = servers.ask_all_for_client(&list.all(), &PING.into()).await;
    match replies.iter().find_map(|reply| reply.strip_prefix(b"-")) {
        Some(error) => Err(failed(String::from_utf8_lossy(error).trim_end())),
        None => Ok(()),
    }
}

/// Waits until the client has received all messages about earlier changes. They arrive on the
/// client's connection to each server, before the reply to a PING on that connection.
pub(in crate::session) async fn after_invalidations(servers: &Servers) {
    let Ok(list) = servers.list().await else { return servers.invalidate_all() };
    // Errors are ignored: a server that does not answer has lost its connections, and that loss
    // invalidates all keys.
    servers.ask_all_for_client(&list.all(), &PING.into()).await;
}

/// Replies to PING after all servers, so that the client has received all messages about earlier changes.
pub(super) fn ping(call: &mut Call<'_>) {
    let servers = call.servers();
    let format = call.format;
    let message: Option<Box<[u8]>> = call.args.get(1).map(Box::from);
    call.defer(OnDisconnect::Finish, async move {
        let mut encoded = Vec::new();
        let mut reply = ReplyWriter::new(&mut encoded, format);
        after_invalidations(&servers).await;
        match message {
            Some(message) => reply.bulk(&message),
            None => reply.simple_string("PONG"),
        }
        encoded
    });
}

pub(super) fn caching(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let selection = current(call).map_or(Selection::All, |client| client.options().selection);
    let word = call.args.get(2).unwrap_or_default();
    let is_word = |expected: &[u8]| word.eq_ignore_ascii_case(expected);
    match selection {
        _ if call.client.record.tracking.get().is_none() => reply.error(NOT_TRACKING),
        Selection::OptIn if is_word(b"yes") => mark(call, reply),
        Selection::OptOut if is_word(b"no") => mark(call, reply),
        _ if is_word(b"yes") => reply.error(NO_OPT_IN),
        _ if is_word(b"no") => reply.error(NO_OPT_OUT),
        _ => reply.error(text::SYNTAX),
    }
}

fn mark(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    call.client.is_marked = true;
    reply.ok();
}

pub(super) fn redirection(call: &Call<'_>, reply: &mut ReplyWriter<'_>) {
    reply.integer(call.client.record.redirected_to.get());
}

pub(super) fn info(call: &Call<'_>, reply: &mut ReplyWriter<'_>) {
    let client = current(call);
    let options = client.as_ref().map(|client| client.options()).unwrap_or_default();
    let mut flags = vec![if client.is_some() { "on" } else { "off" }];
    let is_marked = call.client.is_marked;
    let optional = [
        (options.is_broadcast, "bcast"),
        (options.selection == Selection::OptIn, "optin"),
        (options.selection == Selection::OptIn && is_marked, "caching-yes"),
        (options.selection == Selection::OptOut, "optout"),
        (options.selection == Selection::OptOut && is_marked, "caching-no"),
        (options.skips_own, "noloop"),
        (call.client.record.is_redirect_broken.get() && client.is_some(), "broken_redirect"),
    ];
    flags.extend(optional.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| *flag));
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(flags.len());
    for flag in flags {
        reply.bulk(flag.as_bytes());
    }
    reply.bulk(b"redirect");
    redirection(call, reply);
    reply.bulk(b"prefixes");
    // Without a prefix, the client receives the changes of all keys: those with the empty prefix.
    let has_empty = options.is_broadcast && options.prefixes.is_empty();
    reply.array(options.prefixes.len() + usize::from(has_empty));
    if has_empty {
        reply.bulk(b"");
    }
    for prefix in &options.prefixes {
        reply.bulk(prefix);
    }
}
