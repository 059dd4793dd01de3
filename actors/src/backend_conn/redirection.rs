//! Redirections of a Redis Cluster: a node does not have the slot of a request.
//!
//! | reply                   | meaning                                    | the request is sent                  |
//! |-------------------------|--------------------------------------------|--------------------------------------|
//! | `MOVED slot host:port`  | another node has the slot                  | there                                |
//! | `ASK slot host:port`    | the slot migrates, and the key may be there | there, after ASKING                 |
//! | `TRYAGAIN`              | some of its keys have migrated             | later, while the client waits        |
//! | `CLUSTERDOWN`           | no node has the slot, often for a moment   | later, for a shorter time            |
//!
//! The slot must be that of the request, and the router only accepts known nodes and a limited number of redirections. A script
//! can return an error with the same text: see `scripts.rs`, and for scripts without a transaction `router/redirect/scripts.rs`.

use std::rc::Rc;
use std::sync::atomic::Ordering;

use actix::Addr;
use bytes::Bytes;
use command::{Policy, ReplyShape};
use routing::{BackendAddr, SlotId};
use slog::warn;
use smallvec::SmallVec;

use super::loss::Loss;
use super::merging::separated;
use super::misses::may_be_miss;
use super::refused::{KeyHashes, Overtaken, hashes};
use super::scripts::{self, DISCARDED, Next, Origin, Stage, Support};
use super::{
    BackendConnActor, BackendRole, Before, ConnStatus, ForwardBatch, ForwardRequest, PING, Run,
};
use crate::backend_conn::demotions;
use crate::message::reply::{Piece, ReplyTo};
use crate::scripts::{Known, load_request};
use crate::stats::refusals::state_error;
use crate::worker::Worker;

/// Lets a node execute the next request for a slot that it imports.
pub(crate) const ASKING: &[u8] = b"*1\r\n$6\r\nASKING\r\n";

/// Where a request is sent next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Redirection {
    /// To the node that has its slot.
    Moved(BackendAddr),
    /// To the node that gets its slot, after ASKING.
    Ask(BackendAddr),
    /// To the same node, when its keys are no longer on two nodes.
    Later,
    /// To the node that has its slot when there is one.
    Down,
}

/// A node has not executed a request.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) redirection: Redirection,
    /// The connection, which may have later requests of the client.
    pub(crate) conn: Addr<BackendConnActor>,
    pub(crate) overtaken: Overtaken,
    /// Set if the request is a script without a transaction, which may have returned the error itself.
    pub(crate) script_error: Option<ScriptError>,
    /// The error of the node if it has only refused the transaction around a script. The client gets this
    /// error if the script is overtaken.
    pub(crate) transaction_error: Option<Bytes>,
}

/// The reply of a primary to a script.
#[derive(Debug)]
pub(crate) struct ScriptError {
    pub(crate) node: BackendAddr,
    pub(crate) reply: Bytes,
}

/// Why a request goes back to the router.
#[derive(Debug)]
pub(crate) enum Elsewhere {
    /// A replica has not served the request, so it is sent to the primary.
    Primary,
    /// A node of a cluster has redirected the request.
    Node(Box<Refusal>),
    /// The request was redirected before, and has its reply. Only the router needs to know.
    Answered,
}

/// Takes a piece of the reply to the front request. Returns where the request is sent next, unless the client gets the reply.
#[inline]
pub(super) fn take_reply(
    conn: &mut BackendConnActor,
    reply: &[u8],
    piece: Piece,
) -> Option<Elsewhere> {
    let is_whole = piece == Piece::Whole;
    if is_whole && resp::reply::is_error(reply) {
        let elsewhere = match reply.strip_prefix(DISCARDED) {
            Some(error) if conn.in_flight.front()?.1.is_unit => {
                take_error(conn, &[b"-", error].concat())
            }
            _ => take_error(conn, reply),
        };
        if elsewhere.is_some() {
            return elsewhere;
        }
    }
    let (run, request) = conn.in_flight.front()?;
    if conn.checks_misses && is_whole && run.source.is_some() && may_be_miss(reply) {
        return Some(Elsewhere::Primary);
    }
    if !conn.refused.is_empty() {
        note_executed(conn, run, &[*request]);
    }
    None
}

/// Counts an error reply to the front request and notes what it says about the server. Returns
/// where the request is sent next; `None` if the client gets the error.
#[cold]
fn take_error(conn: &mut BackendConnActor, reply: &[u8]) -> Option<Elsewhere> {
    ConnStatus::count(&conn.status.errors_total, 1);
    conn.worker.counters.backend_errors_total.add(1);
    if reply.starts_with(b"-NOSCRIPT ") {
        conn.worker.servers.scripts.note_missing(conn.id, conn.worker.clock.now_ms());
    }
    note_demotion(conn, reply);
    if let Some(code) = state_error(reply) {
        conn.note_refusal(code);
    }
    let is_refused = conn.note_replica_refusal(reply);
    let (_, &request) = conn.in_flight.front().filter(|(run, _)| run.source.is_some())?;
    if is_refused {
        return Some(Elsewhere::Primary);
    }
    let origin = conn.replies.stage.origin();
    if !conn.worker.servers.is_cluster || origin == Some(Origin::Script) {
        return None;
    }
    let is_transaction = origin.is_some_and(|origin| scripts::refuses_transaction(origin, reply));
    let redirection = if is_transaction {
        conn.transactions.note_refusal();
        Redirection::Moved(conn.status.target.addr.clone())
    } else {
        Redirection::parse(reply, request.slot, &conn.status.target.addr)?
    };
    let may_have_run = match origin {
        // Without a transaction, a script may have returned this error itself. A redirected script
        // follows an EXISTS with its keys (`prepare_repeated`): if the node has refused that, it
        // has refused the script, too.
        None => request.is_script && (request.redirections == 0 || conn.has_accepted_keys),
        Some(origin) => origin == Origin::Unknown,
    };
    if request.is_script && !has_text_of_node(&redirection, reply) {
        return None;
    }
    if reply.starts_with(b"-MOVED ") {
        conn.worker.shared.redirects.moved_total.fetch_add(1, Ordering::Relaxed);
    }
    let (run, request) = conn.in_flight.front()?;
    let client = run.reply_to.as_ref()?.id();
    let overtaken = match request.redirections {
        0 if is_transaction => conn.refused.add_before_all(client),
        0 => conn.refused.add((client, request.slot), keys(conn, run, request)),
        // The request was redirected before. Since then, the later requests of its client wait in
        // the router, so none can overtake it.
        _ => Overtaken::default(),
    };
    let target = &conn.status.target;
    let script_error = (target.role == BackendRole::Primary && may_have_run)
        .then(|| ScriptError { node: target.addr.clone(), reply: Bytes::copy_from_slice(reply) });
    let transaction_error = is_transaction.then(|| Bytes::copy_from_slice(reply));
    let conn = conn.me.clone()?;
    let refusal = Refusal { redirection, conn, overtaken, script_error, transaction_error };
    Some(Elsewhere::Node(Box::new(refusal)))
}

/// Sends each request of a merged read to the router. Only the later requests of its own client can overtake it.
#[cold]
pub(super) fn redirect_readers(
    conn: &mut BackendConnActor,
    batch: &ForwardBatch,
    refusal: &Refusal,
) {
    let Some((run, request)) = conn.in_flight.front() else { return };
    let keys = keys(conn, run, request);
    let slot = request.slot;
    for own in separated(batch) {
        let refusal = Refusal {
            redirection: refusal.redirection.clone(),
            conn: refusal.conn.clone(),
            overtaken: conn.refused.add((own.reply_to.id(), slot), keys.clone()),
            script_error: None,
            transaction_error: None,
        };
        conn.retry(own, Elsewhere::Node(Box::new(refusal)));
    }
}

/// Checks a primary if a reply shows that it has become a replica.
#[cold]
pub(super) fn note_demotion(conn: &BackendConnActor, reply: &[u8]) {
    if conn.status.target.role != BackendRole::Replica {
        demotions::note_reply(&conn.worker, &conn.status.target.addr, reply);
    }
}

/// Whether the text after TRYAGAIN or CLUSTERDOWN is that of a node. Scripts may use these codes for their own errors.
fn has_text_of_node(redirection: &Redirection, reply: &[u8]) -> bool {
    match redirection {
        Redirection::Later => reply.starts_with(b"-TRYAGAIN Multiple keys request "),
        Redirection::Down => {
            reply.starts_with(b"-CLUSTERDOWN The cluster is down")
                || reply.starts_with(b"-CLUSTERDOWN Hash slot not served")
        }
        Redirection::Moved(_) | Redirection::Ask(_) => true,
    }
}

/// Whether scripts for this node of a cluster are sent in transactions now. If the node has refused a
/// transaction, this function may send another check.
pub(super) fn uses_transactions(conn: &mut BackendConnActor) -> bool {
    if conn.transactions.begin_check(conn.worker.clock.now_ms()) {
        let ping = ForwardRequest::own(u32::try_from(PING.len()).unwrap_or(0));
        // The check is a PING that is marked as a script, so that it is written and read in a
        // transaction.
        let ping = ForwardRequest { is_script: true, ..ping };
        scripts::write(&[ping], &Bytes::from_static(PING), &Bytes::new(), &mut conn.out);
        if let Some(conversion) = &mut conn.conversion {
            conversion.push(&ReplyShape::Same);
        }
        let mut run = Run::new(None, SmallVec::from([ping]), conn.worker.clock.now_us());
        run.has_transactions = true;
        conn.in_flight.push(run);
    }
    // A replica needs no transaction: it only runs scripts that read, and repeating those does no
    // harm.
    conn.transactions == Support::Accepted
        && conn.worker.settings.config.cluster_script_transactions
        && conn.status.target.role == BackendRole::Primary
}

/// Decides about the beginning of `rest`, where a reply or a push message begins.
///
/// # Errors
/// See [`Stage::read`].
pub(super) fn read_transaction(conn: &mut BackendConnActor, rest: &[u8]) -> Result<Next, Loss> {
    let front = conn.in_flight.front();
    if let Some((_, &ForwardRequest { is_unit: true, more_replies, .. })) = front
        && conn.replies.stage != Stage::Aborted
    {
        return conn.replies.unit.read(more_replies, rest);
    }
    let front = front.filter(|(run, request)| run.has_transactions && request.is_script);
    let is_check = front.is_some_and(|(run, _)| run.reply_to.is_none());
    if front.is_none() && conn.replies.stage != Stage::Aborted {
        return Ok(Next::Reply);
    }
    let was_known = conn.replies.stage.origin().is_some();
    let next = conn.replies.stage.read(rest);
    let new_origin = if was_known { None } else { conn.replies.stage.origin() };
    match new_origin {
        Some(Origin::Script) if is_check => conn.transactions = Support::Accepted,
        Some(_) if is_check => log_refused_transaction(conn, rest),
        Some(Origin::Unknown) => conn.transactions.note_refusal(),
        None if next.is_err() && rest.starts_with(b"-ERR unknown command") => {
            conn.transactions = Support::Missing;
            log_refused_transaction(conn, rest);
        }
        _ => {}
    }
    next
}

/// Logs the first refusal. `replies` begins with the error of the node.
fn log_refused_transaction(conn: &mut BackendConnActor, replies: &[u8]) {
    if !std::mem::replace(&mut conn.has_refused_transaction, true) {
        let error = replies.split(|byte| *byte == b'\r').next().unwrap_or_default();
        warn!(conn.worker.log, "node refuses transactions, sending scripts without them";
            "backend" => %conn.status.target.addr, "worker" => conn.worker.index,
            "error" => %String::from_utf8_lossy(error),
            "hint" => "remove the cause of the error, or set cluster_script_transactions = false");
    }
}

/// Sends what must precede requests that have waited or were redirected: their scripts, EXISTS, and ASKING.
#[cold]
pub(super) fn prepare_repeated(
    conn: &mut BackendConnActor,
    batch: &ForwardBatch,
    has_transactions: bool,
) {
    load_scripts(conn, batch);
    let now_ms = conn.worker.clock.now_ms();
    let ask = |conn: &mut BackendConnActor| {
        if batch.before == Before::Asking {
            conn.send_own(ASKING, now_ms);
        }
    };
    // A redirected request is sent alone.
    if let Some(request) = batch.requests.first().filter(|first| first.redirections > 0) {
        let frame = request.bytes(&batch.data, &batch.parts);
        if request.is_script
            && !has_transactions
            && let Some(exists) = exists_request(&conn.worker, frame)
        {
            ask(conn);
            conn.send_own(&exists, now_ms);
        }
    }
    ask(conn);
}

/// EXISTS with the keys of a request. `None` if it has no keys.
pub(crate) fn exists_request(worker: &Worker, frame: &[u8]) -> Option<Vec<u8>> {
    let exists = worker.with_args(frame, |args| {
        let mut words = worker.commands.request_keys(args);
        words.insert(0, b"EXISTS");
        let mut request = Vec::new();
        resp::encode::request(&mut request, &words);
        (words.len() > 1).then_some(request)
    });
    exists.flatten()
}

/// Sends the scripts for EVALSHA in a batch that this server may not have (`crate::scripts`).
fn load_scripts(conn: &mut BackendConnActor, batch: &ForwardBatch) {
    if conn.worker.shared.scripts.is_empty() {
        return;
    }
    let worker = Rc::clone(&conn.worker);
    for request in &batch.requests {
        let known = worker.with_args(request.bytes(&batch.data, &batch.parts), |args| {
            worker
                .commands
                .lookup(args.get(0)?)
                .filter(|command| command.policy() == Policy::EvalSha)?;
            let conn_index = conn.status.target.mode.conn_index(batch.class());
            Some(worker.servers.scripts.check(
                &worker.shared.scripts,
                Some(conn.id),
                conn_index,
                args.get(1)?,
            ))
        });
        if let Some(Known::Missing(script)) = known.flatten() {
            conn.send_own(&load_request(&script), worker.clock.now_ms());
        }
    }
}

/// Notes that the node may have executed some requests of a run, after it has refused others.
#[cold]
pub(super) fn note_executed(
    conn: &BackendConnActor,
    run: &Run<ReplyTo>,
    requests: &[ForwardRequest],
) {
    // A defect that the simulation must find.
    #[cfg(feature = "sim")]
    if crate::defect::has_defect(crate::defect::Defect::OvertakenIsSent) {
        return;
    }
    let Some(reply_to) = &run.reply_to else { return };
    // A redirected request is older than all refused ones, so it overtakes none of them.
    for request in requests.iter().filter(|request| request.redirections == 0) {
        for client in reply_to.readers().iter().map(|reader| &reader.reply_to).chain([reply_to]) {
            conn.refused.note_executed((client.id(), request.slot), || keys(conn, run, request));
        }
    }
}

fn keys(conn: &BackendConnActor, run: &Run<ReplyTo>, request: &ForwardRequest) -> KeyHashes {
    let Some((data, parts)) = &run.source else { return KeyHashes::new() };
    let keys = conn.worker.keys_of(request.bytes(data, parts));
    hashes(&Vec::from_iter(keys.names.iter().map(|key| &**key)))
}

/// Reports that the front request, which was redirected, has its reply. The next request of the client can be
/// sent.
#[cold]
pub(super) fn end_redirection(
    conn: &BackendConnActor,
    request: &ForwardRequest,
    elsewhere: Option<&Elsewhere>,
) {
    if let Some((run, _)) = conn.in_flight.front()
        && let Some(reply_to) = &run.reply_to
        && !matches!(elsewhere, Some(Elsewhere::Node(_)))
    {
        report_answered(conn, reply_to, request);
    }
}

/// Reports that a redirected request needs no other node.
pub(super) fn report_answered(
    conn: &BackendConnActor,
    reply_to: &ReplyTo,
    request: &ForwardRequest,
) {
    let batch = ForwardBatch {
        reply_to: reply_to.clone(),
        data: Bytes::new(),
        parts: Bytes::new(),
        requests: SmallVec::from([*request]),
        before: Before::Nothing,
    };
    conn.retry(batch, Elsewhere::Answered);
}

impl Redirection {
    /// Parses an error reply to a request for `slot`. `asked` is the node that has sent the reply.
    #[must_use]
    pub fn parse(reply: &[u8], slot: SlotId, asked: &BackendAddr) -> Option<Self> {
        let text = std::str::from_utf8(reply).ok()?;
        let text = text.strip_prefix('-')?.trim_end();
        if text.starts_with("TRYAGAIN ") {
            return Some(Self::Later);
        }
        if text.starts_with("CLUSTERDOWN ") {
            return Some(Self::Down);
        }
        let (kind, rest) = text.split_once(' ')?;
        let (moved_slot, place) = rest.split_once(' ')?;
        if moved_slot.parse() != Ok(slot.number()) {
            return None;
        }
        let (host, port) = place.rsplit_once(':')?;
        let addr = match host {
            // The node does not know its own host, or that of the other node.
            "" | "?" if asked.host().contains(':') => format!("[{}]:{port}", asked.host()),
            "" | "?" => format!("{}:{port}", asked.host()),
            _ if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
            _ => place.to_owned(),
        };
        let addr = addr.parse().ok()?;
        match kind {
            "MOVED" => Some(Self::Moved(addr)),
            "ASK" => Some(Self::Ask(addr)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use routing::KeySpace;

    use super::*;

    fn parsed(reply: &str) -> Option<Redirection> {
        let (slot, asked) = (KeySpace::Cluster.slot(3999).unwrap(), "[::1]:7000".parse().unwrap());
        Redirection::parse(reply.as_bytes(), slot, &asked)
    }

    #[test]
    fn only_redirections_of_the_slot_are_accepted() {
        let addr = |text: &str| text.parse().unwrap();
        let moved = |text| Some(Redirection::Moved(addr(text)));
        assert_eq!(parsed("-MOVED 3999 10.0.0.1:6381\r\n"), moved("10.0.0.1:6381"));
        assert_eq!(parsed("-MOVED 3999 :6381\r\n"), moved("[::1]:6381"));
        assert_eq!(parsed("-MOVED 3999 fe80::1:6381\r\n"), moved("[fe80::1]:6381"));
        let ask = Some(Redirection::Ask(addr("redis-1:6381")));
        assert_eq!(parsed("-ASK 3999 redis-1:6381\r\n"), ask);
        assert_eq!(parsed("-TRYAGAIN Multiple keys\r\n"), Some(Redirection::Later));
        assert_eq!(parsed("-CLUSTERDOWN The cluster is down\r\n"), Some(Redirection::Down));
        for other in [
            "-MOVED 4000 10.0.0.1:6381\r\n",
            "-MOVED 3999 10.0.0.1\r\n",
            "-MOVED 3999 10.0.0.1:0\r\n",
            "-MOVED 3999 10.0.0.1:6381 x\r\n",
            "-MOVED\r\n",
            "-ERR 3999 10.0.0.1:6381\r\n",
            "-\r\n",
            "",
        ] {
            assert_eq!(parsed(other), None, "{other}");
        }
    }
}
