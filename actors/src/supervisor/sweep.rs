//! The periodic check of all clients of a worker: time limits, idle sessions and memory.

use super::idle_clients::{SUSPENDED_MAX, Suspend};
use super::{Link, SupervisorActor};
use crate::message::client_error::CloseReason;

impl SupervisorActor {
    pub(super) fn sweep(&mut self) {
        self.close_overdue();
        self.suspend_idle();
        self.close_largest();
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
    fn close_largest(&self) {
        let shared = &self.worker.shared;
        let largest = self.clients.values().max_by_key(|client| client.record.held_bytes.get());
        if let Some(client) = largest
            && shared.buffered.is_over_because_of(client.record.held_bytes.get(), shared.clients())
        {
            self.close(client, CloseReason::BufferLimit);
        }
    }
}
