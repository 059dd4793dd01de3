//! `keyway admin`: sends a request to a running proxy and shows the response.

use std::io::{self, Read as _};
use std::path::Path;

use admin_api::Model;
use admin_api::servers::BackendReport;
use admin_api::slots::{is_saved_file, parse_file, parse_request, saved_rules};
use anyhow::{Context as _, Result, anyhow, bail};
use config::{Config, DashboardConfig, Secret, TlsSettings};
use dashboard::Logins;
use routing::{BackendAddr, KeySpace};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::placement::{self, Owner};
use super::product;
use crate::admin::client::{Client, Proxy};
use crate::admin::dashboards::choose_dashboard;
use crate::admin::tables;
use crate::cli::settings;
use crate::cli::settings::usage_error_of;
use crate::cli::{AdminArgs, AdminCommand, PlacementCommand, ProductCommand, SlotsCommand};
use crate::process::output;
use crate::process::output::Failure;
use crate::process::security::use_as_client;
use crate::start::slots::KEY_SPACE;

/// The largest slot file: the limit of the proxy for a request.
const SLOT_FILE_BYTES_MAX: u64 = 8 << 20;

/// The requested parts of the statistics: commands (1) and runtime (4).
const STATS_PARTS: u8 = 1 | 4;

/// Runs the command.
pub(crate) fn run(mut args: AdminArgs) -> Result<(), Failure> {
    let is_for_product = matches!(args.command, AdminCommand::Product(_));
    let served = args.config.as_deref().map(load_served).transpose()?.flatten();
    let is_own = if served.is_some() { args.dashboard.is_empty() } else { !is_for_product };
    let login = served
        .as_ref()
        .filter(|it| !it.admin_auth.is_empty())
        .map(|it| format!("{}:{}", config::ADMIN_USER, it.admin_auth.expose()));
    let config = match args.config.as_deref() {
        _ if served.is_some() => served,
        // KEYWAY_CONFIG may name the file of a dashboard, or one that this user cannot read.
        Some(path) if is_for_product => args
            .dashboard
            .is_empty()
            .then(|| load(path).ok())
            .flatten()
            .filter(|it| !it.dashboards.is_empty() || !args.proxy.is_empty()),
        path => path.map(load).transpose()?,
    };
    let mut is_https = false;
    for addr in args.proxy.iter_mut().chain(&mut args.dashboard) {
        is_https |= addr.is_tls();
        *addr = addr.with_tls(false);
    }
    let (mut tls, mut servers) =
        (args.tls.settings(config.as_ref().map(Config::tls), is_https), Logins::default());
    if let AdminCommand::Product(ProductCommand::Keys { .. }) = args.command {
        let of_servers;
        (servers, of_servers) =
            product::keys::access::load(args.config.as_deref(), args.product_auth.as_deref())?;
        tls = TlsSettings {
            own: tls.own,
            is_for_admin: tls.is_for_admin,
            coordinator: tls.coordinator,
            is_for_coordinators: false,
            ..of_servers
        };
    }
    use_as_client(&tls, config.is_some() && args.proxy.is_empty() && is_own)?;
    for (secret, variable) in [
        (&mut args.login, "KEYWAY_LOGIN_FILE"),
        (&mut args.admin_auth, "KEYWAY_ADMIN_AUTH_FILE"),
        (&mut args.product_auth, "KEYWAY_PRODUCT_AUTH_FILE"),
    ] {
        *secret = settings::given_or_from_file(secret.as_deref(), variable)?;
    }
    args.login = args.login.or(login);
    actix_rt::System::new().block_on(run_async(&args, config, &servers))
}

async fn run_async(
    args: &AdminArgs,
    config: Option<Config>,
    servers: &Logins,
) -> Result<(), Failure> {
    if let AdminCommand::Product(command) = &args.command {
        let mut dashboard = dashboard_addr(args, config.as_ref()).await?;
        if let Some(addr) = args.proxy.first().map(BackendAddr::as_str) {
            let proxy = authenticate(addr, args, config.as_ref()).await?;
            let found =
                dashboard_of_proxy(args, config.as_ref(), (addr, &proxy), dashboard).await?;
            dashboard = found.with_context(|| format!("the proxy {addr} has no dashboard of Keyway: `stats`, `slots` and `backends` show its state"))?;
        }
        return product::run(&dashboard, (args.login.as_deref(), servers), command, args.json)
            .await;
    }
    run_for_proxy(args, config).await
}

async fn run_for_proxy(args: &AdminArgs, config: Option<Config>) -> Result<(), Failure> {
    // An invalid file is reported before any request.
    let slot_file = match &args.command {
        AdminCommand::Fill { file } => Some(SlotFile::read(file)?),
        _ => None,
    };
    check_proxies(args)?;
    let addr = match (args.proxy.first(), &config) {
        (Some(addr), _) => addr.to_string(),
        (None, Some(config)) => config.admin_addr.clone(),
        (None, None) => Config::default().admin_addr,
    };
    if let Some(dashboard) = manager(args, config.as_ref(), &addr).await? {
        return run_on_dashboard(args, &dashboard, authenticate(&addr, args, config.as_ref()))
            .await;
    }
    if !args.dashboard.is_empty() && args.proxy.is_empty() {
        let text = "this command concerns one proxy: name it with --proxy, or see `keyway admin --help` \
                    for the commands of a dashboard";
        return Err(Failure::Usage(usage_error_of("admin", text)));
    }
    if let AdminCommand::Slots { command: Some(command) } = &args.command {
        if matches!(command, SlotsCommand::Forget { .. }) {
            for other in args.proxy.iter().skip(1) {
                let proxy = authenticate(other.as_str(), args, config.as_ref()).await?;
                super::slots::run(&proxy, args, command).await?;
            }
        }
        let proxy = authenticate(&addr, args, config.as_ref()).await?;
        return super::slots::run(&proxy, args, command).await;
    }
    if let AdminCommand::Placement { command } = &args.command {
        let proxy = authenticate(&addr, args, config.as_ref()).await?;
        return placement::run(
            &Owner::Proxy(&proxy, super::slots::others(args)),
            command,
            args.json,
        )
        .await;
    }
    let text = if matches!(args.command, AdminCommand::Model) {
        let body = Client::new(&addr).model().await?;
        if args.json { body } else { shown(&args.command, &body, None, &addr, &[])? }
    } else {
        let proxy = authenticate(&addr, args, config.as_ref()).await?;
        let body = request(&proxy, &args.command, slot_file.as_ref()).await?;
        match &args.command {
            AdminCommand::Backends if args.json => backends_of::<Value>(&body)?.to_string(),
            AdminCommand::Slots { .. } if args.json => placement::slot_file(&proxy, body).await?,
            AdminCommand::Readiness => {
                let own =
                    if args.json { body } else { shown(&args.command, &body, None, &addr, &[])? };
                placement::readiness_of_proxy(&proxy, super::slots::others(args), own, args.json)
                    .await?
            }
            _ if args.json => body,
            AdminCommand::Slots { .. } => {
                let down = backends_down(&proxy).await;
                shown(&args.command, &body, None, &addr, &down)?
            }
            _ => shown(&args.command, &body, slot_file.as_ref(), &addr, &[])?,
        }
    };
    let end = if text.ends_with('\n') { "" } else { "\n" };
    Ok(output::print(format!("{text}{end}").as_bytes())?)
}

/// Runs a command that a proxy could run, too.
async fn run_on_dashboard(
    args: &AdminArgs,
    addr: &BackendAddr,
    proxy: impl Future<Output = Result<Proxy>>,
) -> Result<(), Failure> {
    let dashboard = product::Client::new(addr, args.login.as_deref());
    match &args.command {
        AdminCommand::Slots { command: Some(SlotsCommand::Status { .. }) } if args.json => {
            let is_asked =
                args.dashboard.is_empty() || !args.proxy.is_empty() || args.config.is_some();
            let proxy = if is_asked { proxy.await.ok() } else { None };
            Ok(super::slots::print_with_product(proxy.as_ref(), &dashboard.product().await?)
                .await?)
        }
        AdminCommand::Slots { command } => {
            product::slots::run(dashboard, command.as_ref(), args.json).await
        }
        AdminCommand::Placement { command } => {
            let dashboard = dashboard.with_confirmation(Some(("--yes", command.is_confirmed())));
            placement::run(&Owner::Dashboard(dashboard), command, args.json).await
        }
        _ => Ok(placement::readiness(dashboard, args.json).await?),
    }
}

/// The dashboards of the command line, or else those of the settings.
fn named_dashboards(args: &AdminArgs, config: Option<&Config>) -> Vec<String> {
    match config.filter(|_| args.dashboard.is_empty()) {
        Some(config) => config::addr_items(&config.dashboards).map(str::to_owned).collect(),
        None => args.dashboard.iter().map(ToString::to_string).collect(),
    }
}

async fn dashboard_addr(args: &AdminArgs, config: Option<&Config>) -> Result<BackendAddr> {
    let chosen = choose_dashboard(&named_dashboards(args, config)).await;
    Ok(chosen.unwrap_or_else(|| DashboardConfig::default().admin_addr).parse()?)
}

/// The dashboard that executes the command. `None`: the proxy at `addr` does.
async fn manager(
    args: &AdminArgs,
    config: Option<&Config>,
    addr: &str,
) -> Result<Option<BackendAddr>> {
    if !args.command.may_be_for_dashboards() {
        return Ok(None);
    }
    // In the container of a dashboard, KEYWAY_ADMIN is the address on which a proxy would listen.
    let is_named = args.proxy.iter().any(|proxy| !proxy.as_str().starts_with("0.0.0.0:"));
    let (is_named, given) = (is_named || config.is_some(), dashboard_addr(args, config).await?);
    if !args.dashboard.is_empty() && !is_named {
        return Ok(Some(given));
    }
    let Ok(proxy) = authenticate(addr, args, config).await else {
        let dashboard = product::Client::new(&given, args.login.as_deref());
        let is_used = !is_named && dashboard.product().await.is_ok();
        return Ok(is_used.then_some(given));
    };
    let shows_own = matches!(
        args.command,
        AdminCommand::Slots { command: None }
            | AdminCommand::Readiness
            | AdminCommand::Placement { command: PlacementCommand::List }
    );
    if shows_own {
        return Ok(None);
    }
    dashboard_of_proxy(args, config, (addr, &proxy), given).await
}

/// The dashboard that assigns the slots of a proxy: `given`, if the user has named it.
async fn dashboard_of_proxy(
    args: &AdminArgs,
    config: Option<&Config>,
    (addr, proxy): (&str, &Proxy),
    given: BackendAddr,
) -> Result<Option<BackendAddr>> {
    let Some(leader) = super::slots::dashboard_of(proxy).await else { return Ok(None) };
    let is_default = named_dashboards(args, config).is_empty();
    if is_default && args.login.is_none() {
        return Ok(Some(leader.parse()?));
    }
    // The login only goes to an address that the user has chosen.
    if is_default && given.as_str() != leader {
        bail!("a dashboard assigns the slots of {addr}: add --dashboard {leader}");
    }
    let report = product::Client::new(&given, args.login.as_deref()).product().await?;
    let model: Model = read(&proxy.get("model").await?)?;
    if !report.proxies.iter().any(|one| one.token == model.token) {
        bail!("the proxy {addr} does not belong to the dashboard {given}, but to {leader}");
    }
    Ok(Some(given))
}

fn check_proxies(args: &AdminArgs) -> Result<()> {
    let accepts_several = matches!(
        &args.command,
        AdminCommand::Slots {
            command: Some(
                SlotsCommand::Move(_) | SlotsCommand::Adopt | SlotsCommand::Forget { .. }
            )
        } | AdminCommand::Placement { .. }
            | AdminCommand::Readiness
    );
    if args.proxy.len() > 1 && !accepts_several {
        bail!(
            "several proxies given: only `slots move`, `slots adopt`, `slots forget`, `readiness` and `placement` accept more \
             than one"
        );
    }
    Ok(())
}

/// The settings of the proxy, with the address of its dashboard, if the file is one of `keyway serve`.
fn load_served(path: &Path) -> Result<Option<Config>, Failure> {
    let Some(text) = settings::read(path).ok().filter(|text| config::ServeLoader::is_for(text))
    else {
        return Ok(None);
    };
    let served = settings::load_served(&path.display().to_string(), &text)?.config;
    Ok(Some(Config { dashboards: served.dashboard.admin_addr, ..served.proxy }))
}

fn load(path: &Path) -> Result<Config, Failure> {
    let text = settings::read(path)?;
    // The proxy itself reports the warnings.
    Ok(settings::load_text(&path.display().to_string(), &text, None)?.config)
}

async fn authenticate(addr: &str, args: &AdminArgs, config: Option<&Config>) -> Result<Proxy> {
    let product_name = args.product_name.as_deref().or(config.map(|config| &*config.product_name));
    let given = [&args.admin_auth, &args.product_auth].into_iter().flatten();
    let given = given.map(Secret::new).find(|password| !password.is_empty());
    let password = given.or_else(|| config?.admin_passwords().first().copied().cloned());
    Client::new(addr).authenticate(product_name, &password.unwrap_or_default()).await
}

async fn request(
    proxy: &Proxy,
    command: &AdminCommand,
    slots: Option<&SlotFile>,
) -> Result<String> {
    match command {
        AdminCommand::Ping => proxy.get("xping/{xauth}").await,
        AdminCommand::Model => proxy.get("model").await,
        AdminCommand::Stats => proxy.get(&format!("stats/{{xauth}}/{STATS_PARTS}")).await,
        AdminCommand::Slots { .. } => proxy.get("slots/{xauth}").await,
        AdminCommand::Backends => proxy.page("/keyway/live", &[]).await,
        AdminCommand::Readiness => proxy.page(admin_api::readiness::READINESS_PATH, &[]).await,
        AdminCommand::Hotkeys { count, window } => {
            let count = count.to_string();
            proxy.page("/keyway/hotkeys", &[("n", &count), ("window", window)]).await
        }
        AdminCommand::Find { key, database } => {
            let digits = key.as_encoded_bytes().iter().map(|byte| format!("{byte:02x}"));
            let digits = digits.collect::<Vec<_>>().concat();
            let parameter = key.to_str().map_or(("hex", digits.as_str()), |text| ("key", text));
            let database = database.map(|number| number.to_string());
            let query: Vec<_> =
                database.iter().map(|it| ("database", it.as_str())).chain([parameter]).collect();
            proxy.page("/keyway/find", &query).await
        }
        AdminCommand::Fill { .. } => {
            let body = slots.map(|file| file.bytes.clone()).unwrap_or_default();
            proxy.put("fillslots/{xauth}", body).await
        }
        AdminCommand::Start => put(proxy, "start/{xauth}").await,
        AdminCommand::Shutdown => put(proxy, "shutdown/{xauth}").await,
        // A codis-proxy accepts upper case only.
        AdminCommand::Loglevel { level } => {
            put(proxy, &format!("loglevel/{{xauth}}/{}", level.to_ascii_uppercase())).await
        }
        AdminCommand::Reset => put(proxy, "stats/reset/{xauth}").await,
        // These have their own function.
        AdminCommand::Product(_) | AdminCommand::Placement { .. } => {
            bail!("this command needs a dashboard")
        }
    }
}

async fn put(proxy: &Proxy, path: &str) -> Result<String> {
    proxy.put(path, Vec::new()).await
}

/// The part of `/keyway/live` with the backends.
#[derive(Deserialize)]
struct Live<T> {
    backends: Option<T>,
}

/// The backends in the response of `/keyway/live`.
fn backends_of<T: DeserializeOwned>(body: &str) -> Result<T> {
    let live: Live<T> = serde_json::from_str(body).context("read the response")?;
    live.backends.context("the response has no backends")
}

/// The addresses of backends that are down; none for a codis-proxy, which does not report them.
async fn backends_down(proxy: &Proxy) -> Vec<String> {
    let live = proxy.page("/keyway/live", &[]).await;
    let backends: Vec<BackendReport> = live.and_then(|body| backends_of(&body)).unwrap_or_default();
    let down = backends.into_iter().filter(BackendReport::is_down);
    down.map(|backend| backend.addr).collect()
}

/// The text for a response. `down` are the backends that are down.
fn shown(
    command: &AdminCommand,
    body: &str,
    file: Option<&SlotFile>,
    addr: &str,
    down: &[String],
) -> Result<String> {
    let has_colours = output::has_colours();
    let context = || format!("read the response of {addr}");
    Ok(match command {
        AdminCommand::Ping => format!("{addr}: OK"),
        AdminCommand::Model => tables::model(&read(body).with_context(context)?, has_colours),
        AdminCommand::Stats => tables::stats(&read(body).with_context(context)?, has_colours),
        AdminCommand::Slots { .. } => {
            let parse = |key_space| parse_request("response", body.as_bytes(), key_space);
            // A Redis Cluster has more slots.
            let slots = parse(KEY_SPACE).or_else(|_| parse(KeySpace::Cluster));
            let slots = slots.with_context(context)?;
            tables::slots(&slots, down, has_colours)
        }
        AdminCommand::Backends => tables::backends(&backends_of::<Vec<_>>(body)?, has_colours),
        AdminCommand::Readiness => {
            tables::readiness(&read(body).with_context(context)?, has_colours)
        }
        AdminCommand::Hotkeys { .. } => {
            tables::hot_keys(&read(body).with_context(context)?, has_colours)
        }
        AdminCommand::Find { .. } => {
            tables::location(&read(body).with_context(context)?, has_colours)
        }
        AdminCommand::Fill { .. } => match file.map_or(0, |file| file.slots) {
            1 => format!("{addr}: 1 slot updated"),
            slots => format!("{addr}: {slots} slots updated"),
        },
        AdminCommand::Start => format!("{addr}: online"),
        AdminCommand::Shutdown => format!("{addr}: shutting down, finishing requests in flight"),
        AdminCommand::Loglevel { level } => format!("{addr}: log level set to {level}"),
        AdminCommand::Reset | AdminCommand::Product(_) | AdminCommand::Placement { .. } => {
            format!("{addr}: statistics reset")
        }
    })
}

fn read<T: DeserializeOwned>(body: &str) -> Result<T> {
    Ok(serde_json::from_str(body)?)
}

/// A valid slot file.
struct SlotFile {
    bytes: Vec<u8>,
    slots: usize,
}

impl SlotFile {
    /// Reads and checks a file, so that errors contain the line.
    fn read(path: &Path) -> Result<Self> {
        let (name, input): (String, Box<dyn io::Read>) = if path == Path::new("-") {
            ("<stdin>".to_owned(), Box::new(io::stdin()))
        } else {
            let name = path.display().to_string();
            let file = std::fs::File::open(path).with_context(|| format!("read `{name}`"))?;
            (name, Box::new(file))
        };
        let mut text = String::new();
        let read = input.take(SLOT_FILE_BYTES_MAX + 1).read_to_string(&mut text);
        let read = read.with_context(|| format!("read `{name}`"))?;
        if u64::try_from(read).is_ok_and(|read| read > SLOT_FILE_BYTES_MAX) {
            return Err(anyhow!("{name} is larger than {SLOT_FILE_BYTES_MAX} bytes"));
        }
        if is_saved_file(&text) {
            if !saved_rules(&text)?.is_empty() {
                bail!(
                    "{name} has placement rules, which `fill` does not set: start the proxy with `--fillslots` instead"
                );
            }
            // A request is an array.
            text = serde_json::to_string(&parse_file(&name, &text, KEY_SPACE)?)?;
        }
        let slots = parse_request(&name, text.as_bytes(), KEY_SPACE)?.len();
        Ok(Self { bytes: text.into_bytes(), slots })
    }
}
