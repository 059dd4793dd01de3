//! A transaction whose keys are on several servers, with `cross_slot_transactions = "split"`.
//!
//! ```text
//! reserve all slots ─► each server: MULTI ─► each server: its requests ─► all queued? ─► each server: EXEC ─► join
//! ```
//!
//! Until the first EXEC, a failure closes all connections, and nothing is executed. Requests without keys
//! belong to the last part. If the transaction publishes, the last part runs after the others, so that
//! subscribers find the data.
//!
//! Bounds: one connection for each server of the transaction, and one time limit for each step.

use std::ops::Range;

use bytes::Bytes;
use command::Merge;
use net::ClientError;
use net::client::within;
use resp::value::Value;
use routing::SlotId;

use super::steps::converted;
use super::{EXEC, Outcome, discarded, try_begin};
use crate::message::client_error::RequestFailure;
use crate::servers::{DedicatedConn, Reservation, Servers, failed};
use crate::session::transaction::Queue;

/// The requests for one server.
#[derive(Default)]
struct Part {
    requests: Vec<u8>,
    len: usize,
}

/// Where the reply to a request comes from: the numbers of parts, and how their replies are merged.
struct Source {
    parts: Vec<usize>,
    merge: Option<Merge>,
}

/// Why a part has no replies.
enum PartFailure {
    /// The server has not executed the part. Contains the reply of the server.
    Refused(Bytes),
    /// The part may have been executed.
    Lost(RequestFailure),
}

/// Executes the transaction. `None`: an idle connection had been closed, and nothing was executed.
pub(super) async fn execute(
    servers: &Servers,
    reservations: Vec<Reservation>,
    queue: &Queue,
) -> Result<Option<Outcome>, RequestFailure> {
    let (parts, sources) =
        divide(servers, &reservations, queue).ok_or(RequestFailure::KeysApart)?;
    let limit = servers.reply_timeout();
    let mut conns = Vec::new();
    let refused = |answer| Ok(Some(Outcome::Executed { answer, is_converting: false }));
    for reservation in reservations {
        let mut conn = servers.connect(reservation).await?;
        conn.admit(queue.effect.is_write())?;
        match try_begin(servers, &mut conn, queue).await? {
            Some(answer) if answer.starts_with(b"-") => return refused(discarded(&answer)),
            Some(_) => conns.push(conn),
            None => return Ok(None),
        }
    }
    if let Some(refusal) = within(limit, send_parts(&mut conns, &parts))
        .await
        .map_err(|_| RequestFailure::BackendDown)?
    {
        return refused(discarded(&refusal));
    }
    let publishes = !queue.published.is_empty();
    // `last` gets the connection of the last part if the transaction publishes, and is empty
    // otherwise.
    let last = conns.split_off(conns.len() - usize::from(publishes));
    let mut results = commit(servers, conns, queue.effect.is_write()).await;
    if results.iter().all(|result| result.replies.is_ok()) {
        results.extend(commit(servers, last, queue.effect.is_write()).await);
    } else {
        results.extend(last.into_iter().map(|conn| PartResult {
            server: conn.server().to_string(),
            is_converting: false,
            replies: Err(PartFailure::Refused(Bytes::from_static(
                b"-ERR it publishes, and another part has failed\r\n",
            ))),
        }));
    }
    if results.iter().all(|result| matches!(result.replies, Err(PartFailure::Refused(_))))
        && let Some(PartResult { replies: Err(PartFailure::Refused(answer)), .. }) = results.first()
    {
        return refused(answer.clone());
    }
    Ok(Some(Outcome::Executed {
        answer: join(results, sources, &queue.shapes(servers.worker())),
        is_converting: false,
    }))
}

/// Divides the queued requests into one part for each reservation, and returns the source of each reply.
/// `None` if the keys of a request are on several servers and it cannot be split.
fn divide(
    servers: &Servers,
    reservations: &[Reservation],
    queue: &Queue,
) -> Option<(Vec<Part>, Vec<Source>)> {
    let mut parts: Vec<Part> = reservations.iter().map(|_| Part::default()).collect();
    let last = parts.len().checked_sub(1)?;
    let part_of = |slot: SlotId| {
        reservations.iter().position(|reservation| reservation.has_slot(slot)).unwrap_or(last)
    };
    let mut add = |index: usize, request: &[u8]| {
        let part = parts.get_mut(index)?;
        part.requests.extend_from_slice(request);
        part.len += 1;
        Some(index)
    };
    let worker = servers.worker();
    let placement = servers.placement();
    let slots = placement.of(servers.mode().database);
    let mut sources = Vec::with_capacity(queue.requests_len);
    for request in queue.each_request() {
        sources.push(worker.with_args(request, |args| {
            let keys = worker.commands.request_keys(args);
            let mut owners = keys.iter().map(|key| part_of(slots.slot_of(key)));
            let first = owners.next().unwrap_or(last);
            if owners.all(|other| other == first) {
                return Some(Source { parts: vec![add(first, request)?], merge: None });
            }
            let mut data = Vec::new();
            let (pieces, merge) = worker.commands.by_key(args, slots)?.split(
                request,
                |_, slot| part_of(slot),
                &mut data,
            )?;
            let added = pieces
                .iter()
                .map(|piece| add(piece.destination, data.get(Range::clone(&piece.range))?));
            Some(Source { parts: added.collect::<Option<_>>()?, merge: Some(merge) })
        })??);
    }
    Some((parts, sources))
}

/// Lets all servers queue their requests. Returns the first refusal.
async fn send_parts(
    conns: &mut [DedicatedConn],
    parts: &[Part],
) -> Result<Option<Bytes>, ClientError> {
    for (conn, part) in conns.iter_mut().zip(parts) {
        conn.send(&part.requests).await?;
    }
    for (conn, part) in conns.iter_mut().zip(parts) {
        for _ in 0..part.len {
            let answer = conn.read().await?;
            if answer.starts_with(b"-") {
                return Ok(Some(answer));
            }
        }
    }
    Ok(None)
}

struct PartResult {
    server: String,
    is_converting: bool,
    /// The encoded replies that have not been used yet.
    replies: Result<Bytes, PartFailure>,
}

/// Sends EXEC to all servers, and then reads their replies.
async fn commit(
    servers: &Servers,
    mut conns: Vec<DedicatedConn>,
    may_write: bool,
) -> Vec<PartResult> {
    let mut confirmations = Vec::new();
    let limit = servers.reply_timeout();
    let mut sent = Vec::new();
    let mut results = Vec::new();
    for conn in &mut conns {
        let send = async {
            conn.send(EXEC).await?;
            conn.send_log_out().await;
            Ok(())
        };
        sent.push(within(limit, send).await);
    }
    for (mut conn, sent) in conns.into_iter().zip(sent) {
        let read = async {
            sent?;
            let answer = conn.read().await?;
            conn.read_log_out().await;
            Ok(answer)
        };
        let answer = within(limit, read).await;
        let server = conn.server().to_string();
        let is_converting = conn.is_converting();
        confirmations.push(
            conn.confirmation(may_write && answer.is_ok(), answer.as_deref().unwrap_or_default()),
        );
        let replies = match answer {
            Ok(answer) if answer.starts_with(b"*") => {
                conn.release();
                // Without the header of the array.
                Ok(answer.slice(memchr::memchr(b'\n', &answer).map_or(0, |end| end + 1)..))
            }
            Ok(answer) => Err(PartFailure::Refused(answer)),
            Err(error) => Err(PartFailure::Lost(failed(&error))),
        };
        results.push(PartResult { server, is_converting, replies });
    }
    for (result, confirmation) in results.iter_mut().zip(confirmations) {
        if confirmation.await.is_err() {
            result.replies = Err(PartFailure::Lost(RequestFailure::Unconfirmed));
        }
    }
    results
}

/// Why a request in one part has no reply. The text takes the place of that reply.
#[derive(Debug, thiserror::Error)]
#[error(
    "ERR the transaction was split, and is atomic per server only: its part for {server} \
     {outcome}, whatever the other parts did"
)]
struct PartError {
    server: String,
    outcome: String,
}

impl PartResult {
    /// The reply to the next request of this part.
    fn next(&mut self, shape: &'static command::ReplyShape) -> Result<Bytes, PartError> {
        let outcome = match &mut self.replies {
            Ok(replies) => {
                let len = Value::decode(replies).ok().flatten().map(|(_, len)| len);
                let mut reply = len.map(|len| replies.split_to(len));
                if self.is_converting {
                    reply = reply.and_then(|reply| converted(&reply, shape).ok());
                }
                match reply {
                    Some(reply) => return Ok(reply),
                    None => "was executed, but its reply is invalid".to_owned(),
                }
            }
            Err(PartFailure::Refused(answer)) => {
                format!(
                    "was not executed ({})",
                    String::from_utf8_lossy(answer.get(1..).unwrap_or_default()).trim()
                )
            }
            Err(PartFailure::Lost(failure)) => {
                format!("may have been executed ({})", failure.label())
            }
        };
        Err(PartError { server: self.server.clone(), outcome })
    }
}

/// The reply to EXEC: an array with the replies in the order of the requests.
fn join(
    mut results: Vec<PartResult>,
    sources: Vec<Source>,
    shapes: &[&'static command::ReplyShape],
) -> Bytes {
    let mut answer = Vec::new();
    resp::encode::array_header(&mut answer, sources.len());
    for (Source { parts, merge }, shape) in sources.into_iter().zip(shapes) {
        // ORDER: each part gives its reply, also if another part has failed. Otherwise later requests would
        // get the wrong replies.
        let replies: Vec<_> =
            parts.iter().filter_map(|part| Some(results.get_mut(*part)?.next(shape))).collect();
        match (replies.into_iter().collect::<Result<Vec<Bytes>, PartError>>(), merge) {
            (Err(error), _) => resp::encode::error(&mut answer, &error.to_string()),
            (Ok(replies), None) => replies.iter().for_each(|reply| answer.extend_from_slice(reply)),
            (Ok(replies), Some(mut merge)) => {
                for (part, reply) in replies.into_iter().enumerate() {
                    merge.settle(part, reply);
                }
                merge.finish(&mut answer);
            }
        }
    }
    answer.into()
}
