//! What an observer reports about servers: `GET /api/proxy/liveness/{xauth}` of proxies, and
//! `GET /api/keyway/liveness` of dashboards.

use std::collections::{BTreeMap, BTreeSet};

use net::liveness::{Observer, Ports};
use serde::{Deserialize, Serialize};

/// The path of a dashboard's answer. The request needs the header [`PROOF_HEADER`](crate::auth::PROOF_HEADER) with
/// the proof for the servers.
pub const LIVENESS_PATH: &str = "/api/keyway/liveness";

/// The maximum number of servers in one question.
pub const SERVERS_MAX: usize = 256;

/// The question, as the query of the URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LivenessQuery {
    /// The addresses of servers, separated by commas.
    pub servers: String,
    /// The addresses are admin ports instead of servers. Observers before 0.4.0 ignore this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub admin: bool,
}

impl LivenessQuery {
    /// Asks about these servers.
    #[must_use]
    pub fn about(addrs: &[String]) -> Self {
        Self::about_ports(addrs, Ports::Servers)
    }

    /// Asks about addresses of this kind.
    #[must_use]
    pub fn about_ports(addrs: &[String], ports: Ports) -> Self {
        Self { servers: addrs.join(","), admin: ports == Ports::Admin }
    }

    /// The answer of this process.
    pub async fn answer(&self, observer: &Observer) -> LivenessReport {
        let ports = if self.admin { Ports::Admin } else { Ports::Servers };
        let errors = observer.silent(&self.addrs(), ports).await;
        let refused = errors.iter().filter(|(_, error)| error.is_refused);
        LivenessReport {
            refused: refused.map(|(addr, _)| addr.clone()).collect(),
            silent: errors.into_iter().map(|(addr, error)| (addr, error.reason)).collect(),
        }
    }

    /// The addresses.
    #[must_use]
    pub fn addrs(&self) -> Vec<String> {
        let addrs = self.servers.split(',').filter(|addr| !addr.is_empty());
        addrs.take(SERVERS_MAX).map(str::to_owned).collect()
    }
}

/// The answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LivenessReport {
    /// The servers that do not answer this observer, with the reason. All others do.
    pub silent: BTreeMap<String, String>,
    /// The silent servers that refuse connections. Observers before 0.4.0 name none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub refused: BTreeSet<String>,
}
