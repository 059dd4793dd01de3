//! The periodic check of all clients of a worker: time limits, idle sessions and memory.

use actix::prelude::*;

use super::idle_clients::{SUSPENDED_MAX, Suspend};
use super::{Client, Link, SupervisorActor};
use crate::client::record::ClientRecord;
use crate::message::client_error::CloseReason;

/// A client below its share has grown beyond the memory limit. If all of these reached their share before a larger one is
/// closed, the clients would hold twice the limit.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct MakeRoom;

impl SupervisorActor {
    pub(super) fn sweep(&mut self) {
        self.close_overdue();
        self.suspend_idle();
        if self.has_made_room.take() {
            self.make_room();
        } else if let Some(client) = self.largest_above_limit() {
            self.close(client, CloseReason::BufferLimit);
        }
    }

    /// Closes the clients that have exceeded a time limit.
    fn close_overdue(&self) {
        let now_ms = self.worker.clock.now_ms();
        // `acl_file` may have replaced the user of the proxy.
        let has_no_proxy_user = self.worker.settings.default_user().is_some();
        for client in self.clients.values() {
            if has_no_proxy_user && client.record.is_proxy_user() {
                self.close(client, CloseReason::Killed);
            } else if let Some(reason) = client.record.overdue(now_ms, &self.worker.settings.config)
            {
                self.close(client, reason);
            }
        }
    }

    /// Ends the sessions of idle clients.
    fn suspend_idle(&mut self) {
        let now_ms = self.worker.clock.now_ms();
        let mut suspended = 0;
        // Some sessions refuse, for example with watched keys. So each sweep continues after the last one.
        for (id, client) in self.clients.range(std::mem::take(&mut self.next_idle)..) {
            if suspended == SUSPENDED_MAX {
                self.next_idle = *id;
                return;
            }
            if let Link::Session(session) = &*client.link.borrow()
                && client.record.is_idle(now_ms)
            {
                session.send(Suspend);
                suspended += 1;
            }
        }
    }

    /// Closes the client with the most bytes if all clients together exceed the limit. Sessions check
    /// the limit only while they grow, and the largest one may have stopped growing.
    ///
    /// A client that is being closed may wait for an element that a server has taken for it, so only a sweep closes it again,
    /// and not the first one.
    pub(super) fn make_room(&self) {
        let is_open =
            |record: &ClientRecord| !record.is_closing.get() && record.lingering_ms.get().is_none();
        if let Some(client) = self.largest_above_limit().filter(|it| is_open(&it.record)) {
            self.has_made_room.set(true);
            self.close(client, CloseReason::BufferLimit);
        }
    }

    /// The client with the most bytes, if the memory limit is exceeded and it has at least an equal share.
    fn largest_above_limit(&self) -> Option<&Client> {
        let shared = &self.worker.shared;
        if !shared.buffered.is_over() {
            return None;
        }
        let held = |client: &&Client| client.record.held_bytes.get();
        let largest = self.clients.values().max_by_key(held);
        largest.filter(|it| shared.buffered.is_over_because_of(held(it), shared.clients()))
    }
}

impl Handler<MakeRoom> for SupervisorActor {
    type Result = ();

    fn handle(&mut self, _: MakeRoom, _ctx: &mut Self::Context) {
        if let Some(links) = &self.links {
            links.needs_room.set(false);
        }
        self.make_room();
    }
}
