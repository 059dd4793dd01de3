//! Reads and validates the settings for TLS, the PROXY protocol and the limits of users.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::addr::TLS_SCHEME;
use crate::choices::ClientCertificates;
use crate::dashboard::DashboardConfig;
use crate::settings::Config;
use crate::typed_addr::Peer;
use crate::types::FilePath;
use crate::units::parse_count;
use crate::validate::Findings;
use crate::words::list_items;

/// The files for one kind of TLS connections. Their settings are `ca_file`, `cert_file` and `key_file` with a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// Such as `backend_tls`.
    pub prefix: &'static str,
    /// The authorities that may sign the certificates of peers. `None`: those of the system.
    pub ca: FilePath,
    /// The certificate of this process, followed by its intermediate ones.
    pub cert: FilePath,
    /// The private key of the certificate.
    pub key: FilePath,
}

/// The settings for TLS that proxies and dashboards have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// The files for the ports of this process, and for the ports of other proxies and dashboards.
    pub own: TlsFiles,
    /// Whether proxies and dashboards use HTTPS.
    pub is_for_admin: bool,
    /// Whether HTTPS clients need certificates.
    pub admin_clients: ClientCertificates,
    /// The files for servers and Sentinels.
    pub backend: TlsFiles,
    /// Whether servers use TLS even if their addresses do not say so.
    pub is_for_backends: bool,
    /// The name in the certificates of servers. Empty: their host.
    pub backend_name: String,
    /// Whether every certificate of a server is accepted.
    pub trusts_all_backends: bool,
    /// Whether a signed certificate of a server may have any name.
    pub ignores_backend_names: bool,
    /// The files for ZooKeeper and etcd.
    pub coordinator: TlsFiles,
    /// Whether coordinators use TLS even if their addresses do not say so.
    pub is_for_coordinators: bool,
}

/// Implements `tls` for the tables of a proxy and of a dashboard, which have the same fields for TLS.
macro_rules! tls_settings {
    ($($table:ty),+) => {$(
        impl $table {
            /// The settings for TLS.
            #[must_use]
            pub fn tls(&self) -> TlsSettings {
                let files = |prefix, [ca, cert, key]: [&FilePath; 3]| {
                    TlsFiles { prefix, ca: ca.clone(), cert: cert.clone(), key: key.clone() }
                };
                TlsSettings {
                    own: files("tls", [&self.tls_ca_file, &self.tls_cert_file, &self.tls_key_file]),
                    is_for_admin: self.admin_tls,
                    admin_clients: self.admin_tls_auth_clients,
                    backend: files(
                        "backend_tls",
                        [
                            &self.backend_tls_ca_file,
                            &self.backend_tls_cert_file,
                            &self.backend_tls_key_file,
                        ],
                    ),
                    is_for_backends: self.backend_tls,
                    backend_name: self.backend_tls_server_name.clone(),
                    trusts_all_backends: !self.backend_tls_verify,
                    ignores_backend_names: !self.backend_tls_verify_name,
                    coordinator: files(
                        "coordinator_tls",
                        [
                            &self.coordinator_tls_ca_file,
                            &self.coordinator_tls_cert_file,
                            &self.coordinator_tls_key_file,
                        ],
                    ),
                    is_for_coordinators: self.coordinator_tls,
                }
            }
        }
    )+};
}

tls_settings!(Config, DashboardConfig);

impl TlsSettings {
    pub(crate) fn check(&self, findings: &mut Findings) {
        for (key, files) in [
            ("tls_cert_file", &self.own),
            ("backend_tls_cert_file", &self.backend),
            ("coordinator_tls_cert_file", &self.coordinator),
        ] {
            findings.require(files.cert.is_some() == files.key.is_some(), key, || {
                format!("and `{}_key_file` must be set together", files.prefix)
            });
        }
        let keys = ("admin_tls", "admin_tls_auth_clients");
        self.check_port(keys, self.is_for_admin, self.admin_clients, findings);
        findings.require(
            !self.ignores_backend_names || self.backend.ca.is_some(),
            "backend_tls_verify_name",
            || {
                "can only be off with `backend_tls_ca_file`: anyone gets a certificate of a \
                 public authority"
                    .to_owned()
            },
        );
        findings.warn_if(self.trusts_all_backends, "backend_tls_verify", || {
            "is off: connections to the servers can be intercepted, read and changed".to_owned()
        });
    }

    /// Checks the setting that enables TLS on a port, and that for its clients.
    fn check_port(
        &self,
        (key, clients_key): (&'static str, &'static str),
        is_enabled: bool,
        clients: ClientCertificates,
        findings: &mut Findings,
    ) {
        findings.require(!is_enabled || self.own.cert.is_some(), key, || {
            "requires `tls_cert_file` and `tls_key_file`".to_owned()
        });
        if clients != ClientCertificates::Off {
            findings.require(is_enabled, clients_key, || format!("requires `{key}`"));
            // Without `tls_ca_file`, the authorities of the system would apply. Anyone can get a
            // certificate from those, so it would prove nothing.
            findings.require(self.own.ca.is_some(), clients_key, || {
                "requires `tls_ca_file`".to_owned()
            });
        }
    }
}

impl Config {
    /// Whether `proxy_addr` is the port with TLS.
    #[must_use]
    pub fn is_tls_only(&self) -> bool {
        self.proxy_addr.is_empty()
    }

    /// The first port for clients.
    #[must_use]
    pub fn listen_addr(&self) -> &str {
        if self.is_tls_only() { &self.tls_listen } else { &self.proxy_addr }
    }

    /// The networks from which clients send a header of the PROXY protocol.
    #[must_use]
    pub fn load_balancers(&self) -> Networks {
        Networks(list_items(&self.proxy_protocol_from).filter_map(network).collect())
    }

    /// The permissions of `unix_socket`.
    #[must_use]
    pub fn unix_socket_permissions(&self) -> Option<u32> {
        u32::from_str_radix(&self.unix_socket_mode, 8).ok().filter(|mode| *mode <= 0o777)
    }
}

/// Ranges of IP addresses.
#[derive(Clone, Debug, Default)]
pub struct Networks(Vec<IpNet>);

impl Networks {
    /// Whether there is no range.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of the ranges contains an address.
    #[must_use]
    pub fn contains(&self, addr: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&addr.to_canonical()))
    }
}

fn network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

/// The number for a user in a list such as `batch=10, *=100`. `None`: there is no limit.
#[must_use]
pub fn user_limit(list: &str, user: &str) -> Option<u64> {
    let of = |wanted| list_items(list).filter_map(limit).find(|(name, _)| *name == wanted);
    of(user).or_else(|| of("*")).map(|(_, number)| number).filter(|number| *number > 0)
}

fn limit(item: &str) -> Option<(&str, u64)> {
    let (name, number) = item.rsplit_once('=').filter(|(name, _)| !name.is_empty())?;
    Some((name, parse_count(number).ok()?))
}

/// Checks the settings of a proxy.
pub(crate) fn check(config: &mut Config, findings: &mut Findings) {
    findings.parse_optional_addr("tls_listen", &mut config.tls_listen, |text| {
        Peer::TLS_PROXY.listen_addr(text.strip_prefix(TLS_SCHEME).unwrap_or(text))
    });
    let tls = config.tls();
    tls.check(findings);
    let keys = ("tls_listen", "tls_auth_clients");
    tls.check_port(keys, !config.tls_listen.is_empty(), config.tls_auth_clients, findings);
    let has_certificates = config.tls_auth_clients != ClientCertificates::Off;
    findings.require(
        has_certificates || !config.tls_auth_clients_user,
        "tls_auth_clients_user",
        || "requires `tls_auth_clients`".to_owned(),
    );
    if let Some(item) = list_items(&config.proxy_protocol_from).find(|item| network(item).is_none())
    {
        findings.require(false, "proxy_protocol_from", || {
            format!("must list IP addresses or networks like `192.0.2.0/24`, not `{item}`")
        });
    }
    findings.require(config.unix_socket_permissions().is_some(), "unix_socket_mode", || {
        "must have three octal digits, like \"660\"".to_owned()
    });
    for (key, list) in [
        ("user_max_connections", &config.user_max_connections),
        ("user_max_requests", &config.user_max_requests),
    ] {
        if let Some(item) = list_items(list).find(|item| limit(item).is_none()) {
            findings.require(false, key, || {
                format!("must list items like `batch=10` or `*=100`, not `{item}`")
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Loader;

    fn load(text: &str) -> Result<Config, String> {
        let mut loader = Loader::<Config>::new();
        loader.file("proxy.toml", text);
        loader.finish().map(|loaded| loaded.config).map_err(|error| error.to_string())
    }

    const IDENTITY: &str = "tls_cert_file = 'c'\ntls_key_file = 'k'\n";

    #[test]
    fn settings_that_would_protect_nothing_are_refused() {
        for (text, expected) in [
            ("tls_listen = '1'", "`tls_listen` requires `tls_cert_file`"),
            ("admin_tls = true", "`admin_tls` requires `tls_cert_file`"),
            ("backend_tls_key_file = 'k'", "must be set together"),
            ("tls_ca_file = 'a'\ntls_auth_clients = 'required'", "requires `tls_listen`"),
            (
                &format!("{IDENTITY}tls_listen = '1'\ntls_auth_clients = true"),
                "requires `tls_ca_file`",
            ),
            ("tls_auth_clients_user = true", "requires `tls_auth_clients`"),
            ("proxy_addr = ''", "`proxy_addr`"),
            ("requirepass = 'x'\nsession_auth = ''", "use `session_auth`"),
            ("aclfile = 'x'", "use `acl_file`"),
            ("tls-port = 1", "use `tls_listen`"),
            ("proxy_protocol_from = 'lb'", "not `lb`"),
            ("unix_socket_mode = 999", "octal"),
            ("user_max_requests = 'a=1, b'", "not `b`"),
        ] {
            let error = load(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn the_port_with_tls_can_replace_the_other_one() {
        for plain in ["''", "'127.0.0.1:7'"] {
            let config =
                load(&format!("{IDENTITY}tls_listen = '7'\nproxy_addr = {plain}")).unwrap();
            assert_eq!((config.is_tls_only(), config.listen_addr()), (true, "127.0.0.1:7"));
        }
    }

    #[test]
    fn a_variable_of_redis_is_refused_unless_there_is_a_password() {
        for password in ["", "x"] {
            let mut loader = Loader::<Config>::new();
            loader.environment([("KEYWAY_REQUIREPASS", "x"), ("KEYWAY_SESSION_AUTH", password)]);
            assert_eq!(loader.finish().is_err(), password.is_empty());
        }
    }

    #[test]
    fn the_variable_of_the_image_opens_no_closed_port() {
        for (variable, is_closed) in [("KEYWAY_LISTEN", true), ("KEYWAY_PROXY_ADDR", false)] {
            let mut loader = Loader::<Config>::new();
            loader.file("proxy.toml", &format!("{IDENTITY}tls_listen = '7'\nproxy_addr = ''"));
            loader.environment([(variable, "127.0.0.1:8")]);
            assert_eq!(loader.finish().unwrap().config.is_tls_only(), is_closed);
        }
    }

    #[test]
    fn a_user_has_its_own_limit_or_the_general_one() {
        let limits = ["a", "b", "c"].map(|user| user_limit("*=5, a=1, b=0", user));
        assert_eq!(limits, [Some(1), None, Some(5)]);
        assert_eq!(user_limit("a=1", "b"), None);
    }

    #[test]
    fn load_balancers_are_addresses_or_networks() {
        let networks =
            load("proxy_protocol_from = ['192.0.2.0/24', '::1']").unwrap().load_balancers();
        let found = ["::ffff:192.0.2.7", "::1", "192.0.3.1"]
            .map(|ip| networks.contains(ip.parse().unwrap()));
        assert_eq!(found, [true, true, false]);
    }
}
