//! Builds the settings of a proxy and of a dashboard from the same sources.
//!
//! A name that both tables have applies to both. The plain settings of [`ServeConfig`] then set the settings
//! that they stand for. If such a setting has another value already, that is an error: neither may silently
//! win, because both can restrict access.

use super::{Loaded, Loader, ReadSecret, closest_to, is_setting};
use crate::choices::{FailoverMode, StoreName};
use crate::dashboard::DashboardConfig;
use crate::error::{ConfigError, Origin, Problem};
use crate::serve::ServeConfig;
use crate::settings::Config;
use crate::table::{self, Table};
use crate::typed_addr::Peer;
use crate::users::{User, UserRole};
use crate::value::Given;
use crate::words::list_items;

/// The user of the dashboard that has the admin password.
pub const ADMIN_USER: &str = "admin";

/// The default of `proxy_max_clients`: that of `maxclients` in Redis. `keyway proxy` keeps that of Codis.
const CLIENTS_DEFAULT: usize = 10_000;

/// The settings of both parts of `keyway serve`.
#[derive(Clone, Debug)]
pub struct Served {
    /// The settings of the proxy.
    pub proxy: Config,
    /// The settings of the dashboard.
    pub dashboard: DashboardConfig,
}

/// Builds the settings of a proxy and of a dashboard from the same sources.
#[derive(Debug)]
pub struct ServeLoader {
    plain: Loader<ServeConfig>,
    proxy: Loader<Config>,
    dashboard: Loader<DashboardConfig>,
}

/// Whether a name is for the dashboard. Its addresses and its directory must differ from those of
/// the proxy, so these shared names only apply to the proxy.
fn is_for_dashboard(name: &str) -> bool {
    is_setting::<DashboardConfig>(name)
        && !matches!(name, "admin_addr" | "host_admin" | "state_dir")
}

/// Whether a name is for the proxy. This includes the names that no table knows, so that exactly
/// one loader reports them. The coordinator only belongs to the dashboard.
fn is_for_proxy(name: &str) -> bool {
    let is_of_others = is_setting::<ServeConfig>(name) || is_setting::<DashboardConfig>(name);
    (is_setting::<Config>(name) || !is_of_others)
        && !matches!(name, "coordinator_name" | "coordinator_addr")
}

/// The error for an unknown name in a file. A misspelt password must not leave a port open.
pub(super) fn unknown(name: &str) -> String {
    let plain = table::keys::<ServeConfig>().map(|key| key.name);
    let others = table::keys::<Config>()
        .map(|key| key.name)
        .chain(table::keys::<DashboardConfig>().map(|key| key.name));
    let advice =
        closest_to(name, plain.chain(others)).map(|closest| format!(", did you mean `{closest}`?"));
    format!("unknown setting `{name}`{}", advice.unwrap_or_default())
}

/// The setting without which a proxy or a dashboard would be open if it ignored this plain one.
pub(super) fn protection<C: Table>(name: &str) -> Option<&'static str> {
    [
        ("client_password", "session_auth"),
        ("admin_password", "admin_auth"),
        ("admin_password", "users"),
        ("tls_for", "tls_listen"),
        ("tls_for", "admin_tls"),
    ]
    .into_iter()
    .find_map(|(plain, own)| (name.starts_with(plain) && is_setting::<C>(own)).then_some(own))
}

impl ServeLoader {
    /// Starts with the defaults.
    #[must_use]
    pub fn new(read: ReadSecret) -> Self {
        let dashboard =
            DashboardConfig { failover: FailoverMode::Off, ..DashboardConfig::default() };
        let proxy = Config { proxy_max_clients: CLIENTS_DEFAULT, ..Config::default() };
        Self {
            plain: Loader {
                accepts_name: Some(is_setting::<ServeConfig>),
                ..Loader::new().reading_secrets(read)
            },
            proxy: Loader {
                accepts_name: Some(is_for_proxy),
                ..Loader::from_config(proxy).reading_secrets(read)
            },
            dashboard: Loader {
                accepts_name: Some(is_for_dashboard),
                ..Loader::from_config(dashboard).reading_secrets(read)
            },
        }
    }

    /// Whether a file has settings that only fit `keyway serve`.
    #[must_use]
    pub fn is_for(text: &str) -> bool {
        let table: toml::Table = text.parse().unwrap_or_default();
        table.keys().any(|key| is_setting::<ServeConfig>(&super::setting_name(key)))
            || (table.contains_key("servers") && table.contains_key("failover"))
    }

    /// Adds the settings of a TOML file.
    pub fn file(&mut self, name: &str, text: &str) {
        self.plain.toml(name, text);
        self.proxy.toml(name, text);
        self.dashboard.toml(name, text);
    }

    /// Adds the settings of environment variables.
    pub fn environment(&mut self, variables: &[(String, String)]) {
        let chosen = |takes: fn(&str) -> bool| {
            variables
                .iter()
                .filter(move |(name, _)| {
                    takes(&name.trim_start_matches(Config::PREFIX).to_lowercase())
                })
                .cloned()
        };
        self.plain.environment(chosen(is_setting::<ServeConfig>));
        self.proxy.environment(chosen(is_for_proxy));
        // The dashboard reads both prefixes, its own last. KEYWAY_DASHBOARD_LISTEN is left out,
        // because it is the plain setting `dashboard_listen`.
        self.dashboard.variables(Config::PREFIX, chosen(is_for_dashboard));
        self.dashboard.environment(chosen(|name| name != "dashboard_listen"));
    }

    /// Adds a setting from the command line.
    pub fn flag(&mut self, flag: &'static str, key: &str, value: &str) {
        if is_setting::<ServeConfig>(key) {
            self.plain.flag(flag, key, value);
        }
        if is_for_proxy(key) {
            self.proxy.flag(flag, key, value);
        }
        if is_for_dashboard(key) {
            self.dashboard.flag(flag, key, value);
        }
    }

    /// Replaces the servers by those of the command line.
    pub fn servers(&mut self, servers: crate::Servers) {
        self.proxy.config.servers = servers;
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// The errors of the first table that has some.
    pub fn finish(self) -> Result<Loaded<Served>, ConfigError> {
        let Self { plain, mut proxy, mut dashboard } = self;
        let Loaded { config: plain, mut warnings, .. } = plain.finish()?;
        proxy.apply_plain("product_auth", "server_password", plain.server_password.expose());
        proxy.apply_plain("session_auth", "client_password", plain.client_password.expose());
        proxy.apply_plain("admin_auth", "admin_password", plain.admin_password.expose());
        dashboard.apply_plain("product_auth", "server_password", plain.server_password.expose());
        dashboard.apply_plain("proxy_auth", "admin_password", proxy.config.admin_auth.expose());
        dashboard.apply_plain("admin_addr", "dashboard_listen", &plain.dashboard_listen);
        for (name, addrs) in [("etcd", &plain.etcd), ("zookeeper", &plain.zookeeper)]
            .into_iter()
            .filter(|(_, addrs)| !addrs.is_empty())
        {
            dashboard.apply_plain("coordinator_name", name, name);
            dashboard.apply_plain("coordinator_addr", name, addrs);
        }
        proxy.listen_on(&plain.host, ["proxy_addr", "host_proxy"], 19000);
        proxy.listen_on(&plain.host, ["admin_addr", "host_admin"], 11080);
        dashboard.listen_on(&plain.host, ["admin_addr", "host_admin"], 18080);
        list_items(&plain.tls_for).for_each(|peers| use_tls(peers, &mut proxy, &mut dashboard));
        if !plain.tls_for.is_empty() {
            share_certificate(&mut proxy, &mut dashboard);
        }
        check_parts(&mut proxy, &dashboard.config);
        let proxy = proxy.finish()?;
        let dashboard = dashboard.finish()?;
        warnings.extend(proxy.warnings.into_iter().chain(dashboard.warnings));
        let mut config = Served { proxy: proxy.config, dashboard: dashboard.config };
        for logins in [&mut config.proxy.server_logins, &mut config.dashboard.server_logins] {
            logins.extend(
                config.proxy.servers.iter().filter(|url| !url.password.is_empty()).cloned(),
            );
        }
        let users = &mut config.dashboard.users;
        let password = config.proxy.admin_auth.clone();
        if !password.is_empty() && users.iter().all(|user| user.name != ADMIN_USER) {
            users.push(User { name: ADMIN_USER.to_owned(), role: UserRole::Operator, password });
        }
        Ok(Loaded { config, warnings, given: proxy.given })
    }
}

fn use_tls(peers: &str, proxy: &mut Loader, dashboard: &mut Loader<DashboardConfig>) {
    let switch = match peers {
        "servers" => "backend_tls",
        "coordinator" => "coordinator_tls",
        "admin" => "admin_tls",
        _ => {
            let config = &mut proxy.config;
            // `clients`: the port for clients becomes the port with TLS. But if `tls_listen` is
            // set, the operator has chosen a second port, and both stay.
            if config.tls_listen.is_empty()
                && let Ok(addr) = Peer::PROXY.listen_addr(&config.proxy_addr)
            {
                (config.tls_listen, config.proxy_addr) = (addr, String::new());
            }
            return;
        }
    };
    proxy.apply_plain(switch, "tls_for", "true");
    dashboard.apply_plain(switch, "tls_for", "true");
}

/// Servers and coordinators get the one certificate, too. A single server can ask for TLS with its address.
fn share_certificate(proxy: &mut Loader, dashboard: &mut Loader<DashboardConfig>) {
    let own = proxy.config.tls().own;
    for (kind, path) in [("ca", own.ca), ("cert", own.cert), ("key", own.key)] {
        let Some(path) = path else { continue };
        for key in ["backend", "coordinator"].map(|peers| format!("{peers}_tls_{kind}_file")) {
            proxy.set_default(&key, &path.to_string_lossy());
            dashboard.set_default(&key, &path.to_string_lossy());
        }
    }
}

/// Refuses settings with which the proxy would not belong to its dashboard.
fn check_parts(proxy: &mut Loader, dashboard: &DashboardConfig) {
    let config = &proxy.config;
    let mut findings = crate::Findings::default();
    for (key, is_met) in [
        ("cluster", config.cluster.is_empty()),
        ("dashboards", config.dashboards.is_empty()),
        ("topology", !config.topology.is_in_coordinator()),
        ("coordinator_name", dashboard.coordinator_name != StoreName::Filesystem),
        ("state_dir", config.state_dir != crate::StatePath::Off),
        ("admin_addr", !config.admin_addr.ends_with(":0")),
        ("dashboard_listen", !dashboard.admin_addr.ends_with(":0")),
    ] {
        findings.require(is_met, key, || {
            "cannot have this value with `keyway serve`: use `keyway proxy` and `keyway \
             dashboard`"
                .to_owned()
        });
    }
    proxy.problems.extend(proxy.origins.locate(findings.errors));
}

impl<C: Table + PartialEq> Loader<C> {
    fn given(&self, key: &str) -> Option<Origin> {
        if self.emptied.contains(key) { None } else { self.origins.0.get(key).cloned() }
    }

    fn set_default(&mut self, key: &str, value: &str) {
        if self.given(key).is_none() {
            self.set(key, &Given::Text(value), Origin::Default);
        }
    }

    /// Sets `key` to the value of the plain setting `plain`, unless that value is empty. Reports an error if
    /// `key` was given with another value.
    fn apply_plain(&mut self, key: &str, plain: &str, value: &str) {
        let before = self.config.clone();
        let given = self.given(key);
        if !value.is_empty() {
            self.set(key, &Given::Text(value), Origin::Default);
        }
        if let Some(origin) = given
            && self.config != before
        {
            self.problems.push(Problem {
                origin,
                text: format!("`{key}` contradicts `{plain}`: remove one of them"),
            });
        }
    }

    fn listen_on(&mut self, host: &str, [listen, advertised]: [&str; 2], port: u16) {
        if host.is_empty() || self.emptied.contains(listen) {
            return;
        }
        self.set_default(listen, &format!("{host}:{port}"));
        if !matches!(host, "0.0.0.0" | "[::]") {
            self.set_default(advertised, host);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &str, variables: &[(&str, &str)]) -> Result<Served, String> {
        let mut loader = ServeLoader::new(|path| Ok(format!("in {path}")));
        loader.file("keyway.toml", text);
        loader.environment(&Vec::from_iter(
            variables.iter().map(|it| (it.0.to_owned(), it.1.to_owned())),
        ));
        let loaded = loader.finish().map_err(|error| error.to_string())?;
        assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
        Ok(loaded.config)
    }

    #[test]
    fn each_fact_reaches_both_parts() {
        let text = "host = 'a.example'\nserver_password_file = 's'\nadmin_password = 'a, b'\netcd = ['e', 'f']\nsession_auth = ''\nclient_password = 'c'\n\
            tls_for = ['clients', 'servers']\ntls_cert_file = 'crt'\ntls_key_file = 'key'";
        let Served { proxy, dashboard } =
            load(text, &[("KEYWAY_FAILOVER", "on"), ("KEYWAY_PRODUCT_NAME", "p")]).unwrap();
        assert_eq!(
            [&proxy.proxy_addr, &proxy.tls_listen, &proxy.host_admin, &dashboard.host_admin],
            ["", "a.example:19000", "a.example:11080", "a.example:18080"]
        );
        let passwords = [
            &proxy.product_auth,
            &dashboard.product_auth,
            &proxy.session_auth,
            &dashboard.proxy_auth,
            &dashboard.users[0].password,
        ];
        assert_eq!(passwords.map(crate::Secret::expose), ["in s", "in s", "c", "a, b", "a, b"]);
        assert_eq!(
            (&*dashboard.coordinator_addr, &*dashboard.product_name, dashboard.failover),
            ("e:2379,f:2379", "p", FailoverMode::On)
        );
        assert_eq!(
            (proxy.tls(), dashboard.backend_tls, &dashboard.backend_tls_key_file),
            (dashboard.tls(), true, &Some("key".into()))
        );
    }

    #[test]
    fn no_role_changes_by_default() {
        for text in ["", &crate::default_file::<ServeConfig>()] {
            assert_eq!(load(text, &[]).unwrap().dashboard.failover, FailoverMode::Off);
        }
    }

    #[test]
    fn the_other_commands_do_not_ignore_its_passwords() {
        let (mut proxy, mut dashboard) =
            (Loader::<Config>::new(), Loader::<DashboardConfig>::new());
        proxy.file("keyway.toml", "client_password_file = 'a'");
        dashboard.file("keyway.toml", "admin_password = 'a'");
        assert!(proxy.finish().is_err() && dashboard.finish().is_err());
    }

    #[test]
    fn mistakes_are_errors() {
        for (text, expected) in [
            ("client_pasword = 'a'", "did you mean `client_password`"),
            (
                "client_password = 'a'\nsession_auth = 'b'",
                "`session_auth` contradicts `client_password`",
            ),
            ("tls_for = 'client'", "not `client`"),
            ("tls_for = 'clients'", "requires `tls_cert_file`"),
            ("host = 'a:1'", "without a port"),
            ("cluster = ['a']", "use `keyway proxy`"),
        ] {
            let error = load(text, &[]).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
