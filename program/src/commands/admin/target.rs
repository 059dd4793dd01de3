//! Finds the dashboard or the proxy that executes a command of `keyway admin`.
//!
//! With a settings file, the dashboard at the default address is only used if its product fits that file.

use admin_api::Model;
use anyhow::{Context as _, Result, bail, ensure};
use config::{Config, DashboardConfig, Secret};
use routing::BackendAddr;

use super::read;
use crate::admin::client::{Client, Proxy};
use crate::admin::dashboards::{choose_dashboard, product_at};
use crate::cli::{AdminArgs, AdminCommand, PlacementCommand};
use crate::commands::product;
use crate::commands::slots::{dashboard_of, warn};

/// The dashboard for a command that concerns the whole product.
pub(super) async fn dashboard(args: &AdminArgs, config: Option<&Config>) -> Result<BackendAddr> {
    let given = dashboard_addr(args, config).await?;
    if let Some(addr) = args.proxy.first().map(BackendAddr::as_str) {
        let proxy = authenticate(addr, args, config).await?;
        let found = dashboard_of_proxy(args, config, (addr, &proxy), given).await?;
        return found.with_context(|| {
            format!(
                "the proxy {addr} has no dashboard of Keyway: `stats`, `slots` and `backends` \
                 show its state"
            )
        });
    }
    if let Some(config) = config
        && named_dashboards(args, Some(config)).is_empty()
    {
        return dashboard_of_file(args, config, &given).await;
    }
    Ok(given)
}

/// The dashboard for a settings file that names none. The `admin_addr` of such a file is the address of a
/// proxy, or of the dashboard itself.
async fn dashboard_of_file(
    args: &AdminArgs,
    config: &Config,
    default: &BackendAddr,
) -> Result<BackendAddr> {
    let addr = config.admin_addr.as_str();
    if product_at(addr).await.is_some() {
        return Ok(addr.parse()?);
    }
    if let Ok(proxy) = authenticate(addr, args, Some(config)).await
        && let Some(found) =
            dashboard_of_proxy(args, Some(config), (addr, &proxy), default.clone()).await?
    {
        return Ok(found);
    }
    // The proxy does not run, or has not registered yet. What remains is the default dashboard, if
    // its product and its addresses fit the file.
    let report = product::Client::new(default, args.login.as_deref()).product().await;
    let report = report.with_context(|| {
        format!("the settings file names no dashboard, and {addr} knows none: add --dashboard")
    })?;
    let usual = Config::default();
    let name = args.product_name.as_ref().unwrap_or(&config.product_name);
    let registered = report.proxies.iter().map(|proxy| proxy.admin_addr.as_str());
    let mut known = registered.chain([usual.admin_addr.as_str(), default.as_str()]);
    ensure!(
        [&report.product_name, &usual.product_name].contains(&name)
            && known.any(|other| may_be_same(addr, other)),
        "the settings file names no dashboard, and that at {default} may manage another product: \
         add --dashboard"
    );
    Ok(default.clone())
}

/// Whether a process that listens on an address may be known by another one.
fn may_be_same(listen: &str, other: &str) -> bool {
    match listen.strip_prefix("0.0.0.0").or_else(|| listen.strip_prefix("[::]")) {
        Some(port) => other.ends_with(port),
        None => listen.replace("localhost:", "127.0.0.1:") == other,
    }
}

/// The dashboards of the command line, or else those of the settings.
fn named_dashboards(args: &AdminArgs, config: Option<&Config>) -> Vec<String> {
    if args.dashboard.is_empty()
        && let Some(config) = config
    {
        return config::addr_items(&config.dashboards).map(str::to_owned).collect();
    }
    args.dashboard.iter().map(ToString::to_string).collect()
}

async fn dashboard_addr(args: &AdminArgs, config: Option<&Config>) -> Result<BackendAddr> {
    let chosen = choose_dashboard(&named_dashboards(args, config)).await;
    Ok(chosen.unwrap_or_else(|| DashboardConfig::default().admin_addr).parse()?)
}

/// The dashboard that executes the command. `None`: the proxy at `addr` does.
pub(super) async fn executing_dashboard(
    args: &AdminArgs,
    config: Option<&Config>,
    addr: &str,
) -> Result<Option<BackendAddr>> {
    if !args.command.may_be_for_dashboards() {
        return Ok(None);
    }
    let is_named = args.names_proxy() || config.is_some();
    let given = dashboard_addr(args, config).await?;
    if !args.dashboard.is_empty() && !is_named {
        return Ok(Some(given));
    }
    let Ok(proxy) = authenticate(addr, args, config).await else {
        if config.is_some() && product_at(addr).await.is_some() {
            return Ok(Some(addr.parse()?));
        }
        let dashboard = product::Client::new(&given, args.login.as_deref());
        let is_chosen = args.proxy.is_empty() && !named_dashboards(args, config).is_empty();
        let is_used = (!is_named || is_chosen) && dashboard.product().await.is_ok();
        return Ok(is_used.then_some(given));
    };
    let shows_own = matches!(
        args.command,
        AdminCommand::Slots { command: None }
            | AdminCommand::Placement { command: PlacementCommand::List }
    );
    if shows_own && (args.dashboard.is_empty() || !args.proxy.is_empty()) {
        return Ok(None);
    }
    if config.is_some() && matches!(args.command, AdminCommand::Readiness) {
        // The readiness report may need no xauth, so only this request shows that the proxy belongs to the
        // product of the file.
        proxy.get("xping/{xauth}").await?;
    }
    let found = dashboard_of_proxy(args, config, (addr, &proxy), given).await;
    if matches!(args.command, AdminCommand::Readiness) && args.dashboard.is_empty() {
        return Ok(if_usable(found, args).await);
    }
    found
}

/// Returns the dashboard if it answers, and otherwise warns. So an operator who can only reach a proxy still
/// gets that proxy's part of the readiness report, without a verdict.
async fn if_usable(found: Result<Option<BackendAddr>>, args: &AdminArgs) -> Option<BackendAddr> {
    let checked = match found.transpose()? {
        Ok(addr) => {
            let report = product::Client::new(&addr, args.login.as_deref()).product().await;
            report.map(|_| addr)
        }
        Err(error) => Err(error),
    };
    let unknown = "the readiness of the product is unknown, and this report only covers one proxy";
    checked.inspect_err(|error| warn(&format!("{unknown}: {error:#}"))).ok()
}

/// The dashboard that assigns the slots of a proxy: `given`, if the user has named it.
async fn dashboard_of_proxy(
    args: &AdminArgs,
    config: Option<&Config>,
    (addr, proxy): (&str, &Proxy),
    given: BackendAddr,
) -> Result<Option<BackendAddr>> {
    let Some(leader) = dashboard_of(proxy).await else { return Ok(None) };
    let is_default = named_dashboards(args, config).is_empty();
    if is_default && args.login.is_none() {
        return Ok(Some(leader.parse()?));
    }
    // The login only goes to an address that the user has chosen, never to one that a proxy has
    // reported. So `given` is used, after a check that it has this proxy.
    let report = product::Client::new(&given, args.login.as_deref()).product().await;
    let model: Model = read(&proxy.get("model").await?)?;
    let is_member = report.map(|report| report.proxies.iter().any(|one| one.token == model.token));
    if is_default && given.as_str() != leader && !matches!(is_member, Ok(true)) {
        bail!("a dashboard assigns the slots of {addr}: add --dashboard {leader}");
    }
    if !is_member? {
        bail!("the proxy {addr} does not belong to the dashboard {given}, but to {leader}");
    }
    Ok(Some(given))
}

pub(super) async fn authenticate(
    addr: &str,
    args: &AdminArgs,
    config: Option<&Config>,
) -> Result<Proxy> {
    let product_name = args.product_name.as_deref().or(config.map(|config| &*config.product_name));
    let given = [&args.admin_auth, &args.product_auth].into_iter().flatten();
    let given = given.map(Secret::new).find(|password| !password.is_empty());
    let password = given.or_else(|| config?.admin_passwords().first().copied().cloned());
    Client::new(addr).authenticate(product_name, &password.unwrap_or_default()).await
}
