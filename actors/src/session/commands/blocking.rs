//! Blocking commands, such as BLPOP and XREAD BLOCK.
//!
//! Each runs on a dedicated connection, so that other clients never wait for it, and closing the connection withdraws it. The server
//! enforces the time limit. A command that has taken nothing continues with the remaining time:
//!
//! | event                                         | the command continues             |
//! |-----------------------------------------------|-----------------------------------|
//! | the slot gets another server                  | there, after CLIENT UNBLOCK       |
//! | a node of a Redis Cluster redirects it        | on the node that has its keys     |
//! | the server becomes a replica                  | on the new primary                |
//! | the host name leads to another server         | there                             |
//! | a new process replaces the proxy              | there: see `session/interruption.rs` |
//!
//! A command whose primary is lost is never repeated, because a repetition would hide a lost element: see
//! `session/failures.rs`.
//!
//! Bounds: one blocking command per client, and [`REDIRECTED_TRIES_MAX`] refusals in a row.

mod request;

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use command::Protocol;
use net::client::within;
use tokio::time::{Instant, timeout};

use super::dedicated::open;
use super::transaction::converted;
use super::{Call, OnDisconnect};
use crate::client::blocked_clients::{Blocked, Unblock};
use crate::client::record::ClientRecord;
use crate::message::client_error::RequestFailure;
use crate::server_state::gates::Unconfirmed;
use crate::servers::{DedicatedConn, REDIRECTED_TRIES_MAX, Recall, Servers, failed};
use crate::session::interruption::{Cause, Interruption};
use crate::session::reply_writer::ReplyWriter;
use request::Request;

/// The time limit of commands on servers that cannot unblock them. Such a command is repeated until its own
/// time limit ends.
const SHORT_LIMIT: Duration = Duration::from_secs(1);

/// A running command.
struct Blocking {
    servers: Servers,
    request: Request,
    blocked: Blocked,
    client: Rc<ClientRecord>,
    interruption: Rc<Interruption>,
    is_repeated: bool,
    /// The refusals since the command has last waited on a server.
    refusals: usize,
    /// A server has become a replica while the command waited there.
    is_in_failover: bool,
}

/// The reply of a server to one attempt.
struct Answer {
    reply: Bytes,
    /// The proxy has closed its side, or has sent CLIENT UNBLOCK, which may still reach the next command of the connection.
    is_unblocked: bool,
    /// Another client has asked to unblock the command.
    is_unblocked_by_client: bool,
    /// The server may have ended the command before its time limit.
    may_be_early: bool,
}

pub(super) fn block(call: &mut Call<'_>) {
    let request = Request::new(call);
    let format = call.format;
    if call.command.name().starts_with("xread") {
        call.report_untracked(&request.keys.names);
    }
    let mut command = Blocking {
        servers: call.servers(),
        request,
        blocked: call.worker.shared.blocked_clients.add(call.client.record.id),
        client: Rc::clone(&call.client.record),
        interruption: Rc::clone(call.client.blocking.insert(Rc::default())),
        is_repeated: false,
        refusals: 0,
        is_in_failover: false,
    };
    call.defer(OnDisconnect::Cancel, async move {
        let mut encoded = Vec::new();
        match command.run().await {
            Ok(Some(reply)) => encoded.extend_from_slice(&reply),
            Ok(None) => command.interruption.withdraw(command.request.encoded(true, None)),
            Err(failure) => {
                ReplyWriter::new(&mut encoded, format).error(failure.to_client(format.dialect));
            }
        }
        encoded
    });
}

impl Blocking {
    /// Returns the reply for the client; `None` if the command was interrupted and has taken nothing.
    async fn run(&mut self) -> Result<Option<Bytes>, RequestFailure> {
        while let Some(mut conn) = self.connect().await? {
            conn.admit(self.request.is_write)?;
            self.client.is_blocked.set(true);
            let started = Instant::now();
            let attempted = self.attempt(&mut conn).await;
            if matches!(attempted, Err(RequestFailure::BackendLost)) && conn.has_successor() {
                self.interruption.note_failover();
            }
            let mut answer = attempted?;
            if !answer.is_unblocked
                && let Some(node) = conn.importing_node(&answer.reply)
            {
                conn = conn.follow_ask(node).await?;
                answer = self.attempt(&mut conn).await?;
            }
            // An attempt that has lasted this long has waited on a server, which ends a row of
            // refusals.
            if started.elapsed() >= SHORT_LIMIT {
                self.refusals = 0;
            }
            self.is_repeated = true;
            let is_converting = conn.is_converting();
            let confirmation = conn.confirmation(self.request.is_write, &answer.reply);
            // The connection is not reused: a late CLIENT UNBLOCK could hit its next command.
            if answer.is_unblocked {
                drop(conn);
            } else {
                conn.release();
            }
            if let Err(cause) = confirmation.await {
                if cause == Unconfirmed::PrimaryLost {
                    self.interruption.note_failover();
                }
                return Err(cause.to_failure(self.servers.worker()));
            }
            let is_final = answer.is_unblocked_by_client || !self.request.has_time();
            if self.wait_if_refused(&answer.reply).await? {
                // A refused command is repeated even after its time limit, because no server may
                // have looked at its keys yet. It only ends if another client has unblocked it, or
                // if its time is over and it has already waited on a server that then became a
                // replica.
                if answer.is_unblocked_by_client || (is_final && self.is_in_failover) {
                    return Ok(Some(self.null()));
                }
                continue;
            }
            let is_null = matches!(&answer.reply[..], b"*-1\r\n" | b"$-1\r\n" | b"_\r\n");
            if is_final || !is_null || !answer.may_be_early {
                if !is_converting {
                    return Ok(Some(answer.reply));
                }
                let shape = self.request.shape(self.servers.worker());
                return converted(&answer.reply, shape).map(Some);
            }
            self.request.record_wait();
        }
        Ok(None)
    }

    /// Opens a connection for the next attempt; `None` if the command is interrupted.
    async fn connect(&mut self) -> Result<Option<DedicatedConn>, RequestFailure> {
        tokio::select! {
            biased;
            () = self.interruption.requested(Cause::Close) => return Ok(None),
            () = self.request.find_last_ids(&self.servers) => {}
        }
        tokio::select! {
            biased;
            () = self.interruption.requested(self.least_cause()) => Ok(None),
            conn = open(&self.servers, &self.request.keys) => conn.map(Some),
        }
    }

    /// The least [`Cause`] that interrupts the command; all greater ones do so, too. A handover
    /// does not interrupt a command that cannot be repeated, so its client stays in this process.
    fn least_cause(&self) -> Cause {
        if self.request.is_repeatable() { Cause::HandOver } else { Cause::Close }
    }

    /// Runs the command once. If the client closes its sending side, the server sees the same.
    async fn attempt(&mut self, conn: &mut DedicatedConn) -> Result<Answer, RequestFailure> {
        let interruption = Rc::clone(&self.interruption);
        let mut is_sent = false;
        tokio::select! {
            biased;
            () = interruption.requested(Cause::EndOfInput) => {}
            answer = self.exchange(conn, &mut is_sent) => return answer,
        }
        Ok(self.withdrawn(if is_sent { conn.last_reply().await } else { None }))
    }

    /// The answer after the proxy has closed its side.
    fn withdrawn(&self, last_reply: Option<Bytes>) -> Answer {
        let reply = last_reply.unwrap_or_else(|| self.null());
        Answer { reply, is_unblocked: true, is_unblocked_by_client: false, may_be_early: true }
    }

    /// The reply to a command that has taken nothing.
    fn null(&self) -> Bytes {
        let is_resp3 = self.servers.mode().protocol == Protocol::Resp3;
        Bytes::from_static(if is_resp3 { b"_\r\n" } else { b"*-1\r\n" })
    }

    /// Sends the command, and waits for its reply.
    async fn exchange(
        &mut self,
        conn: &mut DedicatedConn,
        is_sent: &mut bool,
    ) -> Result<Answer, RequestFailure> {
        let prepared = async {
            let id = conn.id().await?;
            conn.send_asking().await?;
            Ok(id)
        };
        let id = within(self.servers.reply_timeout(), prepared).await;
        let id = id.map_err(|error| failed(&error))?;
        // A connection has no id if its server cannot unblock commands.
        let encoded = self.request.encoded(self.is_repeated, id.is_none().then_some(SHORT_LIMIT));
        conn.send(&encoded).await.map_err(|error| failed(&error))?;
        *is_sent = true;
        self.blocked.record_blocked();
        let recalled = conn.reservation.recalled(Recall::Finish);
        let cause = self.least_cause();
        let process = conn.process();
        let by_client = tokio::select! {
            biased;
            // ORDER: the read fails if the server is given up. The recall is checked first, so that
            // it is not mistaken for a lost connection.
            _ = recalled => None,
            reply = conn.read() => {
                let reply = reply.map_err(|error| failed(&error))?;
                return Ok(Answer {
                    reply,
                    is_unblocked: false,
                    is_unblocked_by_client: false,
                    may_be_early: id.is_none(),
                });
            }
            how = self.blocked.unblocked() => Some(how),
            () = self.interruption.requested(cause) => None,
            () = self.servers.replaced(process) => {
                let limit = self.servers.worker().settings.config.backend_connect_timeout;
                return Ok(self.withdrawn(timeout(limit, conn.last_reply()).await.ok().flatten()));
            }
        };
        let reply = match id {
            Some(id) => {
                conn.unblock(&self.servers, id, by_client.unwrap_or(Unblock::Timeout)).await
            }
            // Without an id, the server cannot unblock the command. It was sent with `SHORT_LIMIT`,
            // so its reply comes soon.
            None => conn.read().await,
        };
        let reply = reply.map_err(|error| failed(&error))?;
        let is_unblocked_by_client = by_client.is_some();
        Ok(Answer { reply, is_unblocked: true, is_unblocked_by_client, may_be_early: true })
    }

    /// Whether the server has not executed the command, so that it is repeated. There are three
    /// such refusals:
    ///
    /// * `DEMOTED`, or `READ_ONLY` after it: a failover. Waits for the new primary.
    /// * A redirection: fails after too many in a row.
    /// * `READ_ONLY` without a failover: repeated at once, but only if it is the first refusal.
    async fn wait_if_refused(&mut self, reply: &[u8]) -> Result<bool, RequestFailure> {
        self.refusals += usize::from(reply.starts_with(b"-"));
        let may_retry = self.refusals <= REDIRECTED_TRIES_MAX;
        if reply.starts_with(DedicatedConn::DEMOTED) {
            self.is_in_failover = true;
            self.request.record_wait();
        } else if !reply.starts_with(DedicatedConn::READ_ONLY) {
            let is_redirected = self.servers.is_redirected(reply).await;
            if is_redirected && !may_retry {
                return Err(RequestFailure::HeldTooLong);
            }
            return Ok(is_redirected);
        } else if !self.is_in_failover {
            // The next connection is a new one, and the name of the server may lead to the new primary.
            return Ok(self.refusals == 1);
        }
        self.servers.wait_for_new_primary().await;
        Ok(may_retry)
    }
}
