//! Starts, restarts and stops the process of the dashboard.
//!
//! The dashboard runs the program of this process, with the same arguments and another name. Its standard
//! input is a socket, so each process notices the end of the other one.
//!
//! Bounds: [`RESTART_PAUSE`] between two starts; [`STOP_TIMEOUT`].

use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use rustix::process::{Pid, Signal, kill_process};
use slog::{Logger, info, warn};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, UnixStream};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{sleep, timeout};

use super::parent::{Brief, CHILD_NAME, STOP_TIMEOUT};

const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// How often a new process checks whether the old dashboard has ended.
const PORT_PERIOD: Duration = Duration::from_millis(50);

/// The process of the dashboard, which `keyway serve` starts, restarts and stops.
pub(super) struct Child {
    brief: Brief,
    running: Option<(std::process::Child, UnixStream)>,
    hangups: unix::Signal,
    log: Logger,
}

impl Child {
    pub(super) fn new(brief: Brief, log: &Logger) -> Result<Self> {
        Ok(Self {
            brief,
            running: None,
            hangups: unix::signal(SignalKind::hangup())?,
            log: log.clone(),
        })
    }

    /// Starts the dashboard, and returns when the product has a leader.
    pub(super) async fn start(&mut self, first_servers: Vec<String>) -> Result<()> {
        let (socket, other) = std::os::unix::net::UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        // Ctrl-C goes to the whole process group. The dashboard gets its own group, because it must
        // still run while the proxy signs off.
        let process = Command::new("/proc/self/exe")
            .arg0(CHILD_NAME)
            .args(std::env::args_os().skip(1))
            .env_remove("NOTIFY_SOCKET")
            .process_group(0)
            .stdin(OwnedFd::from(other))
            .spawn()
            .context("start the dashboard")?;
        info!(self.log, "started the process of the dashboard"; "pid" => %process.id());
        let (_, socket) = self.running.insert((process, UnixStream::from_std(socket)?));
        // The dashboard gets one line, and answers with one byte when it is ready.
        let line = serde_json::to_string(&Brief { first_servers, ..self.brief.clone() })? + "\n";
        socket.write_all(line.as_bytes()).await?;
        socket
            .read_u8()
            .await
            .ok()
            .map(drop)
            .context("the dashboard has not started: see its message on standard error")
    }

    /// Starts the dashboard again whenever it ends. After a hot restart, this first waits until the old
    /// dashboard has released its port.
    pub(super) async fn keep_running(&mut self, listen: &str) -> ! {
        let mut waited = Duration::ZERO;
        while self.running.is_none()
            && waited < STOP_TIMEOUT
            && TcpListener::bind(listen).await.is_err()
        {
            sleep(PORT_PERIOD).await;
            waited += PORT_PERIOD;
        }
        loop {
            if self.running.is_none()
                && let Err(error) = self.start(Vec::new()).await
            {
                warn!(self.log, "the dashboard cannot start"; "error" => format!("{error:#}"));
            }
            self.ended().await;
            self.stop().await;
            warn!(self.log, "the dashboard has ended, and is started again");
            sleep(RESTART_PAUSE).await;
        }
    }

    /// Waits until the dashboard has ended. Meanwhile, passes on SIGHUP, which reopens the log.
    async fn ended(&mut self) {
        while let Some((process, socket)) = &mut self.running {
            tokio::select! {
                _ = self.hangups.recv() => {
                    let _ = kill_process(Pid::from_child(process), Signal::HUP);
                }
                read = socket.read_u8() => if read.is_err() { return },
            }
        }
    }

    /// Stops the dashboard: closing the socket asks it to end, and after [`STOP_TIMEOUT`] it is
    /// killed.
    pub(super) async fn stop(&mut self) {
        if let Some((_, socket)) = &mut self.running {
            let _ = socket.shutdown().await;
        }
        let _ = timeout(STOP_TIMEOUT, self.ended()).await;
        if let Some((mut process, _)) = self.running.take() {
            let _ = process.kill();
            // The wait removes the zombie. It can block, so it gets a thread.
            std::thread::spawn(move || process.wait());
        }
    }
}
