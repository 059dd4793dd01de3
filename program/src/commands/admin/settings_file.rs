//! Completes the arguments of `keyway admin` from a settings file and the environment.
//!
//! A file that does not load is an error, because the default addresses may be those of another product.

use std::fs::File;
use std::path::{Path, PathBuf};

use config::{AnySettings, Config, DashboardConfig, TlsSettings};
use dashboard::Logins;

use crate::admin::dashboards::product_at;
use crate::cli::KeysCommand;
use crate::cli::{AdminArgs, AdminCommand, ProductCommand, settings};
use crate::commands::product::keys::access;
use crate::process::output::Failure;
use crate::process::security::use_as_client;

/// The files that the installation of a folder of `keyway setup` writes on a machine.
const SITE_CHECKSUMS: &str = "/etc/keyway/installed.sha256";
const SITE_SETTINGS: &str = "/etc/keyway/keyway.toml";

/// Completes the arguments, and sets up TLS. Returns the settings of the file's proxy, and the logins for
/// commands that connect to the servers.
pub(super) async fn apply(args: &mut AdminArgs) -> Result<(Option<Config>, Logins), Failure> {
    for (secret, variable) in [
        (&mut args.login, "KEYWAY_LOGIN_FILE"),
        (&mut args.admin_auth, "KEYWAY_ADMIN_AUTH_FILE"),
        (&mut args.product_auth, "KEYWAY_PRODUCT_AUTH_FILE"),
    ] {
        *secret = settings::given_or_from_file(secret.as_deref(), variable)?;
    }
    if args.config.is_none() && args.proxy.is_empty() && args.dashboard.is_empty() {
        args.config = settings_of_site_machine();
    }
    let is_for_product = matches!(args.command, AdminCommand::Product(_));
    let names_dashboard = !args.dashboard.is_empty();
    let names_product = names_dashboard || (is_for_product && !args.proxy.is_empty());
    let file = match args.config.as_deref().map(load).transpose() {
        // A file that only the environment names may be meant for another command. Its errors are
        // ignored if the arguments name the product themselves.
        Err(_) if args.is_config_inherited && names_product => None,
        file => file?,
    };
    let is_for_another =
        args.skips_proxy || (args.is_config_inherited && is_for_product && names_dashboard);
    let claim =
        if names_dashboard { None } else { file.as_ref().and_then(|file| claim_of(file, args)) };
    // `is_own`: the certificate of the file may be that of the process which gets the request.
    let (config, tls, is_own) = match file.clone() {
        Some(AnySettings::Served(served)) => {
            let password = Some(served.proxy.admin_auth.expose()).filter(|text| !text.is_empty());
            let login = password.map(|password| format!("{}:{password}", config::ADMIN_USER));
            args.login = args.login.take().or(login);
            let tls = served.proxy.tls();
            let config = Config { dashboards: served.dashboard.admin_addr, ..served.proxy };
            (Some(config), Some(tls), !names_dashboard)
        }
        Some(AnySettings::Proxy(config)) if !is_for_another => {
            let tls = config.tls();
            (Some(*config), Some(tls), true)
        }
        Some(AnySettings::Dashboard(config)) if !is_for_another => {
            take_dashboard(args, &config)?;
            (None, Some(config.tls()), !names_dashboard)
        }
        _ => (None, None, false),
    };
    let mut is_https = false;
    for addr in args.proxy.iter_mut().chain(&mut args.dashboard) {
        is_https |= addr.is_tls();
        *addr = addr.with_tls(false);
    }
    let mut tls = args.tls.settings(tls, is_https);
    let mut servers = Logins::default();
    if let AdminCommand::Product(ProductCommand::Keys { command }) = &args.command
        && !matches!(command, KeysCommand::Usage(_))
    {
        let of_servers;
        (servers, of_servers) = access::load(file, args.product_auth.as_deref())?;
        tls = TlsSettings {
            own: tls.own,
            is_for_admin: tls.is_for_admin,
            coordinator: tls.coordinator,
            is_for_coordinators: false,
            ..of_servers
        };
    }
    use_as_client(&tls, is_own && args.proxy.is_empty())?;
    if let Some((addr, name)) = claim {
        check_product(&addr, &name).await?;
    }
    let config = if args.skips_proxy { None } else { config };
    Ok((config, servers))
}

/// The settings file of a machine that `keyway setup` has installed, if this user can read it, as root can.
/// On such a machine, nothing answers at the default addresses.
fn settings_of_site_machine() -> Option<PathBuf> {
    let is_installed = Path::new(SITE_CHECKSUMS).exists();
    (is_installed && File::open(SITE_SETTINGS).is_ok()).then(|| SITE_SETTINGS.into())
}

/// The address from a file that will get a command for a product, and the name that the file gives this product.
///
/// The address needs a check, because the command line of the file's process may override it. The command
/// line may also override the name, so the default name proves nothing, and gives `None`.
fn claim_of(file: &AnySettings, args: &AdminArgs) -> Option<(String, String)> {
    let (addr, name) = match file {
        AnySettings::Served(served) => {
            (&served.dashboard.admin_addr, &served.dashboard.product_name)
        }
        AnySettings::Dashboard(config) => (&config.admin_addr, &config.product_name),
        AnySettings::Proxy(config) if config.dashboards.is_empty() => {
            (&config.admin_addr, &config.product_name)
        }
        AnySettings::Proxy(_) => return None,
    };
    let name = args.product_name.as_ref().unwrap_or(name);
    let is_for_product =
        matches!(args.command, AdminCommand::Product(_)) || args.command.may_be_for_dashboards();
    (is_for_product && !args.names_proxy() && *name != Config::default().product_name)
        .then(|| (addr.clone(), name.clone()))
}

/// Fails if the dashboard at `addr` manages a product with another name. This runs before any password is
/// sent. If no dashboard answers there, the command itself fails or finds the proxy.
async fn check_product(addr: &str, name: &str) -> anyhow::Result<()> {
    match product_at(addr).await.filter(|found| found != name) {
        Some(found) => anyhow::bail!(
            "the settings file is for the product `{name}`, but {addr} manages `{found}`: add \
             --dashboard"
        ),
        None => Ok(()),
    }
}

fn load(path: &Path) -> Result<AnySettings, Failure> {
    let text = settings::read(path)?;
    let name = path.display().to_string();
    let mut variables = settings::environment()?;
    // For `keyway admin`, KEYWAY_ADMIN stands for `--proxy` and can be a list, so it must not be
    // read as a setting of the file.
    variables.retain(|(name, value)| name != "KEYWAY_ADMIN" && !value.is_empty());
    let load = |variables: &[_]| AnySettings::load(&name, &text, variables, settings::read_secret);
    let loaded = load(&variables).or_else(|_| {
        // These variables are also arguments of `keyway admin`, and may contradict the file. So a
        // failed load is repeated without them.
        let passwords = ["KEYWAY_ADMIN_AUTH", "KEYWAY_PRODUCT_AUTH"];
        variables.retain(|(name, _)| !passwords.iter().any(|start| name.starts_with(start)));
        load(&variables)
    });
    Ok(loaded.inspect_err(settings::report_warnings)?)
}

/// Takes the address of a dashboard and its password for proxies, unless the arguments have others.
fn take_dashboard(args: &mut AdminArgs, config: &DashboardConfig) -> anyhow::Result<()> {
    // A named proxy knows its own dashboard.
    if args.dashboard.is_empty() && !args.names_proxy() {
        args.dashboard.push(config.admin_addr.parse()?);
    }
    if args.admin_auth.is_none() && args.product_auth.is_none() {
        let password = [&config.proxy_auth, &config.product_auth]
            .into_iter()
            .find(|password| !password.is_empty());
        args.admin_auth = password.map(|password| password.expose().to_owned());
    }
    Ok(())
}
