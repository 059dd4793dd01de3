//! Which replica takes over from a dead primary, and which writes it has not received.
//!
//! Pure: the caller reads INFO of the replicas.
//!
//! Invariants:
//! F-2 a primary that still sends data to a replica is not replaced.
//! F-3 a replica that has never had the data of its primary, or lost its connection long before the primary died,
//!     does not take over.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use coordinator::codis3::Group;
use tokio::time::Instant;

/// The fields of INFO.
type Info = BTreeMap<String, String>;

/// Redis reports times in whole seconds, and both ends of an interval are rounded.
const ROUNDING: Duration = Duration::from_millis(1500);

/// A replica may have lost its connection so long before the primary was found dead.
const DISCONNECTED_MAX: Duration = Duration::from_secs(10);

/// The same if the leading dashboard has never reached the primary: it may have died long before the leader began.
const DISCONNECTED_MAX_OF_UNKNOWN: Duration = Duration::from_secs(70);

/// What is known of a primary that does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lost {
    /// For how long it has not answered.
    pub silent_for: Duration,
    /// Whether it has answered this dashboard before.
    pub is_known: bool,
}

impl Lost {
    /// A primary that still answers, to find out what would happen.
    pub const NOT_YET: Self = Self { silent_for: Duration::ZERO, is_known: true };

    /// For how long a replica may have had no connection.
    fn disconnected_max(self) -> Duration {
        let before = if self.is_known { DISCONNECTED_MAX } else { DISCONNECTED_MAX_OF_UNKNOWN };
        self.silent_for + before
    }
}

/// The replica that takes over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Its address.
    pub addr: String,
    /// Its replication offset.
    pub offset: u64,
}

/// Chooses the replica with the highest offset, then the lowest priority number (0: never), then one in the data
/// center of the old primary. `info` has the servers that answer.
///
/// # Errors
/// The reason why no replica can take over.
pub fn choose_replica(
    group: &Group,
    info: &BTreeMap<String, Info>,
    lost: Lost,
) -> Result<Candidate, String> {
    let Some((primary, replicas)) = group.servers.split_first() else {
        return Err("the group has no server".to_owned());
    };
    if replicas.is_empty() {
        return Err("the group has no replica".to_owned());
    }
    let (mut possible, mut reasons) = (Vec::new(), Vec::new());
    for (place, replica) in replicas.iter().enumerate() {
        let Some(info) = info.get(&replica.addr) else {
            reasons.push(format!("{} does not answer", replica.addr));
            continue;
        };
        // INVARIANT F-2.
        if has_contact(info, lost.silent_for) {
            return Err(format!("it still sends data to its replica {}", replica.addr));
        }
        match rank(info, lost) {
            Ok((offset, priority)) => {
                let is_distant = replica.datacenter != primary.datacenter;
                possible.push(((Reverse(offset), priority, is_distant, place), replica));
            }
            Err(reason) => reasons.push(format!("{} {reason}", replica.addr)),
        }
    }
    let best = possible.into_iter().min_by_key(|(rank, _)| *rank);
    let best = best
        .map(|((Reverse(offset), ..), replica)| Candidate { addr: replica.addr.clone(), offset });
    best.ok_or_else(|| {
        format!(
            "no replica can take over by itself: {}; `promote` ignores this",
            reasons.join(", ")
        )
    })
}

fn number(info: &Info, name: &str) -> Option<u64> {
    info.get(name)?.parse().ok()
}

/// Whether a replica has received data since the primary was silent.
fn has_contact(info: &Info, silent_for: Duration) -> bool {
    let is_linked = info.get("master_link_status").is_some_and(|status| status == "up");
    let received = number(info, "master_last_io_seconds_ago").map(Duration::from_secs);
    is_linked && received.is_some_and(|ago| ago + ROUNDING < silent_for)
}

/// The offset and the priority of a replica that can take over (INVARIANT F-3).
fn rank(info: &Info, lost: Lost) -> Result<(u64, u64), String> {
    if info.get("role").is_none_or(|role| role != "slave") {
        return Err("is not a replica".to_owned());
    }
    if info.get("master_sync_in_progress").is_some_and(|value| value == "1") {
        return Err("has not finished its synchronization".to_owned());
    }
    if info.get("master_link_status").is_none_or(|status| status != "up") {
        // -1: it never had a connection.
        let since = number(info, "master_link_down_since_seconds").map(Duration::from_secs);
        let Some(since) = since else { return Err("has never had the data".to_owned()) };
        if since > lost.disconnected_max() {
            return Err(format!("has had no connection for {} seconds", since.as_secs()));
        }
    }
    let priority = number(info, "slave_priority").unwrap_or(100);
    if priority == 0 {
        return Err("has the priority 0".to_owned());
    }
    let offset = number(info, "slave_repl_offset").ok_or("reports no offset")?;
    Ok((offset, priority))
}

/// The writes that the new primary has not received, as far as they are known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// Their size in the replication stream.
    pub bytes: u64,
    /// The time for which the replica was behind, in milliseconds.
    pub ms: u64,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = Duration::from_millis(self.ms).as_secs_f64();
        write!(f, "{} bytes, {seconds:.1} seconds", self.bytes)
    }
}

/// The last replication offsets of a primary.
///
/// Bounds: the last [`OFFSETS_MAX`].
#[derive(Clone, Debug, Default)]
pub struct Offsets(VecDeque<(Instant, u64)>);

const OFFSETS_MAX: usize = 120;

impl Offsets {
    /// Notes an offset.
    pub fn note(&mut self, at: Instant, offset: u64) {
        // A server that has restarted counts from the beginning.
        if self.0.back().is_some_and(|(_, last)| *last > offset) {
            self.0.clear();
        }
        self.0.push_back((at, offset));
        let surplus = self.0.len().saturating_sub(OFFSETS_MAX);
        self.0.drain(..surplus);
    }

    /// What is lost if a replica with this offset takes over. `None`: no offset is known.
    #[must_use]
    pub fn loss(&self, replica: u64) -> Option<Loss> {
        let (last_seen, last) = *self.0.back()?;
        let bytes = last.saturating_sub(replica);
        // The replica had everything until this time.
        let complete = self.0.iter().rev().find(|(_, offset)| *offset <= replica);
        let since = complete.or_else(|| self.0.front()).map_or(last_seen, |(at, _)| *at);
        let ms = last_seen.duration_since(since).as_millis();
        Some(Loss { bytes, ms: u64::try_from(ms).unwrap_or(u64::MAX) })
    }
}

#[cfg(test)]
mod tests;
