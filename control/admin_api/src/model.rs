//! The description of a proxy that dashboards store.

use serde::{Deserialize, Serialize};

/// A proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Model {
    /// Identifies the proxy in the coordinator; unchanged by a restart.
    pub token: String,
    /// When the proxy started; only for display.
    pub start_time: String,
    /// The address of the admin API.
    pub admin_addr: String,
    /// The address family of the port for clients, such as `tcp4`.
    pub proto_type: String,
    /// The address for clients.
    pub proxy_addr: String,
    /// The path of the proxy's node for Jodis clients; empty if it does not register.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub jodis_path: String,
    /// The product to which the proxy belongs.
    pub product_name: String,
    /// The process id.
    pub pid: u32,
    /// The working directory.
    pub pwd: String,
    /// The operating system, as in `uname -a`.
    pub sys: String,
    /// The host name of the machine.
    pub hostname: String,
    /// A label.
    pub datacenter: String,
}
