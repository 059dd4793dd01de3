//! Waits until the keys that a server has received are on its disk.
//!
//! With `appendfsync everysec`, a power failure takes the writes of the last seconds. Keys that
//! have just moved are among those writes, however old they are. So their source keeps them, and
//! their slots do not switch, until the target has synchronized its append-only file.
//!
//! WAITAOF needs Redis 7.2 and a write on the same connection. So this module watches INFO instead,
//! which all versions answer:
//!
//! ```text
//! no fsync runs, so the server writes its buffer ─► FSYNC_PERIOD: an fsync begins ─► no fsync runs
//! ```
//!
//! Bounds: [`WAIT_MAX`].

use std::time::Duration;

use net::client::info_field;
use tokio::time::{Instant, sleep};

use crate::key_transfer::KeyTransfer;
use crate::server::{ANSWER_TIMEOUT, ServerConn, ServerError};

/// A server begins an fsync at most a second after a write. The rest is a margin for its timer.
pub(crate) const FSYNC_PERIOD: Duration = Duration::from_millis(1200);

/// On a slow disk, each fsync follows the previous one at once, so INFO always shows a running one.
/// The wait then ends after this time, in which several of them have finished.
const WAIT_MAX: Duration = Duration::from_secs(30);

const POLL_PAUSE: Duration = Duration::from_millis(20);

/// The wait for the fsync of all writes that a server had executed at the first poll.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FsyncWait {
    #[default]
    Unpolled,
    Waiting {
        begun: Instant,
        /// When the server was first seen without a running fsync, which would delay its writes.
        idle_since: Option<Instant>,
    },
    Over,
}

impl FsyncWait {
    /// Asks the server once. Returns whether the wait is over.
    pub(crate) async fn poll(&mut self, server: &mut ServerConn) -> Result<bool, ServerError> {
        if *self == Self::Unpolled && !syncs_each_second(server).await? {
            *self = Self::Over;
        }
        if *self != Self::Over {
            let info = server.info("persistence").await?;
            let running = info_field(&info, "aof_pending_bio_fsync");
            *self = self.after_answer(running.is_none_or(|count| count == "0"), Instant::now());
        }
        Ok(*self == Self::Over)
    }

    /// The next state. `is_idle` is true if the server runs no fsync.
    fn after_answer(self, is_idle: bool, now: Instant) -> Self {
        match self {
            Self::Unpolled => Self::Waiting { begun: now, idle_since: is_idle.then_some(now) },
            Self::Waiting { begun, .. } if now >= begun + WAIT_MAX => Self::Over,
            Self::Waiting { begun, idle_since: None } if is_idle => {
                Self::Waiting { begun, idle_since: Some(now) }
            }
            Self::Waiting { idle_since: Some(since), .. }
                if is_idle && now >= since + FSYNC_PERIOD =>
            {
                Self::Over
            }
            Self::Waiting { .. } | Self::Over => self,
        }
    }
}

/// Waits until the disk of a server has all writes that the server has executed so far.
pub(crate) async fn await_fsync(server: &mut ServerConn) -> Result<(), ServerError> {
    let mut wait = FsyncWait::default();
    while !wait.poll(server).await? {
        sleep(POLL_PAUSE).await;
    }
    Ok(())
}

/// Whether a server has an append-only file with `appendfsync everysec`, which is the default. With
/// `always` no wait is needed, and with `no` or without a file no wait would help.
pub(crate) async fn syncs_each_second(server: &mut ServerConn) -> Result<bool, ServerError> {
    if info_field(&server.info("persistence").await?, "aof_enabled") != Some("1") {
        return Ok(false);
    }
    let reply = server.ask(&[b"CONFIG", b"GET", b"appendfsync"], ANSWER_TIMEOUT).await?;
    match reply.as_array() {
        Some([_, policy]) => Ok(policy.as_str() == Some("everysec")),
        // The server does not permit CONFIG.
        _ => Ok(true),
    }
}

/// A warning if keys move one by one to a server that syncs each second. Requests move such keys,
/// too, so the source cannot keep them until the next fsync. `None` also if the target is silent.
pub async fn power_failure_warning(transfer: &KeyTransfer) -> Option<String> {
    let target = &transfer.request.target;
    let mut conn = transfer.connect(target).await.ok()?;
    if !syncs_each_second(&mut conn).await.ok()? {
        return None;
    }
    Some(format!(
        "keys move one by one, so a power failure of {target} and its replicas would lose those \
         of the last two seconds: give it `appendfsync always` until the move has ended"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time in tenths of a second at which the wait ends, if an fsync runs at these times.
    fn end_of_wait(is_syncing: impl Fn(u32) -> bool) -> Option<u32> {
        let begun = Instant::now();
        let mut wait = FsyncWait::default();
        (0..1000).find(|tenths| {
            let now = begun + Duration::from_millis(100) * *tenths;
            wait = wait.after_answer(!is_syncing(*tenths), now);
            wait == FsyncWait::Over
        })
    }

    #[test]
    fn the_wait_ends_after_an_fsync_that_has_begun_during_it() {
        assert_eq!(end_of_wait(|_| false), Some(12));
        assert_eq!(end_of_wait(|tenths| tenths < 20), Some(32), "an earlier fsync does not count");
        assert_eq!(end_of_wait(|tenths| (10..50).contains(&tenths)), Some(50));
        assert_eq!(end_of_wait(|_| true), Some(300));
    }
}
