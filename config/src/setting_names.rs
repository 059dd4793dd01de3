//! The names of the passwords in messages. `keyway serve` has its own names; the other commands have those of
//! Codis.

use std::sync::atomic::{AtomicBool, Ordering};

/// The settings that an operator has to change for each password.
#[derive(Debug)]
pub struct SettingNames {
    /// The password of the servers.
    pub server_password: &'static str,
    /// The password of the clients.
    pub client_password: &'static str,
    /// The password of the admin API of a proxy.
    pub admin_password: &'static str,
    /// The password of the admin API of the proxies, in the settings of a dashboard.
    pub proxy_password: &'static str,
    /// The logins for the page of a dashboard.
    pub users: &'static str,
    /// The usual password with which proxies and dashboards prove to each other that they belong together.
    pub shared_password: &'static str,
}

const OF_CODIS: SettingNames = SettingNames {
    server_password: "product_auth",
    client_password: "session_auth",
    admin_password: "admin_auth",
    proxy_password: "proxy_auth",
    users: "users",
    shared_password: "product_auth",
};

const OF_SERVE: SettingNames = SettingNames {
    server_password: "server_password",
    client_password: "client_password",
    admin_password: "admin_password",
    proxy_password: "admin_password",
    users: "admin_password",
    shared_password: "admin_password",
};

/// Whether this process has the settings of `keyway serve`.
static IS_SERVE: AtomicBool = AtomicBool::new(false);

/// Lets all later messages of this process have the names of `keyway serve`.
pub fn use_names_of_serve() {
    IS_SERVE.store(true, Ordering::Relaxed);
}

/// The names that the operator of this process uses.
#[must_use]
pub fn setting_names() -> &'static SettingNames {
    if IS_SERVE.load(Ordering::Relaxed) { &OF_SERVE } else { &OF_CODIS }
}
