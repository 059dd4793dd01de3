//! A server process with its own port and folder. It is killed when it is dropped.

use std::process::Child;
use std::process::Command;
use std::process::Stdio;

/// A process that the test has started.
pub(super) struct Server(Child);

impl Server {
    /// Starts a program. If it is not installed, the test fails with installation instructions.
    pub(super) fn start(program: &str, args: &[String], package: &str) -> Self {
        let child = Command::new(program)
            .args(args)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        match child {
            Ok(child) => Self(child),
            Err(error) => panic!("`{program}`: {error}; install it: apt-get install {package}"),
        }
    }

    /// Suspends the process, which keeps its connections. Its threads can still answer for a moment after the signal, so this
    /// waits until all have stopped.
    pub(super) fn freeze(&self) {
        self.signal("-STOP");
        let (pid, started) = (self.0.id().to_string(), tokio::time::Instant::now());
        loop {
            let listed = Command::new("ps").args(["-L", "-o", "state=", "-p", &pid]).output();
            let states = String::from_utf8(listed.unwrap().stdout).unwrap();
            if states.lines().all(|state| state.trim() == "T") {
                return;
            }
            assert!(started.elapsed() < super::PATIENCE, "the server does not stop: {states}");
        }
    }

    /// Resumes the process.
    pub(super) fn thaw(&self) {
        self.signal("-CONT");
    }

    fn signal(&self, signal: &str) {
        let status = Command::new("kill").args([signal, &self.0.id().to_string()]).status();
        assert!(status.unwrap().success(), "kill {signal}");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns ports that belong to this test.
pub(super) fn free_ports<const N: usize>() -> [u16; N] {
    [(); N].map(|()| integration::ports::free_port())
}

/// Repeats a call until it succeeds, with a delay between the calls.
pub(super) async fn until_ok<T, E: std::fmt::Display>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let started = tokio::time::Instant::now();
    let mut pauses = tokio::time::interval(std::time::Duration::from_millis(100));
    loop {
        pauses.tick().await;
        match attempt().await {
            Ok(value) => return value,
            Err(error) if started.elapsed() > super::PATIENCE => panic!("{what}: {error}"),
            Err(_) => {}
        }
    }
}
