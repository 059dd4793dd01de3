//! Lets a server restrict the scripts of a user.
//!
//! Only the server sees what a script does. So the connection for the script is logged in as a *script user*, which has the rules of
//! the client's user without the commands that the proxy's user lacks, and which the proxy creates where it is missing.
//! Its name contains a hash of the rules, so that all proxies
//! share it and none changes it. Its password follows from that of the proxy.
//!
//! Bounds: one script user per user and version of its rules, until the server restarts.

use std::time::Duration;

use acl::{AclPermissions, PasswordHash, UserScope};
use bytes::Bytes;
use net::{ClientError, Credentials};
use tokio::time::Instant;

use super::grants::{SCRIPT_USER_PREFIX, ScriptUser};
use super::users::rules::UserRules;
use crate::servers::DedicatedConn;

/// The commands around a script. Scripts cannot call them, or gain nothing by that.
const ADDED_RULES: [&[u8]; 3] = [b"+multi", b"+exec", b"+asking"];

/// How long the rules of the proxy's own user are used after they were read.
const OWN_RULES_VALID: Duration = Duration::from_secs(1);

/// Why a connection is not logged in as a script user.
pub(crate) enum LoginFailure {
    Connection(ClientError),
    /// The server refuses all requests with this reply, such as BUSY.
    State(Bytes),
    /// The script cannot be restricted, for this reason.
    Refused(String),
}

impl From<ClientError> for LoginFailure {
    fn from(error: ClientError) -> Self {
        Self::Connection(error)
    }
}

impl ScriptUser {
    /// Logs a connection in. The caller sets the time limit.
    pub(crate) async fn log_in(&self, conn: &mut DedicatedConn) -> Result<(), LoginFailure> {
        let user;
        let rules = if let Some(rules) =
            self.grants.as_ref().and_then(|grants| grants.rules_on(conn.server()))
        {
            rules
        } else {
            // The server is new since the rules were read.
            let missing = || {
                LoginFailure::Refused(
                    "the server has not reported the rules of the user".to_owned(),
                )
            };
            user = read_user(conn, &self.name)
                .await?
                .filter(|user| user.passwords.is_enabled)
                .ok_or_else(missing)?;
            &user.rules
        };
        let own_rules = own_rules(conn).await?;
        let script_user = self.credentials(rules, &own_rules, conn.own_credentials());
        if conn.log_in_as(&script_user).await?.is_none() {
            return Ok(());
        }
        let removals =
            if own_rules.is_empty() { Vec::new() } else { AclPermissions::removals_of(&own_rules) };
        create(conn, &script_user, rules.to_vec(), removals).await?;
        conn.log_in_as(&script_user).await?.map_or(Ok(()), |error| Err(refused(&error)))
    }

    fn credentials(
        &self,
        rules: &[Vec<u8>],
        own_rules: &[Vec<u8>],
        own: &Credentials,
    ) -> Credentials {
        let version = PasswordHash::of(&[rules.join(&b' '), own_rules.join(&b'\n')].concat());
        let user = format!("{SCRIPT_USER_PREFIX}{}-{:.16}", self.name, version.expose());
        let password = PasswordHash::of([own.password.expose(), &user].join(" ").as_bytes());
        Credentials { user, password: config::Secret::new(password.expose()) }
    }
}

/// Reads a user of the server. `None` if it does not exist, or if the server does not show users to the proxy.
async fn read_user(
    conn: &mut DedicatedConn,
    name: &str,
) -> Result<Option<UserRules>, LoginFailure> {
    let reply = conn.describe_user(name).await?;
    if reply.starts_with(b"-") && !reply.starts_with(b"-NOPERM ") && !reply.starts_with(b"-ERR ") {
        return Err(LoginFailure::State(reply));
    }
    Ok(UserRules::parse(&reply).filter(|user| user.exists))
}

/// The rules of the proxy's user. Empty if it may do everything, or if they cannot be read.
async fn own_rules(conn: &mut DedicatedConn) -> Result<Vec<Vec<u8>>, LoginFailure> {
    if let Some((read, rules)) = conn.own_rules()
        && read.elapsed() < OWN_RULES_VALID
    {
        return Ok(rules.clone());
    }
    let name = conn.own_credentials().user_or_default().to_owned();
    let user = read_user(conn, &name).await?.filter(|user| user.scope != UserScope::Everything);
    let rules = user.unwrap_or_default().rules;
    *conn.own_rules() = Some((Instant::now(), rules.clone()));
    Ok(rules)
}

/// Creates a user with `rules`. The `removals` also apply to each of its selectors.
async fn create(
    conn: &mut DedicatedConn,
    user: &Credentials,
    mut rules: Vec<Vec<u8>>,
    mut removals: Vec<Vec<u8>>,
) -> Result<(), LoginFailure> {
    let password = format!("#{}", PasswordHash::of(user.password.expose().as_bytes()).expose());
    let start = ["ACL", "SETUSER", &user.user, "reset", "resetchannels", "on", &password];
    // Each round ends the loop, or removes a rule.
    loop {
        // The selectors are last, because only the error for a rule outside of them names the unknown command.
        let (selectors, others): (Vec<_>, Vec<_>) =
            rules.iter().partition(|rule| rule.starts_with(b"("));
        let narrowed = |selector: &Vec<u8>| {
            [selector.strip_suffix(b")").unwrap_or(selector), b" ", &removals.join(&b' '), b")"]
                .concat()
        };
        let selectors: Vec<_> = selectors.into_iter().map(narrowed).collect();
        let all = others.into_iter().chain(&removals).chain(&selectors).map(Vec::as_slice);
        let words: Vec<_> =
            start.map(str::as_bytes).into_iter().chain(all).chain(ADDED_RULES).collect();
        let Some(error) = conn.error_of(&words).await? else { return Ok(()) };
        // A rule for a command of another version has no effect there.
        let is_unknown = |rule: &Vec<u8>| {
            matches!(rule[..], [b'+' | b'-', first, ..] if first != b'@')
                && error.contains(&format!("'{}': Unknown command", rule.escape_ascii()))
        };
        if !rules.iter().chain(&removals).any(is_unknown) {
            return Err(refused(&error));
        }
        rules.retain(|rule| !is_unknown(rule));
        removals.retain(|rule| !is_unknown(rule));
    }
}

/// The error for an unknown command repeats its arguments, which are left out.
fn refused(error: &str) -> LoginFailure {
    let error = error.split(", with args").next().unwrap_or_default();
    LoginFailure::Refused(format!("the server has answered `{error}`"))
}
