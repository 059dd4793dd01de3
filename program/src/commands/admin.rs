//! `keyway admin`: sends a request to a running proxy and shows the response.

mod settings_file;
mod target;

use std::io::{self, Read as _};
use std::path::Path;

use admin_api::servers::BackendReport;
use admin_api::slots::{is_saved_file, parse_file, parse_request, saved_rules};
use anyhow::{Context as _, Result, anyhow, bail};
use config::Config;
use dashboard::Logins;
use routing::{BackendAddr, KeySpace};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use self::target::{authenticate, executing_dashboard};
use super::placement::{self, Owner};
use super::product::{self, lookups};
use crate::admin::client::{Client, Proxy};
use crate::admin::tables;
use crate::cli::settings::usage_error_of;
use crate::cli::{
    AdminArgs, AdminCommand, KeysCommand, PlacementCommand, ProductCommand, SlotsCommand,
};
use crate::process::output;
use crate::process::output::Failure;
use crate::start::slots::KEY_SPACE;

/// The largest slot file: the limit of the proxy for a request.
const SLOT_FILE_BYTES_MAX: u64 = 8 << 20;

/// The requested parts of the statistics: commands (1) and runtime (4).
const STATS_PARTS: u8 = 1 | 4;

/// Runs the command.
pub(crate) fn run(mut args: AdminArgs) -> Result<(), Failure> {
    actix_rt::System::new().block_on(async {
        let (config, servers) = settings_file::apply(&mut args).await?;
        Box::pin(run_async(&args, config, &servers)).await
    })
}

async fn run_async(
    args: &AdminArgs,
    config: Option<Config>,
    servers: &Logins,
) -> Result<(), Failure> {
    if let AdminCommand::Product(command) = &args.command {
        let dashboard = match command {
            // `keys check` needs no dashboard. Only a trial restore reports its result to one.
            ProductCommand::Keys { command: KeysCommand::Check(check) } => {
                if check.load_into.is_some()
                    && let Ok(addr) = target::dashboard(args, config.as_ref()).await
                {
                    addr
                } else {
                    config::DashboardConfig::default()
                        .admin_addr
                        .parse()
                        .map_err(anyhow::Error::new)?
                }
            }
            _ => target::dashboard(args, config.as_ref()).await?,
        };
        let others = if args.proxy.is_empty() { &args.dashboard[..] } else { &[] };
        return product::run(
            (&dashboard, others),
            (args.login.as_deref(), servers),
            command,
            args.json,
        )
        .await;
    }
    Box::pin(run_for_proxy(args, config)).await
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
    if let Some(dashboard) = executing_dashboard(args, config.as_ref(), &addr).await? {
        let uses_proxy = args.dashboard.is_empty() || !args.proxy.is_empty() || config.is_some();
        let proxy = async {
            if uses_proxy { authenticate(&addr, args, config.as_ref()).await.ok() } else { None }
        };
        return run_on_dashboard(args, &dashboard, proxy).await;
    }
    if !args.dashboard.is_empty() && args.proxy.is_empty() {
        return run_for_all_proxies(args, config.as_ref()).await;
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
        return run_placement(args, command, &addr, config.as_ref()).await;
    }
    let text = if matches!(args.command, AdminCommand::Model) {
        let body = Client::new(&addr).model().await?;
        if args.json { body } else { response_text(&args.command, &body, None, &addr, &[])? }
    } else {
        let proxy = authenticate(&addr, args, config.as_ref()).await?;
        let body = request(&proxy, &args.command, slot_file.as_ref()).await?;
        match &args.command {
            AdminCommand::Backends if args.json => backends_of::<Value>(&body)?.to_string(),
            AdminCommand::Slots { .. } if args.json => placement::slot_file(&proxy, body).await?,
            AdminCommand::Readiness => {
                let own = if args.json {
                    body
                } else {
                    response_text(&args.command, &body, None, &addr, &[])?
                };
                placement::readiness_of_proxy(&proxy, super::slots::others(args), own, args.json)
                    .await?
            }
            _ if args.json => body,
            AdminCommand::Slots { .. } => {
                let down = backends_down(&proxy).await;
                response_text(&args.command, &body, None, &addr, &down)?
            }
            _ => response_text(&args.command, &body, slot_file.as_ref(), &addr, &[])?,
        }
    };
    let end = if text.ends_with('\n') { "" } else { "\n" };
    Ok(output::print(format!("{text}{end}").as_bytes())?)
}

/// Runs a command of a proxy for which only dashboards are named.
async fn run_for_all_proxies(args: &AdminArgs, config: Option<&Config>) -> Result<(), Failure> {
    let addr = async || target::dashboard(args, config).await;
    let client =
        |addr| product::Client::new(addr, args.login.as_deref()).with_others(&args.dashboard);
    let chosen;
    let text = match &args.command {
        AdminCommand::Find { key, database } => {
            chosen = addr().await?;
            lookups::find(&client(&chosen), key, *database, args.json).await?
        }
        AdminCommand::Hotkeys { count, window } => {
            chosen = addr().await?;
            lookups::hot_keys(&client(&chosen), *count, window, args.json).await?
        }
        _ => {
            let text = "this command concerns one proxy: name it with --proxy, or see `keyway \
                admin --help` for the commands of a dashboard";
            return Err(Failure::Usage(usage_error_of("admin", text)));
        }
    };
    Ok(output::print(text.as_bytes())?)
}

/// Runs a `placement` command. The first proxy runs it for all proxies, except `dismiss` and `vouch`, for
/// which each proxy changes its own records.
async fn run_placement(
    args: &AdminArgs,
    command: &PlacementCommand,
    first: &str,
    config: Option<&Config>,
) -> Result<(), Failure> {
    if matches!(command, PlacementCommand::Dismiss { .. } | PlacementCommand::Vouch { .. }) {
        for other in args.proxy.iter().skip(1) {
            let proxy = authenticate(other.as_str(), args, config).await?;
            placement::run(&Owner::Proxy(&proxy, Vec::new()), command, args.json).await?;
        }
    }
    let proxy = authenticate(first, args, config).await?;
    placement::run(&Owner::Proxy(&proxy, super::slots::others(args)), command, args.json).await
}

/// Sends a command to the dashboard that, without a dashboard, a proxy would run.
async fn run_on_dashboard(
    args: &AdminArgs,
    addr: &BackendAddr,
    proxy: impl Future<Output = Option<Proxy>>,
) -> Result<(), Failure> {
    let dashboard = product::Client::new(addr, args.login.as_deref());
    match &args.command {
        AdminCommand::Slots { command: Some(SlotsCommand::Status { .. }) } if args.json => {
            let proxy = proxy.await;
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
        _ => Ok(placement::readiness(dashboard, proxy.await.as_ref(), args.json).await?),
    }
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
            "several proxies given: only `slots move`, `slots adopt`, `slots forget`, `readiness` \
             and `placement` accept more than one"
        );
    }
    Ok(())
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
            let query = lookups::find_query(key, *database);
            let query: Vec<_> = query.iter().map(|(name, value)| (*name, value.as_str())).collect();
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
        // These commands do not get here: `product::run` and `run_placement` run them.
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
    let live: Live<T> = admin_api::from_json(body).context("read the response")?;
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
fn response_text(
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
            // The response does not name its key space. If the slots do not fit the usual one, they
            // are those of a Redis Cluster, which has more.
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
        // Only `Reset` gets here: the other two have their own output.
        AdminCommand::Reset | AdminCommand::Product(_) | AdminCommand::Placement { .. } => {
            format!("{addr}: statistics reset")
        }
    })
}

fn read<T: DeserializeOwned>(body: &str) -> Result<T> {
    Ok(admin_api::from_json(body)?)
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
                    "{name} has placement rules, which `fill` does not set: start the proxy with \
                     `--fillslots` instead"
                );
            }
            // A saved file is an object, but the request takes only the array of its slots.
            text = serde_json::to_string(&parse_file(&name, &text, KEY_SPACE)?)?;
        }
        let slots = parse_request(&name, text.as_bytes(), KEY_SPACE)?.len();
        Ok(Self { bytes: text.into_bytes(), slots })
    }
}
