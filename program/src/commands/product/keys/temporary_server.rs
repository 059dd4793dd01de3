//! A server for a trial restore. It only listens on a private Unix socket, saves nothing, and ends with its owner.
//!
//! The machine may also run the servers of a product. So the temporary server only gets half of the available
//! memory, and is killed first if memory runs out.

use std::fs::{self, DirBuilder};
use std::hash::{BuildHasher as _, RandomState};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

use super::program::RunningProgram;
use crate::process::cgroup;

const START_TIME_MAX: Duration = Duration::from_secs(10);
const START_PERIOD: Duration = Duration::from_millis(20);

/// A running server, and the directory of its socket.
///
/// ORDER: fields are dropped from the top, so the process ends before its directory is deleted.
pub(super) struct TemporaryServer {
    _process: RunningProgram,
    directory: PrivateDirectory,
    /// The `maxmemory` of the server.
    pub(super) memory: u64,
}

/// A new directory that is deleted when this value is dropped.
struct PrivateDirectory(PathBuf);

impl PrivateDirectory {
    fn create() -> Result<Self> {
        let path = std::env::temp_dir()
            .join(format!("keyway-trial-{:016x}", RandomState::new().hash_one(0)));
        DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .with_context(|| format!("create `{}`", path.display()))?;
        Ok(Self(path))
    }

    fn socket(&self) -> PathBuf {
        self.0.join("socket")
    }
}

impl Drop for PrivateDirectory {
    fn drop(&mut self) {
        // The directory only has a socket.
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl TemporaryServer {
    /// Starts the first program that is installed.
    pub(super) async fn start(prefers_valkey: bool) -> Result<Self> {
        let mut programs = ["redis-server", "valkey-server"];
        if prefers_valkey {
            programs.reverse();
        }
        let memory = available_memory().context("the available memory is unknown")? / 2;
        let directory = PrivateDirectory::create()?;
        let mut process = programs
            .into_iter()
            .find_map(|program| spawn(program, &directory, memory).ok())
            .context("neither redis-server nor valkey-server can be started")?;
        // 1000 is the highest score: if memory runs out, the kernel kills this process before a
        // server of the product. The trial also works without it, so an error is ignored.
        let _ = fs::write(format!("/proc/{}/oom_score_adj", process.id()), "1000");
        let socket = directory.socket();
        tokio::select! {
            status = process.ended() => bail!("the temporary server has ended ({})", status?),
            listens = timeout(START_TIME_MAX, until_listening(&socket)) => {
                listens.context("the temporary server has not started")?;
            }
        }
        Ok(Self { _process: process, directory, memory })
    }

    /// The path of its socket.
    pub(super) fn addr(&self) -> String {
        self.directory.socket().display().to_string()
    }
}

fn spawn(
    program: &str,
    directory: &PrivateDirectory,
    memory: u64,
) -> std::io::Result<RunningProgram> {
    let mut command = RunningProgram::command(program);
    command.args(["--port", "0", "--save", "", "--databases", "1024"]);
    command.args(["--maxmemory", &memory.to_string()]);
    command.arg("--unixsocket").arg(directory.socket());
    RunningProgram::start(command.current_dir(&directory.0).stdout(Stdio::null()))
}

async fn until_listening(socket: &Path) {
    while UnixStream::connect(socket).await.is_err() {
        sleep(START_PERIOD).await;
    }
}

fn available_memory() -> Option<u64> {
    let info = fs::read_to_string("/proc/meminfo").ok()?;
    let line = info.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    let kilobytes: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    let limit = cgroup::memory_limit().map_or(u64::MAX, |bytes| bytes as u64);
    Some(kilobytes.saturating_mul(1024).min(limit))
}
