//! The latency events: when requests were slow, and how slow, in the format of Redis' monitor.
//!
//! An event is a part of a slow request's time. A sample contains the longest time within one second,
//! so a thousand slow requests in a second are one sample.
//!
//! Pure. Bounds: [`SAMPLES_MAX`] samples per event. Invariant: the times of the samples grow.

use std::collections::VecDeque;

use super::Parts;

/// The most samples of an event, as in Redis.
pub(crate) const SAMPLES_MAX: usize = 160;

/// The time of a request, or one of its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LatencyEvent {
    /// The whole time. Redis has an event with this name, too.
    Command,
    /// The time until the request was written to the backend.
    Queue,
    /// The time from the write to the backend until the reply was read.
    Backend,
    /// The time from the read of the reply until it was written, mostly waiting for earlier replies.
    Write,
}

impl LatencyEvent {
    /// Every event.
    pub const ALL: [Self; 4] = [Self::Command, Self::Queue, Self::Backend, Self::Write];

    /// The parts of a request's time.
    pub const PARTS: [Self; 3] = [Self::Queue, Self::Backend, Self::Write];

    /// The event's name for clients.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Queue => "queue",
            Self::Backend => "backend",
            Self::Write => "write",
        }
    }

    /// The event with this name, which is not case-sensitive.
    #[must_use]
    pub fn of_name(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|event| name.eq_ignore_ascii_case(event.name().as_bytes()))
    }

    fn time_us(self, parts: Parts) -> u32 {
        match self {
            Self::Command => parts.total_us(),
            Self::Queue => parts.queue_us,
            Self::Backend => parts.backend_us,
            Self::Write => parts.write_us,
        }
    }
}

/// The longest time within one second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// The second, in Unix time.
    pub unix_s: u64,
    /// The longest time in milliseconds.
    pub time_ms: u32,
}

/// The samples of one event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Series {
    /// The samples, the oldest first.
    pub samples: VecDeque<Sample>,
    /// The longest time since the start or the last reset.
    pub worst_ms: u32,
}

impl Series {
    fn add(&mut self, sample: Sample) {
        self.worst_ms = self.worst_ms.max(sample.time_ms);
        match self.samples.back_mut().filter(|last| last.unix_s >= sample.unix_s) {
            // Keeps the order if the system clock was set back.
            Some(last) => last.time_ms = last.time_ms.max(sample.time_ms),
            None => {
                if self.samples.len() >= SAMPLES_MAX {
                    self.samples.pop_front();
                }
                self.samples.push_back(sample);
            }
        }
    }

    /// The samples of several workers as one series.
    #[must_use]
    pub fn joined<'s>(series: impl Iterator<Item = &'s Self>) -> Self {
        let mut samples = Vec::new();
        let mut worst_ms = 0;
        for one in series {
            samples.extend(one.samples.iter().copied());
            worst_ms = worst_ms.max(one.worst_ms);
        }
        samples.sort_unstable_by_key(|sample| sample.unix_s);
        let mut joined = Self::default();
        samples.into_iter().for_each(|sample| joined.add(sample));
        Self { worst_ms, ..joined }
    }
}

/// The series of all events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LatencyEvents([Series; LatencyEvent::ALL.len()]);

impl LatencyEvents {
    /// The series of an event.
    #[must_use]
    pub fn of(&self, event: LatencyEvent) -> &Series {
        let [command, queue, backend, write] = &self.0;
        match event {
            LatencyEvent::Command => command,
            LatencyEvent::Queue => queue,
            LatencyEvent::Backend => backend,
            LatencyEvent::Write => write,
        }
    }

    /// Adds a slow request: a sample for each part that reached the threshold.
    pub(super) fn note(&mut self, parts: Parts, threshold_us: u32, unix_s: u64) {
        for (event, series) in LatencyEvent::ALL.into_iter().zip(&mut self.0) {
            let time_us = event.time_us(parts);
            if time_us >= threshold_us {
                series.add(Sample { unix_s, time_ms: time_us / 1000 });
            }
        }
    }

    /// Removes the samples of these events, and returns the events that had samples.
    pub(super) fn reset(&mut self, events: &[LatencyEvent]) -> Vec<LatencyEvent> {
        let mut removed = Vec::new();
        for (event, series) in LatencyEvent::ALL.into_iter().zip(&mut self.0) {
            if events.contains(&event) && !series.samples.is_empty() {
                *series = Series::default();
                removed.push(event);
            }
        }
        removed
    }

    /// The events of several workers together.
    #[must_use]
    pub fn joined(all: &[Self]) -> Self {
        Self(LatencyEvent::ALL.map(|event| Series::joined(all.iter().map(|one| one.of(event)))))
    }
}
