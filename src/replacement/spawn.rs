//! SIGUSR2 starts a new process that replaces this one: with the same program file, which may be a new version
//! by now, and the same arguments.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use slog::{Logger, error, info};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Starts a new process whenever the signal arrives.
pub(crate) async fn on_signal(mut signal: Signal, log: Logger) {
    let program = program();
    // BOUND: those that were running at the last signal.
    let mut children: Vec<Child> = Vec::new();
    while signal.recv().await.is_some() {
        children.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        match start(&program) {
            Ok(child) => {
                info!(log, "started a new process to replace this one"; "pid" => child.id());
                let (pid, log) = (Pid::from_child(&child), log.clone());
                std::thread::spawn(move || log_failure(pid, &log));
                children.push(child);
            }
            Err(error) => {
                error!(log, "the new process cannot be started"; "error" => %error);
            }
        }
    }
}

/// Waits for the end of a new process, but does not reap it. It may be the main process of the service by now: systemd
/// needs its status to restart the service, and gets it when this process ends.
fn log_failure(pid: Pid, log: &Logger) {
    let ended = waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT);
    if let Ok(Some(ended)) = ended
        && ended.exit_status() != Some(0)
    {
        error!(log, "the new process has ended with an error: see its messages on standard error";
            "status" => ended.exit_status(), "signal" => ended.terminating_signal());
    }
}

/// The signal.
pub(crate) fn requests() -> std::io::Result<Signal> {
    signal(SignalKind::user_defined2())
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
