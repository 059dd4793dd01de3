//! Enters requests that only have to be forwarded, as most requests of most clients do.
//!
//! The stages check the state of the client and of the worker for each request. For most
//! clients no check applies, and most requests have a command that the worker has forwarded before
//! (`forwarded_commands`). So this module checks the state once per read, and the command once per series of
//! requests with the same command.
//!
//! The fast path stops at the first request that needs more. That request passes the stages.

use std::rc::Rc;

use command::Args;
use resp::request::Span;
use smallvec::SmallVec;

use super::batch::Batch;
use super::requests::as_u32;
use super::user_filter::{AclUser, Filter, ProxyUser};
use crate::client::window::Tag;
use crate::message::route_batch::RouteRequest;
use crate::session::{SessionActor, hot_keys, replica_reads};
use crate::stats::slow_log::wrapped;
use crate::worker::Worker;

/// The most requests for which memory is reserved when the first request of a pipeline enters.
const RESERVED_MAX: usize = 128;

/// Enters the requests of the batch's data from `position` on, as far as they only have to be forwarded and
/// the window has room. Returns the end of the last request that has entered.
pub(in crate::session) fn enter(
    session: &mut SessionActor,
    batch: &mut Batch,
    position: usize,
) -> usize {
    if !super::may_skip_stages(session) {
        position
    } else if session.client.is_acl_user() {
        enter_for_acl_user(session, batch, position)
    } else if session.worker.value_codec.is_some() {
        enter_compressing(session, batch, position)
    } else {
        enter_filtered(session, batch, position, &ProxyUser::<false>)
    }
}

#[inline(never)]
fn enter_compressing(session: &mut SessionActor, batch: &mut Batch, position: usize) -> usize {
    enter_filtered(session, batch, position, &ProxyUser::<true>)
}

#[inline(never)]
fn enter_for_acl_user(session: &mut SessionActor, batch: &mut Batch, position: usize) -> usize {
    let record = &session.client.record;
    let Some(login) = record.login() else { return position };
    if record.is_revoked.get() {
        return position;
    }
    // The servers have checked the next request, and only the stages consume their answer. The fast
    // path would leave it behind for a different request.
    if session.client.check.is_some() {
        return position;
    }
    let grants = login.grants();
    let Some((grants, account)) = grants.as_deref().zip(login.account()) else { return position };
    enter_filtered(session, batch, position, &AclUser { grants, account })
}

#[inline(always)]
fn enter_filtered(
    session: &mut SessionActor,
    batch: &mut Batch,
    mut position: usize,
    filter: &impl Filter,
) -> usize {
    let worker = Rc::clone(&session.worker);
    let mut spans = worker.io.spans.borrow_mut();
    while position < batch.data.len()
        && let Some(end) = enter_series(session, &worker, batch, position, &mut spans, filter)
    {
        position = end;
    }
    position
}

/// Enters consecutive requests with the same command and the same number of arguments. Returns the end of the last one.
#[inline]
fn enter_series(
    session: &mut SessionActor,
    worker: &Worker,
    batch: &mut Batch,
    mut position: usize,
    spans: &mut Vec<Span>,
    filter: &impl Filter,
) -> Option<usize> {
    let data = &batch.data[..];
    let requests = &mut batch.requests;
    let mut rest = data.get(position..)?;
    let known = worker.forwarded.candidate(rest)?;
    // Forwarded requests do not change the size of the output, so it is read only once.
    let output = session.output_bytes();
    let command = worker.commands.get(known.command)?;
    if !session.may_enter_with(output) {
        return None;
    }
    let needed = filter.needs(worker, command, known.beginning.args())?;
    let mut len = session.input.framer.next_like(&known.beginning, rest, spans)?;
    if len < rest.len() && requests.is_empty() {
        *requests = reserve(session, len, rest.len());
    }
    session.begin_entering();
    let tag = Tag::forwarded(command, known.beginning.args(), wrapped(worker.clock.now_us()));
    let access = session.client.access(command.access(), worker.clock.now_ms());
    let reply = session.reply_sizes.expected(tag.may_be_large);
    let placement = worker.servers.placement.borrow();
    let slots = placement.of(session.client.record.database.get());
    let mut count = 0_u32;
    let orders_reads = worker.servers.is_cluster && worker.settings.config.uses_cluster_replicas();
    loop {
        let start = as_u32(position);
        let bytes = as_u32(len);
        let args = Args::new(rest, spans);
        let key = args.get(known.key).unwrap_or_default();
        let slot = slots.slot_of(key);
        if orders_reads && replica_reads::must_wait_for_slots(session, &[slot], command.access()) {
            break;
        }
        if !filter.admit(worker, (command, &args), key, needed) {
            break;
        }
        let frame = (data, position..position + len);
        let ticket = session.window.enter_recorded((bytes, tag), frame, &args, command);
        if worker.stats.sampler.borrow_mut().is_due() {
            hot_keys::count_key(session, Some(command), (key, slot), (ticket, bytes, 1));
        }
        requests.push(RouteRequest {
            ticket,
            start,
            len: bytes,
            slot,
            access,
            // The fast path only takes commands whose key has a fixed position, so no scripts.
            is_script: false,
            is_unit: false,
            more_replies: 0,
            reply,
            fan_out: None,
        });
        count += 1;
        position += len;
        rest = rest.get(len..).unwrap_or_default();
        match session.input.framer.next_like(&known.beginning, rest, spans) {
            Some(next) if session.may_enter_with(output) => len = next,
            _ => break,
        }
    }
    if !command.is_readonly() {
        session.pipeline.add_writes(count);
    }
    let count = u64::from(count);
    worker.counters.count_calls(Some(command), count);
    filter.count(count);
    session.client.record.note_command(Some(command), &worker.shared.primary_losses);
    (count > 0).then_some(position)
}

/// Reserves memory for a pipeline of `bytes`, whose first request has `first_bytes`. Returns the list for its batch.
pub(in crate::session) fn reserve(
    session: &mut SessionActor,
    first_bytes: usize,
    bytes: usize,
) -> SmallVec<RouteRequest, 1> {
    let expected = bytes.div_ceil(first_bytes.max(1)).min(RESERVED_MAX);
    session.window.reserve(expected, &session.worker.io.spares.window);
    session.worker.io.spares.routed.take_for_batch(expected)
}
