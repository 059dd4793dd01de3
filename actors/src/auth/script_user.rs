//! Lets a server restrict the scripts of a user.
//!
//! Only the server sees what a script does. So the connection for the script is logged in as a *script user*, which has the rules of
//! the client's user, and which the proxy creates where it is missing. Its name contains a hash of the rules, so that all proxies
//! share it and none changes it. Its password follows from that of the proxy.
//!
//! Bounds: one script user per user and version of its rules, until the server restarts.

use acl::PasswordHash;
use net::{ClientError, Credentials};

use super::grants::{SCRIPT_USER_PREFIX, ScriptUser};
use crate::servers::DedicatedConn;

/// The commands around a script. Scripts cannot call them, or gain nothing by that.
const ADDED_RULES: [&[u8]; 3] = [b"+multi", b"+exec", b"+asking"];

/// The most rules for commands that a server does not have.
const UNKNOWN_RULES_MAX: usize = 32;

impl ScriptUser {
    /// Logs a connection in. The inner error is the reason why that is impossible. The caller sets the time limit.
    pub(crate) async fn log_in(
        &self,
        conn: &mut DedicatedConn,
    ) -> Result<Result<(), String>, ClientError> {
        let Some(rules) = self.grants.as_ref().and_then(|grants| grants.rules_on(conn.server()))
        else {
            return Ok(Err("the server has not reported the rules of the user".to_owned()));
        };
        let script_user = self.credentials(rules, conn.own_credentials());
        if conn.log_in_as(&script_user).await?.is_none() {
            return Ok(Ok(()));
        }
        let password =
            format!("#{}", PasswordHash::of(script_user.password.expose().as_bytes()).expose());
        let start =
            ["ACL", "SETUSER", &script_user.user, "reset", "resetchannels", "on", &password];
        let rules = rules.iter().map(Vec::as_slice).chain(ADDED_RULES);
        let mut words: Vec<&[u8]> = start.map(str::as_bytes).into_iter().chain(rules).collect();
        for _ in 0..UNKNOWN_RULES_MAX {
            let Some(error) = conn.error_of(&words).await? else { break };
            // A rule for a command of another version has no effect there.
            let is_unknown = |rule: &&[u8]| {
                matches!(rule, [b'+' | b'-', first, ..] if *first != b'@')
                    && error.contains(&format!("'{}': Unknown command", rule.escape_ascii()))
            };
            let Some(unknown) = words.iter().position(is_unknown) else {
                return Ok(Err(without_arguments(&error)));
            };
            words.remove(unknown);
        }
        Ok(conn
            .log_in_as(&script_user)
            .await?
            .map_or(Ok(()), |error| Err(without_arguments(&error))))
    }

    fn credentials(&self, rules: &[Vec<u8>], own: &Credentials) -> Credentials {
        let version = PasswordHash::of(&rules.join(&b' '));
        let user = format!("{SCRIPT_USER_PREFIX}{}-{:.16}", self.name, version.expose());
        let password = PasswordHash::of([own.password.expose(), &user].join(" ").as_bytes());
        Credentials { user, password: config::Secret::new(password.expose()) }
    }
}

/// The error for an unknown command repeats its arguments.
fn without_arguments(error: &str) -> String {
    format!("the server has answered `{}`", error.split(", with args").next().unwrap_or_default())
}
