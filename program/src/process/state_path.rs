//! Finds the directory in which the proxy saves its state: the setting `state_dir`, or a default.
//!
//! The default directory contains a directory for each proxy of the machine, such as
//! `codis-demo@127.0.0.1-11080`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use config::{Config, StatePath};

/// The directory of all proxies in the state directory of a user.
const PROGRAM: &str = "keyway";

/// The directory for the state of a proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// The proxy saves no state.
    Nowhere,
    /// The default directory. The proxy also starts if it cannot be used.
    Default(PathBuf),
    /// The directory in the settings.
    Configured(PathBuf),
}

impl Place {
    /// The directory, if there is one.
    pub(crate) fn path(&self) -> Option<&Path> {
        match self {
            Self::Nowhere => None,
            Self::Default(path) | Self::Configured(path) => Some(path),
        }
    }
}

/// Finds the directory. `variable` returns an environment variable.
pub(crate) fn place(config: &Config, variable: impl Fn(&str) -> Option<OsString>) -> Place {
    match &config.state_dir {
        StatePath::Off => Place::Nowhere,
        StatePath::Directory(path) => Place::Configured(path.clone()),
        StatePath::Auto => {
            let name = name(&config.product_name, &config.admin_addr);
            let path = name.and_then(|name| Some(base(variable)?.join(name)));
            path.map_or(Place::Nowhere, Place::Default)
        }
    }
}

/// The default directory with this name.
pub(crate) fn default_directory(
    name: &str,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Option<PathBuf> {
    Some(base(variable)?.join(name))
}

/// The directory for the state of all proxies and dashboards.
pub(crate) fn base(variable: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let path = |name| variable(name).map(PathBuf::from).filter(|path| path.is_absolute());
    // With several directories, systemd separates them with colons.
    let first = |paths: OsString| std::env::split_paths(&paths).next();
    let by_systemd = variable("STATE_DIRECTORY").and_then(first);
    by_systemd
        .filter(|path| path.is_absolute())
        .or_else(|| Some(path("XDG_STATE_HOME")?.join(PROGRAM)))
        .or_else(|| Some(path("HOME")?.join(".local/state").join(PROGRAM)))
}

/// The name of the directory of one proxy. With port 0 there is none, because the address differs after a
/// restart.
fn name(product: &str, admin_addr: &str) -> Option<String> {
    let (host, port) = admin_addr.rsplit_once(':')?;
    if port.parse() == Ok(0_u16) {
        return None;
    }
    let host = host.trim_matches(['[', ']']);
    let is_safe = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '@');
    let name = format!("{product}@{host}-{port}");
    Some(name.chars().map(|c| if is_safe(c) { c } else { '-' }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(variables: &[(&str, &str)], expected: &str) {
        let variable = |name: &str| -> Option<OsString> {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| value.into())
        };
        let place = place(&Config::default(), variable);
        let expected = match expected {
            "" => Place::Nowhere,
            path => Place::Default(Path::new(path).join("codis-demo@127.0.0.1-11080")),
        };
        assert_eq!(place, expected, "{variables:?}");
    }

    #[test]
    fn the_default_directory_depends_on_the_environment() {
        let home = ("HOME", "/home/a");
        check(&[home], "/home/a/.local/state/keyway");
        check(&[home, ("XDG_STATE_HOME", "/x")], "/x/keyway");
        check(&[home, ("XDG_STATE_HOME", "relative")], "/home/a/.local/state/keyway");
        check(&[home, ("XDG_STATE_HOME", "/x"), ("STATE_DIRECTORY", "/var/lib/k")], "/var/lib/k");
        check(&[("STATE_DIRECTORY", "/var/lib/k:/var/lib/l")], "/var/lib/k");
        check(&[home, ("STATE_DIRECTORY", "")], "/home/a/.local/state/keyway");
        check(&[], "");
    }

    #[test]
    fn the_setting_takes_precedence() {
        let place_of = |state_dir| {
            place(&Config { state_dir, ..Config::default() }, |_| Some("/var/lib/k".into()))
        };
        assert_eq!(place_of(StatePath::Off), Place::Nowhere);
        let path = PathBuf::from("state");
        assert_eq!(place_of(StatePath::Directory(path.clone())), Place::Configured(path));
    }

    #[test]
    fn each_proxy_has_a_directory_with_a_readable_name() {
        let check = |product: &str, admin_addr: &str, expected: Option<&str>| {
            assert_eq!(name(product, admin_addr).as_deref(), expected);
        };
        check("shop_1.a", "0.0.0.0:9001", Some("shop_1.a@0.0.0.0-9001"));
        check("shop", "[::1]:9001", Some("shop@--1-9001"));
        check("shop", "[fe80::1%eth0]:9001", Some("shop@fe80--1-eth0-9001"));
        check("shop", "127.0.0.1:0", None);
        check("shop", "127.0.0.1:00", None);
    }
}
