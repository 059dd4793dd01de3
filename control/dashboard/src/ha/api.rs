//! The REST APIs of old dashboards, as far as `codis-ha` uses them.
//!
//! | | Codis 1.9, Codis 2.0, RebornDB | Codis 3 |
//! |---|---|---|
//! | groups | `GET /api/server_groups` | `GET /topom/stats` |
//! | promotion | `POST /api/server_group/ID/promote` | `PUT /api/topom/group/promote/...` |
//! | replicas | `PUT /api/server_group/ID/addServer` | `PUT /api/topom/group/action/create/...` |
//! | fences | `GET /api/remove_fence`, not in Codis 1.9 | none |
//!
//! Bounds: [`READ_TIMEOUT`] and [`CHANGE_TIMEOUT`].

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use admin_api::auth::dashboard_xauth;
use admin_api::client::{ApiError, successful};
use admin_api::http::url_of;
use admin_api::http::{HttpClient, HttpError, Method, Response, excerpt, send};
use coordinator::codis3::{Dashboard, Group, GroupServer, Proxy, Sentinels};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use thiserror::Error;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// A promotion waits for all proxies.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

const STATUS_OK: u16 = 200;
const STATUS_NOT_FOUND: u16 = 404;

/// The addresses of the stale fences follow this text.
const FENCED: &str = "Some proxies may not stop cleanly:";

/// The end of the error of Codis 3 for a synchronization that is requested already.
const REQUESTED: &str = "action already exist";

/// Why a dashboard could not be read.
#[derive(Debug, Error)]
pub(super) enum ReadError {
    #[error("{0}")]
    Http(HttpError),
    /// The dashboard has answered with an error, which has this cause.
    #[error("{0}")]
    Refused(String),
    #[error("unexpected response: {0}")]
    Malformed(serde_json::Error),
    /// Codis 2 only reports the name of its product with a group.
    #[error("the product has no group")]
    NoGroup,
}

/// Why a change has failed.
#[derive(Debug, Error)]
pub(super) enum ChangeError {
    /// The change is stored, but no proxy was notified because of these fences.
    #[error("stale fences: {}", .0.join(" "))]
    Fenced(Vec<String>),
    #[error("{0}")]
    Other(String),
}

/// The dashboard of a product.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OldDashboardClient {
    /// A dashboard of Codis 1.9, Codis 2.0 or RebornDB, at this address.
    Codis2(String),
    /// A dashboard of Codis 3, at this address.
    Codis3(String),
}

impl fmt::Display for OldDashboardClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Codis2(addr) | Self::Codis3(addr)) = self;
        f.write_str(addr)
    }
}

/// What a dashboard reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Reported {
    /// The groups. The first server is the primary.
    pub(super) groups: Vec<Group>,
    /// The admin addresses of the proxies.
    pub(super) proxies: Vec<String>,
    /// The client addresses of the proxies that have to acknowledge a change. Not for Codis 3.
    pub(super) online: Vec<String>,
    /// The servers that were taken out of use, with their groups.
    pub(super) offline: Vec<(u16, String)>,
    /// Whether Redis Sentinels monitor the groups.
    pub(super) has_sentinels: bool,
}

impl Reported {
    /// The primaries, by group.
    pub(super) fn primaries(&self) -> BTreeMap<u16, String> {
        let primary = |group: &Group| Some((group.id, group.servers.first()?.addr.clone()));
        self.groups.iter().filter_map(primary).collect()
    }

    /// All servers, including the offline ones.
    pub(super) fn servers(&self) -> Vec<String> {
        let used = self.groups.iter().flat_map(|group| &group.servers).map(|server| &server.addr);
        used.chain(self.offline.iter().map(|(_, addr)| addr)).cloned().collect()
    }
}

/// A server of Codis 2.
#[derive(Deserialize)]
struct OldServer {
    #[serde(rename = "type")]
    kind: String,
    addr: String,
}

/// A group of Codis 2.
#[derive(Deserialize)]
struct OldGroup {
    id: u16,
    product_name: String,
    /// `null` if there is none.
    servers: Option<Vec<OldServer>>,
}

/// A proxy of Codis 2.
#[derive(Deserialize)]
struct OldProxy {
    /// The address for clients, and the name of its fence.
    addr: String,
    /// A proxy of Keyway has its admin API at this address.
    debug_var_addr: String,
    #[serde(default)]
    state: String,
}

#[derive(Deserialize)]
struct Models<T> {
    models: Vec<T>,
}

/// The statistics of Codis 3.
#[derive(Deserialize)]
struct Stats {
    group: Models<Group>,
    proxy: Models<Proxy>,
    /// Absent in Codis 3.0.
    sentinels: Option<SentinelStats>,
}

#[derive(Deserialize)]
struct SentinelStats {
    model: Option<Sentinels>,
}

/// A client for the REST API of an old dashboard.
pub(super) struct Api {
    dashboard: OldDashboardClient,
    pub(super) product_name: String,
    http: HttpClient,
}

impl Api {
    pub(super) fn new(dashboard: &OldDashboardClient, product_name: &str) -> Self {
        let http = HttpClient::new(CONNECT_TIMEOUT);
        Self { dashboard: dashboard.clone(), product_name: product_name.to_owned(), http }
    }

    pub(super) async fn read_product_name(&self) -> Result<String, ReadError> {
        match &self.dashboard {
            OldDashboardClient::Codis2(_) => {
                let group = self.list::<OldGroup>("/api/server_groups").await?.pop();
                Ok(group.ok_or(ReadError::NoGroup)?.product_name)
            }
            OldDashboardClient::Codis3(_) => {
                Ok(self.get::<Dashboard>("/topom/model").await?.product_name)
            }
        }
    }

    /// Reads groups and proxies.
    pub(super) async fn read(&self) -> Result<Reported, ReadError> {
        match &self.dashboard {
            OldDashboardClient::Codis2(_) => {
                let groups: Vec<OldGroup> = self.list("/api/server_groups").await?;
                let proxies: Vec<OldProxy> = self.list("/api/proxy/list").await?;
                let online = proxies.iter().filter(|proxy| proxy.state == "online");
                Ok(Reported {
                    online: online.map(|proxy| proxy.addr.clone()).collect(),
                    offline: groups.iter().flat_map(offline_servers).collect(),
                    groups: groups.into_iter().map(group).collect(),
                    proxies: proxies.into_iter().map(|proxy| proxy.debug_var_addr).collect(),
                    has_sentinels: false,
                })
            }
            OldDashboardClient::Codis3(_) => {
                let stats: Stats = self.get("/topom/stats").await?;
                let proxies = stats.proxy.models.into_iter();
                let sentinels = stats.sentinels.and_then(|stats| stats.model);
                Ok(Reported {
                    groups: stats.group.models,
                    proxies: proxies.map(|proxy| proxy.admin_addr).collect(),
                    online: Vec::new(),
                    offline: Vec::new(),
                    has_sentinels: sentinels.is_some_and(|model| !model.servers.is_empty()),
                })
            }
        }
    }

    /// The client addresses of the proxies that have a session with ZooKeeper. Not for Codis 3.
    pub(super) async fn registered_proxies(&self) -> Result<Vec<String>, ReadError> {
        let proxies: Vec<OldProxy> = self.list("/api/proxy/list").await?;
        Ok(proxies.into_iter().map(|proxy| proxy.addr).collect())
    }

    /// Whether the dashboard is that of Codis 1.9. Codis 2.0 does not have the first route, and only RebornDB has the second.
    pub(super) async fn is_codis_1(&self) -> bool {
        let status = async |path| self.fetch(path).await.ok().map(|response| response.status);
        status("/api/rebalance/status").await == Some(STATUS_OK)
            && status("/ping").await == Some(STATUS_NOT_FOUND)
    }

    /// Removes the fences of all proxies that are not online.
    pub(super) async fn remove_fences(&self) -> Result<(), ChangeError> {
        self.change(Method::GET, &self.url("/api/remove_fence"), Vec::new()).await
    }

    /// Makes a replica the primary of its group.
    pub(super) async fn promote(&self, group: u16, replica: &str) -> Result<(), ChangeError> {
        match &self.dashboard {
            OldDashboardClient::Codis2(addr) => {
                let url = url_of(addr, format!("/api/server_group/{group}/promote"));
                self.change(Method::POST, &url, replica_form(group, replica)).await
            }
            OldDashboardClient::Codis3(_) => {
                self.change_codis3(&format!("group/promote/{{x}}/{group}/{replica}")).await
            }
        }
    }

    /// Makes a server a replica of the primary of its group.
    pub(super) async fn add_replica(&self, group: u16, server: &str) -> Result<(), ChangeError> {
        match &self.dashboard {
            OldDashboardClient::Codis2(addr) => {
                let url = url_of(addr, format!("/api/server_group/{group}/addServer"));
                self.change(Method::PUT, &url, replica_form(group, server)).await
            }
            OldDashboardClient::Codis3(_) => {
                match self.change_codis3(&format!("group/action/create/{{x}}/{server}")).await {
                    // Another process has requested the synchronization first, which has the same
                    // effect.
                    Err(ChangeError::Other(cause)) if cause.ends_with(REQUESTED) => Ok(()),
                    result => result,
                }
            }
        }
    }

    async fn change_codis3(&self, path: &str) -> Result<(), ChangeError> {
        let path = path.replace("{x}", dashboard_xauth(&self.product_name).expose());
        self.change(Method::PUT, &self.url(&format!("/api/topom/{path}")), Vec::new()).await
    }

    fn url(&self, path: &str) -> String {
        url_of(&self.dashboard, path)
    }

    /// Reads a list. The dashboard may send `null` for an empty list.
    async fn list<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>, ReadError> {
        Ok(self.get::<Option<Vec<T>>>(path).await?.unwrap_or_default())
    }

    async fn fetch(&self, path: &str) -> Result<Response, ReadError> {
        let request = self.http.request(Method::GET, &self.url(path));
        send(request, Vec::new(), READ_TIMEOUT).await.map_err(ReadError::Http)
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ReadError> {
        let response = self.fetch(path).await?;
        if response.status != STATUS_OK {
            return Err(ReadError::Refused(refusal(&response)));
        }
        serde_json::from_slice(&response.body).map_err(ReadError::Malformed)
    }

    async fn change(&self, method: Method, url: &str, body: Vec<u8>) -> Result<(), ChangeError> {
        let response = send(self.http.request(method, url), body, CHANGE_TIMEOUT).await;
        let response = response.map_err(|error| ChangeError::Other(error.to_string()))?;
        if response.status == STATUS_OK {
            return Ok(());
        }
        let text = String::from_utf8_lossy(&response.body);
        Err(match text.lines().find_map(|line| line.split_once(FENCED)) {
            Some((_, addrs)) if !addrs.trim().is_empty() => {
                ChangeError::Fenced(addrs.split_whitespace().map(excerpt).collect())
            }
            _ => ChangeError::Other(refusal(&response)),
        })
    }
}

/// The cause of an error, without the stack trace that Codis 3 adds.
fn refusal(response: &Response) -> String {
    if let Err(ApiError::Refused(cause) | ApiError::Unfinished(cause)) =
        successful(response.clone())
    {
        return cause;
    }
    format!("status {}: {}", response.status, excerpt(&String::from_utf8_lossy(&response.body)))
}

fn replica_form(group: u16, addr: &str) -> Vec<u8> {
    json!({"type": "slave", "group_id": group, "addr": addr}).to_string().into_bytes()
}

fn offline_servers(group: &OldGroup) -> impl Iterator<Item = (u16, String)> {
    let offline = group.servers.iter().flatten().filter(|server| server.kind == "offline");
    offline.map(|server| (group.id, server.addr.clone()))
}

/// Converts a group of Codis 2. The primary comes first, and offline servers are left out. In the middle of a
/// promotion there is no primary: then the group is empty.
fn group(old: OldGroup) -> Group {
    let mut servers = old.servers.unwrap_or_default();
    let has_primary = servers.iter().any(|server| server.kind == "master");
    servers.retain(|server| has_primary && server.kind != "offline");
    // `false` sorts first, so the primary does.
    servers.sort_by_key(|server| server.kind != "master");
    let servers = servers
        .into_iter()
        .map(|server| GroupServer { addr: server.addr, ..GroupServer::default() });
    Group { id: old.id, servers: servers.collect(), ..Group::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_primary_of_an_old_group_comes_first() {
        let text = r#"{"id":1,"product_name":"test","servers":[{"type":"slave","group_id":1,"addr":"a:1"},
            {"type":"offline","group_id":1,"addr":"b:1"},{"type":"master","group_id":1,"addr":"c:1"}]}"#;
        let group = group(serde_json::from_str(text).unwrap());
        let addrs: Vec<_> = group.servers.iter().map(|server| server.addr.as_str()).collect();
        assert_eq!((group.id, addrs), (1, vec!["c:1", "a:1"]));
    }
}
