//! Makes a dashboard put this proxy online: `--dashboard` is its address; `--filesystem`, `--zookeeper` and
//! `--etcd` name the coordinator in which this address is stored.
//!
//! The dashboard sends requests to the admin server of the proxy, so this runs beside the started proxy.
//! Failures are logged and retried after `dashboard_retry_delay`. After the last attempt, or if the dashboard
//! manages another product, the proxy exits with status 1 for its service manager. It makes no further attempt
//! when the proxy is online.
//!
//! Each attempt reads the address again, in a new session with the coordinator, because the dashboard may
//! have moved.
//!
//! Bounds: the number of attempts; each has the timeouts of `admin_api`, and [`READ_TIMEOUT`] for a file or
//! [`STORE_TIMEOUTS`] for a coordinator.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use actors::worker::Shared;
use admin_api::{OnlineError, bring_online};
use anyhow::{Context as _, bail};
use config::Secret;
use coordinator::codis3::{Dashboard, Paths, Stored as _};
use coordinator::{Kind, NodePath, Timeouts, filesystem_file};
use slog::{Logger, info, warn};
use tokio::time::{sleep, timeout};

use crate::cli::ProxyArgs;

/// The number of attempts with `--dashboard`.
const DASHBOARD_ATTEMPTS: u32 = 10;

/// The number of attempts with a coordinator: a new dashboard may have to take over first.
const COORDINATOR_ATTEMPTS: u32 = 30;

/// The timeout for reading a file, which may be on a network file system.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeouts for a coordinator in one attempt.
const STORE_TIMEOUTS: Timeouts = Timeouts {
    connect: Duration::from_secs(5),
    call: Duration::from_secs(5),
    session: Duration::from_secs(10),
};

/// The maximum size of a dashboard's model.
const MODEL_BYTES_MAX: u64 = 1 << 20;

/// The source of the dashboard's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The address itself.
    Dashboard(String),
    /// The directory of a filesystem coordinator.
    Filesystem(PathBuf),
    /// A coordinator.
    Coordinator {
        /// The kind.
        kind: Kind,
        /// The addresses.
        addrs: String,
        /// `user:password`, if required.
        credentials: Option<Secret>,
    },
}

impl Source {
    /// The source in the command line, if any.
    pub(crate) fn of(args: &ProxyArgs) -> Option<Self> {
        if let Some(addr) = &args.dashboard {
            return Some(Self::Dashboard(addr.to_string()));
        }
        let stored = &args.stored_dashboard;
        let coordinator = |kind, addrs: &Option<String>, auth: &Option<String>| {
            let credentials = auth.clone().map(Secret::new);
            addrs.clone().map(|addrs| Self::Coordinator { kind, addrs, credentials })
        };
        let filesystem = args.filesystem.clone().map(Self::Filesystem);
        let zookeeper = coordinator(Kind::ZooKeeper, &stored.zookeeper, &stored.zookeeper_auth);
        let etcd = coordinator(Kind::Etcd, &stored.etcd, &stored.etcd_auth);
        filesystem.or(zookeeper).or(etcd)
    }

    fn attempts(&self) -> u32 {
        match self {
            Self::Dashboard(_) => DASHBOARD_ATTEMPTS,
            Self::Filesystem(_) | Self::Coordinator { .. } => COORDINATOR_ATTEMPTS,
        }
    }

    async fn addr(&self, product_name: &str) -> anyhow::Result<String> {
        let path = Paths::new(product_name)?.dashboard();
        match self {
            Self::Dashboard(addr) => Ok(addr.clone()),
            Self::Filesystem(folder) => {
                let file = filesystem_file(folder, &path);
                let text = read(&file).await;
                let text = text.with_context(|| {
                    format!("read `{}`: is the dashboard running?", file.display())
                })?;
                addr_in(&path, &text)
            }
            Self::Coordinator { kind, addrs, credentials } => {
                let credentials = credentials.as_ref().map(Secret::expose);
                let session = coordinator::connect(*kind, addrs, credentials, STORE_TIMEOUTS);
                let session = session.await?;
                let node = session.read(&path).await?.with_context(|| {
                    format!("{kind} at `{addrs}` has no `{path}`: is the dashboard running?")
                })?;
                addr_in(&path, &node.data)
            }
        }
    }
}

/// Parses the stored model of a dashboard and returns its address.
fn addr_in(path: &NodePath, stored: &[u8]) -> anyhow::Result<String> {
    let Dashboard { admin_addr, .. } = Dashboard::decode(path, stored)?;
    let checked = config::check_connectable(&admin_addr);
    checked.with_context(|| format!("the dashboard's address in `{path}`"))?;
    Ok(admin_addr)
}

/// Returns when the proxy is online.
///
/// # Errors
/// The dashboard manages another product, or all attempts have failed.
pub(crate) async fn run(
    source: &Source,
    admin_addr: &str,
    shared: &Shared,
    log: &Logger,
) -> anyhow::Result<()> {
    let config = &shared.settings.config;
    let attempts = source.attempts();
    for number in 1..=attempts {
        if shared.lifecycle.is_online() {
            return Ok(());
        }
        match attempt(source, admin_addr, shared).await {
            Ok(dashboard) => {
                info!(log, "the dashboard has put the proxy online"; "dashboard" => dashboard);
                return Ok(());
            }
            Err(error) if is_final(&error) => return Err(error),
            Err(error) => {
                let error = format!("{error:#}");
                warn!(log, "the dashboard has not put the proxy online yet"; "error" => error,
                    "attempt" => number, "attempts" => attempts);
            }
        }
        if number < attempts {
            sleep(config.dashboard_retry_delay).await;
        }
    }
    bail!("the dashboard has not put the proxy online after {attempts} attempts, see the log")
}

/// Makes one attempt and returns the address of the dashboard.
async fn attempt(source: &Source, admin_addr: &str, shared: &Shared) -> anyhow::Result<String> {
    let product_name = &shared.settings.config.product_name;
    let dashboard = source.addr(product_name).await?;
    let passwords = shared.settings.config.admin_passwords();
    let password = passwords.first().copied().cloned().unwrap_or_default();
    bring_online(&dashboard, product_name, admin_addr, &password).await?;
    // The dashboard starts any proxy that it finds at this address.
    anyhow::ensure!(
        shared.lifecycle.is_online(),
        "the dashboard at `{dashboard}` has started another proxy: `{admin_addr}` is not the address \
         of this one, see `host_admin`"
    );
    Ok(dashboard)
}

fn is_final(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(OnlineError::OtherProduct { .. }))
}

/// Reads a file of the store. This needs no lock, because files are replaced atomically.
async fn read(file: &Path) -> anyhow::Result<Vec<u8>> {
    let file = file.to_owned();
    let reading = tokio::task::spawn_blocking(move || {
        let mut text = Vec::new();
        std::fs::File::open(file)?.take(MODEL_BYTES_MAX).read_to_end(&mut text)?;
        Ok(text)
    });
    let read: std::io::Result<Vec<u8>> = timeout(READ_TIMEOUT, reading)
        .await
        .with_context(|| format!("timed out after {}", config::duration_text(READ_TIMEOUT)))??;
    Ok(read?)
}

#[cfg(test)]
mod tests;
