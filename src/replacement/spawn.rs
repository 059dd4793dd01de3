//! SIGUSR2 starts a new process that replaces this one: with the same program file, which may be a new version
//! by now, and the same arguments.
//!
//! | stage of this process | a signal |
//! |---|---|
//! | ready | starts a new process |
//! | busy, or its last new process is still starting | waits for another stage |
//! | replaced | is passed on to the new process, whose arguments may differ |
//! | stopped | is ignored |
//!
//! Bounds: all waiting signals count as one. A new process delays the next one for at most [`START_TIMEOUT`].

use std::ffi::OsString;
use std::mem::take;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use rustix::process::{
    Pid, Signal as SignalNumber, WaitId, WaitIdOptions, WaitIdStatus, kill_process, waitid,
};
use slog::{Logger, error, info, warn};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep_until};

use super::progress::{Progress, Stage};

/// How long a new process that neither replaces this one nor ends delays the next one.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// See the module.
struct Spawner {
    program: PathBuf,
    /// Whether a signal waits.
    is_requested: bool,
    /// The new process that has not replaced this one yet, and its deadline.
    starting: Option<(Pid, Instant)>,
    /// BOUND: those that were running at the last start.
    children: Vec<Child>,
    log: Logger,
}

/// Returns the task that handles the signal.
pub(crate) fn on_signal(
    progress: &Progress,
    log: Logger,
) -> std::io::Result<impl Future<Output = ()> + use<>> {
    let mut requests = signal(SignalKind::user_defined2())?;
    let mut exits = signal(SignalKind::child())?;
    let mut state = progress.subscribe();
    let (program, children) = (program(), Vec::new());
    let mut spawner = Spawner { program, is_requested: false, starting: None, children, log };
    Ok(async move {
        loop {
            let deadline = spawner.starting.map(|(_, deadline)| deadline);
            tokio::select! {
                biased;
                Some(()) = requests.recv() => spawner.request(state.borrow().stage()),
                Ok(()) = state.changed() => {}
                Some(()) = exits.recv() => spawner.check_exit(),
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    spawner.stop_waiting();
                }
                else => return,
            }
            let stage = state.borrow_and_update().stage();
            spawner.advance(stage);
        }
    })
}

impl Spawner {
    fn request(&mut self, stage: Stage) {
        self.is_requested = true;
        if stage == Stage::Busy || self.starting.is_some() {
            info!(self.log, "the next replacement waits until the current one has finished");
        }
    }

    fn check_exit(&mut self) {
        let Some(status) = self.starting.and_then(|(pid, _)| exit_of(pid)) else { return };
        self.starting = None;
        error!(self.log, "the new process has ended: see its messages on standard error";
            "status" => status.exit_status(), "signal" => status.terminating_signal());
    }

    fn stop_waiting(&mut self) {
        if let Some((pid, _)) = self.starting.take() {
            warn!(self.log, "the new process has not replaced this one in time: end it if it hangs";
                "pid" => pid.as_raw_nonzero().get());
        }
    }

    fn advance(&mut self, stage: Stage) {
        match stage {
            Stage::Busy => {}
            Stage::Ready => {
                if self.starting.is_none() && take(&mut self.is_requested) {
                    self.spawn();
                }
            }
            Stage::Replaced(pid) => {
                self.starting = None;
                if take(&mut self.is_requested) {
                    self.pass_on(pid);
                }
            }
            Stage::Stopped => {
                // It would find no proxy to replace, and start as a new one.
                if let Some((pid, _)) = self.starting.take() {
                    let _ = kill_process(pid, SignalNumber::TERM);
                }
                if take(&mut self.is_requested) {
                    info!(self.log, "signal ignored: the proxy is shutting down"; "signal" => "SIGUSR2");
                }
            }
        }
    }

    fn spawn(&mut self) {
        self.children.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        match start(&self.program) {
            Ok(child) => {
                info!(self.log, "started a new process to replace this one"; "pid" => child.id());
                self.starting = Some((Pid::from_child(&child), Instant::now() + START_TIMEOUT));
                self.children.push(child);
            }
            Err(error) => error!(self.log, "the new process cannot be started"; "error" => %error),
        }
    }

    fn pass_on(&self, pid: i32) {
        let successor = Pid::from_raw(pid).ok_or(rustix::io::Errno::SRCH);
        match successor.and_then(|successor| kill_process(successor, SignalNumber::USR2)) {
            Ok(()) => info!(self.log, "signal passed on to the new process"; "pid" => pid),
            Err(error) => {
                warn!(self.log, "signal ignored: it cannot be passed on to the new process";
                    "pid" => pid, "error" => %error);
            }
        }
    }
}

/// The status of a child that has ended. It is not reaped, because it may be the main process of the service by now:
/// systemd needs its status to restart the service, and gets it when this process ends.
fn exit_of(pid: Pid) -> Option<WaitIdStatus> {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
    waitid(WaitId::Pid(pid), options).ok().flatten()
}

fn start(program: &Path) -> std::io::Result<Child> {
    let mut arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    if !arguments.iter().any(|argument| argument == "--replace") {
        // Behind `proxy`, and before `--`.
        arguments.insert(1.min(arguments.len()), "--replace".into());
    }
    Command::new(program).args(arguments).spawn()
}

/// The path with which this process was started. It may lead to another version later.
fn program() -> PathBuf {
    let given = std::env::args_os().next().unwrap_or_default();
    find(Path::new(&given), std::env::var_os("PATH"))
        .or_else(|| std::env::current_exe().ok())
        .unwrap_or_default()
}

/// The absolute path of a program, which may have been found in the search path.
fn find(given: &Path, search: Option<OsString>) -> Option<PathBuf> {
    if given.components().count() > 1 {
        return std::path::absolute(given).ok();
    }
    let folders = search?;
    std::env::split_paths(&folders).map(|folder| folder.join(given)).find(|path| path.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_is_found_as_the_shell_does() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("keyway");
        std::fs::write(&path, "").unwrap();
        let search = Some(folder.path().into());
        assert_eq!(find(Path::new("keyway"), search.clone()), Some(path));
        assert_eq!(
            find(Path::new("/opt/current/keyway"), search),
            Some("/opt/current/keyway".into())
        );
        assert_eq!(find(Path::new("other"), Some("/absent".into())), None);
    }
}
