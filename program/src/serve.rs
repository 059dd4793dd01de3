//! Runs a proxy, and its dashboard as a child process, whose crash disconnects no client.
//!
//! ```text
//! start:        check the product ─► the dashboard creates or moves it ─► the proxy starts and registers
//! hot restart:  check the product ─► the proxy takes over ─► the old dashboard ends with its parent ─► the new one starts
//! ```
//!
//! | file        | content                                                  |
//! |-------------|----------------------------------------------------------|
//! | `checks.rs` | refuses a start with the servers of another product      |
//! | `child.rs`  | starts, restarts and stops the dashboard                 |
//! | `parent.rs` | what the dashboard does for its parent                   |

mod checks;
mod child;
pub(crate) mod parent;

use admin_api::addresses::advertised;
use admin_api::http::url_of;
use anyhow::{Context as _, Result};
use config::Served;
use dashboard::Place;
use dashboard::product::Product;
use slog::Logger;

use self::child::Child;
use self::parent::Brief;
use crate::hot_restart::Progress;
use crate::hot_restart::new::OldProcess;
use crate::process::logging::{LevelHandle, LogFile, escaped};
use crate::process::security::Security;
use crate::proxy::auto_online::Source;
use crate::proxy::sockets::bind;
use crate::proxy::{self, Host};
use crate::start::slots::Slots;

/// Runs until the proxy is shut down or replaced. `settings` is the text of the file.
pub(crate) fn run(
    served: Served,
    settings: String,
    security: Security,
    replaces: bool,
    log: &Logger,
    level: LevelHandle,
    log_file: Option<LogFile>,
) -> Result<Progress> {
    proxy::log_panics(log.clone());
    crate::process::runtime::block_on(async {
        let progress = proxy::start_process_tasks(log_file, log)?;
        let store = crate::dashboard::relocation(&served.dashboard)?;
        let own_proxy = public_addr(&served.proxy.admin_addr, &served.proxy.host_admin).await?;
        let page = public_addr(&served.dashboard.admin_addr, &served.dashboard.host_admin).await?;
        let mut child = Child::new(Brief { settings, own_proxy, first_servers: Vec::new() }, log)?;
        let old = if replaces { OldProcess::find(&served.proxy, log).await? } else { None };
        let product = match &old {
            Some(_) => {
                checks::dashboard_port(&served).await?;
                checks::before_hot_restart(&store).await?
            }
            None => {
                // Each socket is closed again at once. This only makes a taken port fail the start
                // before the dashboard creates or moves the product.
                for (what, addr) in [
                    ("clients", served.proxy.listen_addr()),
                    ("the admin api", &served.proxy.admin_addr),
                ] {
                    bind(what, addr).await?;
                }
                child.start(checks::first_servers(&served, &store, log).await?).await?;
                store.read().await?
            }
        };
        let banner = Some(banner(&served, &page, &store.place, &product));
        let dashboard = Some(match store.place {
            Place::Coordinator { kind, addrs, credentials } => {
                Source::Coordinator { kind, addrs, credentials }
            }
            Place::Directory(_) | Place::Filesystem(_) => Source::Dashboards(vec![page]),
        });
        let host = Host::Single { dashboard, old, progress: progress.clone(), banner };
        let state_dir = served.proxy.state_dir.clone();
        let listen = &served.dashboard.admin_addr;
        let supervised = async {
            progress.alone().await;
            if let config::StatePath::Directory(dir) = state_dir
                && let Err(error) = std::fs::write(dir.join(checks::DASHBOARD_FILE), listen)
            {
                slog::warn!(
                    log,
                    "the address of the dashboard is not saved, which a hot restart needs";
                    "error" => %error
                );
            }
            child.keep_running(listen).await
        };
        let result = tokio::select! {
            result = Box::pin(proxy::serve(
                served.proxy,
                (Slots::Offline, security),
                host,
                log.clone(),
                level,
            )) => result,
            never = supervised => match never {},
        };
        // ORDER: the dashboard stops last, after the proxy has signed off.
        child.stop().await;
        result.map(|()| progress)
    })
}

/// The address by which others know a port.
async fn public_addr(listen: &str, configured: &str) -> Result<String> {
    let local = tokio::net::lookup_host(listen).await.ok().and_then(|mut addrs| addrs.next());
    let local = local.with_context(|| format!("`{listen}` does not resolve"))?;
    Ok(advertised("host", configured, local, &rustix::system::uname().nodename().to_string_lossy())
        .await?)
}

/// The lines below the address for clients.
fn banner(served: &Served, page: &str, place: &Place, product: &Product) -> String {
    let mut lines = vec![format!("  page     {}", url_of(page, "/")), String::new()];
    for group in product.groups() {
        let slots = product.slots().iter().filter(|slot| slot.group_id == group.id).count();
        let servers = Vec::from_iter(group.servers.iter().map(|server| server.addr.as_str()));
        lines.push(format!(
            "  group {:<2} {slots:>4} slots  {}",
            group.id,
            escaped(&servers.join(", "))
        ));
    }
    let unused = served
        .proxy
        .servers
        .iter()
        .filter(|url| product.groups().next().is_some() && !checks::has(product, &url.addr));
    lines.extend(unused.map(|url| {
        format!(
            "  unused   {} is not in the stored product: see `keyway admin group add`",
            url.addr
        )
    }));
    lines.push(format!(
        "  failover {}\n  store    {}\n\n",
        served.dashboard.failover,
        escaped(&place.to_string())
    ));
    lines.join("\n")
}
