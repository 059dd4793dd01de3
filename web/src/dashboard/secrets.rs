//! The secrets by which a dashboard recognizes other processes and Prometheus. While a secret changes, two
//! values are valid.

use config::{ADMIN_USER, DashboardConfig, Secret, User};

/// The valid values of each secret, the current one first.
#[derive(Clone)]
pub struct AcceptedSecrets {
    /// The password for the admin APIs of the proxies. It is one empty value if the product has no password.
    proxy_passwords: Vec<Secret>,
    /// `product_auth`. A proxy with this setting computes its proofs from it, even if the proxy also has
    /// `admin_auth`.
    product_passwords: Vec<Secret>,
    read_tokens: Vec<Secret>,
}

/// The valid values of a secret. The second value only counts if the first one is set.
fn values(first: &Secret, second: &Secret) -> Vec<Secret> {
    [first, second].into_iter().take_while(|secret| !secret.is_empty()).cloned().collect()
}

impl AcceptedSecrets {
    /// The secrets that the settings of a dashboard contain.
    #[must_use]
    pub fn of(config: &DashboardConfig) -> Self {
        let product_passwords = values(&config.product_auth, &config.second_server_password);
        let proxy_passwords = if !config.proxy_auth.is_empty() {
            values(&config.proxy_auth, &config.second_admin_password)
        } else if !product_passwords.is_empty() {
            product_passwords.clone()
        } else {
            vec![Secret::default()]
        };
        let read_tokens = values(&config.admin_read_token, &config.second_read_token);
        Self { proxy_passwords, product_passwords, read_tokens }
    }

    /// Whether the proxies have no password.
    pub(super) fn are_proxies_open(&self) -> bool {
        self.proxy_passwords.iter().all(Secret::is_empty)
    }

    /// The password from which the proxies compute the hashes of keys.
    pub(super) fn key_hash_password(&self) -> &str {
        self.product_passwords.first().or(self.proxy_passwords.first()).map_or("", Secret::expose)
    }

    /// The passwords of the proxies. Other dashboards compute their proofs from one of them.
    pub(super) fn proxy_passwords(&self) -> &[Secret] {
        &self.proxy_passwords
    }

    /// Whether a proxy that registers has computed this proof.
    pub(super) fn is_proxy_proof(&self, given: &str, proof: impl Fn(&Secret) -> Secret) -> bool {
        let mut passwords = self.product_passwords.iter().chain(&self.proxy_passwords);
        passwords.any(|password| proof(password).matches(given.as_bytes()))
    }

    /// Whether this is the second password of the user `admin`, whose first password is that of the proxies.
    pub(super) fn is_second_login(&self, user: &User, password: &str) -> bool {
        let [first, second] = &self.proxy_passwords[..] else { return false };
        user.name == ADMIN_USER && user.password == *first && second.matches(password.as_bytes())
    }

    pub(super) fn is_read_token(&self, given: &str) -> bool {
        self.read_tokens.iter().any(|token| token.matches(given.as_bytes()))
    }
}
