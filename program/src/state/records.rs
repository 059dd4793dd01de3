//! The file with the records of the keys that clients use together (INVARIANT J-4).
//!
//! Bounds: new records are saved after [`CHECK_PERIOD`], and new counts after [`COUNTS_PERIOD`] and at the end.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use actors::worker::Shared;
use net::state_file::{self, StateError};
use routing::placement::KeyUsage;
use serde::{Deserialize, Serialize};
use slog::{Logger, warn};
use tokio::time::{Instant, sleep, timeout};

const FILE: &str = "key-usage.json";
const FORMAT: u64 = 1;

const CHECK_PERIOD: Duration = Duration::from_secs(5);
const COUNTS_PERIOD: Duration = Duration::from_secs(600);

#[derive(Default, Serialize, Deserialize)]
struct Stored<U> {
    format: u64,
    usage: U,
}

/// The file in which a proxy saves which keys its clients use together.
pub(crate) struct RecordFile {
    path: PathBuf,
    shared: Arc<Shared>,
    /// The fingerprint of the saved records, and the time at which they were saved. The lock is held during a
    /// write.
    saved: Mutex<(Option<u64>, Instant)>,
    log: Logger,
}

impl RecordFile {
    /// Gives a proxy the records of its last run. A hot restart replaces them by newer ones.
    pub(crate) fn open(
        dir: &Path,
        shared: &Arc<Shared>,
        log: &Logger,
    ) -> Result<Arc<Self>, StateError> {
        let path = dir.join(FILE);
        let mut usage = KeyUsage::default();
        if let Some(bytes) = state_file::read(&path)? {
            let Stored { format, .. } =
                serde_json::from_slice::<Stored<serde::de::IgnoredAny>>(&bytes).unwrap_or_default();
            if format > FORMAT {
                return Err(StateError::Newer { path, format, known: FORMAT });
            }
            match serde_json::from_slice::<Stored<KeyUsage>>(&bytes) {
                Ok(stored) => usage = stored.usage,
                Err(error) => {
                    warn!(
                        log,
                        "the records for placement rules are damaged, and count as dropped";
                        "file" => %path.display(),
                        "error" => %error
                    );
                    // How many records are lost is unknown. Any number above 0 marks the usage as
                    // incomplete.
                    usage.dropped = 1;
                }
            }
        }
        let saved = Mutex::new((Some(usage.fingerprint()), Instant::now()));
        shared.inherit_key_usage(usage);
        Ok(Arc::new(Self { path, shared: Arc::clone(shared), saved, log: log.clone() }))
    }

    /// Saves until the proxy stops.
    pub(crate) async fn keep_saving(self: Arc<Self>) {
        loop {
            sleep(CHECK_PERIOD).await;
            if self.shared.lifecycle.is_closed() {
                return;
            }
            let file = Arc::clone(&self);
            let _ = tokio::task::spawn_blocking(move || file.save(COUNTS_PERIOD)).await;
        }
    }

    /// Saves for the last time, unless the disk hangs.
    pub(crate) async fn close(self: Arc<Self>) {
        let _ =
            timeout(CHECK_PERIOD, tokio::task::spawn_blocking(move || self.save(Duration::ZERO)))
                .await;
    }

    /// Saves if the records have changed. If only their counts may have changed, it saves once the
    /// file is older than `age_max`.
    fn save(&self, age_max: Duration) {
        let mut saved = self.saved.lock().unwrap_or_else(PoisonError::into_inner);
        let usage = self.shared.key_usage();
        let fingerprint = Some(usage.fingerprint());
        if fingerprint == saved.0 && (saved.1.elapsed() < age_max || !usage.has_requests) {
            return;
        }
        let bytes = serde_json::to_vec(&Stored { format: FORMAT, usage }).unwrap_or_default();
        match state_file::replace(&self.path, &bytes) {
            Ok(()) => *saved = (fingerprint, Instant::now()),
            // Clearing the fingerprint makes the next call try again, and limits the warning to the
            // first failure in a row.
            Err(error) if saved.0.take().is_some() => {
                warn!(self.log, "cannot save the records for placement rules"; "error" => %error);
            }
            Err(_) => {}
        }
    }
}
