//! How the settings of a proxy are named, checked and printed. `settings.rs` lists them.

use crate::settings::{Config, SECTIONS};
use crate::table::{Section, Table};
use crate::validate::{self, Findings};

impl Table for Config {
    const PREFIX: &'static str = "KEYWAY_";
    const SHORT_VARIABLES: &'static [(&'static str, &'static str)] =
        &[("listen", "proxy_addr"), ("admin", "admin_addr")];
    const HAS_EARLIER_NAMES: bool = true;
    const DEFAULT_CONFIG: &'static str = "keyway --default-config";
    const COMMON: &'static [&'static str] = &[
        "servers",
        "proxy_addr",
        "session_auth",
        "product_auth",
        "admin_addr",
        "admin_auth",
        "product_name",
        "state_dir",
        "proxy_max_clients",
        "workers",
        "log_level",
        "log_format",
    ];
    const HEAD: &'static str = "\
# Settings of a Keyway proxy, with their defaults.
#
# Durations: a string with the unit ns, us, ms, s, m, h or d: \"30s\". A number is in seconds.
# Sizes: a string with the unit b, kb, mb, gb, tb or pb: \"64mb\". A number is in bytes.
#
# Flags of `keyway proxy` override environment variables, which override this file. The variable
# of a setting is KEYWAY_ and its name in upper case, such as KEYWAY_SESSION_AUTH.
# `keyway check FILE` validates a file.
";

    fn sections() -> &'static [Section<Self>] {
        SECTIONS
    }

    fn check(&mut self) -> Findings {
        validate::check(self)
    }
}
