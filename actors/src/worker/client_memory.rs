//! Reports the memory of a client to the [`BufferGauge`] of the proxy.

use command::Command;

use super::{BufferGauge, Worker};
use crate::client::memory_rank::{Holder, MemoryRank};
use crate::client::record::ClientRecord;

impl ClientRecord {
    /// Reports that the client now holds `held` bytes.
    pub(crate) fn report_memory(&self, held: usize, worker: &Worker) {
        let gauge = &worker.shared.buffered;
        let reported = self.held_bytes.replace(held);
        if held != reported {
            gauge.change(reported, held);
        }
        let is_ranked = held >= BufferGauge::STEP_BYTES;
        let rank = is_ranked.then(|| MemoryRank::new(self.holder(worker), held));
        gauge.change_rank(self.memory_rank.replace(rank), rank);
    }

    /// Whether the memory limit is exceeded, and this client is the next one to close.
    pub(crate) fn must_free_memory(&self, worker: &Worker) -> bool {
        let clients = worker.shared.clients();
        worker.shared.buffered.must_close(self.holder(worker), self.held_bytes.get(), clients)
    }

    /// What is lost if this client is closed, which decides its rank. A reply with data that the
    /// server has removed, such as a popped element, cannot be read again.
    fn holder(&self, worker: &Worker) -> Holder {
        // Pops, scripts and transactions are writes whose replies carry data.
        let returns_data =
            |command: &Command| !command.is_readonly() && command.may_have_large_reply(1);
        let last_command = self.last_command.get().and_then(|id| worker.commands.get(id));
        let has_mostly_replies = self.request_bytes.get() < self.held_bytes.get() / 2;
        // A client that is being closed only lingers for the element of a blocking command.
        let is_lingering = self.lingering_ms.get().is_some();
        if is_lingering || (has_mostly_replies && last_command.is_some_and(returns_data)) {
            Holder::OfRemovedData
        } else if self.has_left.get() {
            Holder::Left
        } else {
            Holder::Connected
        }
    }
}
