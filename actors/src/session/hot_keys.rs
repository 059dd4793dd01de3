//! Counts the requests of a client for the hot keys.
//!
//! The worker's sampler chooses the requests. The cost of at most one of them is measured at a time, when its
//! reply arrives.

use command::{Access, Args, Command, command_keys};
use hot_keys::{Cost, Hit, Key, KeyId};
use routing::SlotId;

use super::SessionActor;
use crate::reply::{Piece, ReplySpan, Ticket};
use crate::slow_log::Stamps;

/// A counted request whose reply has not arrived.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measured {
    ticket: Ticket,
    key: KeyId,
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
        sampler.record(Key::new(key), hit(command, key_space.slot_of(key)));
    }
}

/// Counts a request with one key, and measures its cost unless another request is being measured.
#[cold]
pub(super) fn count_only_key(
    session: &mut SessionActor,
    command: Option<&Command>,
    (key, slot): (&[u8], SlotId),
    ticket: Ticket,
    len: u32,
) {
    let key = Key::new(key);
    if session.measured.as_ref().is_none_or(|measured| session.window.is_sent(measured.ticket)) {
        session.measured = Some(Measured { ticket, key: key.id(), bytes: len.into() });
    }
    session.worker.sampler.borrow_mut().record(key, hit(command, slot));
}

fn hit(command: Option<&Command>, slot: SlotId) -> Hit {
    let is_read = command.is_some_and(|command| command.access() == Access::Read);
    let access = if is_read { hot_keys::KeyUse::Read } else { hot_keys::KeyUse::Write };
    Hit { access, slot: slot.number() }
}

/// Adds the cost of the measured request if these are replies to it.
#[cold]
pub(super) fn measure(session: &mut SessionActor, replies: &[ReplySpan], stamps: Stamps) {
    let Some(measured) = &mut session.measured else { return };
    for reply in replies.iter().filter(|reply| reply.ticket == measured.ticket) {
        measured.bytes += u64::from(reply.len);
        if reply.piece != Piece::More {
            let server_us = stamps.read_us.wrapping_sub(stamps.written_us);
            // The requests of a batch have run one after the other.
            let server_us = u64::from(server_us) / (replies.len() as u64).max(1);
            let cost = Cost { bytes: measured.bytes, server_us };
            session.worker.sampler.borrow_mut().measure(measured.key, cost);
            session.measured = None;
            return;
        }
    }
}
