//! The periodic check of all clients of a worker: time limits, idle sessions and memory.

use actix::prelude::*;

use super::idle_clients::{SUSPENDED_MAX, Suspend};
use super::{Client, Link, SupervisorActor};
use crate::client::record::ClientRecord;
use crate::message::client_error::CloseReason;

/// A client has grown beyond the memory limit, and another one has to be closed first.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct MakeRoom;

impl SupervisorActor {
    pub(super) fn sweep(&mut self) {
        self.close_overdue();
        self.suspend_idle();
        if self.has_made_room.take() {
            self.make_room();
        } else if let Some(client) = self.next_to_free_memory() {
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
        // Some sessions refuse, for example with watched keys, and would use up the limit in every
        // sweep. So each sweep continues where the last one has stopped.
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

    /// Closes the client with the highest rank if all clients together exceed the limit. Sessions check
    /// the limit only while they grow, and the largest one may have stopped growing.
    ///
    /// A client that is being closed may wait for an element that a server has taken for it, so this function
    /// does not close it again. Only a sweep does that, and not the first sweep.
    pub(super) fn make_room(&self) {
        let is_open =
            |record: &ClientRecord| !record.is_closing.get() && record.lingering_ms.get().is_none();
        if let Some(client) = self.next_to_free_memory().filter(|client| is_open(&client.record)) {
            self.has_made_room.set(true);
            self.close(client, CloseReason::BufferLimit);
        }
    }

    /// The client to close for the memory limit, if it belongs to this worker.
    fn next_to_free_memory(&self) -> Option<&Client> {
        let gauge = &self.worker.shared.buffered;
        if !gauge.is_over() {
            return None;
        }
        let clients = self.worker.shared.clients();
        let mut highest = None;
        for client in self.clients.values() {
            let held = client.record.held_bytes.get();
            // The client may have left since its last report.
            client.record.report_memory(held, &self.worker);
            let order = (client.record.memory_rank.get(), held);
            if gauge.is_share(held, clients) && highest.is_none_or(|(other, _)| order > other) {
                highest = Some((order, client));
            }
        }
        let (_, client) = highest?;
        client.record.must_free_memory(&self.worker).then_some(client)
    }
}

impl Handler<MakeRoom> for SupervisorActor {
    type Result = ();

    fn handle(&mut self, _: MakeRoom, _ctx: &mut Self::Context) {
        self.workers.note_room_made(self.worker.index);
        self.make_room();
    }
}
