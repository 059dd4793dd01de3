//! The accepted host names of the admin server.
//!
//! A web page can make its own host name resolve to the address of this server (DNS rebinding). Its
//! scripts could then read everything and send requests, but the `Host` header still contains the name of
//! that site. So the server only accepts names that no other site can have: IP addresses, `localhost`, the
//! names of this machine, the hosts of `admin_addr` and `host_admin`, and the names in `admin_hosts`.
//!
//! The names are collected once, at start.

use std::fs;
use std::net::IpAddr;

use config::Config;

/// Contains aliases of this machine.
const HOSTS_FILE: &str = "/etc/hosts";

/// Contains the search domains.
const RESOLVER_FILE: &str = "/etc/resolv.conf";

/// The names that the `Host` header of a request may contain. This prevents DNS rebinding.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostNames {
    /// The names of this machine and the host of its admin address.
    own: Vec<String>,
    /// The names in `admin_hosts`, and domains that start with a dot.
    allowed: Vec<String>,
}

impl HostNames {
    /// The names of a proxy on the machine `hostname` with the admin address `advertised`.
    pub(crate) fn of(config: &Config, hostname: &str, advertised: &str) -> Self {
        let addrs = [config.admin_addr.as_str(), &config.host_admin, advertised];
        Self::new(hostname, &addrs, &config.admin_hosts)
    }

    /// The names of a server with these addresses, and a list of further names.
    pub(crate) fn new(hostname: &str, addrs: &[&str], allowed: &str) -> Self {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let mut own = machine_names(hostname, &read(HOSTS_FILE), &read(RESOLVER_FILE));
        own.push("localhost".to_owned());
        own.extend(addrs.iter().copied().map(host_of));
        let allowed = allowed.split(',').map(|name| host_of(name.trim()));
        Self { own, allowed: allowed.filter(|name| !name.is_empty()).collect() }
    }

    /// Whether a `Host` header is accepted. An empty one is: DNS rebinding needs a browser, and
    /// browsers always send a name.
    pub(crate) fn accepts(&self, authority: &str) -> bool {
        let host = host_of(authority);
        host.is_empty()
            || host.parse::<IpAddr>().is_ok()
            || self.own.contains(&host)
            || self.is_allowed(&host)
    }

    /// Whether pages of another origin, such as `https://codis.example.org:8080`, may change something.
    pub(crate) fn allows_origin(&self, origin: &str) -> bool {
        let authority = origin.split_once("://").map(|(_, authority)| host_of(authority));
        authority.is_some_and(|host| self.is_allowed(&host))
    }

    fn is_allowed(&self, host: &str) -> bool {
        self.allowed.iter().any(|name| {
            let is_domain = name.starts_with('.');
            if is_domain { host.ends_with(name.as_str()) } else { host == name }
        })
    }
}

/// The host of `host:port`, without brackets and without a final dot.
fn host_of(authority: &str) -> String {
    let authority = authority.trim();
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => authority.split(':').next().unwrap_or_default(),
    };
    host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase()
}

/// The names of a machine: with and without its domain, and its aliases.
fn machine_names(hostname: &str, hosts_file: &str, resolver_file: &str) -> Vec<String> {
    let hostname = hostname.to_ascii_lowercase();
    if hostname.is_empty() {
        return Vec::new();
    }
    let short = hostname.split('.').next().unwrap_or_default();
    let mut names = vec![hostname.clone(), short.to_owned()];
    for line in hosts_file.lines() {
        let line = line.split('#').next().unwrap_or_default().to_ascii_lowercase();
        let aliases: Vec<&str> = line.split_whitespace().skip(1).collect();
        if aliases.contains(&hostname.as_str()) {
            names.extend(aliases.into_iter().map(str::to_owned));
        }
    }
    for line in resolver_file.lines() {
        let mut words = line.split_whitespace();
        if matches!(words.next(), Some("search" | "domain")) {
            let domains = words.map(|domain| domain.trim_matches('.').to_ascii_lowercase());
            let domains = domains.filter(|domain| !domain.is_empty());
            names.extend(domains.map(|domain| format!("{short}.{domain}")));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names() -> HostNames {
        let config = Config {
            admin_addr: "admin.example:11080".to_owned(),
            host_admin: "advertised.example:80".to_owned(),
            admin_hosts: "fe.example, .corp.example".to_owned(),
            ..Config::default()
        };
        HostNames::of(&config, "Proxy-1", "found.example:11080")
    }

    #[test]
    fn addresses_and_own_names_are_accepted() {
        let names = names();
        for host in [
            "",
            "127.0.0.1:11080",
            "10.0.0.7",
            "[::1]:11080",
            "localhost:1",
            "LOCALHOST.",
            "proxy-1:11080",
            "admin.example",
            "advertised.example:11080",
            "found.example",
            "fe.example",
            "a.b.corp.example:80",
        ] {
            assert!(names.accepts(host), "`{host}`");
        }
        for host in [
            "evil.example:11080",
            "127.0.0.1.evil.example",
            "localhost.evil.example",
            "proxy-1.evil.example",
            "x.fe.example",
            "corp.example",
            "evilcorp.example",
            "fe.example@evil.example",
            "2130706433",
            "0x7f.1",
            "[evil.example]",
        ] {
            assert!(!names.accepts(host), "`{host}`");
        }
    }

    #[test]
    fn only_configured_origins_are_allowed() {
        let names = names();
        assert!(names.allows_origin("https://fe.example:8080"));
        for origin in ["null", "", "http://localhost:3000", "http://10.0.0.7", "fe.example"] {
            assert!(!names.allows_origin(origin), "`{origin}`");
        }
        assert!(!HostNames::default().allows_origin("http://"));
    }

    #[test]
    fn aliases_and_search_domains_are_accepted() {
        let hosts =
            "127.0.0.1 localhost\n10.0.0.7 proxy-1.pod.example Proxy-1 # us\n10.0.0.8 other";
        let resolver = "nameserver 10.0.0.2\nsearch ec2.internal. corp.example\n";
        let names = machine_names("proxy-1", hosts, resolver);
        for name in ["proxy-1", "proxy-1.pod.example", "proxy-1.ec2.internal"] {
            assert!(names.contains(&name.to_owned()), "{name}: {names:?}");
        }
        assert!(!names.iter().any(|name| name == "localhost" || name == "other"), "{names:?}");
        assert!(machine_names("proxy-1.corp.example", "", "").contains(&"proxy-1".to_owned()));
        assert!(machine_names("", hosts, resolver).is_empty());
    }
}
