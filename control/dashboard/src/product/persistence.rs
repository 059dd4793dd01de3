//! What a power failure takes from the files of a server, by its settings.

use std::fmt;

use super::server_state::ServerInfo;

pub(crate) const FSYNC_FIELD: &str = "appendfsync";
const REWRITE_PAUSES_FSYNC_FIELD: &str = "no-appendfsync-on-rewrite";
const IO_THREADS_FIELD: &str = "io-threads";

/// The value of [`FSYNC_FIELD`] with which [`FSYNC_EXCEPTIONS`] matter.
pub(crate) const FSYNC_ALWAYS: &str = "always";

/// The settings by which a server can reply before its fsync.
pub(crate) const FSYNC_EXCEPTIONS: [&str; 2] = [REWRITE_PAUSES_FSYNC_FIELD, IO_THREADS_FIELD];

/// When the writes of a server reach its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Persistence {
    /// Before it replies, and before it reports their offset.
    EachWrite,
    /// Like `EachWrite`, except during a rewrite.
    OutsideRewrites,
    /// With several I/O threads, Redis 8 replies before its fsync.
    WithIoThreads,
    EachSecond,
    /// When the operating system writes them.
    Eventually,
    /// It has no append-only file.
    Snapshots,
    /// It refuses CONFIG.
    Unknown,
}

impl Persistence {
    pub(super) fn of(info: &ServerInfo) -> Self {
        let value = |name: &str| info.get(name).map(String::as_str);
        if value("aof_enabled") != Some("1") {
            return Self::Snapshots;
        }
        match value(FSYNC_FIELD) {
            None => Self::Unknown,
            Some("everysec") => Self::EachSecond,
            Some(FSYNC_ALWAYS) if value(REWRITE_PAUSES_FSYNC_FIELD) != Some("no") => {
                Self::OutsideRewrites
            }
            // Servers before Redis 6 do not have that setting.
            Some(FSYNC_ALWAYS) if value(IO_THREADS_FIELD).is_some_and(|count| count != "1") => {
                Self::WithIoThreads
            }
            Some(FSYNC_ALWAYS) => Self::EachWrite,
            Some(_) => Self::Eventually,
        }
    }

    pub(crate) fn has_each_write(self) -> bool {
        self == Self::EachWrite
    }
}

/// What a power failure loses, and the setting that causes it.
impl fmt::Display for Persistence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::EachWrite => "no write (appendfsync always)",
            Self::OutsideRewrites => "the writes during a rewrite (no-appendfsync-on-rewrite yes)",
            Self::WithIoThreads => "its last writes (io-threads is above 1)",
            Self::EachSecond => "the writes of up to 2 seconds (appendfsync everysec)",
            Self::Eventually => "the writes of about 30 seconds (appendfsync no)",
            Self::Snapshots => "all writes since its last snapshot (appendonly no)",
            Self::Unknown => "an unknown amount (it refuses CONFIG GET)",
        })
    }
}
