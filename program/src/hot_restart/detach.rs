//! Starts a new process that is no child of this one.
//!
//! ```text
//! this process ── starts ──► helper ── starts ──► new process
//!      ▲                       │ its id, then exits     │ keeps the socket open until it ends
//!      └───────────────────────┴────────────────────────┘ a socket, which is the standard input of both
//! ```
//!
//! The service manager becomes the parent when the helper exits. If the main process of a service has another parent,
//! systemd does not notice its crash, and kills it on `systemctl stop` without waiting for requests in flight.
//!
//! The helper is the program of this process with another name, so it has the same version.

use std::ffi::OsString;
use std::io::{self, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as StdUnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use rustix::process::Pid;
use tokio::net::UnixStream;

/// The name with which the program runs as the helper.
pub(crate) const HELPER: &str = "keyway-detach";

/// The new process.
pub(super) struct Detached {
    pub(super) pid: Pid,
    socket: UnixStream,
}

impl Detached {
    /// Starts a program. Like [`Command::spawn`], it blocks until the program is loaded.
    pub(super) fn start(program: &Path, arguments: Vec<OsString>) -> anyhow::Result<Self> {
        let (mut socket, other) = StdUnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let mut helper = Command::new("/proc/self/exe");
        helper.arg0(HELPER).arg(program).args(arguments).stdin(OwnedFd::from(other));
        // ORDER: the helper must have ended before the new process is reported to the service manager.
        ensure!(helper.status()?.success(), "see the message on standard error");
        let mut id = [0; 4];
        socket.read_exact(&mut id)?;
        let pid = Pid::from_raw(i32::from_le_bytes(id)).context("invalid process id")?;
        Ok(Self { pid, socket: UnixStream::from_std(socket)? })
    }

    /// Returns when the process has ended.
    pub(super) async fn ended(&mut self) {
        // The process is no child, so it cannot be waited for. But its end closes the socket.
        let _ = tokio::io::copy(&mut self.socket, &mut tokio::io::sink()).await;
    }
}

/// Runs the helper. `command`: the program and its arguments.
pub(crate) fn run_helper(command: &[OsString]) -> anyhow::Result<()> {
    let (program, arguments) = command.split_first().context("the program is missing")?;
    let child = Command::new(program).args(arguments).spawn();
    let child = child.with_context(|| format!("start `{}`", program.display()))?;
    // The standard input is the socket to the process that has started the helper.
    rustix::io::write(io::stdin(), &child.id().to_le_bytes())?;
    Ok(())
}
