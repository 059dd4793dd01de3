//! Registers this proxy with a dashboard, and signs it off. `--dashboard` is its address; `--filesystem`, `--zookeeper`
//! and `--etcd` name the coordinator in which this address is stored. A dashboard of Keyway also sends its address.
//!
//! | the proxy                                             | request                                         |
//! |-------------------------------------------------------|-------------------------------------------------|
//! | is not online yet                                     | put it online, every `dashboard_retry_delay`    |
//! | has replaced a process that had not joined            | the same                                        |
//! | is not queried any more: the store may have been lost | the same                                        |
//! | stops, and its last request has ended                 | sign it off                                     |
//!
//! The dashboard sends requests to the admin server of the proxy, so this runs beside the started proxy. If the dashboard
//! manages another product, a proxy that is not online exits with status 1.
//!
//! Each attempt reads the address again, in a new session with the coordinator, because the dashboard may
//! have moved.
//!
//! Bounds: one attempt at a time, with the timeouts of `admin_api`, and [`READ_TIMEOUT`] for a file or
//! [`STORE_TIMEOUTS`] for a coordinator. [`SIGN_OFF_TIMEOUT`] for all attempts to sign off.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use actors::worker::Shared;
use admin_api::client::{ApiError, sign_off};
use admin_api::{Model, OnlineError, bring_online};
use anyhow::{Context as _, anyhow};
use config::Secret;
use coordinator::codis3::{Dashboard, Paths, Stored as _};
use coordinator::{Kind, NodePath, Timeouts, filesystem_file};
use slog::{Logger, info, warn};
use tokio::time::{sleep, timeout};
use web::Registration;

use crate::admin::dashboards::choose_dashboard;
use crate::cli::ProxyArgs;
use crate::hot_restart::Progress;

/// The dashboard records each refusal as an event. To keep these few, the delay between attempts
/// grows with each refusal, up to one less than this factor.
const DELAY_FACTOR_MAX: u32 = 5;

/// While a proxy waits, its failed attempts are logged up to this number, and then only at its multiples.
const LOGGED_ATTEMPTS: u32 = 20;

/// How long a proxy that stops waits for its dashboard, which may be restarting.
const SIGN_OFF_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for one attempt to sign off, and the pause after it.
const SIGN_OFF_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1500);
const SIGN_OFF_PAUSE: Duration = Duration::from_millis(100);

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
    /// The addresses of all dashboards.
    Dashboards(Vec<String>),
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
    /// The source in the command line or the settings, if any.
    pub(crate) fn of(args: &ProxyArgs, config: &config::Config) -> Option<Self> {
        let addrs: Vec<String> = match args.slots_argument() {
            Some(_) => args.dashboard.iter().map(|addr| addr.with_tls(false).to_string()).collect(),
            None => config::addr_items(&config.dashboards).map(str::to_owned).collect(),
        };
        if !addrs.is_empty() {
            return Some(Self::Dashboards(addrs));
        }
        let stored = &args.stored_dashboard;
        let coordinator = |kind, addrs: &Option<String>, auth: &Option<String>| {
            let configured = Some(config.coordinator_auth.clone()).filter(|auth| !auth.is_empty());
            let credentials = auth.clone().map(Secret::new).or(configured);
            addrs.clone().map(|addrs| Self::Coordinator { kind, addrs, credentials })
        };
        let filesystem = args.filesystem.clone().map(Self::Filesystem);
        let zookeeper = coordinator(Kind::ZooKeeper, &stored.zookeeper, &stored.zookeeper_auth);
        let etcd = coordinator(Kind::Etcd, &stored.etcd, &stored.etcd_auth);
        filesystem.or(zookeeper).or(etcd)
    }

    async fn addr(&self, product_name: &str) -> anyhow::Result<String> {
        let path = Paths::new(product_name)?.dashboard();
        match self {
            Self::Dashboards(addrs) => {
                choose_dashboard(addrs).await.context("no dashboard is known")
            }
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

/// Registers this proxy with a dashboard, and signs it off.
pub(crate) struct Registrar<'a> {
    source: Option<Source>,
    admin_addr: &'a str,
    registration: Arc<Registration>,
    shared: &'a Shared,
    log: &'a Logger,
}

impl<'a> Registrar<'a> {
    pub(crate) fn new(
        source: Option<Source>,
        model: &'a Model,
        registration: &Arc<Registration>,
        shared: &'a Shared,
        log: &'a Logger,
    ) -> Self {
        let admin_addr = &model.admin_addr;
        let registration = Arc::clone(registration);
        Self { source, admin_addr, registration, shared, log }
    }

    /// Keeps the proxy registered. Only returns if the dashboard manages another product.
    pub(crate) async fn run(&self, progress: &Progress) -> anyhow::Error {
        // A slot update would end the process that this one replaces, before it has handed over all clients.
        progress.alone().await;
        let lifecycle = &self.shared.lifecycle;
        let mut has_own_slots = lifecycle.has_started();
        let mut failures = 0_u32;
        let mut factor = 1;
        loop {
            has_own_slots &= self.registration.joined().is_none();
            let needs_first_registration =
                self.source.is_some() && (has_own_slots || !lifecycle.has_started());
            if !needs_first_registration && !self.registration.is_forgotten() {
                failures = 0;
                factor = 1;
            } else if let Err(error) = self.register(failures).await {
                let cause = error.downcast_ref();
                if !lifecycle.has_started()
                    && matches!(cause, Some(OnlineError::OtherProduct { .. }))
                {
                    return error;
                }
                let is_refused = matches!(
                    cause,
                    Some(OnlineError::Failed {
                        error: ApiError::Refused(_) | ApiError::Unfinished(_),
                        ..
                    })
                );
                factor = if is_refused { DELAY_FACTOR_MAX.min(factor + 1) } else { 1 };
                failures = failures.saturating_add(1);
                self.log_failure(&error, needs_first_registration, failures);
            } else {
                has_own_slots = false;
                failures = 0;
                factor = 1;
            }
            let delay = self.shared.settings.config.dashboard_retry_delay;
            // `factor` is 2 after the first refusal, which still gets the plain delay. Each further
            // refusal adds one delay.
            sleep(delay.saturating_mul(factor.max(2) - 1)).await;
        }
    }

    /// Removes the proxy from its product. Call it when its last request has ended.
    pub(crate) async fn sign_off(&self) {
        if self.registration.dashboard().is_none() {
            return;
        }
        self.registration.end();
        let name = &self.shared.settings.config.product_name;
        let password = self.password();
        let mut last_error = anyhow!("no response in time");
        let attempts = async {
            // The last leader first: that needs no session with a coordinator.
            for attempt in 1.. {
                let sent = async {
                    let dashboard = self.dashboard(attempt).await?;
                    anyhow::Ok(sign_off(&dashboard, name, self.admin_addr, &password).await?)
                };
                match timeout(SIGN_OFF_ATTEMPT_TIMEOUT, sent).await {
                    Ok(Ok(())) => return,
                    Ok(Err(error)) => last_error = error,
                    Err(_) => {}
                }
                sleep(SIGN_OFF_PAUSE).await;
            }
        };
        match timeout(SIGN_OFF_TIMEOUT, attempts).await {
            Ok(()) => info!(self.log, "the proxy has signed off"),
            Err(_) => {
                info!(
                    self.log,
                    "the proxy could not sign off: if it does not start again, remove it with \
                     `keyway admin proxies remove --force`";
                    "error" => format!("{last_error:#}")
                );
            }
        }
    }

    /// Makes one attempt to register.
    async fn register(&self, attempt: u32) -> anyhow::Result<()> {
        let dashboard = self.dashboard(attempt).await?;
        let product_name = &self.shared.settings.config.product_name;
        bring_online(&dashboard, product_name, self.admin_addr, &self.password()).await?;
        // The dashboard starts any proxy that it finds at this address. So its success only proves
        // something if this proxy is online now.
        anyhow::ensure!(
            self.shared.lifecycle.is_online(),
            "the dashboard at `{dashboard}` has started another proxy: `{}` is not the address of \
             this one, see `host_admin`",
            self.admin_addr
        );
        self.registration.note_registered();
        info!(self.log, "the dashboard has put the proxy online"; "dashboard" => dashboard);
        Ok(())
    }

    /// The address for an attempt: in turn that of the command line, and that of the last leader.
    async fn dashboard(&self, attempt: u32) -> anyhow::Result<String> {
        match (&self.source, self.registration.dashboard()) {
            (Some(source), last) if last.is_none() || attempt.is_multiple_of(2) => {
                source.addr(&self.shared.settings.config.product_name).await
            }
            (_, last) => last.context("no dashboard is known"),
        }
    }

    fn password(&self) -> Secret {
        let passwords = self.shared.settings.config.admin_passwords();
        passwords.first().copied().cloned().unwrap_or_default()
    }

    fn log_failure(&self, error: &anyhow::Error, needs_first_registration: bool, attempt: u32) {
        let error = format!("{error:#}");
        if needs_first_registration
            && (attempt < LOGGED_ATTEMPTS || attempt.is_multiple_of(LOGGED_ATTEMPTS))
        {
            warn!(self.log, "the dashboard has not put the proxy online yet"; "error" => error,
                "attempt" => attempt);
        } else if !needs_first_registration && attempt == 1 {
            info!(
                self.log,
                "no dashboard queries the proxy: it keeps its slots, and tries to register again";
                "error" => error
            );
        }
    }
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
