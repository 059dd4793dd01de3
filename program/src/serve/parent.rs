//! What the dashboard of `keyway serve` does for its parent: it creates the product, reports that it is ready, and ends with it.

use std::io;
use std::time::Duration;

use actix::Addr;
use anyhow::{Context as _, Result};
use dashboard::{DashboardActor, DashboardRole, Execute, Order, QueryOverview};
use rustix::process::{Signal, getpid, kill_process, set_parent_process_death_signal};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

/// The name with which the program runs as the child.
pub(super) const CHILD_NAME: &str = "keyway-serve-dashboard";

/// After this time, a child that has to stop is killed: by its parent, or by itself.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(8);

const ELECTION_PAUSE: Duration = Duration::from_millis(100);

/// The first line from the parent.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Brief {
    /// The text of the settings file when the parent started. The file may have changed since.
    pub(crate) settings: String,
    /// The admin address of the proxy.
    pub(crate) own_proxy: String,
    /// The servers of a new product.
    pub(super) first_servers: Vec<String>,
}

/// The process of `keyway serve`, as the dashboard that it has started sees it.
pub(crate) struct Parent {
    pub(crate) brief: Brief,
    ended: oneshot::Receiver<()>,
}

impl Parent {
    /// The parent, or `None` if this process is not the child of `keyway serve`.
    pub(crate) fn of_process() -> Result<Option<Self>> {
        if std::env::args_os().next().is_none_or(|name| name != CHILD_NAME) {
            return Ok(None);
        }
        // The kernel names a process after its file. The parent starts `/proc/self/exe`, so the
        // name would be `exe`.
        let _ = std::fs::write("/proc/self/comm", "keyway-dash");
        let brief =
            admin_api::from_json(&io::stdin().lines().next().context("the proxy has ended")??)?;
        // A suspended process would not notice the end of its parent. SIGCONT resumes it then, and
        // does nothing to a running one.
        set_parent_process_death_signal(Some(Signal::CONT))?;
        let (sender, ended) = oneshot::channel();
        std::thread::spawn(move || {
            // This returns when the parent closes the socket, or ends.
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            let _ = sender.send(());
            kill_after_timeout();
        });
        Ok(Some(Self { brief, ended }))
    }

    /// Returns when the parent ends, or if the product cannot be created.
    pub(crate) async fn attend(mut self, dashboard: &Addr<DashboardActor>) -> Result<()> {
        tokio::select! {
            _ = &mut self.ended => return Ok(()),
            created = create_product(dashboard, self.brief.first_servers) => created?,
        }
        // The standard input is a socket to the parent, which waits for this byte as the sign that
        // the dashboard is ready.
        rustix::io::write(io::stdin(), b"\n")?;
        let _ = self.ended.await;
        Ok(())
    }
}

/// Ends this process, even if its other threads are stalled. A stalled process would keep its port and the
/// lock of the store.
#[expect(clippy::disallowed_methods, reason = "this thread must not depend on the runtime")]
fn kill_after_timeout() {
    std::thread::sleep(STOP_TIMEOUT);
    let _ = kill_process(getpid(), Signal::KILL);
}

async fn create_product(dashboard: &Addr<DashboardActor>, addrs: Vec<String>) -> Result<()> {
    loop {
        match dashboard.send(QueryOverview).await? {
            DashboardRole::Searching(..) => tokio::time::sleep(ELECTION_PAUSE).await,
            DashboardRole::Leading(overview)
                if !addrs.is_empty() && overview.product.groups().next().is_none() =>
            {
                break;
            }
            DashboardRole::Leading(_) | DashboardRole::Following(_) => return Ok(()),
        }
    }
    let execute = Execute {
        order: Order::AddServers { addrs },
        user: "keyway serve".to_owned(),
        is_confirmed: false,
    };
    dashboard.send(execute).await?.map(drop).context("create the product")
}
