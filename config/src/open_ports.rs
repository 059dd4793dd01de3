//! The ports that other machines can use without a password: the one answer for `keyway check`, `status` and the page.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::{ClientCertificates, Config, DashboardConfig, KeyNames};

impl Config {
    /// A warning for each open port. `has_login`: a password or the ACL file restricts clients.
    #[must_use]
    pub fn open_ports(&self, has_login: bool) -> Vec<String> {
        let has_certificates = self.tls_auth_clients == ClientCertificates::Required;
        let mut found =
            Vec::from_iter(open_port(&self.proxy_addr, has_login, "use", "session_auth"));
        found.extend(open_port(
            &self.tls_listen,
            has_login || has_certificates,
            "use",
            "session_auth",
        ));
        if self.admin_tls_auth_clients != ClientCertificates::Required {
            let admin = |is_protected, action| {
                open_port(&self.admin_addr, is_protected, action, "admin_auth")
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
        // Proxies register without a user.
        let has_secret = !self.product_auth.is_empty() || !self.proxy_auth.is_empty();
        let port = |is_protected, setting| {
            open_port(&self.admin_addr, has_certificates || is_protected, "use", setting)
        };
        port(!self.users.is_empty(), "users")
            .or_else(|| port(has_secret, "proxy_auth"))
            .or_else(|| port(!self.codis_tools, "codis_tools = false"))
    }
}

/// Whether this process belongs to `keyway serve`.
static IS_SERVED: AtomicBool = AtomicBool::new(false);

/// Lets [`with_own_names`] return the names of `keyway serve`.
pub fn use_plain_names() {
    IS_SERVED.store(true, Ordering::Relaxed);
}

/// A message with the names of settings that the operator of this process uses.
#[must_use]
pub fn with_own_names(text: &str) -> String {
    if IS_SERVED.load(Ordering::Relaxed) { with_plain_names(text) } else { text.to_owned() }
}

/// A message with the names of the settings of `keyway serve`.
#[must_use]
pub fn with_plain_names(warning: &str) -> String {
    let text = warning
        .replace("`session_auth`", "`client_password`")
        .replace("`product_auth`", "`server_password`");
    ["`users`", "`admin_auth`", "`proxy_auth`"]
        .iter()
        .fold(text, |text, name| text.replace(name, "`admin_password`"))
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
