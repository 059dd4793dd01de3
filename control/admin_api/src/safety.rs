//! [`SAFETY_PATH`] of a dashboard: what a site depends on, and what its failures would cost.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The route of a dashboard for a [`SafetyReport`].
pub const SAFETY_PATH: &str = "/api/keyway/safety";

/// What a site depends on, and what the loss of each machine would cost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SafetyReport {
    /// What the leader has observed.
    #[serde(flatten)]
    pub facts: SafetyFacts,
    /// All machines with a server, a proxy, a dashboard or a member of the coordinator.
    pub machines: Vec<MachineReport>,
}

/// What only the leader knows, beside the report of the product.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SafetyFacts {
    /// The kind of the coordinator. `None`: the product is in a directory of the dashboard.
    pub coordinator: Option<String>,
    /// The members that the settings name.
    pub members: Vec<MemberReport>,
    /// The certificate that expires first. `None`: none is known.
    pub next_certificate: Option<CertificateReport>,
    /// What a power failure of all machines would cost.
    pub power_failure: Cost,
    /// By group: why its primary would not be replaced if it died now.
    #[serde(skip)]
    pub obstacles: BTreeMap<u16, String>,
    /// Whether a failover is possible while a proxy does not answer.
    #[serde(skip)]
    pub has_leases: bool,
}

/// A member of the coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReport {
    /// Its address.
    pub addr: String,
    /// Whether it answers the leader. `None`: it was not asked yet.
    pub answers: Option<bool>,
}

/// A certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateReport {
    /// The process that uses the certificate.
    pub owner: String,
    /// When the certificate expires, in seconds since 1970.
    pub expires: u64,
}

/// A machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineReport {
    /// Its name, as in the addresses of its processes.
    pub name: String,
    /// What its loss would cost.
    pub loss: Cost,
    /// Its servers in the order in which to take them out of use.
    pub servers: Vec<String>,
    /// Why the machine must not be stopped now. The maintenance of each server has further checks.
    pub maintenance_obstacle: Option<String>,
}

/// What a failure would cost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cost {
    /// How bad the failure would be.
    pub severity: Severity,
    /// What would happen.
    pub text: String,
}

/// The kinds of costs, the mildest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// At most a pause, or new connections.
    Harmless,
    /// The dashboard cannot tell.
    #[default]
    Unknown,
    /// Acknowledged writes may be lost.
    Writes,
    /// Requests fail until an operator acts.
    Outage,
    /// The only copy of some keys is lost.
    Keys,
}

impl Severity {
    /// A cost of this kind.
    pub fn because(self, text: impl Into<String>) -> Cost {
        Cost { severity: self, text: text.into() }
    }
}
