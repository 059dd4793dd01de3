//! Counts the requests of a client for the hot keys.
//!
//! The worker's sampler chooses the requests. The cost of some of those with one key is measured when their replies arrive.
//!
//! Bounds: [`MEASURED_MAX`] requests per client.

use command::{Access, Args, Command, command_keys};
use hot_keys::{Cost, Hit, Measurement};
use routing::SlotId;
use smallvec::SmallVec;

use super::SessionActor;
use crate::reply::{Piece, ReplySpan, Ticket};
use crate::slow_log::Stamps;

/// The most requests of a client that are measured at the same time.
const MEASURED_MAX: usize = 64;

/// The counted requests without a reply.
pub(super) type MeasuredRequests = SmallVec<[Measured; 1]>;

/// A counted request whose reply has not arrived.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measured {
    ticket: Ticket,
    request: Measurement,
    bytes: u64,
}

/// Counts a request that is sent to a server.
#[cold]
pub(super) fn count(
    session: &mut SessionActor,
    command: Option<&Command>,
    args: &Args<'_>,
    ticket: Ticket,
    len: u32,
) {
    let (worker, commands) = (&session.worker, &session.worker.commands);
    let keys = match command {
        Some(command) => command_keys(command, args),
        None => commands.request_keys(args),
    };
    let key_space = commands.key_space();
    if let [key] = keys[..] {
        return count_only_key(session, command, (key, key_space.slot_of(key)), ticket, len);
    }
    let mut sampler = worker.sampler.borrow_mut();
    for key in &keys {
        sampler.record(key, hit(command, key_space.slot_of(key)), worker.clock.now_ms());
    }
}

/// Counts a request with one key, and measures its cost if the sampler asks for it.
#[cold]
pub(super) fn count_only_key(
    session: &mut SessionActor,
    command: Option<&Command>,
    (key, slot): (&[u8], SlotId),
    ticket: Ticket,
    len: u32,
) {
    let (worker, hit) = (&session.worker, hit(command, slot));
    let Some(request) = worker.sampler.borrow_mut().record(key, hit, worker.clock.now_ms()) else {
        return;
    };
    let (new, all) = (Measured { ticket, request, bytes: len.into() }, &mut session.measured);
    if all.len() < MEASURED_MAX {
        all.push(new);
    } else if let Some(old) = all.get_mut(fastrand::usize(..2 * MEASURED_MAX)) {
        // Otherwise, the end of a long pipeline would never be measured.
        *old = new;
    }
}

fn hit(command: Option<&Command>, slot: SlotId) -> Hit {
    let is_read = command.is_some_and(|command| command.access() == Access::Read);
    let access = if is_read { hot_keys::KeyUse::Read } else { hot_keys::KeyUse::Write };
    Hit { access, slot: slot.number() }
}

/// Adds the cost of the measured requests that these replies complete. The replies are in the order of their requests.
#[cold]
pub(super) fn measure(session: &mut SessionActor, replies: &[ReplySpan], stamps: Stamps) {
    let Some(first) = replies.first() else { return };
    let place = |ticket: Ticket| ticket.number().wrapping_sub(first.ticket.number());
    // The requests of a batch have run one after the other.
    let server_us =
        u64::from(stamps.read_us.wrapping_sub(stamps.written_us)) / replies.len() as u64;
    let (window, mut sampler) = (&session.window, session.worker.sampler.borrow_mut());
    session.measured.retain(|measured| {
        let start = replies.partition_point(|reply| place(reply.ticket) < place(measured.ticket));
        for reply in replies.iter().skip(start).take_while(|reply| reply.ticket == measured.ticket)
        {
            measured.bytes += u64::from(reply.len);
            if reply.piece != Piece::More {
                sampler.measure(measured.request, Cost { bytes: measured.bytes, server_us });
                return false;
            }
        }
        // It may have failed.
        !window.is_sent(measured.ticket)
    });
}
