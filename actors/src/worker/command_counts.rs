//! The counts of one command, summed over all workers.

use std::collections::BTreeMap;

use super::Shared;
use crate::stats::latency::Histogram;

/// The counts of one command, summed over all workers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommandCounts {
    /// Requests, including refused ones.
    pub calls: u64,
    /// The sum of their latencies in microseconds.
    pub latency_us: u64,
    /// Requests with an error reply.
    pub errors: u64,
    /// Requests that were refused before routing. They are part of `errors`.
    pub rejected: u64,
}

impl CommandCounts {
    /// The sum over all workers for the command with this index.
    #[must_use]
    pub fn sum(shared: &Shared, index: usize) -> Self {
        let mut sum = Self::default();
        let workers = shared.counters.iter().filter_map(|worker| worker.commands.get(index));
        for command in workers {
            sum.calls += command.calls.value();
            sum.latency_us += command.latency().map_or(0, Histogram::sum_us);
            sum.errors += command.errors.value();
            sum.rejected += command.rejected.value();
        }
        sum
    }

    /// Adds the counts of another command.
    pub fn add(&mut self, other: Self) {
        self.calls += other.calls;
        self.latency_us += other.latency_us;
        self.errors += other.errors;
        self.rejected += other.rejected;
    }

    /// The difference from earlier counts of the same command.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        Self {
            calls: self.calls.saturating_sub(earlier.calls),
            latency_us: self.latency_us.saturating_sub(earlier.latency_us),
            errors: self.errors.saturating_sub(earlier.errors),
            rejected: self.rejected.saturating_sub(earlier.rejected),
        }
    }
}

impl Shared {
    /// The time that all requests have taken so far, in microseconds, and their bytes with the replies.
    pub(crate) fn total_load(&self) -> (u64, u64) {
        let times = self.called_commands().map(|(_, counts)| counts.latency_us);
        let bytes = self.sum(|of| of.client_bytes_in.value() + of.client_bytes_out.value());
        (times.sum(), bytes)
    }

    /// How often clients have run scripts and functions, by command. Includes the processes that this one has
    /// replaced, because it has the same clients.
    pub fn script_calls(&self) -> BTreeMap<String, u64> {
        let mut all = self.earlier_script_calls.get().cloned().unwrap_or_default();
        for (name, counts) in self.called_commands() {
            let calls = counts.calls.saturating_sub(counts.rejected);
            if calls > 0 && matches!(name.trim_end_matches("_ro"), "eval" | "evalsha" | "fcall") {
                let sum = all.entry(name.to_owned()).or_default();
                *sum = sum.saturating_add(calls);
            }
        }
        all
    }

    /// The commands with at least one call since the start.
    pub fn called_commands(&self) -> impl Iterator<Item = (&str, CommandCounts)> {
        self.commands.commands().filter_map(|command| {
            let counts = CommandCounts::sum(self, command.id().index());
            (counts.calls > 0).then_some((command.name(), counts))
        })
    }
}
