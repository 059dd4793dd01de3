//! Counts the requests of a client for the hot keys.
//!
//! The worker's sampler chooses the requests. The cost of some of them is measured when their replies arrive, and is
//! divided equally among their keys.
//!
//! `bench --instructions` finds the functions of this module by their names, so they are not inlined.
//!
//! Bounds: [`MEASURED_MAX`] requests per client.

use command::{
    Access, Args, Command, LocalCommand, Plan, Planned, Policy, TransactionCommand, command_keys,
};
use hot_keys::{Cost, Hit, Measurement, Sampler};
use routing::SlotId;
use smallvec::SmallVec;

use super::SessionActor;
use crate::message::reply::{Piece, ReplySpan, Ticket};
use crate::stats::slow_log::Stamps;

/// The most requests of a client that are measured at the same time.
const MEASURED_MAX: usize = 64;

/// The policy of WATCH, which runs on the primary, but does not write.
const WATCH: Policy = Policy::Local(LocalCommand::Transaction(TransactionCommand::Watch));

/// The counted requests without a reply.
pub(super) type MeasuredRequests = SmallVec<Measured, 1>;

/// A counted request whose reply has not arrived.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measured {
    ticket: Ticket,
    request: Measurement,
    /// The number of keys of the request.
    keys: u32,
    /// The cost of the request and of its replies so far.
    cost: Cost,
}

impl Measured {
    /// Adds the cost to the sampler. Each key of the request gets an equal share.
    fn finish(&self, sampler: &mut Sampler) {
        let Cost { bytes, server_us } = self.cost;
        let keys = u64::from(self.keys.max(1));
        sampler
            .measure(self.request, Cost { bytes: bytes / keys, server_us: share(server_us, keys) });
    }
}

/// One of several equal parts of a time. It is rounded at random, because most parts are less than a microsecond or two.
fn share(time_us: u64, parts: u64) -> u64 {
    if parts == 1 { time_us } else { (time_us + fastrand::u64(..parts)) / parts }
}

/// Counts a request that is sent to a server.
#[cold]
#[inline(never)]
pub(super) fn count(
    session: &mut SessionActor,
    command: Option<&Command>,
    args: &Args<'_>,
    ticket: Ticket,
    len: u32,
) {
    let commands = &session.worker.commands;
    let keys = match command {
        Some(command) => command_keys(command, args),
        None => commands.request_keys(args),
    };
    let database = session.client.record.database.get();
    let count = u32::try_from(keys.len()).unwrap_or(u32::MAX);
    for key in &keys {
        let slot = session.worker.current_slot_of(database, key);
        count_key(session, command, (key, slot), (ticket, len, count));
    }
}

/// Counts a command for which the proxy sends its own requests, if it has keys.
#[cold]
pub(super) fn count_local(
    session: &mut SessionActor,
    (local, command): (LocalCommand, Option<&Command>),
    args: &Args<'_>,
    ticket: Ticket,
    len: u32,
) {
    if has_keys(local) && session.worker.stats.sampler.borrow_mut().is_due() {
        count(session, command, args, ticket, len);
    }
}

/// Counts a request of a transaction. Its cost is only its own size, because its reply is part of the reply
/// to EXEC.
#[cold]
pub(super) fn count_queued(
    session: &mut SessionActor,
    planned: &Planned<'_>,
    args: &Args<'_>,
    ticket: Ticket,
    len: usize,
) {
    let is_counted = !matches!(planned.plan, Plan::Local(local) if !has_keys(local));
    if is_counted && session.worker.stats.sampler.borrow_mut().is_due() {
        count(session, planned.command, args, ticket, u32::try_from(len).unwrap_or(u32::MAX));
        measure_local(session, ticket, 0);
    }
}

fn has_keys(local: LocalCommand) -> bool {
    use LocalCommand::{Blocking, MergedKeys, Transaction};
    matches!(local, Blocking | MergedKeys | Transaction(TransactionCommand::Watch))
}

/// Counts a key of a request, and measures its cost if the sampler asks for it.
#[cold]
#[inline(never)]
pub(super) fn count_key(
    session: &mut SessionActor,
    command: Option<&Command>,
    (key, slot): (&[u8], SlotId),
    (ticket, len, keys): (Ticket, u32, u32),
) {
    let worker = &session.worker;
    let hit = hit(command, slot);
    let Some(request) = worker.stats.sampler.borrow_mut().record(key, hit, worker.clock.now_ms())
    else {
        return;
    };
    let cost = Cost { bytes: len.into(), server_us: 0 };
    let new = Measured { ticket, request, keys, cost };
    let all = &mut session.measured;
    if all.len() < MEASURED_MAX {
        all.push(new);
    } else if let Some(old) = all.get_mut(fastrand::usize(..2 * MEASURED_MAX)) {
        // Replaces a random entry with a chance of one half: the index is beyond the list
        // otherwise. Without replacing, the end of a long pipeline would never be measured.
        *old = new;
    }
}

fn hit(command: Option<&Command>, slot: SlotId) -> Hit {
    // `matches!` compiles to a plain comparison, whereas `==` on a `Policy` would call a function.
    let is_read = command.is_some_and(|command| {
        command.access() == Access::Read || matches!(command.policy(), WATCH)
    });
    let access = if is_read { hot_keys::KeyUse::Read } else { hot_keys::KeyUse::Write };
    Hit { access, slot: slot.number() }
}

/// Adds the cost of the measured requests that these replies complete. The replies are in the order of their requests.
#[cold]
#[inline(never)]
pub(super) fn measure(session: &mut SessionActor, replies: &[ReplySpan], stamps: Stamps) {
    let Some(first) = replies.first() else { return };
    let place = |ticket: Ticket| ticket.number().wrapping_sub(first.ticket.number());
    // The requests of a batch have run one after the other, so each gets an equal share of this
    // time.
    let batch_us = u64::from(stamps.read_us.wrapping_sub(stamps.written_us));
    let window = &session.window;
    let mut sampler = session.worker.stats.sampler.borrow_mut();
    session.measured.retain_mut(|measured| {
        let mut is_complete = window.is_sent(measured.ticket);
        let start = replies.partition_point(|reply| place(reply.ticket) < place(measured.ticket));
        for reply in replies.iter().skip(start).take_while(|reply| reply.ticket == measured.ticket)
        {
            measured.cost.bytes += u64::from(reply.len);
            if reply.piece != Piece::More {
                measured.cost.server_us += share(batch_us, replies.len() as u64);
                // A request with several keys may have several parts, so it is only complete when
                // it has left the window.
                is_complete |= measured.keys == 1;
            }
        }
        if is_complete {
            measured.finish(&mut sampler);
        }
        !is_complete
    });
}

/// Adds the cost of a request with a reply of the proxy, if the request is measured. Its time is left out,
/// because it may have been blocked.
#[cold]
pub(super) fn measure_local(session: &mut SessionActor, ticket: Ticket, reply_len: usize) {
    let mut sampler = session.worker.stats.sampler.borrow_mut();
    session.measured.retain_mut(|measured| {
        let is_complete = measured.ticket == ticket;
        if is_complete {
            measured.cost.bytes += reply_len as u64;
            measured.finish(&mut sampler);
        }
        !is_complete
    });
}
