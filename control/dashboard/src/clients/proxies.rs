//! Requests to the admin APIs of the proxies.
//!
//! Bounds: one request per proxy and purpose; [`STATS_TIMEOUT`], [`CHANGE_TIMEOUT`] and the timeouts of
//! [`admin_api::client`].

pub(crate) mod blocked;
mod errors;
pub(crate) mod leases;

use std::cell::RefCell;
use std::time::Duration;

use admin_api::auth::{PROOF_HEADER, fleet_proof, proxy_xauth};
use admin_api::client::{ApiError, AuthenticatedClient, ProxyClient, parse, successful};
use admin_api::client_load::ClientsReport;
use admin_api::generation::{Announcement, FROM_DASHBOARD, GroupsForm, Joined, KeptGroups};
use admin_api::hot_keys::HotKeysReport;
use admin_api::http::url_of;
use admin_api::http::{HttpClient, HttpError, Method, send};
use admin_api::lease::LeaseForm;
use admin_api::liveness::{LIVENESS_PATH, LivenessQuery, LivenessReport};
use admin_api::moves::MoverReport;
use admin_api::placement::{DISMISS_PATH, PLACEMENT_PATH, PlacementReport, VOUCHES_PATH};
use admin_api::primaries::PrimariesForm;
use admin_api::readiness::ReadinessReport;
use admin_api::stats::Stats;
use admin_api::{Model, SlotForm};
use config::Secret;
use coordinator::codis3::{Proxy, Sentinels};
use net::liveness::{LIVENESS_TIMEOUT, Observer};
use routing::placement::{Dismissal, Vouches};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::{Instant, timeout};

pub(crate) use self::errors::{FindError, NamedProxyError, ProxyError};

/// The timeout for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for statistics.
const STATS_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for the report about clients. Without it, a migration starts although they use scripts.
const READINESS_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for an observer, which waits for servers itself.
const OBSERVER_TIMEOUT: Duration = LIVENESS_TIMEOUT.saturating_add(Duration::from_millis(500));

/// The timeout for an order about the lease. A proxy waits for its coordinator.
const LEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// An update without a response is sent again after this time, because the response may be lost. A proxy executes updates
/// in order, so the response to the last one is sufficient.
const REPEAT_PERIOD: Duration = Duration::from_secs(4);

/// An update whose connection is lost is repeated at once, up to this many times. A hot restart closes the
/// connections that were kept.
const LOST_CONNS_MAX: usize = 3;

/// The timeout for other changes.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);

const STATUS_NOT_FOUND: u16 = 404;

/// What an observer reports about servers.
pub(crate) enum Vote {
    /// The servers that do not answer the observer.
    Silent(LivenessReport),
    /// The observer does not respond.
    Missing,
    /// The observer is a `codis-proxy`, which cannot check servers.
    Unsupported,
}

/// The requests of each slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotRequests {
    /// Changes when the counters start at zero.
    pub run_id: String,
    /// The counters.
    pub slot_requests: Vec<u64>,
    /// The activity of each proxy that has answered, by its admin address.
    #[serde(default)]
    pub activity: std::collections::BTreeMap<String, ProxyActivity>,
}

/// The parts of the live page of a proxy that the page of the product adds up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProxyActivity {
    version: String,
    run_id: String,
    latency: Vec<serde_json::Value>,
    /// `None`: the reader may not see the names of keys.
    pub hot_keys: Option<Vec<serde_json::Value>>,
    /// `None`: the reader may not see the slow requests, which name keys.
    pub slow_requests: Option<Vec<serde_json::Value>>,
}

/// How long to wait for a slot update.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Patience {
    /// The timeout for the proxy.
    pub(crate) limit: Duration,
    /// Connections with requests in flight are closed after this time, because their server hangs.
    pub(crate) cut_off_after: Option<Duration>,
    /// After this time, the proxy stops waiting for the requests in flight, and changes nothing.
    pub(crate) give_up_after: Option<Duration>,
}

/// The proxies of a product.
pub(crate) struct Proxies {
    http: HttpClient,
    product_name: String,
    password: Secret,
    /// This process as an observer, beside the proxies.
    pub(crate) observer: Observer,
    /// Sent with each slot update.
    announcement: RefCell<Announcement>,
    /// Part of each slot update.
    pub(crate) durability: RefCell<routing::durability::DurabilityForm>,
}

impl Proxies {
    /// All proxies have the same password for their admin APIs.
    pub(crate) fn new(product_name: &str, password: Secret) -> Self {
        let http = HttpClient::new(CONNECT_TIMEOUT);
        Self {
            http,
            product_name: product_name.to_owned(),
            password,
            observer: Observer::of_process(),
            announcement: RefCell::default(),
            durability: RefCell::default(),
        }
    }

    /// Sets the announcement of all later slot updates.
    pub(crate) fn announce(&self, announcement: Announcement) {
        self.announcement.replace(announcement);
    }

    /// What a proxy reports after an update with the current announcement.
    pub(crate) fn announced(&self) -> Joined {
        self.announcement.borrow().joined()
    }

    /// The client for other dashboards.
    pub(crate) fn http(&self) -> &HttpClient {
        &self.http
    }

    /// Reads the model of the proxy at an address, and checks that it accepts requests of this product.
    pub(crate) async fn find(&self, addr: &str) -> Result<Proxy, FindError> {
        let failed = |error| FindError::NoModel { addr: addr.to_owned(), error };
        let body = ProxyClient::new(self.http.clone(), addr).model().await.map_err(failed)?;
        let model: Model = parse(&body).map_err(failed)?;
        if model.token.is_empty() {
            return Err(FindError::NoProxy { addr: addr.to_owned() });
        }
        let proxy = Proxy {
            id: 0,
            token: model.token,
            start_time: model.start_time,
            admin_addr: model.admin_addr,
            proto_type: model.proto_type,
            proxy_addr: model.proxy_addr,
            jodis_path: model.jodis_path,
            product_name: model.product_name,
            pid: model.pid,
            pwd: model.pwd,
            sys: model.sys,
            hostname: model.hostname,
            datacenter: model.datacenter,
        };
        if proxy.product_name != self.product_name {
            return Err(FindError::OtherProduct {
                addr: addr.to_owned(),
                found: proxy.product_name,
                managed: self.product_name.clone(),
            });
        }
        self.client(&proxy)
            .get("xping/{xauth}")
            .await
            .map_err(|error| FindError::NoAccess { addr: proxy.admin_addr.clone(), error })?;
        Ok(proxy)
    }

    /// Fills slots. Returns when no request uses their old assignment. The proxy refuses the update if it has
    /// received one with a higher number.
    pub(crate) async fn fill(
        &self,
        proxy: &Proxy,
        slots: &[SlotForm],
        next_number: impl Fn() -> (u64, u64),
        Patience { limit, cut_off_after, give_up_after }: Patience,
    ) -> Result<(), ProxyError> {
        let client = self.client(proxy);
        let announcement = self.announcement.borrow().clone();
        let deadline = Instant::now() + limit;
        let mut lost_conns = 0;
        while Instant::now() < deadline {
            // Each repetition has the current sets, because a hot restart may need them to finish this update.
            let body = admin_api::durability::join(slots, &self.durability.borrow())?;
            let patience = REPEAT_PERIOD.min(deadline - Instant::now());
            let sent = client.fill_in_order(
                body,
                next_number(),
                &announcement,
                [cut_off_after, give_up_after],
            );
            match blocked::wait(self, proxy, patience, sent).await {
                Some(Err(ApiError::Http(HttpError::Response(_))))
                    if lost_conns < LOST_CONNS_MAX =>
                {
                    lost_conns += 1;
                }
                Some(answer) => return answer.map(drop).map_err(ProxyError::Api),
                None => {}
            }
        }
        Err(ProxyError::Late(limit))
    }

    /// Lets a proxy accept clients.
    pub(crate) async fn start(&self, proxy: &Proxy) -> Result<(), ProxyError> {
        self.put(proxy, "start/{xauth}", Vec::new(), CHANGE_TIMEOUT).await
    }

    /// Sets the Sentinels that a proxy follows.
    pub(crate) async fn set_sentinels(
        &self,
        proxy: &Proxy,
        to: &Sentinels,
    ) -> Result<(), ProxyError> {
        let body = serde_json::to_vec(to)?;
        self.put(proxy, "sentinels/{xauth}", body, CHANGE_TIMEOUT).await
    }

    /// Lets the clients of a proxy find other proxies.
    pub(crate) async fn drain(&self, proxy: &Proxy) -> Result<(), ProxyError> {
        self.put(proxy, "drain/{xauth}", Vec::new(), STATS_TIMEOUT).await
    }

    /// Tells a proxy whether it needs a lease. After an error, the proxy has no lease yet.
    pub(crate) async fn set_lease(
        &self,
        proxy: &Proxy,
        form: Option<&LeaseForm>,
    ) -> Result<(), ProxyError> {
        let body = serde_json::to_vec(&form)?;
        self.put(proxy, "lease/{xauth}", body, LEASE_TIMEOUT).await
    }

    /// Sends a proxy the primaries that it may use. Older proxies do not have this route, which is no error.
    pub(crate) async fn expect_primaries(
        &self,
        proxy: &Proxy,
        form: &PrimariesForm,
    ) -> Result<(), ProxyError> {
        let body = serde_json::to_vec(form).unwrap_or_default();
        let answer =
            timeout(STATS_TIMEOUT, self.client(proxy).put("primaries/{xauth}", body)).await;
        match answer.map_err(|_| ProxyError::Late(STATS_TIMEOUT))? {
            Ok(_) | Err(ApiError::Status(STATUS_NOT_FOUND)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Lets a proxy keep the servers of all groups.
    pub(crate) async fn set_groups(
        &self,
        proxy: &Proxy,
        form: &GroupsForm,
    ) -> Result<(), ProxyError> {
        let body = serde_json::to_vec(form)?;
        self.put(proxy, "groups/{xauth}", body, STATS_TIMEOUT).await
    }

    /// Stops a proxy.
    pub(crate) async fn shut_down(&self, proxy: &Proxy) -> Result<(), ProxyError> {
        self.put(proxy, "shutdown/{xauth}", Vec::new(), STATS_TIMEOUT).await
    }

    /// Reads the statistics.
    pub(crate) async fn stats(&self, proxy: &Proxy) -> Result<Stats, Unanswered> {
        let client = self.client(proxy);
        let asked = async {
            loop {
                match client.ask("stats/{xauth}", &[FROM_DASHBOARD]).await {
                    // A codis-proxy that a hung server blocks answers later, so the request is
                    // repeated. `blocked::wait` limits the time.
                    Err(ApiError::Http(HttpError::Timeout(_))) => {}
                    answer => return answer,
                }
            }
        };
        let body =
            blocked::wait(self, proxy, STATS_TIMEOUT, asked).await.ok_or(Unanswered::Late)?;
        body.and_then(|body| parse(&body)).map_err(|error| Unanswered::Error(error.to_string()))
    }

    /// Reads the number of requests of each slot since the start of the proxy. Only proxies of Keyway count them.
    pub(crate) async fn slot_requests(&self, proxy: &Proxy) -> Option<SlotRequests> {
        let client = self.client(proxy);
        let answer = timeout(STATS_TIMEOUT, client.page("/keyway/live", &[])).await;
        let body = answer.ok()?.ok()?;
        Some(SlotRequests {
            activity: [(proxy.admin_addr.clone(), parse(&body).ok()?)].into(),
            ..parse(&body).ok()?
        })
    }

    /// Reads the keys with the most requests. Only proxies of Keyway count them.
    pub(crate) async fn hot_keys(
        &self,
        proxy: &Proxy,
        count: usize,
        window_seconds: u64,
    ) -> Option<HotKeysReport> {
        let query = [("n", &*count.to_string()), ("window", &*window_seconds.to_string())];
        let answer =
            timeout(STATS_TIMEOUT, self.client(proxy).page("/keyway/hotkeys", &query)).await;
        parse(&answer.ok()?.ok()?).ok()
    }

    /// Lets a proxy measure the load of its clients. Versions before 0.5 cannot.
    pub(crate) async fn client_load(&self, proxy: &Proxy) -> Option<ClientsReport> {
        self.get(proxy, "clients/{xauth}").await.ok()
    }

    /// Whether a proxy has unfinished moves of its own. A `codis-proxy` has none.
    pub(crate) async fn has_moves(&self, proxy: &Proxy) -> bool {
        let answer = timeout(STATS_TIMEOUT, self.client(proxy).get("slots/moves/{xauth}")).await;
        let report = answer.ok().and_then(|body| parse::<MoverReport>(&body.ok()?).ok());
        report.is_some_and(|report| !report.moving.is_empty())
    }

    /// Reads what the clients of a proxy use. A `codis-proxy` has no such report.
    pub(crate) async fn readiness(&self, proxy: &Proxy) -> Option<ReadinessReport> {
        timeout(READINESS_TIMEOUT, ReadinessReport::read(&self.client(proxy))).await.ok()?.ok()
    }

    /// Reads the placement rules of a proxy, and the keys that its clients use together.
    pub(crate) async fn placement(
        &self,
        proxy: &Proxy,
    ) -> Result<PlacementReport, NamedProxyError> {
        let answer = timeout(READINESS_TIMEOUT, self.client(proxy).get(PLACEMENT_PATH)).await;
        let error = match answer.map(|body| parse(&body?)) {
            Ok(Ok(report)) => return Ok(report),
            Ok(Err(ApiError::Status(STATUS_NOT_FOUND))) => ProxyError::NoRules,
            Ok(Err(error)) => ProxyError::Api(error),
            Err(_) => ProxyError::Late(READINESS_TIMEOUT),
        };
        Err(error.at(proxy))
    }

    /// Removes records of a proxy, and returns their number.
    pub(crate) async fn dismiss(
        &self,
        proxy: &Proxy,
        dismissal: &Dismissal,
    ) -> Result<usize, NamedProxyError> {
        let body = serde_json::to_vec(dismissal).unwrap_or_default();
        let answer = timeout(READINESS_TIMEOUT, self.client(proxy).put(DISMISS_PATH, body)).await;
        let count = answer
            .map_err(|_| ProxyError::Late(READINESS_TIMEOUT))
            .and_then(|body| body.and_then(|body| parse(&body)).map_err(ProxyError::Api));
        count.map_err(|error| error.at(proxy))
    }

    /// Gives a proxy the scripts for which operators vouch. A failure does not matter, because the leader compares its list regularly.
    pub(crate) async fn send_vouches(&self, proxy: &Proxy, vouches: &Vouches) {
        let body = serde_json::to_vec(vouches).unwrap_or_default();
        let _ = timeout(READINESS_TIMEOUT, self.client(proxy).put(VOUCHES_PATH, body)).await;
    }

    /// Asks a proxy which servers do not answer it.
    pub(crate) async fn silent_to_proxy(&self, proxy: &Proxy, query: &LivenessQuery) -> Vote {
        let client = self.client(proxy);
        let answer = timeout(OBSERVER_TIMEOUT, client.ask("liveness/{xauth}", query)).await;
        match answer.map(|body| parse::<LivenessReport>(&body?)) {
            Ok(Ok(report)) => Vote::Silent(report),
            Ok(Err(ApiError::Status(STATUS_NOT_FOUND))) => Vote::Unsupported,
            Ok(Err(_)) | Err(_) => Vote::Missing,
        }
    }

    /// The servers that do not answer another dashboard. `None` if that dashboard does not respond.
    pub(crate) async fn silent_to_dashboard(
        &self,
        addr: &str,
        query: &LivenessQuery,
    ) -> Option<LivenessReport> {
        let proof = fleet_proof(&self.product_name, &self.password, &query.addrs());
        let request = self.http.request(Method::GET, &url_of(addr, LIVENESS_PATH));
        let request = request.insert_header((PROOF_HEADER, proof.expose())).query(query).ok()?;
        let response = send(request, Vec::new(), OBSERVER_TIMEOUT).await.ok()?;
        parse(&successful(response).ok()?).ok()
    }

    /// Reads the slots.
    pub(crate) async fn slots(&self, proxy: &Proxy) -> Result<Vec<SlotForm>, ProxyError> {
        self.get(proxy, "slots/{xauth}").await
    }

    /// Reads the groups that a proxy keeps.
    pub(crate) async fn groups(&self, proxy: &Proxy) -> Result<KeptGroups, ProxyError> {
        self.get(proxy, "groups/{xauth}").await
    }

    async fn get<T: DeserializeOwned>(&self, proxy: &Proxy, path: &str) -> Result<T, ProxyError> {
        let client = self.client(proxy);
        let answer = timeout(STATS_TIMEOUT, client.get(path)).await;
        let body = answer.map_err(|_| ProxyError::LateRead)?;
        body.and_then(|body| parse(&body)).map_err(ProxyError::Api)
    }

    async fn put(
        &self,
        proxy: &Proxy,
        path: &str,
        body: Vec<u8>,
        limit: Duration,
    ) -> Result<(), ProxyError> {
        let client = self.client(proxy);
        let answer = timeout(limit, client.put(path, body)).await;
        answer.map_err(|_| ProxyError::Late(limit))?.map(drop).map_err(ProxyError::Api)
    }

    fn client(&self, proxy: &Proxy) -> AuthenticatedClient {
        let xauth = proxy_xauth(&self.product_name, &self.password, &proxy.token);
        let client = ProxyClient::new(self.http.clone(), &proxy.admin_addr);
        client.with_xauth(xauth, &self.product_name, &self.password)
    }
}

/// Why a proxy or a server has no statistics.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Unanswered {
    /// No response in time.
    #[error("no response in time")]
    Late,
    /// The server has closed a new connection before its TLS handshake, as it does at its `maxclients`.
    #[error("{0}")]
    MayBeFull(String),
    /// Another error.
    #[error("{0}")]
    Error(String),
}

impl Unanswered {
    /// The text without the number that the system adds, such as ` (os error 111)`.
    #[must_use]
    pub fn cause(&self) -> String {
        self.to_string().split(" (os error").next().unwrap_or_default().to_owned()
    }
}
