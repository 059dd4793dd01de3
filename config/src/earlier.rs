//! The setting names of Codis 1.9, Codis 2.0 and RebornDB, in their files and flags.
//!
//! One table is enough, because no name has two meanings. Most values have the same form as in
//! Keyway; [`Form`] describes the exceptions.

use std::borrow::Cow;

/// An old name.
#[derive(Debug)]
pub(crate) struct EarlierKey {
    pub(crate) name: &'static str,
    /// The corresponding settings. Empty if there are none.
    pub(crate) settings: &'static [&'static str],
    form: Form,
}

/// How to convert an old value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// No conversion.
    Same,
    /// Milliseconds. Numbers up to [`SECONDS_MAX`] are seconds.
    Milliseconds,
}

/// The largest number that is read as seconds. No session timeout is as short as 100 ms, so such a
/// number cannot mean milliseconds.
const SECONDS_MAX: u64 = 100;

const KEYS: &[EarlierKey] = &[
    same("product", &["product_name"]),
    same("zk", &["coordinator_addr"]),
    same("coordinator", &["coordinator_name"]),
    // The older proxies have one timeout for connecting, reading and writing.
    same(
        "net_timeout",
        &["backend_connect_timeout", "backend_recv_timeout", "backend_send_timeout"],
    ),
    same("proto", &["proto_type"]),
    // In Codis 2.0 clients and servers use the same password.
    same("password", &["session_auth", "product_auth"]),
    same("store_auth", &["product_auth"]),
    same("proxy_auth", &["session_auth"]),
    same("addr", &["proxy_addr"]),
    same("http_addr", &["admin_addr"]),
    same("session_max_timeout", &["session_recv_timeout"]),
    same("session_max_bufsize", &[]),
    EarlierKey {
        name: "zk_session_timeout",
        settings: &["coordinator_session_timeout"],
        form: Form::Milliseconds,
    },
];

const fn same(name: &'static str, settings: &'static [&'static str]) -> EarlierKey {
    EarlierKey { name, settings, form: Form::Same }
}

/// Finds an old name.
pub(crate) fn key(name: &str) -> Option<&'static EarlierKey> {
    KEYS.iter().find(|key| key.name == name)
}

/// The settings for an old name that the TOML files of Codis 3.0 still have.
pub(crate) fn of_codis30(name: &str) -> Option<&'static [&'static str]> {
    key(name).filter(|key| key.name.starts_with("session_max_")).map(|key| key.settings)
}

/// All old names.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    KEYS.iter().map(|key| key.name)
}

impl EarlierKey {
    /// Converts an old value.
    pub(crate) fn value<'v>(&self, value: &'v str) -> Cow<'v, str> {
        match self.form {
            Form::Milliseconds => match value.parse::<u64>() {
                Ok(number) if number > SECONDS_MAX => format!("{number}ms").into(),
                _ => value.into(),
            },
            Form::Same => value.into(),
        }
    }
}

#[cfg(test)]
mod tests;
