//! LATENCY: why requests of this proxy were slow, in the format of a Redis server.
//!
//! The events are the parts of a request's time (`slow_log`). As in Redis, they are disabled by default
//! (`latency_monitor_threshold`).
//! HISTOGRAM reads the counters of the workers. The other subcommands ask all workers for their events.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::Call;
use crate::session::reply_writer::ReplyWriter;
use crate::stats::latency::{Histogram, Snapshot};
use crate::stats::slow_log::{LatencyEvent, LatencyEvents};
use crate::worker::Shared;

pub(super) fn latest(call: &mut Call<'_>) {
    ask_events(call, |events, reply| write_latest(&events, reply));
}

pub(super) fn history(call: &mut Call<'_>) {
    let event = LatencyEvent::of_name(call.args.get(2).unwrap_or_default());
    ask_events(call, move |events, reply| {
        write_history(&events, event, reply);
    });
}

pub(super) fn reset(call: &mut Call<'_>) {
    let events: Vec<_> = match call.args.len() {
        2 => LatencyEvent::ALL.into(),
        _ => call.args.iter().skip(2).filter_map(LatencyEvent::of_name).collect(),
    };
    let removed = call.links.workers.ask(move |worker| worker.slow_log().reset_events(&events));
    call.ask_workers(removed, |removed, reply| {
        let removed: BTreeSet<_> = removed.into_iter().flatten().collect();
        reply.unsigned(removed.len() as u64);
    });
}

pub(super) fn histogram(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let names: Vec<_> = call.args.iter().skip(2).map(<[u8]>::to_ascii_lowercase).collect();
    write_histograms(&histograms(&call.worker.shared, &names), reply);
}

pub(super) fn doctor(call: &mut Call<'_>) {
    let threshold_ms = call.worker.shared.thresholds.latency_ms();
    ask_events(call, move |events, reply| {
        reply.text(&advice(&events, threshold_ms));
    });
}

/// Replies with the events of all workers.
fn ask_events(
    call: &mut Call<'_>,
    write: impl FnOnce(LatencyEvents, &mut ReplyWriter<'_>) + 'static,
) {
    let events = call.links.workers.ask(|worker| worker.slow_log().events().clone());
    call.ask_workers(events, |events, reply| write(LatencyEvents::joined(&events), reply));
}

/// For each event with samples: its name, the time and duration of the latest sample, and the
/// longest duration.
fn write_latest(events: &LatencyEvents, reply: &mut ReplyWriter<'_>) {
    let latest = LatencyEvent::ALL.into_iter().filter_map(|event| {
        let series = events.of(event);
        series.samples.back().map(|latest| (event, *latest, series.worst_ms))
    });
    let latest: Vec<_> = latest.collect();
    reply.array(latest.len());
    for (event, latest, worst_ms) in latest {
        reply.array(4);
        reply.bulk(event.name().as_bytes());
        reply.unsigned(latest.unix_s);
        reply.integer(latest.time_ms.into());
        reply.integer(worst_ms.into());
    }
}

/// The samples of an event. As in Redis, an unknown event has none.
fn write_history(events: &LatencyEvents, event: Option<LatencyEvent>, reply: &mut ReplyWriter<'_>) {
    let Some(event) = event else {
        return reply.array(0);
    };
    let samples = &events.of(event).samples;
    reply.array(samples.len());
    for sample in samples {
        reply.array(2);
        reply.unsigned(sample.unix_s);
        reply.integer(sample.time_ms.into());
    }
}

/// The latencies of the commands with these names, or of all commands if there are no names. The
/// name of a container selects all its subcommands.
fn histograms<'s>(shared: &'s Shared, names: &[Vec<u8>]) -> Vec<(&'s str, Snapshot)> {
    let is_selected = |name: &str| {
        let container = name.split_once('|').map_or(name, |(container, _)| container);
        names.is_empty()
            || names.iter().any(|given| *given == name.as_bytes())
            || names.iter().any(|given| *given == container.as_bytes())
    };
    let commands = shared.commands.commands().filter(|command| is_selected(command.name()));
    let snapshots = commands.filter_map(|command| {
        let mut sum = Snapshot::default();
        for counters in &shared.counters {
            let counters = counters.commands.get(command.id().index());
            if let Some(latency) = counters.and_then(|counters| counters.latency()) {
                sum.add(&Histogram::snapshot(latency));
            }
        }
        (sum.count() > 0).then(|| (command.name(), sum))
    });
    snapshots.collect()
}

/// A map from each command to its number of calls and its histogram: a map from a latency in
/// microseconds to the number of calls that took at most as long.
fn write_histograms(commands: &[(&str, Snapshot)], reply: &mut ReplyWriter<'_>) {
    reply.map(commands.len());
    for (name, latency) in commands {
        reply.bulk(name.as_bytes());
        reply.map(2);
        reply.bulk(b"calls");
        reply.unsigned(latency.count());
        reply.bulk(b"histogram_usec");
        // The counts are cumulative, so a count that equals the previous one is an empty bin. These
        // are left out.
        let mut previous = 0;
        let bins: Vec<_> = latency
            .cumulative()
            .filter(|(_, count)| std::mem::replace(&mut previous, *count) != *count)
            .collect();
        reply.map(bins.len());
        for (bound_us, count) in bins {
            reply.unsigned(bound_us);
            reply.unsigned(count);
        }
    }
}

/// The events as text, with advice where to look.
fn advice(events: &LatencyEvents, threshold_ms: usize) -> String {
    if threshold_ms == 0 {
        return "Latency monitoring is disabled. Set `latency_monitor_threshold` to a number of \
                milliseconds in the settings of the proxy to record slower requests.\n"
            .to_owned();
    }
    let mut text = String::new();
    for event in LatencyEvent::ALL {
        let series = events.of(event);
        let count = series.samples.len() as u64;
        if count == 0 {
            continue;
        }
        let sum: u64 = series.samples.iter().map(|sample| u64::from(sample.time_ms)).sum();
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            text,
            "{}: {count} seconds with slow requests, {} ms on average, {} ms maximum. {}",
            event.name(),
            sum / count,
            series.worst_ms,
            hint(event)
        );
    }
    if text.is_empty() {
        let _ = writeln!(text, "No request in the slow log has taken {threshold_ms} ms or longer.");
    } else {
        text.push_str("SLOWLOG GET 128 PARTS shows these requests and the parts of their time.\n");
    }
    text
}

/// What the operator can check after an event.
fn hint(event: LatencyEvent) -> &'static str {
    match event {
        LatencyEvent::Command => {
            "Total time of the requests; the lines below show which part was slow."
        }
        LatencyEvent::Queue => {
            "Requests waited for locked slots, for a connection to a backend, or for an overloaded \
             backend: check the slots and the state of the backends."
        }
        LatencyEvent::Backend => {
            "A backend or the network to it was slow: check SLOWLOG, LATENCY and the load of the \
             servers that SLOWLOG GET 128 PARTS lists here."
        }
        LatencyEvent::Write => {
            "Replies waited for earlier ones of the same pipeline, or for CPU time of the proxy: \
             check its CPU usage and the pipelines of slow clients."
        }
    }
}

#[cfg(test)]
mod tests;
