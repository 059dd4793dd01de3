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
//! Bounds: [`SYNCING_MAX`] and [`WAIT_MAX`]. A copy only polls, and goes on following its source.

use std::time::Duration;

use net::client::info_field;
use tokio::time::{Instant, sleep};

use crate::checks::trial::write_and_delete_key;
use crate::key_transfer::KeyTransfer;
use crate::server::{ANSWER_TIMEOUT, ServerConn, ServerError};

/// A server begins an fsync at most a second after a write. The rest is a margin for its timer.
pub(crate) const FSYNC_PERIOD: Duration = Duration::from_millis(1200);

/// On a slow disk, each fsync follows the previous one at once, so INFO always shows a running one.
/// The wait then ends after this time, in which several of them have finished.
const SYNCING_MAX: Duration = Duration::from_secs(30);

/// The limit of [`await_fsync`]. Only a server that pauses its fsync can reach it.
const WAIT_MAX: Duration = Duration::from_secs(40);

/// The fields of INFO that show a child process.
const CHILD_FIELDS: [&str; 3] =
    ["aof_rewrite_in_progress", "rdb_bgsave_in_progress", "module_fork_in_progress"];

const POLL_PAUSE: Duration = Duration::from_millis(20);

/// How a server's settings delay the fsync of its append-only file. Without a file, or with
/// `appendfsync no`, they do not count as a delay, because no wait would help.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FsyncSettings {
    /// `appendfsync everysec`.
    is_each_second: bool,
    /// `no-appendfsync-on-rewrite yes`: there is no fsync while a child process saves.
    pauses_for_children: bool,
}

impl FsyncSettings {
    pub(crate) async fn of(server: &mut ServerConn) -> Result<Self, ServerError> {
        if info_field(&server.info("persistence").await?, "aof_enabled") != Some("1") {
            return Ok(Self::default());
        }
        // A server that does not permit CONFIG counts as one with the defaults.
        let policy = setting(server, "appendfsync").await?;
        let policy = policy.as_deref().unwrap_or("everysec");
        let pause = setting(server, "no-appendfsync-on-rewrite").await?;
        Ok(Self {
            is_each_second: policy == "everysec",
            pauses_for_children: policy != "no" && pause.as_deref() == Some("yes"),
        })
    }

    /// Whether the server may reply to a write before its fsync.
    pub(crate) fn delay_writes(self) -> bool {
        self.is_each_second || self.pauses_for_children
    }
}

async fn setting(server: &mut ServerConn, name: &str) -> Result<Option<String>, ServerError> {
    let reply = server.ask(&[b"CONFIG", b"GET", name.as_bytes()], ANSWER_TIMEOUT).await?;
    let Some([_, value]) = reply.as_array() else { return Ok(None) };
    Ok(value.as_str().map(str::to_owned))
}

/// What a server does with its append-only file at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    Idle,
    /// An fsync runs, which delays the writes to the file.
    Syncing,
    /// No fsync begins until a child process has ended.
    Paused,
}

impl Activity {
    fn of(info: &str, settings: FsyncSettings) -> Self {
        let is_positive = |name: &str| info_field(info, name).is_some_and(|value| value != "0");
        let has_child = CHILD_FIELDS.into_iter().any(is_positive);
        if has_child && settings.pauses_for_children {
            Self::Paused
        } else if is_positive("aof_pending_bio_fsync") {
            Self::Syncing
        } else {
            Self::Idle
        }
    }
}

/// The wait for the fsync of all writes that a server had executed at the first poll.
#[derive(Debug, Default)]
pub(crate) struct FsyncWait {
    /// Read at the first poll.
    settings: Option<FsyncSettings>,
    /// The first poll since the last pause.
    begun: Option<Instant>,
    /// When the server was first idle since then.
    idle_since: Option<Instant>,
    is_over: bool,
}

impl FsyncWait {
    /// Asks the server once. Returns whether the wait is over.
    pub(crate) async fn poll(&mut self, server: &mut ServerConn) -> Result<bool, ServerError> {
        let settings = match self.settings {
            Some(settings) => settings,
            None => *self.settings.insert(FsyncSettings::of(server).await?),
        };
        if self.is_over || !settings.delay_writes() {
            return Ok(true);
        }
        let info = server.info("persistence").await?;
        let activity = Activity::of(&info, settings);
        let begins = self.begun.is_none() && activity != Activity::Paused;
        if begins && !settings.is_each_second {
            // With `appendfsync always`, servers before Redis 7.0.11 only make up for a skipped
            // fsync at their next write.
            write_and_delete_key(server).await?;
        }
        self.note(activity, Instant::now());
        Ok(self.is_over)
    }

    /// Whether the last poll has found that the server makes no fsync until a child process ends.
    pub(crate) fn is_paused(&self) -> bool {
        self.settings.is_some_and(FsyncSettings::delay_writes) && self.begun.is_none()
    }

    fn note(&mut self, activity: Activity, now: Instant) {
        if activity == Activity::Paused {
            self.begun = None;
            self.idle_since = None;
            return;
        }
        let begun = *self.begun.get_or_insert(now);
        let has_synced =
            activity == Activity::Idle && now >= *self.idle_since.get_or_insert(now) + FSYNC_PERIOD;
        self.is_over = has_synced || now >= begun + SYNCING_MAX;
    }
}

/// Waits until the disk of a server has all writes that the server has executed so far.
pub(crate) async fn await_fsync(server: &mut ServerConn) -> Result<(), ServerError> {
    let deadline = Instant::now() + WAIT_MAX;
    let mut wait = FsyncWait::default();
    while !wait.poll(server).await? {
        if Instant::now() >= deadline {
            return Err(ServerError::Unfit(format!(
                "{} does not synchronize its append-only file while it saves: try again later, \
                 or give it `no-appendfsync-on-rewrite no`",
                server.addr()
            )));
        }
        sleep(POLL_PAUSE).await;
    }
    Ok(())
}

/// Whether a server makes no fsync at the moment, because a child process saves.
pub(crate) async fn pauses_fsync(server: &mut ServerConn) -> Result<bool, ServerError> {
    let settings = FsyncSettings::of(server).await?;
    let info = server.info("persistence").await?;
    Ok(Activity::of(&info, settings) == Activity::Paused)
}

/// A warning if keys move one by one to a server that delays its fsync. Requests move such keys,
/// too, so the source cannot keep them until the next fsync. `None` also if the target is silent.
pub async fn power_failure_warning(transfer: &KeyTransfer) -> Option<String> {
    let target = &transfer.request.target;
    let mut conn = transfer.connect(target).await.ok()?;
    if !FsyncSettings::of(&mut conn).await.ok()?.delay_writes() {
        return None;
    }
    Some(format!(
        "keys move one by one, so a power failure of {target} and its replicas would lose the \
         latest of them: give it `appendfsync always` and `no-appendfsync-on-rewrite no` until \
         the move has ended"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time in tenths of a second at which the wait ends, if the server is idle except in this period.
    fn end_of_wait(activity: Activity, period: std::ops::Range<u32>) -> Option<u32> {
        let begun = Instant::now();
        let mut wait = FsyncWait::default();
        (0..1000).find(|tenths| {
            let current = if period.contains(tenths) { activity } else { Activity::Idle };
            wait.note(current, begun + Duration::from_millis(100) * *tenths);
            wait.is_over
        })
    }

    #[test]
    fn the_wait_ends_after_an_fsync_that_has_begun_during_it() {
        assert_eq!(end_of_wait(Activity::Idle, 0..1000), Some(12));
        assert_eq!(end_of_wait(Activity::Syncing, 0..20), Some(32), "that fsync began earlier");
        assert_eq!(end_of_wait(Activity::Syncing, 10..50), Some(50));
        assert_eq!(end_of_wait(Activity::Syncing, 0..1000), Some(300));
        assert_eq!(end_of_wait(Activity::Paused, 5..600), Some(612));
    }

    #[test]
    fn a_rewrite_only_pauses_a_server_with_that_setting() {
        let info = "aof_rewrite_in_progress:1\r\naof_pending_bio_fsync:0\r\n";
        for (pauses_for_children, expected) in [(true, Activity::Paused), (false, Activity::Idle)] {
            let settings = FsyncSettings { is_each_second: true, pauses_for_children };
            assert_eq!(Activity::of(info, settings), expected);
        }
    }
}
