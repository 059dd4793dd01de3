//! Manages the processes that the benchmark starts, and stops all of them at the end.
//!
//! Dropping a [`Process`] kills it and waits for its end. This handles errors and the normal end.
//! After a signal, the signal thread kills all processes in a registry. So everything that the main
//! thread is waiting for fails immediately, and the error drops all processes and temporary
//! directories.
//!
//!   main thread:    spawn ... run ------ error "interrupted" -> guards drop -> exit
//!   signal thread:              interrupt(): kill all
//!
//! Bounds: `run` waits for at most the time given; `pause` for at most one interval.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

/// Maximum number of log lines in an error message.
const LOG_LINES_QUOTED_MAX: usize = 5;

/// The registry of running processes, shared by all clones.
#[derive(Clone, Default)]
pub(crate) struct Processes {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    interrupted: Condvar,
}

#[derive(Default)]
struct State {
    is_interrupted: bool,
    children: BTreeMap<u32, Child>,
}

/// A running process, which is killed when this value is dropped.
pub(crate) struct Process {
    processes: Processes,
    name: String,
    pid: u32,
    log: PathBuf,
}

impl Processes {
    /// Kills all processes when this program receives a signal to stop, including those that start
    /// later.
    pub(crate) fn kill_on_signals(&self) -> Result<()> {
        let mut signals = Signals::new([SIGHUP, SIGINT, SIGTERM]).context("watch for signals")?;
        let processes = self.clone();
        thread::spawn(move || {
            if signals.forever().next().is_some() {
                processes.interrupt();
            }
        });
        Ok(())
    }

    /// Starts a program and writes its output to the file `log`.
    pub(crate) fn spawn(&self, name: &str, command: &mut Command, log: &Path) -> Result<Process> {
        let output = File::create(log).with_context(|| format!("create `{}`", log.display()))?;
        command.stdout(output.try_clone().context("share the log file")?);
        self.register(name, command.stderr(output), log)
    }

    /// Runs a program and returns its standard output. Writes its standard error to `log`.
    ///
    /// Kills the program and returns an error if it takes longer than `limit`.
    pub(crate) fn run(
        &self,
        name: &str,
        command: &mut Command,
        log: &Path,
        limit: Duration,
    ) -> Result<String> {
        let complaints =
            File::create(log).with_context(|| format!("create `{}`", log.display()))?;
        let process =
            self.register(name, command.stdout(Stdio::piped()).stderr(complaints), log)?;
        let mut stdout = self
            .state()
            .children
            .get_mut(&process.pid)
            .and_then(|child| child.stdout.take())
            .context("the output of the process is not connected")?;
        let (sender, receiver) = sync_channel(1);
        thread::spawn(move || {
            let mut text = String::new();
            let outcome = stdout.read_to_string(&mut text).map(|_| text);
            // The receiver is closed after the limit, when the output is no longer needed.
            let _ = sender.send(outcome);
        });
        let Ok(outcome) = receiver.recv_timeout(limit) else {
            self.check_interrupt()?;
            bail!("`{name}` has not finished after {} s", limit.as_secs());
        };
        self.check_interrupt()?;
        let text = outcome.with_context(|| format!("read the output of `{name}`"))?;
        process.finish()?;
        Ok(text)
    }

    /// Waits for one interval. Returns an error immediately when the run is interrupted.
    pub(crate) fn pause(&self, interval: Duration) -> Result<()> {
        let (state, _) = self
            .shared
            .interrupted
            .wait_timeout_while(self.state(), interval, |state| !state.is_interrupted)
            .unwrap_or_else(PoisonError::into_inner);
        drop(state);
        self.check_interrupt()
    }

    /// Returns an error if this program has received a signal to stop.
    pub(crate) fn check_interrupt(&self) -> Result<()> {
        if self.is_interrupted() {
            bail!("interrupted");
        }
        Ok(())
    }

    /// Whether this program has received a signal to stop.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.state().is_interrupted
    }

    fn register(&self, name: &str, command: &mut Command, log: &Path) -> Result<Process> {
        // The lock is held while the process starts, so that none can start after an interrupt.
        let mut state = self.state();
        if state.is_interrupted {
            bail!("interrupted");
        }
        let child =
            command.stdin(Stdio::null()).spawn().with_context(|| format!("start `{name}`"))?;
        let pid = child.id();
        state.children.insert(pid, child);
        Ok(Process { processes: self.clone(), name: name.to_owned(), pid, log: log.to_owned() })
    }

    fn interrupt(&self) {
        let mut state = self.state();
        state.is_interrupted = true;
        for child in state.children.values_mut() {
            // An error means that it has already ended.
            let _ = child.kill();
        }
        self.shared.interrupted.notify_all();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Process {
    /// The process id, for `/proc`.
    pub(crate) fn pid(&self) -> u32 {
        self.pid
    }

    /// Sends the signal with this name.
    pub(crate) fn signal(&self, name: &str) -> Result<()> {
        let mut kill = Command::new("sh");
        kill.args(["-c", &format!("kill -s {name} {}", self.pid)]);
        let log = self.log.with_extension("kill");
        self.processes.run("kill", &mut kill, &log, Duration::from_secs(10)).map(drop)
    }

    /// Returns an error with the last lines of the log if the process has ended.
    pub(crate) fn check_running(&self) -> Result<()> {
        let ended = match self.processes.state().children.get_mut(&self.pid) {
            Some(child) => child.try_wait().with_context(|| format!("check `{}`", self.name))?,
            None => None,
        };
        match ended {
            Some(status) => bail!("`{}` ended ({status}){}", self.name, self.log_quote()),
            None => Ok(()),
        }
    }

    /// Waits for a process that has closed its output. Returns an error if it failed.
    fn finish(&self) -> Result<()> {
        let Some(mut child) = self.processes.state().children.remove(&self.pid) else {
            return Ok(());
        };
        let status = child.wait().with_context(|| format!("wait for `{}`", self.name))?;
        if !status.success() {
            bail!("`{}` failed ({status}){}", self.name, self.log_quote());
        }
        Ok(())
    }

    fn log_quote(&self) -> String {
        let log = std::fs::read(&self.log).unwrap_or_default();
        quote(&String::from_utf8_lossy(&log))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let child = self.processes.state().children.remove(&self.pid);
        if let Some(mut child) = child {
            // Both only fail if the process has already ended.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Returns the last lines of a log, indented.
fn quote(log: &str) -> String {
    let lines: Vec<&str> = log.lines().filter(|line| !line.trim().is_empty()).collect();
    let skipped = lines.len().saturating_sub(LOG_LINES_QUOTED_MAX);
    lines.iter().skip(skipped).map(|line| format!("\n  {line}")).collect()
}
