//! Client-side caching in a session: messages about changed keys, and CLIENT CACHING.
//!
//! A message must not overtake the reply with the old value: the client would cache that value forever. So
//! while replies wait in the window, the message is sent at once and again after them.

use std::sync::atomic::Ordering;

use command::CommandId;

use super::entry::batch::Batch;
use super::{Links, Phase, SessionActor};
use crate::client::record::ClientRecord;
use crate::message::reply::{Invalidation, Reply};
use crate::router::tracking::TrackingChanged;
use crate::worker::Worker;

pub(super) fn take_invalidation(session: &mut SessionActor, message: &Invalidation) {
    match (&message.redirected_by, session.phase) {
        (Some(client), Phase::Draining | Phase::Lingering) => client.send(Reply::RedirectBroken),
        (None, Phase::Lingering) => {}
        (redirected_by, _) => {
            let record = &session.client.record;
            session.pushes.add_invalidation(record, &message.keys);
            if redirected_by.is_none()
                && let Some(last) =
                    session.window.last_of_unsent(session.worker.shared.in_sync.is_on())
            {
                session.pushes.repeat_after(last, message.keys.clone());
            }
        }
    }
}

/// Reports that the client to which this client has redirected its messages has disconnected.
pub(super) fn report_broken_redirect(session: &mut SessionActor) {
    let record = &session.client.record;
    if record.tracking.get().is_some() {
        record.is_redirect_broken.set(true);
        session.pushes.add_broken_redirect(record);
    }
}

/// Ends tracking, if the client has enabled it.
#[expect(clippy::disallowed_methods, reason = "BOUND: one message per command of the client")]
pub(super) fn end(worker: &Worker, links: &Links, record: &ClientRecord) {
    if let Some(id) = record.tracking.take() {
        record.redirected_to.set(-1);
        worker.tracking.remove(id);
        worker.shared.tracking_clients.fetch_sub(1, Ordering::Relaxed);
        links.router.do_send(TrackingChanged::Ended(id));
    }
}

/// Sends a request after CLIENT CACHING, alone. Other commands of CLIENT do not count as the next request.
#[cold]
pub(super) fn finish_marked(
    session: &mut SessionActor,
    command: Option<CommandId>,
    batch: &mut Batch,
) {
    let command = command.and_then(|id| session.worker.commands.get(id));
    let is_client = command.is_some_and(|command| command.name().starts_with("client|"));
    // In a transaction, CLIENT CACHING concerns all requests until EXEC.
    if is_client || session.client.transaction.is_open() {
        return;
    }
    session.route(batch);
    session.client.is_marked = false;
}
