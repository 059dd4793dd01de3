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
use std::future::pending;
use std::mem::take;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use rustix::process::{Pid, Signal, kill_process};
use slog::{Logger, error, info, warn};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, timeout_at};

use super::detach::Detached;
use super::old::FIRST_PROCESS;
use super::progress::{Progress, Stage};

/// How long a new process that neither replaces this one nor ends delays the next one.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the new process that replaces this one when SIGUSR2 arrives.
struct Spawner {
    program: PathBuf,
    /// Whether a signal waits.
    is_requested: bool,
    /// The new process that has not replaced this one yet, and its deadline.
    starting: Option<(Detached, Instant)>,
    progress: Progress,
    log: Logger,
}

/// Returns the task that handles the signal.
pub(crate) fn on_signal(
    progress: Progress,
    log: Logger,
) -> std::io::Result<impl Future<Output = ()>> {
    let mut requests = signal(SignalKind::user_defined2())?;
    let mut state = progress.subscribe();
    let mut spawner =
        Spawner { program: program(), is_requested: false, starting: None, progress, log };
    Ok(async move {
        loop {
            tokio::select! {
                biased;
                Some(()) = requests.recv() => spawner.request(state.borrow().stage()),
                Ok(()) = state.changed() => {}
                () = spawner.watch_start() => {}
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
            info!(self.log, "the next hot restart waits until the current one has finished");
        }
    }

    /// Waits until the new process ends, or until its deadline.
    async fn watch_start(&mut self) {
        let Some((process, deadline)) = &mut self.starting else { return pending().await };
        let pid = process.pid.as_raw_nonzero().get();
        if timeout_at(*deadline, process.ended()).await.is_ok() {
            error!(
                self.log,
                "the new process has ended: see its messages on standard error";
                "pid" => pid
            );
        } else {
            warn!(self.log, "the new process has not replaced this one in time: end it if it hangs";
                "pid" => pid);
        }
        self.starting = None;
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
                // The starting process would find no proxy to replace, and would start as a new proxy.
                if let Some((process, _)) = self.starting.take() {
                    let _ = kill_process(process.pid, Signal::TERM);
                }
                if take(&mut self.is_requested) {
                    info!(
                        self.log,
                        "signal ignored: the proxy is shutting down";
                        "signal" => "SIGUSR2"
                    );
                }
            }
        }
    }

    fn spawn(&mut self) {
        match start(&self.program) {
            Ok(process) => {
                let pid = process.pid.as_raw_nonzero().get();
                info!(self.log, "started a new process to replace this one"; "pid" => pid);
                self.progress.set_spawned(pid);
                self.starting = Some((process, Instant::now() + START_TIMEOUT));
            }
            Err(error) => {
                error!(
                    self.log,
                    "the new process cannot be started";
                    "error" => format!("{error:#}")
                );
            }
        }
    }

    fn pass_on(&self, pid: i32) {
        let successor = Pid::from_raw(pid).ok_or(rustix::io::Errno::SRCH);
        match successor.and_then(|successor| kill_process(successor, Signal::USR2)) {
            Ok(()) => info!(self.log, "signal passed on to the new process"; "pid" => pid),
            Err(error) => {
                warn!(self.log, "signal ignored: it cannot be passed on to the new process";
                    "pid" => pid, "error" => %error);
            }
        }
    }
}

fn start(program: &Path) -> anyhow::Result<Detached> {
    // Process 1 cannot be replaced, because its container ends with it. It would only refuse the
    // new process, so none is started.
    ensure!(std::process::id() != 1, FIRST_PROCESS);
    let mut arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    if !arguments.iter().any(|argument| argument == "--replace") {
        // The flag goes after the command, and before `--`. A link with the name of another program has no
        // command.
        let has_command =
            arguments.first().is_some_and(|first| first == "proxy" || first == "serve");
        arguments.insert(usize::from(has_command), "--replace".into());
    }
    Detached::start(program, arguments)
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
