//! Counts the requests of a client for the hot keys.
//!
//! The worker's sampler chooses the requests. The cost of some of them is measured when their replies arrive, and is
//! divided equally among their keys.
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
    /// The number of keys of the request.
    keys: u32,
    /// Of the request and the replies so far.
    cost: Cost,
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
    let commands = &session.worker.commands;
    let keys = match command {
        Some(command) => command_keys(command, args),
        None => commands.request_keys(args),
    };
    let key_space = commands.key_space();
    let count = u32::try_from(keys.len()).unwrap_or(u32::MAX);
    for key in &keys {
        count_key(session, command, (key, key_space.slot_of(key)), (ticket, len, count));
    }
}

/// Counts a key of a request, and measures its cost if the sampler asks for it.
#[cold]
pub(super) fn count_key(
    session: &mut SessionActor,
    command: Option<&Command>,
    (key, slot): (&[u8], SlotId),
    (ticket, len, keys): (Ticket, u32, u32),
) {
    let (worker, hit) = (&session.worker, hit(command, slot));
    let Some(request) = worker.sampler.borrow_mut().record(key, hit, worker.clock.now_ms()) else {
        return;
    };
    let cost = Cost { bytes: len.into(), server_us: 0 };
    let (new, all) = (Measured { ticket, request, keys, cost }, &mut session.measured);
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
        let mut is_complete = window.is_sent(measured.ticket);
        let start = replies.partition_point(|reply| place(reply.ticket) < place(measured.ticket));
        for reply in replies.iter().skip(start).take_while(|reply| reply.ticket == measured.ticket)
        {
            measured.cost.bytes += u64::from(reply.len);
            if reply.piece != Piece::More {
                measured.cost.server_us += server_us;
                // A request with several keys may have several parts.
                is_complete |= measured.keys == 1;
            }
        }
        if is_complete {
            let keys = u64::from(measured.keys.max(1));
            let Cost { bytes, server_us } = measured.cost;
            sampler.measure(
                measured.request,
                Cost { bytes: bytes / keys, server_us: server_us / keys },
            );
        }
        !is_complete
    });
}
