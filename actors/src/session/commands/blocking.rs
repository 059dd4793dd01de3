//! Blocking commands, such as BLPOP and XREAD BLOCK.
//!
//! Each runs on a connection for this client alone, so that other clients never wait for it. The server
//! enforces the time limit. If the slot gets another server, the proxy unblocks the command and sends
//! it to the new server with the remaining time.
//!
//! Bounds: one blocking command per client.

use std::time::Duration;

use bytes::Bytes;
use command::{Protocol, ReplyShape};
use net::client::within;
use routing::{BackendAddr, SlotId};
use tokio::time::{Instant, sleep};

use super::dedicated::open;
use super::transaction::converted;
use super::{Call, OnDisconnect};
use crate::blocked_clients::{Blocked, Unblock};
use crate::client_error::RequestFailure;
use crate::servers::{REDIRECTED_TRIES_MAX, Recall, Servers, failed};
use crate::session::reply_writer::ReplyWriter;

/// The pause before the server is asked again to unblock a command that may not have arrived yet.
const UNBLOCK_PAUSE: Duration = Duration::from_millis(20);

/// The time limit of commands on servers that cannot unblock them. They are repeated until their own time
/// limit ends.
const SHORT_LIMIT: Duration = Duration::from_secs(1);

/// A request with its time limit.
struct Request {
    args: Vec<Box<[u8]>>,
    keys: Vec<Box<[u8]>>,
    slots: Vec<SlotId>,
    /// The index of the time limit.
    limit_index: usize,
    /// Whether the time limit is in milliseconds, not in seconds.
    is_in_ms: bool,
    /// The shape of its reply, for servers without RESP3.
    shape: &'static ReplyShape,
    /// Whether the server will accept the time limit.
    has_valid_limit: bool,
    /// When the time limit ends; `None` without limit, or if the argument is invalid.
    deadline: Option<Instant>,
}

pub(super) fn block(call: &mut Call<'_>) {
    let (servers, format) = (call.servers(), call.format);
    let request = Request::new(call);
    if call.command.name().starts_with("xread") {
        call.report_untracked(&request.keys);
    }
    let blocked = call.worker.shared.blocked_clients.add(call.client.record.id);
    call.defer(OnDisconnect::Cancel, async move {
        match run(&servers, &request, blocked).await {
            Ok(reply) => reply.to_vec(),
            Err(failure) => {
                let mut encoded = Vec::new();
                let mut reply = ReplyWriter::new(&mut encoded, format);
                reply.error(failure.to_client(format.dialect));
                encoded
            }
        }
    });
}

impl Request {
    fn new(call: &Call<'_>) -> Self {
        let commands = &call.worker.commands;
        let keys = commands.request_keys(call.args);
        let mut slots: Vec<SlotId> =
            keys.iter().map(|key| commands.key_space().slot_of(key)).collect();
        slots.sort_unstable();
        slots.dedup();
        let is_block = |arg: &[u8]| arg.eq_ignore_ascii_case(b"BLOCK");
        let (limit_index, is_in_ms) = match call.command.name() {
            "blmpop" | "bzmpop" => (1, false),
            "xread" | "xreadgroup" => {
                (call.args.iter().position(is_block).map_or(0, |block| block + 1), true)
            }
            _ => (call.args.len() - 1, false),
        };
        let limit = call.args.get(limit_index).and_then(|limit| duration_of(limit, is_in_ms));
        Self {
            args: call.args.iter().map(Box::from).collect(),
            keys: keys.into_iter().map(Box::from).collect(),
            slots,
            limit_index,
            is_in_ms,
            has_valid_limit: limit.is_some(),
            shape: commands.reply_shape(call.args),
            deadline: limit
                .filter(|limit| !limit.is_zero())
                .and_then(|limit| Instant::now().checked_add(limit)),
        }
    }

    /// The encoded request. `is_repeated`: with the remaining time. `limit_max`: with at most this time.
    fn encoded(&self, is_repeated: bool, limit_max: Option<Duration>) -> Vec<u8> {
        let mut words: Vec<&[u8]> = self.args.iter().map(|arg| &**arg).collect();
        let remaining = self.deadline.map(|end| end.saturating_duration_since(Instant::now()));
        let remaining = match (remaining, limit_max) {
            (Some(remaining), Some(max)) => Some(remaining.min(max)),
            (None, Some(max)) if self.has_valid_limit => Some(max),
            (remaining, _) => remaining.filter(|_| is_repeated),
        };
        let remaining = remaining.map(|remaining| {
            // Zero would mean without limit.
            let ms = remaining.as_millis().max(1);
            if self.is_in_ms { ms.to_string() } else { format!("{}.{:03}", ms / 1000, ms % 1000) }
        });
        if let (Some(word), Some(remaining)) = (words.get_mut(self.limit_index), &remaining) {
            *word = remaining.as_bytes();
        }
        let mut request = Vec::new();
        resp::encode::request(&mut request, &words);
        request
    }
}

/// The time limit of a command; zero without limit. `None` if the server will refuse it.
fn duration_of(limit: &[u8], is_in_ms: bool) -> Option<Duration> {
    let limit: f64 = std::str::from_utf8(limit).ok()?.parse().ok()?;
    let seconds = if is_in_ms { limit / 1000.0 } else { limit };
    Duration::try_from_secs_f64(seconds).ok()
}

async fn run(
    servers: &Servers,
    request: &Request,
    mut blocked: Blocked,
) -> Result<Bytes, RequestFailure> {
    let limit = servers.reply_timeout();
    let (mut is_repeated, mut tries) = (false, 0);
    loop {
        let mut conn = open(servers, &request.keys, &request.slots).await?;
        let server = conn.reservation.server().clone();
        let id = within(limit, conn.id()).await.map_err(|error| failed(&error))?;
        let encoded = request.encoded(is_repeated, id.is_none().then_some(SHORT_LIMIT));
        conn.send(&encoded).await.map_err(|error| failed(&error))?;
        blocked.record_blocked();
        let recalled = conn.reservation.recalled(Recall::Finish);
        let how = tokio::select! {
            answer = conn.read() => Err(answer),
            _ = recalled => Ok(None),
            how = blocked.unblocked() => Ok(Some(how)),
        };
        let is_unblocked = how.is_ok();
        let (answer, by_client) = match how {
            Err(answer) => (answer, None),
            Ok(how) => {
                let unblocked = unblock(servers, &server, id, how.unwrap_or(Unblock::Timeout));
                let answer = tokio::select! {
                    answer = conn.read() => answer,
                    () = unblocked => continue,
                };
                (answer, how)
            }
        };
        let answer = answer.map_err(|error| failed(&error))?;
        if servers.is_redirected(&answer).await {
            tries += 1;
            if by_client.is_some() || request.deadline.is_some_and(|end| end <= Instant::now()) {
                let is_resp3 = servers.mode().protocol == Protocol::Resp3;
                return Ok(Bytes::from_static(if is_resp3 { b"_\r\n" } else { b"*-1\r\n" }));
            }
            if tries > REDIRECTED_TRIES_MAX {
                return Err(RequestFailure::HeldTooLong);
            }
            is_repeated = true;
            continue;
        }
        let is_null = matches!(&answer[..], b"*-1\r\n" | b"$-1\r\n" | b"_\r\n");
        let has_time = request.deadline.is_none_or(|end| end > Instant::now());
        let answer = if conn.is_converting() { converted(&answer, request.shape)? } else { answer };
        // A late CLIENT UNBLOCK must not reach the next command of the connection.
        if !is_unblocked {
            conn.release();
        }
        let is_early = by_client.is_none() && (is_unblocked || id.is_none());
        if !(is_early && is_null && has_time) {
            return Ok(answer);
        }
        is_repeated = true;
    }
}

/// Asks a server to unblock a command until its reply arrives, which drops this future.
async fn unblock(servers: &Servers, server: &BackendAddr, id: Option<i64>, how: Unblock) {
    let Some(id) = id else {
        // The command has a short time limit.
        return std::future::pending().await;
    };
    let (id, mut request) = (id.to_string(), Vec::new());
    resp::encode::request(&mut request, &[b"CLIENT", b"UNBLOCK", id.as_bytes(), how.word()]);
    let request = Bytes::from(request);
    loop {
        servers.ask_all(std::slice::from_ref(server), &request).await;
        sleep(UNBLOCK_PAUSE).await;
    }
}
