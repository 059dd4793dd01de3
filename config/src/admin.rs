//! Validates the settings for access to the admin API: passwords, read token and host names.

use crate::secret::Secret;
use crate::settings::Config;
use crate::typed_addr::addr_items;
use crate::validate::Findings;
use crate::words::list_items;

impl Config {
    /// The passwords from which callers of the admin API may compute their xauth. The list is never
    /// empty: without any password it contains an empty one.
    ///
    /// The first one is also valid for the other proxies of the product, because all of them accept
    /// `product_auth`.
    #[must_use]
    pub fn admin_passwords(&self) -> Vec<&Secret> {
        let all = [
            &self.product_auth,
            &self.admin_auth,
            &self.second_server_password,
            &self.second_admin_password,
        ];
        let set: Vec<&Secret> = all.into_iter().filter(|password| !password.is_empty()).collect();
        if set.is_empty() { vec![&self.product_auth] } else { set }
    }

    /// All secrets that let a caller of the admin API read. Some of them may be empty.
    #[must_use]
    pub fn reader_secrets(&self) -> Vec<&Secret> {
        let mut secrets = self.admin_passwords();
        secrets.extend([&self.admin_read_token, &self.second_read_token]);
        secrets
    }

    /// Whether callers of the admin API must sign in to see the names of keys. `product_auth` alone does not
    /// require a sign-in, because it is set for the servers.
    #[must_use]
    pub fn protects_key_names(&self) -> bool {
        !self.admin_auth.is_empty() || !self.admin_read_token.is_empty()
    }

    /// Whether no password is set, so that anyone can compute the xauth.
    #[must_use]
    pub fn is_admin_open(&self) -> bool {
        self.admin_passwords().iter().all(|password| password.is_empty())
    }
}

/// Checks the settings for the admin API, and normalizes the list in `admin_hosts`.
pub(crate) fn check(config: &mut Config, findings: &mut Findings) {
    let is_useless = !config.admin_read_token.is_empty() && config.is_admin_open();
    findings.require(!is_useless, "admin_read_token", || {
        "has no effect without a password, because anyone can compute the xauth: also set \
         `admin_auth`"
            .to_owned()
    });
    check_second_secrets(config, findings);
    config.admin_hosts = host_list(&config.admin_hosts);
    for name in list_items(&config.admin_hosts) {
        findings.require(is_host_name(name), "admin_hosts", || {
            format!(
                "contains `{name}`, which is not a host name: use names without a port, separated \
                 by commas, like `proxy.example.org, .corp.example.org`"
            )
        });
    }
}

/// A second secret without the first one would look like a protection, although the port is open.
fn check_second_secrets(config: &Config, findings: &mut Findings) {
    for (key, second, first_key, first) in [
        (
            "second_client_password",
            &config.second_client_password,
            "session_auth",
            &config.session_auth,
        ),
        ("second_admin_password", &config.second_admin_password, "admin_auth", &config.admin_auth),
        (
            "second_server_password",
            &config.second_server_password,
            "product_auth",
            &config.product_auth,
        ),
        (
            "second_read_token",
            &config.second_read_token,
            "admin_read_token",
            &config.admin_read_token,
        ),
    ] {
        findings.require(second.is_empty() || !first.is_empty(), key, || {
            format!("is only for the change of a secret: also set `{first_key}`")
        });
    }
}

/// Separates host names with commas. `*.example.org` becomes `.example.org`.
pub(crate) fn host_list(text: &str) -> String {
    let domain = |name| str::strip_prefix(name, '*').filter(|rest| rest.starts_with('.'));
    addr_items(text).map(|name| domain(name).unwrap_or(name)).collect::<Vec<_>>().join(",")
}

/// Accepts `a.example.org`, and `.example.org` for a domain.
fn is_host_name(text: &str) -> bool {
    let name = text.strip_prefix('.').unwrap_or(text);
    let is_label = |label: &str| {
        !label.is_empty()
            && label.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
    };
    name.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errors(config: &Config) -> Vec<String> {
        let mut findings = Findings::default();
        check(&mut config.clone(), &mut findings);
        findings.errors.into_iter().map(|finding| finding.text).collect()
    }

    fn with_passwords(product_auth: &str, admin_auth: &str) -> Config {
        let (product_auth, admin_auth) = (Secret::new(product_auth), Secret::new(admin_auth));
        Config { product_auth, admin_auth, ..Config::default() }
    }

    #[test]
    fn every_password_is_valid_for_the_admin_api() {
        for (product_auth, admin_auth, expected, is_open) in [
            ("", "", &[""][..], true),
            ("p", "", &["p"], false),
            ("", "a", &["a"], false),
            ("p", "a", &["p", "a"], false),
        ] {
            let config = with_passwords(product_auth, admin_auth);
            let passwords: Vec<&str> =
                config.admin_passwords().into_iter().map(Secret::expose).collect();
            assert_eq!((passwords.as_slice(), config.is_admin_open()), (expected, is_open));
        }
    }

    #[test]
    fn a_read_token_requires_a_password() {
        let with_token = |config| Config { admin_read_token: Secret::new("t"), ..config };
        let refused = errors(&with_token(with_passwords("", "")));
        assert!(refused[0].starts_with("`admin_read_token` has no effect without"), "{refused:?}");
        for (product_auth, admin_auth) in [("p", ""), ("", "a"), ("p", "a")] {
            let config = with_token(with_passwords(product_auth, admin_auth));
            assert!(errors(&config).is_empty());
        }
        assert!(errors(&Config::default()).is_empty());
    }

    #[test]
    fn a_second_password_requires_the_first_one() {
        let with_second = |config| Config { second_admin_password: Secret::new("b"), ..config };
        let refused = errors(&with_second(with_passwords("p", "")));
        assert!(refused[0].ends_with("also set `admin_auth`"), "{refused:?}");
        assert!(errors(&with_second(with_passwords("", "a"))).is_empty());
    }

    #[test]
    fn host_names_have_no_port() {
        let check = |text: &str, count: usize| {
            let config = Config { admin_hosts: text.to_owned(), ..Config::default() };
            assert_eq!(errors(&config).len(), count, "`{text}`");
        };
        check("a, b.example , .example.org,redis_1", 0);
        for text in ["a:80", "*", "a*.example", "http://a", ".", "a..b"] {
            check(text, 1);
        }
        assert_eq!(host_list("a b;*.example,"), "a,b,.example");
    }
}
