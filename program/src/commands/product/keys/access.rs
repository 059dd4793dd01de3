//! How `keyway admin keys` reaches the servers: with the settings of a dashboard or of a proxy.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use admin_api::keys::KeyLayout;
use anyhow::{Result, bail};
use config::{Config, DashboardConfig, Loader, Secret, ServeLoader, TlsSettings};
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

/// Reads a file of any kind, and the environment. `password` is that of the command line.
pub(crate) fn load(
    path: Option<&Path>,
    password: Option<&str>,
) -> Result<(Logins, TlsSettings), Failure> {
    let name = path.map(|path| path.display().to_string()).unwrap_or_default();
    let text = path.map(settings::read).transpose()?.unwrap_or_default();
    let mut base = DashboardConfig::default();
    let mut file = Loader::<DashboardConfig>::new().reading_secrets(settings::read_secret);
    file.file(&name, &text);
    match file.finish() {
        _ if ServeLoader::is_for(&text) => {
            base = settings::load_served(&name, &text)?.config.dashboard;
        }
        Ok(loaded) if loaded.warnings.is_empty() => base = loaded.config,
        of_dashboard => {
            let mut file = Loader::<Config>::new().reading_secrets(settings::read_secret);
            file.file(&name, &text);
            match file.finish() {
                Ok(loaded) => base = of_proxy(loaded.config, base),
                Err(_) => base = of_dashboard?.config,
            }
        }
    }
    let mut loader = Loader::from_config(base).reading_secrets(settings::read_secret);
    let is_relevant =
        |(name, _): &(String, String)| VARIABLES.iter().any(|it| name.starts_with(it));
    loader.environment(Vec::from_iter(settings::environment()?.into_iter().filter(is_relevant)));
    let config = loader.finish()?.config;
    let mut logins = crate::dashboard::logins(&config);
    if let Some(password) = password.filter(|it| !it.is_empty()) {
        logins.general.password = Secret::new(password);
    }
    Ok((logins, config.tls()))
}

fn of_proxy(proxy: Config, base: DashboardConfig) -> DashboardConfig {
    DashboardConfig {
        product_auth: proxy.product_auth,
        product_user: proxy.product_user,
        server_logins: proxy.servers,
        backend_tls: proxy.backend_tls,
        backend_tls_ca_file: proxy.backend_tls_ca_file,
        backend_tls_cert_file: proxy.backend_tls_cert_file,
        backend_tls_key_file: proxy.backend_tls_key_file,
        backend_tls_server_name: proxy.backend_tls_server_name,
        backend_tls_verify: proxy.backend_tls_verify,
        backend_tls_verify_name: proxy.backend_tls_verify_name,
        ..base
    }
}

/// Fails if a primary refuses its login.
pub(super) async fn context(layout: &KeyLayout, logins: &Logins) -> Result<TransferContext> {
    for group in &layout.groups {
        let (addr, login): (BackendAddr, Credentials) =
            (group.primary.parse()?, logins.of(&group.primary));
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
                "{addr} {error}. This command logs in to the servers itself: give it the file of the dashboard with --config, or set KEYWAY_PRODUCT_AUTH"
            ),
            Err(error) => bail!(
                "{addr}: {error}. This command must reach the servers itself. If they have TLS, give it the file of the dashboard with --config"
            ),
            Ok(_) => {}
        }
    }
    let logins = logins.clone();
    Ok(TransferContext {
        placement: Placement::new(KeySpace::Codis, &layout.rules),
        credentials_of: Rc::new(move |addr| logins.of(addr.as_str())),
        name: "keyway-keys".to_owned(),
        log: Logger::root(Discard, o!()),
    })
}
