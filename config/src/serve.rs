//! The settings that only `keyway serve` has. Each states one fact for both the proxy and the dashboard.

use crate::secret::Secret;
use crate::table::{Section, Table, settings};
use crate::typed_addr::Peer;
use crate::types::{List, Text};
use crate::validate::Findings;
use crate::words::list_items;

settings! {
    /// The plain settings of `keyway serve`.
    ServeConfig

    ["One file for the proxy and the dashboard"]

    /// The name or IP address of this machine, on which all three ports listen. Empty: only this
    /// machine can connect.
    host: Text = String::new();
    /// Address of the dashboard and its page. Empty: port 18080 of `host`.
    dashboard_listen: Text = String::new();
    /// Password of the Redis servers.
    server_password: Secret = Secret::default();
    /// Password that clients must send.
    client_password: Secret = Secret::default();
    /// Password of the user `admin` on the page, and of the admin API of the proxy.
    admin_password: Secret = Secret::default();
    /// The members of an etcd that stores the product for several machines. Empty: the product is
    /// in the state directory.
    etcd: List = String::new();
    /// The servers of a ZooKeeper that stores the product for several machines, instead of etcd.
    zookeeper: List = String::new();
    /// The connections that use `tls_cert_file`, `tls_key_file` and `tls_ca_file`: any of
    /// `["clients", "admin", "servers", "coordinator"]`. Without `servers`, only those with a
    /// `rediss://` address use them.
    tls_for: List = String::new();
}

impl Table for ServeConfig {
    const PREFIX: &'static str = "KEYWAY_";
    const SHORT_VARIABLES: &'static [(&'static str, &'static str)] = &[];
    const HAS_EARLIER_NAMES: bool = false;
    const DEFAULT_CONFIG: &'static str = "keyway serve --default-config";
    const COMMON: &'static [&'static str] =
        &["host", "server_password", "client_password", "admin_password"];
    const HEAD: &'static str = "\
# Settings of `keyway serve`. The variable of a setting is KEYWAY_ and its name in upper case.
#
# This file can also have all settings of `keyway proxy --default-config` and of
# `keyway dashboard --default-config`, such as these two.

# The servers of the first start. Later, `keyway admin` adds and removes servers.
servers = []

# `on` replaces dead primaries. With `off`, only your commands change the role of a server.
failover = \"off\"
";

    fn sections() -> &'static [Section<Self>] {
        SECTIONS
    }

    fn check(&mut self) -> Findings {
        let mut findings = Findings::default();
        if self.host.parse::<std::net::Ipv6Addr>().is_ok() {
            self.host = format!("[{}]", self.host);
        }
        // The parser takes an address, so the host gets an arbitrary port.
        let is_host = Peer::ADMIN.listen_addr(&format!("{}:1", self.host)).is_ok();
        findings.require(self.host.is_empty() || is_host, "host", || {
            "must be a name or an IP address, without a port".to_owned()
        });
        findings.require(self.etcd.is_empty() || self.zookeeper.is_empty(), "etcd", || {
            "cannot be used with `zookeeper`".to_owned()
        });
        findings.parse_optional_addr("etcd", &mut self.etcd, |text| Peer::ETCD.addrs(text));
        findings.parse_optional_addr("zookeeper", &mut self.zookeeper, |text| {
            Peer::ZOOKEEPER.addrs(text)
        });
        findings.parse_optional_addr("dashboard_listen", &mut self.dashboard_listen, |text| {
            Peer::DASHBOARD.listen_addr(text)
        });
        for item in list_items(&self.tls_for) {
            findings.require(
                matches!(item, "clients" | "admin" | "servers" | "coordinator"),
                "tls_for",
                || {
                    format!(
                        "must list `clients`, `admin`, `servers` or `coordinator`, not `{item}`"
                    )
                },
            );
        }
        findings
    }
}
