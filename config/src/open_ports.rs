//! The ports that other machines can use without a password: the one answer for `keyway check`, `status` and the page.

use std::net::SocketAddr;

use crate::{ClientCertificates, Config, DashboardConfig, KeyNames, setting_names};

impl Config {
    /// A warning for each open port. `has_login`: a password or the ACL file restricts clients.
    #[must_use]
    pub fn open_ports(&self, has_login: bool) -> Vec<String> {
        let names = setting_names();
        let has_certificates = self.tls_auth_clients == ClientCertificates::Required;
        let mut found =
            Vec::from_iter(open_port(&self.proxy_addr, has_login, "use", names.client_password));
        found.extend(open_port(
            &self.tls_listen,
            has_login || has_certificates,
            "use",
            names.client_password,
        ));
        if self.admin_tls_auth_clients != ClientCertificates::Required {
            let admin = |is_protected, action| {
                open_port(&self.admin_addr, is_protected, action, names.admin_password)
            };
            let hides_keys = self.protects_key_names() || self.key_names != KeyNames::Show;
            found.extend(
                admin(!self.is_admin_open(), "use")
                    .or_else(|| admin(hides_keys, "read names of keys at")),
            );
        }
        found
    }
}

impl DashboardConfig {
    /// A warning if its port is open.
    #[must_use]
    pub fn open_port(&self) -> Option<String> {
        let has_certificates = self.admin_tls_auth_clients == ClientCertificates::Required;
        let names = setting_names();
        // Proxies register without a user, so `users` alone does not protect the port. That needs
        // the password of the proxies, too.
        let has_secret = !self.product_auth.is_empty() || !self.proxy_auth.is_empty();
        let port = |is_protected, setting| {
            open_port(&self.admin_addr, has_certificates || is_protected, "use", setting)
        };
        port(!self.users.is_empty(), names.users)
            .or_else(|| port(has_secret, names.proxy_password))
            .or_else(|| port(!self.codis_tools, "codis_tools = false"))
    }
}

fn open_port(addr: &str, is_protected: bool, action: &str, setting: &str) -> Option<String> {
    let is_local = addr.is_empty()
        || addr.starts_with('/')
        || addr.starts_with("localhost:")
        || addr.parse::<SocketAddr>().is_ok_and(|addr| addr.ip().is_loopback());
    (!is_local && !is_protected)
        .then(|| format!("other machines can {action} {addr} without a password: set `{setting}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tools_of_codis_open_a_port_despite_its_users() {
        let config = DashboardConfig {
            admin_addr: "0.0.0.0:1".to_owned(),
            users: vec!["a:operator:b".parse().unwrap()],
            proxy_auth: crate::Secret::new("c"),
            ..DashboardConfig::default()
        };
        assert_eq!(config.open_port(), None);
        assert!(DashboardConfig { codis_tools: true, ..config }.open_port().is_some());
    }
}
