//! Power failures: a server only keeps what it had synchronized. A kill alone loses nothing, because the kernel keeps running.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::RedisServer;

/// Builds the library that records the sizes, in the directory of a server. Returns its path.
pub(crate) fn library_in(dir: &Path) -> PathBuf {
    let library = dir.join("synced_sizes.so");
    if !library.exists() {
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-Wall", "-Wextra", "-Werror", "-o"]).arg(&library);
        compiler.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/src/power/synced_sizes.c"));
        let output = compiler.output().unwrap_or_else(|error| panic!("run cc: {error}"));
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    library
}

/// A part of an append-only file.
struct Part {
    path: PathBuf,
    bytes: u64,
    synced_bytes: u64,
}

fn parts(dir: &Path) -> io::Result<Vec<Part>> {
    let mut parts = Vec::new();
    for entry in fs::read_dir(dir.join("appendonlydir"))? {
        let path = entry?.path();
        let metadata = fs::metadata(&path)?;
        let record = fs::read_to_string(dir.join(format!("synced/{}.size", metadata.ino())));
        let synced_bytes = record.ok().and_then(|text| text.parse().ok()).unwrap_or(0);
        let bytes = metadata.len();
        parts.push(Part { path, bytes, synced_bytes: bytes.min(synced_bytes) });
    }
    Ok(parts)
}

impl RedisServer {
    /// The bytes that a power failure would take from its append-only file. It must have been started with
    /// [`recording_syncs`](crate::redis_server::RedisOptions::recording_syncs).
    ///
    /// # Panics
    /// When it has no such file.
    #[must_use]
    pub fn unsynced_bytes(&self) -> u64 {
        let parts = parts(self.dir()).unwrap_or_else(|error| panic!("read the files: {error}"));
        parts.iter().map(|part| part.bytes - part.synced_bytes).sum()
    }

    /// Kills the server, and takes these bytes from its files.
    ///
    /// # Panics
    /// When it has no append-only file.
    pub fn lose_power(&mut self) {
        self.kill();
        let cut =
            |part: &Part| File::options().write(true).open(&part.path)?.set_len(part.synced_bytes);
        let done = parts(self.dir()).and_then(|parts| parts.iter().try_for_each(cut));
        done.unwrap_or_else(|error| panic!("cut the files: {error}"));
    }
}
