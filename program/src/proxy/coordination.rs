//! Connects the proxy to its coordinator, if it has one: as a proxy that Jodis clients find (Codis 3), or as
//! a member of a product that is stored there (Codis 1.9, Codis 2.0, RebornDB).
//!
//! The crate `discovery` does the work. This file provides the addresses and the process, and sends the
//! request that Codis 2.0 makes to its dashboard.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use actors::topology::TopologyActor;
use actors::worker::Shared;
use admin_api::{request_online, times};
use anyhow::Context as _;
use config::Topology;
use coordinator::codis1::{Proxy, ProxyState, Stored as _};
use coordinator::codis3::Jodis;
use discovery::codis1_membership::{
    MemberDependencies, Membership, advertised, connect_to_product,
};
use discovery::coordination::{CoordinatorStatus, MembershipState};
use discovery::jodis::JodisRegistration;
use slog::{Logger, info, warn};
use tokio::sync::watch;
use tokio::time::sleep;
use web::Identity;

/// The delay between the registration of a proxy and its request to the dashboard to put it online.
const REQUEST_DELAY: Duration = Duration::from_secs(1);

/// The registration in a coordinator. At most one of `jodis` and `member` exists.
pub(crate) struct Coordination {
    jodis: Option<JodisRegistration>,
    member: Option<Membership>,
    /// Why the proxy has to end.
    failure: watch::Receiver<Option<String>>,
}

impl Coordination {
    /// Registers the proxy if the settings ask for it. `admin` is the address of the admin server.
    pub(crate) fn start(
        shared: &Arc<Shared>,
        topology: &Addr<TopologyActor>,
        admin: SocketAddr,
        identity: &Identity,
        log: &Logger,
    ) -> anyhow::Result<Self> {
        let (fail, failure) = watch::channel(None);
        let jodis = jodis(shared, identity, log)?;
        let member = member(shared, topology, admin, identity, fail, log)?;
        if let Some(member) = &member {
            net::spawn(ask_for_online(member.status(), Arc::clone(shared), log.clone()));
        }
        Ok(Self { jodis, member, failure })
    }

    /// The status of the registration.
    pub(crate) fn status(&self) -> Option<Arc<dyn CoordinatorStatus>> {
        let jodis = self.jodis.as_ref().map(JodisRegistration::status);
        jodis.or_else(|| self.member.as_ref().map(Membership::status))
    }

    /// Waits until the proxy cannot continue, and returns the reason.
    pub(crate) fn failed(&self) -> impl Future<Output = String> + use<> {
        let mut failure = self.failure.clone();
        async move {
            let failed = failure.wait_for(Option::is_some).await.ok().and_then(|text| text.clone());
            match failed {
                Some(text) => text,
                None => std::future::pending().await,
            }
        }
    }

    /// Removes the proxy from the list for Jodis clients, before it closes its listener.
    pub(crate) async fn withdraw(&self) {
        if let Some(jodis) = &self.jodis {
            jodis.leave().await;
        }
    }

    /// Waits until the process that replaces this one is in the list for Jodis clients. It may enter the list
    /// from the call on.
    pub(crate) fn replaced(&self) -> impl Future<Output = ()> {
        let replaced = self.jodis.as_ref().map(JodisRegistration::replaced);
        async {
            if let Some(replaced) = replaced {
                replaced.await;
            }
        }
    }

    /// Leaves the product, after the last client is served. Until then dashboards need this proxy's
    /// answers.
    pub(crate) async fn leave(&self) {
        if let Some(member) = &self.member {
            member.leave().await;
        }
    }
}

fn jodis(
    shared: &Shared,
    identity: &Identity,
    log: &Logger,
) -> anyhow::Result<Option<JodisRegistration>> {
    let model = &identity.model;
    let record = Jodis {
        addr: model.proxy_addr.clone(),
        admin: model.admin_addr.clone(),
        start: model.start_time.clone(),
        state: "online".to_owned(),
        token: model.token.clone(),
    };
    JodisRegistration::start(shared, &record, log).context("register with a coordinator")
}

fn member(
    shared: &Arc<Shared>,
    topology: &Addr<TopologyActor>,
    admin: SocketAddr,
    identity: &Identity,
    failure: watch::Sender<Option<String>>,
    log: &Logger,
) -> anyhow::Result<Option<Membership>> {
    let config = &shared.settings.config;
    if !config.topology.is_in_coordinator() {
        return Ok(None);
    }
    let hostname = &identity.model.hostname;
    let advertised = |given: &str, configured: &str, port: u16| {
        advertised(config.topology, given, configured, port, hostname)
    };
    let deps = MemberDependencies {
        shared: Arc::clone(shared),
        topology: topology.clone(),
        connect: connect_to_product(config),
        addr: advertised(&config.host_proxy, config.listen_addr(), shared.listen.port()),
        debug_var_addr: advertised(&config.host_admin, &config.admin_addr, admin.port()),
        // The advertised address only names this machine if it is built from the host name, and
        // that is not `localhost`, which every machine has.
        is_own_host: config.host_proxy.is_empty() && !hostname.starts_with("localhost"),
        start_at: Rc::new(times::go_now),
        fail: Rc::new(move |text| {
            failure.send_replace(Some(text));
        }),
        log: log.clone(),
    };
    let member = Membership::start(deps);
    member.map(Some).context("cannot be a member of the product, see `proxy_id` and `product_name`")
}

/// Asks the dashboard of Codis 2.0 to put this proxy online, until it is online.
async fn ask_for_online(status: Arc<dyn CoordinatorStatus>, shared: Arc<Shared>, log: Logger) {
    let config = &shared.settings.config;
    if config.topology != Topology::Codis2 || config.dashboard_addr.is_empty() {
        return;
    }
    let id = config.proxy_id.clone();
    let state = ProxyState::Online;
    let request = Proxy { id, state, ..Proxy::default() };
    let mut last_error = String::new();
    sleep(REQUEST_DELAY).await;
    while !shared.lifecycle.is_online() && !shared.lifecycle.is_closed() {
        if status.report().membership == MembershipState::Waiting {
            match request_online(&config.dashboard_addr, request.encode()).await {
                Ok(()) => {
                    info!(log, "the dashboard was asked to put the proxy online";
                        "dashboard" => &config.dashboard_addr);
                }
                Err(error) => {
                    let error = error.to_string();
                    if error != last_error {
                        warn!(log, "the dashboard does not put the proxy online yet";
                            "error" => &error);
                    }
                    last_error = error;
                }
            }
        }
        sleep(config.dashboard_retry_delay).await;
    }
}
