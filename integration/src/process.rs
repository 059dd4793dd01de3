//! A child process that is killed at the end of the test.
//!
//! Dropping a [`Process`] kills it with SIGKILL, even if it is suspended, and waits for its end.
//! Signals use the process id, which cannot be reused before that.

use std::fs::DirEntry;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::log::note_fault;
use crate::wait::{DEADLINE, wait_until};

/// A running child process.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
}

impl Process {
    /// Starts the command without standard input.
    ///
    /// # Errors
    /// When the program cannot be started, for example because it does not exist.
    pub fn spawn(name: &str, command: &mut Command) -> std::io::Result<Self> {
        let child = command.stdin(Stdio::null()).spawn()?;
        Ok(Self { name: name.to_owned(), child })
    }

    /// The process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Takes the pipe of standard error, if the command has one.
    pub fn take_stderr(&mut self) -> Option<std::process::ChildStderr> {
        self.child.stderr.take()
    }

    /// Sends a signal.
    ///
    /// # Panics
    /// When the process has ended already.
    pub fn signal(&mut self, signal: Signal) {
        if let Some(status) = self.exit_status() {
            panic!("{} has ended already: {status}", self.name);
        }
        kill_process(Pid::from_child(&self.child), signal)
            .unwrap_or_else(|error| panic!("signal {}: {error}", self.name));
    }

    /// Suspends the process, and returns when all of its threads have stopped, because the signal
    /// is asynchronous.
    ///
    /// # Panics
    /// When the process has already ended, or does not stop.
    pub fn freeze(&mut self) {
        note_fault();
        self.signal(Signal::STOP);
        let tasks = format!("/proc/{}/task", self.id());
        wait_until(&format!("{} is suspended", self.name), DEADLINE, || {
            let running = |task: std::io::Result<DirEntry>| {
                let stat = std::fs::read_to_string(task.ok()?.path().join("stat")).ok()?;
                // The state follows the name, which is in brackets and can contain brackets.
                let (_, state) = stat.rsplit_once(") ")?;
                (!state.starts_with('T')).then_some(stat)
            };
            let tasks = std::fs::read_dir(&tasks).map_err(|error| error.to_string())?;
            tasks.filter_map(running).next().map_or(Ok(()), Err)
        });
    }

    /// Returns the exit status if the process has ended.
    ///
    /// # Panics
    /// When the system returns an error.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child
            .try_wait()
            .unwrap_or_else(|error| panic!("ask for the status of {}: {error}", self.name))
    }

    /// Waits for the end of the process.
    ///
    /// # Panics
    /// When it has not ended in time.
    pub fn wait_exit(&mut self, deadline: Duration) -> ExitStatus {
        let what = format!("{} ends", self.name);
        wait_until(&what, deadline, || self.exit_status().ok_or("still running"))
    }

    /// Kills the process with SIGKILL and waits for its end. No effect if it has already ended.
    ///
    /// # Panics
    /// When the system returns an error.
    pub fn kill(&mut self) {
        note_fault();
        // `Child::kill` succeeds for a child that has ended but was not waited for.
        let ended = self.child.kill().and_then(|()| self.child.wait());
        if let Err(error) = ended {
            panic!("kill {}: {error}", self.name);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            note_fault();
        }
        // Errors are ignored, because a panic here would hide the original one.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[cfg(test)]
mod tests;
