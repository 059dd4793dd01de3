//! The arguments of `MIGRATE`, with which a server sends keys to another server.

use std::time::Duration;

use config::Secret;
use routing::BackendAddr;

use crate::Credentials;

/// The start of the names of all source users.
pub const SOURCE_USER_PREFIX: &str = "keyway-source-";

/// The source user of a server: the ACL user as which it sends keys to a target. The target can refuse the keys of
/// this one server by revoking the permissions of the user.
#[must_use]
pub fn source_user(source: &BackendAddr, of_target: &Credentials) -> Credentials {
    // AUTH needs a password even if the user accepts any.
    let password = Some(&of_target.password).filter(|password| !password.is_empty());
    let password = password.cloned().unwrap_or_else(|| Secret::new("none"));
    Credentials { user: format!("{SOURCE_USER_PREFIX}{source}"), password }
}

/// Where and how `MIGRATE` sends keys.
#[derive(Clone, Copy, Debug)]
pub struct Migrate<'a> {
    /// The server that receives the keys.
    pub target: &'a BackendAddr,
    /// The target's credentials.
    pub credentials: &'a Credentials,
    /// The database of the keys, on both servers.
    pub database: u32,
    /// The source gives up when the target does not respond for so long.
    pub timeout: Duration,
    /// Replaces keys that the target already has. Otherwise it refuses them with `BUSYKEY`.
    pub replaces: bool,
    /// The source keeps the keys.
    pub copies: bool,
}

impl Migrate<'_> {
    /// The arguments that precede the keys.
    #[must_use]
    pub fn args(&self) -> Vec<Vec<u8>> {
        let (host, port) = (self.target.host(), self.target.port().to_string());
        let (database, timeout) = (self.database.to_string(), self.timeout.as_millis().to_string());
        let mut args = vec!["MIGRATE", host, &port, "", &database, &timeout];
        if self.copies {
            args.push("COPY");
        }
        if self.replaces {
            args.push("REPLACE");
        }
        match (self.credentials.user.as_str(), self.credentials.password.expose()) {
            (_, "") => {}
            ("", password) => args.extend(["AUTH", password]),
            (user, password) => args.extend(["AUTH2", user, password]),
        }
        args.push("KEYS");
        args.into_iter().map(|arg| arg.as_bytes().to_vec()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_depend_on_the_credentials() {
        let check = |user: &str, password: &str, replaces: bool, expected: &str| {
            let credentials =
                Credentials { user: user.to_owned(), password: Secret::new(password) };
            let target = "h:1".parse().unwrap();
            let (database, timeout) = (3, Duration::from_millis(9));
            let credentials = &credentials;
            let copies = replaces;
            let migrate =
                Migrate { target: &target, credentials, database, timeout, replaces, copies };
            let args = migrate.args().join(&b' ');
            assert_eq!(String::from_utf8(args).unwrap(), expected);
        };
        check("", "", false, "MIGRATE h 1  3 9 KEYS");
        check("u", "", true, "MIGRATE h 1  3 9 COPY REPLACE KEYS");
        check("", "p", false, "MIGRATE h 1  3 9 AUTH p KEYS");
        check("u", "p", true, "MIGRATE h 1  3 9 COPY REPLACE AUTH2 u p KEYS");
    }
}
