//! What a power failure takes from the files of a server, by its settings.

use std::fmt;

use super::server_state::{ServerInfo, version};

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
    /// Before the server replies to a write, and before it reports the offset of the write.
    EachWrite,
    /// Like `EachWrite`, except during a rewrite.
    OutsideRewrites,
    /// With several I/O threads, Redis 8 replies before its fsync.
    WithIoThreads,
    EachSecond,
    /// When the operating system flushes the file.
    Eventually,
    /// Only with a snapshot: the server has no append-only file.
    Snapshots,
    /// The server does not report one of the settings for fsync.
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
            Some(FSYNC_ALWAYS) => Self::with_fsync_always(info),
            Some(_) => Self::Eventually,
        }
    }

    fn with_fsync_always(info: &ServerInfo) -> Self {
        let value = |name: &str| info.get(name).map(String::as_str);
        // Servers before Redis 6 have no I/O threads, and no setting for them.
        let is_old = version(info, "redis_version").is_some_and(|version| version < (6, 0));
        let threads = if is_old { Some("1") } else { value(IO_THREADS_FIELD) };
        match (value(REWRITE_PAUSES_FSYNC_FIELD), threads) {
            (Some("no"), Some("1")) => Self::EachWrite,
            (Some("yes"), _) => Self::OutsideRewrites,
            (Some("no"), Some(_)) => Self::WithIoThreads,
            _ => Self::Unknown,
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
            Self::Unknown => {
                "an unknown amount (CONFIG GET does not show all its settings for fsync)"
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_that_is_not_shown_proves_nothing() {
        for (settings, expected) in [
            ("no-appendfsync-on-rewrite:no io-threads:1", Persistence::EachWrite),
            ("no-appendfsync-on-rewrite:no io-threads:4", Persistence::WithIoThreads),
            ("no-appendfsync-on-rewrite:yes", Persistence::OutsideRewrites),
            ("no-appendfsync-on-rewrite:no", Persistence::Unknown),
            ("no-appendfsync-on-rewrite:no redis_version:5.0.14", Persistence::EachWrite),
            ("io-threads:1", Persistence::Unknown),
        ] {
            let text = format!("redis_version:8.8.0 aof_enabled:1 appendfsync:always {settings}");
            let info = crate::clients::servers::fields(&text.replace(' ', "\n"));
            assert_eq!(Persistence::of(&info), expected, "{settings}");
        }
    }
}
