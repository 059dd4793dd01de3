//! MULTI, EXEC, DISCARD, WATCH and UNWATCH. Ordinary transactions use the shared connections instead (`entry/units.rs`).
//!
//! ```text
//! WATCH k ─► reserve the slot ─► own connection: WATCH k
//! MULTI, SET k v ─► queued by the session
//! EXEC ────► the same connection: MULTI, then SET k v, EXEC ─► the reply of EXEC
//! ```
//!
//! The requests are sent only after the server has accepted MULTI, so they are executed as one unit or
//! not at all. Keys of a migrating slot are moved to their target first. In a Redis Cluster, the transaction
//! follows ASK.

mod script;
mod split;
mod steps;
mod watch;

use std::rc::Rc;

use bytes::Bytes;
use net::ClientError;
use net::client::within;
use resp::value::Value;

use super::dedicated::{move_keys, open, reserve, reserve_each};
use super::{Call, OnDisconnect};
use crate::auth::script_user::LoginFailure;
use crate::backend_conn::discarded;
use crate::client::topic::Topic;
use crate::message::client_error::{RequestFailure, text};
use crate::message::unit::{EXEC, MULTI};
use crate::servers::{DedicatedConn, REDIRECTED_TRIES_MAX, Recall, Servers, failed};
use crate::session::entry::key_uses::note_transaction;
use crate::session::reply_writer::ReplyWriter;
use crate::session::transaction::busy::refusal_of_slot;
use crate::session::transaction::executor::Executor;
use crate::session::transaction::{LocalStep, Queue, Watched};
use steps::{Changes, answer_step, insert_locals, run_first};

pub(super) use script::script;
pub(super) use steps::converted;
use watch::cover;
pub(super) use watch::watch;

const UNWATCH: &[u8] = b"*1\r\n$7\r\nUNWATCH\r\n";

pub(super) fn multi(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    if call.client.transaction.open() {
        reply.ok();
    } else {
        reply.error("ERR MULTI calls can not be nested");
    }
}

pub(super) fn discard(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let Some(queue) = call.client.transaction.take() else {
        return reply.error("ERR DISCARD without MULTI");
    };
    // Some libraries discard a transaction after CROSSSLOT. Its keys are recorded anyway, for the
    // advice about placement rules.
    if queue.has_error {
        note_transaction(
            call.worker,
            call.client.record.database.get(),
            &call.client.watched.borrow(),
            &queue,
        );
    }
    unwatch(call, reply);
}

pub(super) fn unwatch(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    if let Watched::Keys { conn, .. } = call.client.watched.take() {
        let limit = call.servers().reply_timeout();
        net::spawn(async move {
            let mut conn = conn;
            let unwatched = async {
                conn.send(UNWATCH).await?;
                conn.read().await
            };
            if within(limit, unwatched).await.is_ok_and(|answer| answer.starts_with(b"+OK")) {
                conn.release();
            }
        });
    }
    update_primary_reads(call);
    reply.ok();
}

fn update_primary_reads(call: &mut Call<'_>) {
    call.client.update_primary_reads(&call.worker.settings, call.worker.clock.now_ms());
}

pub(super) fn exec(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let Some(mut queue) = call.client.transaction.take() else {
        return reply.error("ERR EXEC without MULTI");
    };
    let watched = call.client.watched.take();
    note_transaction(call.worker, call.client.record.database.get(), &watched, &queue);
    if queue.has_error {
        update_primary_reads(call);
        return match refusal_of_slot(call.worker, queue.slots.first()) {
            Some(refusal) => reply.error(&[text::EXEC_REFUSED, &refusal].concat()),
            None => reply.error(text::EXEC_ABORT),
        };
    }
    queue.script_user = if queue.runs_script { call.client.script_user() } else { None };
    let answer = |step: LocalStep| (step.position, answer_step(call, &step), step.runs_first);
    let locals = std::mem::take(&mut queue.locals).into_iter().map(answer).collect();
    let servers = call.servers();
    let format = call.format;
    // CLIENT CACHING within a transaction only concerns the requests of this transaction.
    call.client.is_marked = false;
    if queue.executor(&watched, servers.is_tracking()) != Executor::Tracked {
        call.report_untracked(&queue.keys.names);
    }
    let record = Rc::clone(&call.client.record);
    let codec = call.worker.value_codec.clone();
    call.defer(OnDisconnect::Finish, async move {
        let mut encoded = Vec::new();
        let locals = run_first(locals).await;
        let outcome = if queue.requests_len == 0 && matches!(watched, Watched::Nothing) {
            Ok(Outcome::Executed { answer: Bytes::from_static(b"*0\r\n"), is_converting: false })
        } else {
            execute_on_node(&servers, watched, &queue).await
        };
        let written = match outcome {
            Ok(Outcome::Changed) => {
                ReplyWriter::new(&mut encoded, format).null_array();
                Ok(())
            }
            Ok(Outcome::Executed { answer, is_converting }) => {
                if let Some(database) = queue.selected_database(&answer) {
                    record.database.set(database);
                }
                let shared = &servers.worker().shared;
                if queue.flushes_scripts && answer.starts_with(b"*") {
                    shared.scripts.clear();
                }
                let receivers = |(position, channel): &(usize, Topic)| {
                    (*position, shared.subscriptions.receivers(channel.kind, &channel.name))
                };
                let shapes = is_converting.then(|| queue.shapes(servers.worker()));
                let changes = Changes {
                    locals,
                    receivers: queue.published.iter().map(receivers).collect(),
                    shapes: shapes.as_deref().unwrap_or_default(),
                    compressed: (codec, &queue.compressed),
                };
                insert_locals(&mut encoded, &answer, changes).await
            }
            Err(failure @ RequestFailure::ScriptRunning) => {
                let refusal = discarded(failure.to_client(format.dialect).as_bytes());
                encoded = [&refusal[..], b"\r\n"].concat();
                Ok(())
            }
            Err(failure) => Err(failure),
        };
        if let Err(failure) = written {
            encoded.clear();
            ReplyWriter::new(&mut encoded, format).error(failure.to_client(format.dialect));
        }
        encoded
    });
}

/// The result of EXEC.
enum Outcome {
    /// A watched key has changed: nothing was executed.
    Changed,
    /// The encoded reply of the server. `is_converting` is true if the reply is RESP2 and the client uses
    /// RESP3.
    Executed { answer: Bytes, is_converting: bool },
}

/// Executes the requests for the server on the connection on which it tracks the client.
async fn execute_tracked(servers: &Servers, queue: &Queue) -> Result<Outcome, RequestFailure> {
    let reservation = reserve(servers, &queue.keys).await?;
    let requests = Bytes::from([MULTI, &queue.requests, EXEC].concat());
    let len = u16::try_from(queue.requests_len + 2).unwrap_or(u16::MAX);
    let mut answers = servers.ask_on_tracking_conn(reservation.server(), &requests, len).await;
    let mut refusal = None;
    // The last reply is the one to EXEC. If the connection was lost, it is the only reply.
    while let Ok(Some((_, len))) = Value::decode(&answers)
        && len < answers.len()
    {
        let answer = answers.split_to(len);
        refusal = refusal.or_else(|| answer.starts_with(b"-").then_some(answer));
    }
    let answer = match refusal {
        Some(refusal) if answers.starts_with(b"-EXECABORT") => discarded(&refusal),
        _ => answers,
    };
    Ok(Outcome::Executed { answer, is_converting: false })
}

/// Executes the requests for the server. If a node of a Redis Cluster does not have the slot any more, nothing was
/// executed, and the transaction is sent again.
async fn execute_on_node(
    servers: &Servers,
    watched: Watched,
    queue: &Queue,
) -> Result<Outcome, RequestFailure> {
    let watches = !matches!(watched, Watched::Nothing);
    let mut outcome = execute(servers, watched, queue).await?;
    if !watches
        && matches!(&outcome, Outcome::Executed { answer, .. }
            if answer.starts_with(&discarded(DedicatedConn::READ_ONLY)))
    {
        // The next connection is a new one, and the name of the server may lead to the new primary.
        outcome = execute(servers, Watched::Nothing, queue).await?;
    }
    for _ in 0..REDIRECTED_TRIES_MAX {
        match &outcome {
            Outcome::Executed { answer, .. } if servers.is_redirected(answer).await => {}
            _ => return Ok(outcome),
        }
        if watches {
            return Ok(Outcome::Changed);
        }
        outcome = execute(servers, Watched::Nothing, queue).await?;
    }
    match &outcome {
        Outcome::Executed { answer, .. } if servers.is_redirected(answer).await => {
            Err(RequestFailure::HeldTooLong)
        }
        _ => Ok(outcome),
    }
}

/// Executes the requests for the server.
async fn execute(
    servers: &Servers,
    watched: Watched,
    queue: &Queue,
) -> Result<Outcome, RequestFailure> {
    match queue.executor(&watched, servers.is_tracking()) {
        Executor::Tracked => execute_tracked(servers, queue).await,
        Executor::Split => execute_split(servers, queue).await,
        Executor::Shared | Executor::Dedicated => execute_dedicated(servers, watched, queue).await,
    }
}

async fn execute_dedicated(
    servers: &Servers,
    watched: Watched,
    queue: &Queue,
) -> Result<Outcome, RequestFailure> {
    let (conn, watches) = match watched {
        Watched::Changed => return Ok(Outcome::Changed),
        Watched::Nothing => (open(servers, &queue.keys).await?, false),
        Watched::Keys { conn, keys } => match cover(servers, *conn, &keys, &queue.keys).await? {
            Some(conn) => (conn, true),
            None => return Ok(Outcome::Changed),
        },
    };
    if watches && conn.reservation.is_migrating() {
        // Moving the keys would wait for a change of the slot, which waits for this reservation. So the move
        // also ends when the reservation is recalled.
        let recalled = conn.reservation.recalled(Recall::Finish);
        tokio::select! {
            moved = move_keys(servers, &queue.keys) => moved?,
            _ = recalled => return Ok(Outcome::Changed),
        }
    }
    if queue.has_select() && conn.reservation.is_migrating() {
        // Only the keys of the current database have moved.
        return Err(RequestFailure::MoveFailed);
    }
    let executed = match transact(servers, conn, watches, queue).await? {
        // ASK is not followed after SELECT, because the importing node does not check that the keys
        // of other databases have moved. Nor with WATCH, which belongs to this connection.
        Some((conn, answer))
            if !watches
                && !queue.has_select()
                && let Some(node) = conn.importing_node(&answer) =>
        {
            transact(servers, conn.follow_ask(node).await?, false, queue).await?
        }
        executed => executed,
    };
    finish(servers, executed, queue).await
}

/// Executes a transaction that may have keys on several servers.
async fn execute_split(servers: &Servers, queue: &Queue) -> Result<Outcome, RequestFailure> {
    // An attempt fails if it meets an idle connection that its server has closed, and then closes
    // all idle connections of this server. So one attempt per server and one more are enough.
    let tries = servers.worker().servers.with_slots.borrow().len() + 1;
    for _ in 0..tries {
        let outcome = match <[_; 1]>::try_from(reserve_each(servers, &queue.keys, true).await?) {
            Ok([only]) => {
                let mut conn = servers.connect(only).await?;
                match try_begin(servers, &mut conn, queue).await? {
                    Some(answer) => {
                        let executed = run_queue(servers, conn, answer, queue).await?;
                        Some(finish(servers, Some(executed), queue).await?)
                    }
                    None => None,
                }
            }
            Err(several) => split::execute(servers, several, queue).await?,
        };
        if let Some(outcome) = outcome {
            return Ok(outcome);
        }
    }
    Err(RequestFailure::BackendDown)
}

/// Releases the connection of a transaction, and waits for the in-sync replicas.
async fn finish(
    servers: &Servers,
    executed: Option<(DedicatedConn, Bytes)>,
    queue: &Queue,
) -> Result<Outcome, RequestFailure> {
    let Some((mut conn, answer)) = executed else { return Ok(Outcome::Changed) };
    let confirmation = conn.confirmation(queue.effect.is_write(), &answer);
    let is_converting = conn.is_converting();
    if let Some(database) = queue.selected_database(&answer) {
        conn.note_database(database);
    }
    // After an error other than EXECABORT, the transaction may still be open, so the connection is not
    // reused.
    if !answer.starts_with(b"-") || answer.starts_with(b"-EXECABORT") {
        conn.release();
    }
    if matches!(&answer[..], b"*-1\r\n" | b"_\r\n") {
        return Ok(Outcome::Changed);
    }
    confirmation.await.map_err(|cause| cause.to_failure(servers.worker()))?;
    Ok(Outcome::Executed { answer, is_converting })
}

/// Sends MULTI and, if the server accepts it, the transaction. Returns the last reply; `None` if the server does not
/// watch the keys any more.
async fn transact(
    servers: &Servers,
    mut conn: DedicatedConn,
    watches: bool,
    queue: &Queue,
) -> Result<Option<(DedicatedConn, Bytes)>, RequestFailure> {
    let limit = servers.reply_timeout();
    let answer = match within(limit, begin(servers, &mut conn, queue)).await {
        Ok(answer) => answer,
        Err(_) if watches => return Ok(None),
        // The server has closed an idle connection.
        Err(_) => {
            // ORDER: a change of the slot may wait for the old reservation.
            drop(conn);
            conn = open(servers, &queue.keys).await?;
            within(limit, begin(servers, &mut conn, queue))
                .await
                .map_err(|_| RequestFailure::BackendDown)?
        }
    };
    run_queue(servers, conn, answer, queue).await.map(Some)
}

/// Prepares a connection, and returns the reply to MULTI.
async fn begin(
    servers: &Servers,
    conn: &mut DedicatedConn,
    queue: &Queue,
) -> Result<Bytes, ClientError> {
    conn.change_mode(servers.mode()).await?;
    servers.load_missing(conn, &queue.scripts).await?;
    if let Some(user) = &queue.script_user {
        match Box::pin(user.log_in(conn, &servers.worker().shared)).await {
            Ok(()) => {}
            Err(LoginFailure::Connection(error)) => return Err(error),
            Err(LoginFailure::State(reply)) => return Ok(discarded(&reply)),
            Err(LoginFailure::Refused(reason)) => return Ok(script::refusal(&reason)),
        }
    }
    if queue.is_bare {
        return Ok(Bytes::new());
    }
    conn.send_asking().await?;
    conn.send(MULTI).await?;
    conn.read().await
}

/// Begins the transaction on the server within the time limit. Returns `None` if the server has closed the
/// connection. The idle connections to this server are then closed, too.
async fn try_begin(
    servers: &Servers,
    conn: &mut DedicatedConn,
    queue: &Queue,
) -> Result<Option<Bytes>, RequestFailure> {
    match within(servers.reply_timeout(), begin(servers, conn, queue)).await {
        Ok(answer) => Ok(Some(answer)),
        Err(ClientError::Timeout(_)) => Err(RequestFailure::BackendDown),
        Err(_) => {
            servers.worker().servers.idle_conns.close_all(conn.server());
            Ok(None)
        }
    }
}

/// Executes the requests, unless `begun`, the reply to MULTI, is an error. Returns the last reply.
async fn run_queue(
    servers: &Servers,
    mut conn: DedicatedConn,
    begun: Bytes,
    queue: &Queue,
) -> Result<(DedicatedConn, Bytes), RequestFailure> {
    if begun.starts_with(b"-") {
        return Ok((conn, begun));
    }
    conn.admit(queue.effect.is_write())?;
    let executed = within(servers.reply_timeout(), execute_queue(&mut conn, queue)).await;
    Ok((conn, executed.map_err(|error| failed(&error))?))
}

/// Sends the requests of a transaction, and returns the reply to EXEC.
async fn execute_queue(conn: &mut DedicatedConn, queue: &Queue) -> Result<Bytes, ClientError> {
    conn.send(&queue.requests).await?;
    if queue.is_bare {
        conn.send_log_out().await;
        let answer = conn.read().await?;
        conn.read_log_out().await;
        return Ok([b"*1\r\n", &answer[..]].concat().into());
    }
    conn.send(EXEC).await?;
    conn.send_log_out().await;
    let mut refusal = None;
    for _ in 0..queue.requests_len {
        // A refused request makes EXEC fail with an error that gives no reason. So the first
        // refusal is kept, and becomes the reason.
        let answer = conn.read().await?;
        refusal = refusal.or_else(|| answer.starts_with(b"-").then_some(answer));
    }
    let answer = conn.read().await?;
    conn.read_log_out().await;
    Ok(match refusal {
        Some(refusal) if answer.starts_with(b"-EXECABORT") => discarded(&refusal),
        _ => answer,
    })
}
