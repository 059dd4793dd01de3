//! How `keyway admin keys` reaches the servers: with the settings of a dashboard or of a proxy.

use std::rc::Rc;
use std::time::Duration;

use admin_api::keys::KeyLayout;
use anyhow::{Result, bail};
use config::{AnySettings, Config, DashboardConfig, Loader, Secret, Table as _, TlsSettings};
use dashboard::Logins;
use net::client::within;
use net::{Connector, Credentials};
use routing::placement::Placement;
use routing::{BackendAddr, KeySpace};
use slog::{Discard, Logger, o};
use transfer::TransferContext;

use crate::cli::settings;
use crate::process::output::Failure;

const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The beginnings of the variables that concern servers.
const VARIABLES: [&str; 4] =
    ["KEYWAY_PRODUCT_AUTH", "KEYWAY_PRODUCT_USER", "KEYWAY_BACKEND_TLS", "KEYWAY_SERVER_LOGINS"];

/// Adds the environment to the settings of a file. `password` is that of the command line.
pub(crate) fn load(
    file: Option<AnySettings>,
    password: Option<&str>,
) -> Result<(Logins, TlsSettings), Failure> {
    let base = match file {
        Some(AnySettings::Served(served)) => served.dashboard,
        Some(AnySettings::Dashboard(config)) => *config,
        Some(AnySettings::Proxy(config)) => of_proxy(*config),
        None => DashboardConfig::default(),
    };
    let mut loader = Loader::from_config(base).reading_secrets(settings::read_secret);
    // Users set these variables with the prefix of a proxy, but the loader reads the settings of a
    // dashboard, so the prefix is replaced.
    let for_dashboard = |(name, value): (String, String)| {
        let is_relevant =
            !value.is_empty() && VARIABLES.iter().any(|start| name.starts_with(start));
        is_relevant.then(|| (name.replacen(Config::PREFIX, DashboardConfig::PREFIX, 1), value))
    };
    loader.environment(settings::environment()?.into_iter().filter_map(for_dashboard));
    let config = loader.finish()?.config;
    let mut logins = crate::dashboard::logins(&config);
    if let Some(password) = password.filter(|password| !password.is_empty()) {
        logins.general.password = Secret::new(password);
    }
    Ok((logins, config.tls()))
}

fn of_proxy(proxy: Config) -> DashboardConfig {
    DashboardConfig {
        product_auth: proxy.product_auth,
        product_user: proxy.product_user,
        server_logins: [proxy.server_logins, proxy.servers].concat(),
        backend_tls: proxy.backend_tls,
        backend_tls_ca_file: proxy.backend_tls_ca_file,
        backend_tls_cert_file: proxy.backend_tls_cert_file,
        backend_tls_key_file: proxy.backend_tls_key_file,
        backend_tls_server_name: proxy.backend_tls_server_name,
        backend_tls_verify: proxy.backend_tls_verify,
        backend_tls_verify_name: proxy.backend_tls_verify_name,
        ..DashboardConfig::default()
    }
}

/// The context for saving or loading keys. Fails if a primary cannot be reached or refuses its login.
pub(super) async fn context(layout: &KeyLayout, logins: &Logins) -> Result<TransferContext> {
    for group in &layout.groups {
        let addr: BackendAddr = group.primary.parse()?;
        let login: Credentials = logins.of(&group.primary);
        let pinged = async {
            Connector::new(&addr)
                .with_credentials(&login)
                .connect(1024)
                .await?
                .execute(&[b"PING"])
                .await
        };
        match within(LOGIN_TIMEOUT, pinged).await {
            Err(error) if error.is_password_refused() => bail!(
                "{addr} {error}. This command logs in to the servers itself: give it the file of \
                 the dashboard with --config, or set KEYWAY_PRODUCT_AUTH"
            ),
            Err(error) => bail!(
                "{addr}: {error}. This command must reach the servers itself. If they have TLS, \
                 give it the file of the dashboard with --config"
            ),
            Ok(_) => {}
        }
    }
    Ok(unchecked_context(layout, logins))
}

/// Like [`context`], but it asks no server.
pub(super) fn unchecked_context(layout: &KeyLayout, logins: &Logins) -> TransferContext {
    let logins = logins.clone();
    TransferContext {
        run_ids: transfer::RunIds::new(),
        placement: Placement::new(KeySpace::Codis, &layout.rules),
        credentials_of: Rc::new(move |addr| logins.of(addr.as_str())),
        name: "keyway-keys".to_owned(),
        log: Logger::root(Discard, o!()),
    }
}
