//! Other programs that the commands for keys run. They never outlive their owner's work, and get none of Keyway's variables.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::time::{sleep, timeout};

/// The limit for the command of `--then`.
const THEN_TIME_MAX: Duration = Duration::from_hours(12);
const POLL_PERIOD: Duration = Duration::from_millis(20);

/// A process that is killed when this is dropped.
pub(super) struct RunningProgram(Child);

impl RunningProgram {
    /// A command without input, and without the variables that may have passwords of the product.
    pub(super) fn command(program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"KEYWAY_") {
                command.env_remove(name);
            }
        }
        command.stdin(Stdio::null());
        command
    }

    pub(super) fn start(command: &mut Command) -> io::Result<Self> {
        command.spawn().map(Self)
    }

    pub(super) fn id(&self) -> u32 {
        self.0.id()
    }

    pub(super) async fn ended(&mut self) -> io::Result<ExitStatus> {
        loop {
            if let Some(status) = self.0.try_wait()? {
                return Ok(status);
            }
            sleep(POLL_PERIOD).await;
        }
    }
}

impl Drop for RunningProgram {
    fn drop(&mut self) {
        // Both calls may fail if the process has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs the command of `--then` for a backup.
pub(super) async fn run_then(line: &str, directory: &Path) -> Result<()> {
    let mut words = line.split_whitespace();
    let program = words.next().context("the command is empty")?;
    let mut command = RunningProgram::command(program);
    // An absolute path cannot look like an option. The standard output belongs to the result of `keys save`.
    command.args(words).arg(std::path::absolute(directory)?).stdout(io::stderr());
    let mut running =
        RunningProgram::start(&mut command).with_context(|| format!("start `{program}`"))?;
    let status = timeout(THEN_TIME_MAX, running.ended())
        .await
        .with_context(|| format!("`{program}` has not ended within {THEN_TIME_MAX:?}"))??;
    ensure!(status.success(), "`{program}` has failed ({status})");
    Ok(())
}
