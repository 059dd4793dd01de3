//! What the commands for keys print while they run, and report at their end.

use std::cell::Cell;
use std::time::{Duration, UNIX_EPOCH};

use admin_api::backups::BackupNote;
use admin_api::times::rfc3339;
use anyhow::{Result, bail};
use dashboard::Order;
use tokio::time::Instant;
use transfer::Manifest;

use super::Client;
use crate::admin::error::RequestError;
use crate::admin::text::printable;
use crate::commands::slots::{show, warn};
use crate::process::output;

pub(super) const PROGRESS_PERIOD: Duration = Duration::from_secs(2);

/// The end of the year 9999, in seconds since 1970.
const TIME_MAX: u64 = 253_402_300_799;

/// Shows a count of keys and the time left now and then.
pub(super) struct Progress {
    verb: &'static str,
    /// The expected number of keys. 0: it is unknown.
    total: u64,
    /// When the first keys were counted.
    begun: Cell<Option<Instant>>,
    next: Cell<Instant>,
}

impl Progress {
    /// `verb` is what has happened to the counted keys, such as `saved`.
    pub(super) fn new(verb: &'static str, total: u64) -> Self {
        Self {
            verb,
            total,
            begun: Cell::new(None),
            next: Cell::new(Instant::now() + PROGRESS_PERIOD),
        }
    }

    /// Notes that `keys` keys are done in total, and shows this at most once per period.
    pub(super) fn count(&self, keys: u64) {
        let now = Instant::now();
        let begun = self.begun.get().unwrap_or(now);
        self.begun.set(Some(begun));
        if now >= self.next.get() && now > begun {
            self.next.set(now + PROGRESS_PERIOD);
            show(&self.line(keys, now - begun));
        }
    }

    fn line(&self, keys: u64, elapsed: Duration) -> String {
        let Self { verb, total, .. } = self;
        if keys == 0 || keys > *total {
            return format!("{keys} keys are {verb}\n");
        }
        let left =
            (u128::from(total - keys) * elapsed.as_millis() / u128::from(keys)).div_ceil(1000);
        format!("{keys} of about {total} keys are {verb}, about {left} s left\n")
    }
}

/// Shows why a command waits, once for each reason.
#[derive(Default)]
pub(super) struct Waiting {
    last_reason: String,
}

impl Waiting {
    pub(super) fn because(&mut self, reason: &str) {
        if reason != self.last_reason {
            show(&format!("{}: the command waits\n", printable(reason)));
            reason.clone_into(&mut self.last_reason);
        }
    }
}

/// Reports a result to the dashboard, for `status`. If the report fails, the result of the command stays the
/// same.
pub(super) async fn note(dashboard: &Client<'_>, note: BackupNote) {
    if let Err(error) = dashboard.order(&Order::NoteBackup { note }).await {
        // Dashboards before 0.5.0 do not know this order.
        if !RequestError::is_unknown_order(&error) {
            warn(&format!("`status` will not show this result: {error:#}"));
        }
    }
}

/// Milliseconds since 1970 as a date.
pub(super) fn time_text(ms: u64) -> String {
    rfc3339(UNIX_EPOCH + Duration::from_secs((ms / 1000).min(TIME_MAX)))
}

/// Shows which backup a command has found.
pub(super) fn introduce(manifest: &Manifest) {
    let name = manifest.product_name.escape_debug();
    let time = time_text(manifest.time_ms);
    show(&format!("the backup has the keys of the product `{name}` as of {time}\n"));
}

/// Returns the output of a command. If clients lack something, the output is printed and followed by an error.
pub(super) fn outcome(text: String, lacks: &[String]) -> Result<String> {
    if lacks.is_empty() {
        return Ok(text);
    }
    output::print(format!("{text}\n").as_bytes())?;
    bail!("{}", printable(&lacks.join(". Also, ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_time_left_needs_a_total_that_is_not_exceeded() {
        let line = |keys, total| Progress::new("saved", total).line(keys, Duration::from_secs(10));
        assert_eq!(line(250, 1000), "250 of about 1000 keys are saved, about 30 s left\n");
        assert_eq!(line(250, 0), "250 keys are saved\n");
        assert_eq!(line(0, 1000), "0 keys are saved\n");
    }
}
