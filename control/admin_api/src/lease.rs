//! The leases of proxies, see docs/operating/failover.md.
//!
//! | request                            | from, to          | effect                                                  |
//! |------------------------------------|-------------------|---------------------------------------------------------|
//! | `PUT /api/proxy/lease/{xauth}`     | leader, proxy     | whether the proxy needs a lease, and where it gets it   |
//! | `PUT /api/keyway/grants?proxy=...` | proxy, dashboard  | the dashboard records that it has extended the lease    |
//! | `GET /api/keyway/grants?proxy=...` | leader, dashboard | returns the time since the last extension               |

use std::time::Duration;

use bytes::Bytes;
use config::Secret;
use serde::{Deserialize, Serialize};

use crate::auth::{PROOF_HEADER, fleet_proof};
use crate::client::{ApiError, parse, successful};
use crate::http::url_of;
use crate::http::{HttpClient, Method, send};

/// The route of dashboards for grants.
pub const GRANTS_PATH: &str = "/api/keyway/grants";

/// The data of [`LeaseForm::directory`] while its proxy has to give up its lease.
pub const DISMISSAL: &[u8] = b"dismissed";

/// Where a proxy gets its lease. `null` as the body: the proxy needs no lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseForm {
    /// The kind of the coordinator: `zookeeper` or `etcd`.
    pub kind: String,
    /// Its addresses, `host:port`, separated by commas.
    pub addrs: String,
    /// The node below which the proxy creates its lease.
    pub directory: String,
    /// The lease ends after this time without contact, in milliseconds.
    pub session_timeout_ms: u64,
    /// The dashboards that extend the lease while the coordinator does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grantors: Option<Grantors>,
}

/// The dashboards of which a majority can extend a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grantors {
    /// The epoch of the leader, and a number that increases in this epoch. A proxy refuses older orders.
    pub number: (u64, u64),
    /// How long a grant lasts, in milliseconds.
    pub grant_ms: u64,
    /// The dashboards.
    pub dashboards: Vec<Grantor>,
}

/// One dashboard, for the lease of one proxy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grantor {
    /// The address of the dashboard.
    pub addr: String,
    /// The token of the proxy.
    pub proxy: String,
    /// See [`grant_proof`].
    #[serde(serialize_with = "Secret::serialize_exposed")]
    pub proof: Secret,
}

/// The query of a request about grants.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GrantQuery {
    /// The token of the proxy.
    pub proxy: String,
}

/// The response to the question of the leader.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct GrantReport {
    /// No process at the address of the dashboard has extended the lease for so long, in milliseconds.
    pub unused_for_ms: u64,
}

/// The proof for requests about grants. It contains the address of the dashboard, and a dashboard
/// only accepts proofs for its own address. So a process that is reachable under two addresses
/// cannot count twice towards a majority.
#[must_use]
pub fn grant_proof(product_name: &str, password: &Secret, dashboard: &str, proxy: &str) -> Secret {
    fleet_proof(product_name, password, &["grants", dashboard, proxy].map(str::to_owned))
}

/// How many dashboards must extend a lease, if there are `dashboards` in all.
#[must_use]
pub fn majority(dashboards: usize) -> usize {
    dashboards / 2 + 1
}

impl Grantor {
    /// Asks the dashboard to extend the lease.
    ///
    /// # Errors
    /// The grantor has not confirmed the extension.
    pub async fn extend(&self, http: &HttpClient, limit: Duration) -> Result<(), ApiError> {
        self.request(http, Method::PUT, limit).await.map(drop)
    }

    /// Asks the dashboard for how long it has not extended the lease.
    ///
    /// # Errors
    /// The request failed.
    pub async fn unused_for(
        &self,
        http: &HttpClient,
        limit: Duration,
    ) -> Result<Duration, ApiError> {
        let report: GrantReport = parse(&self.request(http, Method::GET, limit).await?)?;
        Ok(Duration::from_millis(report.unused_for_ms))
    }

    async fn request(
        &self,
        http: &HttpClient,
        method: Method,
        limit: Duration,
    ) -> Result<Bytes, ApiError> {
        let request = http.request(method, &url_of(&self.addr, GRANTS_PATH));
        let request = request.insert_header((PROOF_HEADER, self.proof.expose()));
        let request = request.query(&GrantQuery { proxy: self.proxy.clone() });
        successful(send(request.map_err(|_| ApiError::Body)?, Vec::new(), limit).await?)
    }
}
