//! Adds, starts, drains and removes proxies, and takes the product from them.
//!
//! | file            | content                                                    |
//! |-----------------|------------------------------------------------------------|
//! | `joining.rs`    | a proxy joins, with or without slots of its own            |
//! | `departures.rs` | a proxy signs off, and returns                             |
//! | `recovery.rs`   | replaces the product by the state of proxies, or a backup  |
//! | `backups.rs`    | the format of a backup                                     |
//! | `expectations.rs` | sends the run ids of the primaries                       |
//! | `panels.rs`     | the dashboards that extend leases                          |
//! | `tables.rs`     | compares and takes over the slot table of a proxy          |

mod backups;
mod departures;
pub(crate) mod expectations;
mod joining;
pub(crate) mod panels;
mod recovery;
mod tables;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use admin_api::problems::ProblemKind;
use admin_api::readiness::connection_name;
use admin_api::stats::Stats;
use config::SettingNames;
use coordinator::CoordinatorError;
use coordinator::codis3::Proxy;
use futures_util::future::join_all;
use slog::{info, warn};
use thiserror::Error;

use self::backups::Backup;
use self::joining::add_proxy;
use crate::clients::observer::{Observations, Observer};
use crate::control::guard::Consent;
use crate::control::{Control, UpdateError, codis_proxies};
use crate::error::{DashboardError, Result};
use crate::operations::sentinels;
use crate::order::{Order, OrderResult};
use crate::problem::{Problem, Remedy};
use crate::product::{ProductChange, Refusal};

/// A drained proxy is removed after so many rounds without clients. Load balancers need some seconds to notice
/// that it is not ready any more.
const IDLE_ROUNDS: u32 = 10;

/// What a leader knows of proxies that join or leave.
pub(crate) struct ProxyRegistry {
    control: Rc<Control>,
    departed: departures::DepartedProxies,
    refused: joining::RefusedProxies,
    /// The rounds in which a drained proxy had no clients, by token.
    idle: RefCell<BTreeMap<String, u32>>,
}

impl ProxyRegistry {
    /// Queries the proxies at the beginning of a term. Afterwards, [`Control::may_act`] has its result.
    pub(crate) async fn begin(
        control: Rc<Control>,
        observer: &Observer,
    ) -> Result<Rc<Self>, CoordinatorError> {
        control.survey(observer).await?;
        let registry = Rc::new(Self {
            control,
            departed: Default::default(),
            refused: Default::default(),
            idle: Default::default(),
        });
        departures::begin(Rc::clone(&registry)).await.map(|()| registry)
    }

    /// Forgets the proxies for which `is_known` is false.
    pub(crate) fn retain(&self, is_known: impl Fn(&String) -> bool) {
        self.idle.borrow_mut().retain(|token, _| is_known(token));
    }

    /// Whether the last client has left a proxy that is drained.
    fn is_drained(&self, token: &str, stats: &Stats) -> bool {
        let mut idle = self.idle.borrow_mut();
        if !stats.draining || stats.closed || stats.sessions.alive > 0 {
            idle.remove(token);
            return false;
        }
        let rounds = idle.entry(token.to_owned()).or_default();
        *rounds += 1;
        // True only in each tenth round, so that a removal that has failed is not repeated in every
        // round.
        rounds.is_multiple_of(IDLE_ROUNDS)
    }

    /// Starts, updates or removes a proxy after its answer.
    pub(crate) async fn attend(&self, proxy: &Proxy, stats: &Stats, must_compare: bool) {
        let control = &self.control;

        if control.check_generation(proxy, stats).await.is_err() {
            return;
        }
        if departures::has_ended(stats) {
            // The proxy may not have the address of this leader, and so cannot sign off. It is
            // removed here instead. After an error, the leader has resigned.
            let _ = departures::remove(self, proxy, stats).await;
            return;
        }
        // After an error, the leader has resigned.
        let _ = departures::remove_former(self, proxy, stats).await;
        if let Err(error) = sentinels::follow_proxy(control, stats).await {
            warn!(control.log, "cannot follow the Sentinels"; "error" => %error);
        }
        if self.is_drained(&proxy.token, stats) {
            let removed = remove_proxy(self, &proxy.token, false).await;
            let error = removed.err().map(|error| error.to_string());
            info!(control.log, "a drained proxy has no clients left and was stopped";
                "proxy" => &proxy.admin_addr, "error" => &error);
            let action = format!("remove the drained proxy {}", proxy.admin_addr);
            control.report_result(action, error).await;
        } else if !stats.online && !stats.closed {
            match bring_online(self, proxy).await {
                Ok(()) => info!(control.log, "a proxy was started"; "proxy" => &proxy.admin_addr),
                // During a hot restart, the old process still answers some requests, and refuses
                // the start. That needs no warning: a later round reaches the new one.
                Err(error) if error.is_proxy_closed() => {}
                // The proxy was removed after its answer, so nobody wants it to start any more.
                Err(_) if known_proxy(control, &proxy.token).is_err() => {}
                Err(error) => {
                    warn!(
                        control.log,
                        "cannot start a proxy";
                        "proxy" => &proxy.admin_addr,
                        "error" => %error
                    );
                }
            }
        } else if stats.online || stats.registration.is_some() {
            // A stopping proxy needs the in-sync sets, too. After an error the next round tries again.
            let _ = refresh(control, proxy, stats, must_compare).await;
        }
    }
}

/// Updates the slots of a proxy if they differ, and then its generation and its groups.
async fn refresh(
    control: &Control,
    proxy: &Proxy,
    stats: &Stats,
    must_compare: bool,
) -> Result<(), UpdateError> {
    let is_behind = control.is_behind(stats);
    // The proxy's panel is updated at once. An old one may only have the dashboard of the proxy's
    // own machine, whose loss would then stop all failovers.
    let has_old_panel = control.leases.has_old_panel(&proxy.token);
    if must_compare || is_behind || has_old_panel || control.is_outdated(&proxy.token) {
        control.compare_proxy(proxy).await?;
    }
    if is_behind {
        control.send_generation(proxy).await?;
    }
    Ok(control.send_groups(proxy, stats).await?)
}

/// The proxies that were refused, do not answer, have no lease, or have invalid files.
pub(crate) fn problems(registry: &ProxyRegistry, last: &Observations) -> Vec<Problem> {
    let control = &registry.control;
    let missing = control.leases.missing();
    let problem = |proxy: &Proxy| {
        let addr = &proxy.admin_addr;
        if let Some(Err(error)) = last.proxies.get(&proxy.token).map(|one| &one.answer) {
            if error.cause().contains("xauth") {
                let SettingNames { server_password, admin_password, proxy_password, .. } =
                    config::setting_names();
                let text = format!(
                    "the proxy {addr} refuses the password, so slots cannot change: the dashboards \
                     need its `{server_password}`, or its `{admin_password}` as their \
                     `{proxy_password}`. If another proxy has taken its address, remove it with \
                     force"
                );
                return Some(Problem::new(ProblemKind::SilentProxy, text));
            }
            let text = format!(
                "the proxy {addr} does not answer ({}); slots cannot change until it does, or \
                 its process has ended and it is removed",
                error.cause()
            );
            return Some(Problem::new(ProblemKind::SilentProxy, text).with_remedy(Remedy {
                label: "Remove the proxy".to_owned(),
                command: format!("proxies remove {addr} --force"),
                order: Order::RemoveProxy { token: proxy.token.clone(), is_forced: true },
            }));
        }
        let reason = missing.get(&proxy.token)?;
        let text = format!(
            "the proxy {addr} has no lease ({reason}); no dead primary is replaced while it does \
             not answer"
        );
        Some(Problem::new(ProblemKind::MissingLease, text))
    };
    let mut problems = registry.refused.problems();
    control.read(|product| problems.extend(product.proxies().into_iter().filter_map(problem)));
    control.read(|product| {
        for proxy in product.proxies() {
            if let Some(Ok(stats)) = last.proxies.get(&proxy.token).map(|one| &one.answer) {
                problems.extend(reported_problems(&proxy.admin_addr, stats));
            }
        }
    });
    problems
}

/// What a proxy reports about itself.
fn reported_problems(addr: &str, stats: &Stats) -> Vec<Problem> {
    let quoted = |kind, text: &String| Problem::new(kind, format!("the proxy {addr}: {text}"));
    let mut problems =
        Vec::from_iter(stats.problems.iter().map(|text| quoted(ProblemKind::File, text)));
    let Some(registration) = &stats.registration else { return problems };
    problems
        .extend(registration.disk_problem.iter().map(|text| quoted(ProblemKind::ProxyDisk, text)));
    if registration.is_out_of_files {
        let text = format!(
            "the proxy {addr} has reached its limit of open files, so new connections fail: \
             raise the limit"
        );
        problems.push(Problem::new(ProblemKind::ProxyFiles, text));
    }
    problems.extend(
        registration.placement_problem.iter().map(|text| quoted(ProblemKind::Placement, text)),
    );
    if let Some(text) = &registration.queue_errors {
        problems.push(quoted(ProblemKind::QueueErrors, text).warning());
    }
    if registration.is_cut_off {
        let silent = registration.sightings.iter().find(|(_, sighting)| sighting.is_none());
        let server = silent.map_or("all servers", |(server, _)| server);
        let text = format!(
            "the proxy {addr} cannot confirm writes that another proxy can, so it is not ready: \
             check its connection to {server}"
        );
        problems.push(Problem::new(ProblemKind::CutOffProxy, text));
    }
    problems
}

/// Refuses an order while the dashboard is outdated, unless the order may end that state, or reports a newer
/// proxy.
pub(crate) fn check_order(control: &Control, order: &Order) -> Result<()> {
    match order {
        Order::Recover { .. } | Order::Restore { .. } | Order::AddProxy { .. } => Ok(()),
        _ => control.check_current(),
    }
}

/// Executes an order that concerns a proxy, or that saves or replaces the product.
pub(crate) async fn execute(
    registry: &ProxyRegistry,
    order: Order,
    consent: Consent,
) -> Result<OrderResult> {
    let control = &registry.control;
    match order {
        Order::AddProxy { addr, is_new } => {
            add_proxy(registry, &addr, is_new, consent).await?;
        }
        Order::ReinitProxy { token } => {
            let proxy = known_proxy(control, &token)?;
            bring_online(registry, &proxy).await?;
        }
        Order::DrainProxy { token } => drain_proxy(control, &token).await?,
        Order::RemoveProxy { token, is_forced } => {
            remove_proxy(registry, &token, is_forced).await?;
        }
        Order::SignOffProxy { addr } => departures::sign_off(registry, &addr).await?,
        Order::Backup => return Ok(OrderResult::Text(backups::write(control)?)),
        Order::Restore { backup, by_keys } => {
            return recovery::restore(control, Backup::parse(backup)?, by_keys, consent)
                .await
                .map(OrderResult::Text);
        }
        Order::Recover { keeps_product } => {
            return recovery::recover(control, keeps_product, consent).await.map(OrderResult::Text);
        }
        // The caller executes all others.
        _ => {}
    }
    Ok(OrderResult::Done)
}

/// Why a proxy was not brought online.
#[derive(Debug, Error)]
enum StartError {
    #[error("the proxy {addr}: {error}")]
    Update { addr: String, error: UpdateError },
    /// The proxy does not suit the product, or no longer belongs to it.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// [`Control::check_current`] has refused the start.
    #[error(transparent)]
    OutdatedStore(DashboardError),
}

impl StartError {
    /// Whether the process that has answered is stopping. A proxy says that only in the text of its
    /// response, which any step may have received.
    fn is_proxy_closed(&self) -> bool {
        self.to_string().ends_with("use of closed proxy")
    }
}

/// Even a refusal leaves the start unfinished, because earlier steps have had their effect.
impl From<StartError> for DashboardError {
    fn from(error: StartError) -> Self {
        Self::Unfinished(error.to_string())
    }
}

/// Sends all slots and the Sentinels to a proxy, and lets it accept clients.
async fn bring_online(registry: &ProxyRegistry, proxy: &Proxy) -> Result<(), StartError> {
    let control = &registry.control;
    let failed = |error| StartError::Update { addr: proxy.admin_addr.clone(), error };
    // ORDER: the expected run ids come first, because the proxy connects to the primaries as soon
    // as it has its slots.
    self::expectations::send_first(control, proxy).await.map_err(|error| failed(error.into()))?;
    control.fill_proxy(proxy).await.map_err(failed)?;
    crate::operations::placement::check_proxy(control, proxy).await?;
    crate::operations::placement::records::introduce(control, proxy).await;
    control.enroll(proxy, true).await.map_err(|error| failed(error.into()))?;
    codis_proxies::check_joining(control, proxy).await?;
    let turn = registry.departed.start_or_removal_lock(&proxy.token).lock_owned().await;
    control.check_current().map_err(StartError::OutdatedStore)?;
    known_proxy(control, &proxy.token)?;
    control.proxies.start(proxy).await.map_err(|error| failed(error.into()))?;
    drop(turn);
    let sentinels = control.read(|product| product.sentinels().clone());
    control.proxies.set_sentinels(proxy, &sentinels).await.map_err(|error| failed(error.into()))
}

async fn drain_proxy(control: &Control, token: &str) -> Result<()> {
    let proxy = known_proxy(control, token)?;
    control.proxies.drain(&proxy).await.map_err(|error| {
        DashboardError::Proxies(format!(
            "the proxy {} cannot be drained: {error}; a codis-proxy can only be removed",
            proxy.admin_addr
        ))
    })
}

/// Stops a proxy and removes it from the product.
async fn remove_proxy(registry: &ProxyRegistry, token: &str, is_forced: bool) -> Result<()> {
    let control = &registry.control;
    let proxy = known_proxy(control, token)?;
    let _turn = registry.departed.start_or_removal_lock(token).lock_owned().await;
    let stopped = control.proxies.shut_down(&proxy).await;
    let is_lost = stopped.is_err();
    if let Err(error) = stopped {
        if !is_forced {
            return Err(DashboardError::Unfinished(format!(
                "the proxy {} does not stop: {error}; if its process has ended, remove it with \
                 force",
                proxy.admin_addr
            )));
        }
        warn!(control.log, "a proxy that does not answer was removed; it must not run any more";
            "proxy" => &proxy.admin_addr, "error" => %error);
    }
    control.change(|_| Ok(vec![ProductChange::RemoveProxy(token.to_owned())])).await?;
    departures::forget(registry, &proxy).await?;
    control.leases.forget(token).await.map_err(DashboardError::Store)?;
    if is_lost {
        close_connections(control, &proxy).await;
    }
    Ok(())
}

/// Closes the connections of a removed proxy on all servers. Servers keep the connections of a lost machine
/// for minutes. Until then, a move would take them for a proxy that still writes.
async fn close_connections(control: &Control, proxy: &Proxy) {
    let name = connection_name(&proxy.admin_addr, &proxy.token);
    let servers: Vec<String> = control.read(|product| {
        let servers = product.groups().flat_map(|group| &group.servers);
        servers.map(|server| server.addr.clone()).collect()
    });
    let attempts = servers.iter().map(|addr| control.servers.close_connections(addr, &name));
    for (addr, result) in servers.iter().zip(join_all(attempts).await) {
        if let Err(error) = result {
            info!(control.log, "a server keeps the connections of a removed proxy for now";
                "server" => addr, "proxy" => &proxy.admin_addr, "error" => %error);
        }
    }
}

fn known_proxy(control: &Control, token: &str) -> Result<Proxy, Refusal> {
    let proxy = control.read(|product| product.proxy(token).cloned());
    proxy.ok_or_else(|| Refusal::new(format!("the proxy {token} does not exist")))
}
