//! Reads the certificates and the users of a process, reads them again when they change, and opens its audit log.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use actors::audit::AuditLog;
use actors::users::file::AclFile;
use anyhow::{Context as _, anyhow};
use config::{Config, DashboardConfig, TlsSettings};
use net::tls::Tls;
use net::watched::{Watched, WatchedFiles};
use slog::{Logger, info, warn};

use crate::process::output::Failure;

/// The time between two checks of the files. A change is only used when two checks have seen it.
const RELOAD_PERIOD: Duration = Duration::from_millis(500);

/// What the files of the settings contain.
#[derive(Default)]
pub(crate) struct Security {
    pub(crate) files: WatchedFiles,
    pub(crate) acl_file: Option<Arc<Watched<AclFile>>>,
    pub(crate) audit: Option<Arc<AuditLog>>,
    tls: Option<Tls>,
}

impl Security {
    /// Reads the files of a proxy.
    pub(crate) fn of_proxy(config: &Config) -> anyhow::Result<Self> {
        let mut security = Self::of_tls(&config.tls())?;
        security.acl_file = AclFile::watch(config).map_err(anyhow::Error::msg)?;
        if let Some(users) = &security.acl_file {
            security.files.add(users);
        }
        anyhow::ensure!(
            !config.tls_auth_clients_user || security.restricts_clients(config),
            "with `tls_auth_clients_user`, the certificate of a disabled or unknown user would \
             have all rights: add `user default off` to `acl_file`, or set `{}`",
            config::setting_names().client_password
        );
        Ok(security)
    }

    /// Whether the operator has decided what a client may do that does not log in.
    pub(crate) fn restricts_clients(&self, config: &Config) -> bool {
        !config.session_auth.is_empty()
            || self.acl_file.as_ref().is_some_and(|file| file.get().has_default_user())
    }

    /// Reads the files of a dashboard.
    pub(crate) fn of_dashboard(config: &DashboardConfig) -> anyhow::Result<Self> {
        web::check_hashes(&config.users).map_err(anyhow::Error::msg)?;
        Self::of_tls(&config.tls())
    }

    fn of_tls(settings: &TlsSettings) -> anyhow::Result<Self> {
        let mut files = WatchedFiles::default();
        let tls = Tls::load(settings, &mut files).map_err(anyhow::Error::msg)?;
        Ok(Self { files, tls: Some(tls), ..Self::default() })
    }

    /// Uses the files from now on. Must precede the first connection.
    pub(crate) fn start(mut self, audit: Option<&Path>, log: &Logger) -> Result<Self, Failure> {
        self.tls.take().map(Tls::install).transpose().map_err(|error| anyhow!(error))?;
        let open = |path: &Path| {
            AuditLog::open(path)
                .with_context(|| format!("open `audit_log_file` ({})", path.display()))
        };
        self.audit = audit.map(open).transpose().map_err(Failure::Settings)?.map(Arc::new);
        for problem in self.files.problems() {
            warn!(log, "a file needs attention"; "problem" => problem);
        }
        if !self.files.statuses().is_empty() {
            let files = self.files.clone();
            let log = log.clone();
            let thread = std::thread::Builder::new().name("files".to_owned());
            thread.spawn(move || reload(&files, &log)).context("start a thread")?;
        }
        Ok(self)
    }
}

/// Sets the certificates of a command that only sends requests. With `is_own`, the settings are those of the
/// process that gets the requests.
pub(crate) fn use_as_client(settings: &TlsSettings, is_own: bool) -> anyhow::Result<()> {
    let mut tls = Tls::load(settings, &mut WatchedFiles::default()).map_err(anyhow::Error::msg)?;
    if is_own {
        tls.admin = tls.admin.for_itself();
    }
    tls.install().map_err(anyhow::Error::msg)
}

/// Reads changed files again, without end. It runs on its own thread, because a file system may hang.
fn reload(files: &WatchedFiles, log: &Logger) {
    loop {
        std::thread::park_timeout(RELOAD_PERIOD);
        for status in files.reload() {
            match status.problem {
                Some(problem) => warn!(log, "a file needs attention"; "problem" => problem),
                None => info!(log, "a changed file is in use"; "setting" => status.setting),
            }
        }
    }
}
