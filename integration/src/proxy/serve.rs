//! `keyway serve`: a proxy whose child process is a dashboard. Both write to one log.

use rustix::process::{Pid, Signal, kill_process};

use super::{KeywayProxy, ProxyOptions};
use crate::network::Host;
use crate::wait::{DEADLINE, wait_until};

impl ProxyOptions {
    /// Runs `keyway serve` on a host, with the dashboard on this port.
    #[must_use]
    pub fn serve(mut self, host: Host, dashboard_port: u16) -> Self {
        self.host = host;
        self.has_dashboard = true;
        self.argument(&format!("--dashboard-listen={}", host.addr(dashboard_port)))
    }
}

impl KeywayProxy {
    /// The process id of its dashboard.
    ///
    /// # Panics
    /// When it does not start one.
    #[must_use]
    pub fn dashboard_id(&self) -> u32 {
        wait_until("the proxy has a child process", DEADLINE, || {
            let parent = self.process_id().to_string();
            let output = std::process::Command::new("pgrep").args(["-P", &parent]).output()?;
            String::from_utf8_lossy(&output.stdout).trim().parse().map_err(std::io::Error::other)
        })
    }

    /// Sends a signal to its dashboard.
    ///
    /// # Panics
    /// When it has none.
    pub fn signal_dashboard(&self, signal: Signal) {
        crate::log::note_fault();
        let id = Pid::from_raw(self.dashboard_id().cast_signed()).expect("it is not zero");
        kill_process(id, signal).unwrap_or_else(|error| panic!("signal the dashboard: {error}"));
    }
}
