//! Lets a server restrict the scripts of a user.
//!
//! Only the server sees what a script does. So the connection for the script is logged in as a *script user*,
//! which may do what both the client's user and the proxy's user may do. The proxy creates the script user
//! with a random password, and `script_user_removal.rs` deletes it.

use std::time::Duration;

use acl::{PasswordHash, UserScope, common_selectors};
use bytes::Bytes;
use net::script_users::new_user;
use net::{ClientError, Credentials};
use tokio::time::Instant;

use super::grants::ScriptUser;
use crate::servers::DedicatedConn;
use crate::users::created_users::Purpose;
use crate::users::rules::{UserRules, rules_of_redis_6};
use crate::worker::Shared;

/// Rules for the commands around a script. Scripts cannot call these commands, or gain nothing by calling
/// them.
const ADDED_RULES: [&[u8]; 3] = [b"+multi", b"+exec", b"+asking"];

/// How long the rules of the proxy's own user are used after they were read.
const OWN_RULES_VALID: Duration = Duration::from_secs(1);

/// How often a user is created for one script. If connections have no names, another proxy may consider the
/// new user abandoned.
const CREATIONS_MAX: usize = 3;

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
    pub(crate) async fn log_in(
        &self,
        conn: &mut DedicatedConn,
        shared: &Shared,
    ) -> Result<(), LoginFailure> {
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
            user = UserRules::parse(&read_user(conn, &self.name).await?)
                .filter(|user| user.passwords.is_enabled)
                .ok_or_else(missing)?;
            &user.rules
        };
        let own_rules = own_rules(conn).await?;
        let server = conn.server().clone();
        let created = &shared.users.created;
        let purpose = Purpose {
            server,
            user: self.name.clone(),
            rules: [rules.join(&b' '), own_rules.join(&b' ')],
        };
        if let Some(user) = created.current(&purpose)
            && conn.log_in_as(&user).await?.is_none()
        {
            return Ok(());
        }
        let mut error = String::new();
        for _ in 0..CREATIONS_MAX {
            let user =
                new_user(&self.name, shared.connection_name.get()).map_err(ClientError::Io)?;
            let user = created.add(&purpose.server, user);
            if let Some(refusal) = create(conn, &user, common_selectors(rules, &own_rules)).await? {
                created.forget(&user);
                return Err(refused(&refusal));
            }
            let Some(refusal) = conn.log_in_as(&user).await? else {
                created.make_current(purpose, user);
                return Ok(());
            };
            error = refusal;
        }
        Err(refused(&error))
    }
}

/// The reply to ACL GETUSER, unless it is an error.
async fn read_user(conn: &mut DedicatedConn, name: &str) -> Result<Bytes, LoginFailure> {
    let reply = conn.describe_user(name).await?;
    match reply.strip_prefix(b"-") {
        Some(error) => Err(refused(&String::from_utf8_lossy(error.trim_ascii()))),
        None => Ok(reply),
    }
}

/// The rules of the proxy's user. Empty if it may do everything.
async fn own_rules(conn: &mut DedicatedConn) -> Result<Vec<Vec<u8>>, LoginFailure> {
    if let Some((read, rules)) = conn.own_rules()
        && read.elapsed() < OWN_RULES_VALID
    {
        return Ok(rules.clone());
    }
    let name = conn.own_credentials().user_or_default().to_owned();
    let reply = read_user(conn, &name).await?;
    let rules = match UserRules::parse(&reply).filter(|user| user.exists) {
        Some(user) if user.scope == UserScope::Everything => Vec::new(),
        Some(user) => user.rules,
        None => rules_of_redis_6(&reply).ok_or_else(|| {
            LoginFailure::Refused(
                "the server has not reported the rules of the proxy's user".to_owned(),
            )
        })?,
    };
    *conn.own_rules() = Some((Instant::now(), rules.clone()));
    Ok(rules)
}

/// Creates a user with these selectors, of which the first is its root. Returns the error of the server.
async fn create(
    conn: &mut DedicatedConn,
    user: &Credentials,
    mut selectors: Vec<Vec<Vec<u8>>>,
) -> Result<Option<String>, ClientError> {
    let password = format!("#{}", PasswordHash::of(user.password.expose().as_bytes()).expose());
    let start = ["ACL", "SETUSER", &user.user, "reset", "on", &password].map(str::as_bytes);
    let names_command =
        |rule: &&Vec<u8>| matches!(rule[..], [b'+' | b'-', first, ..] if first != b'@');
    // Each round ends the loop, or removes a rule.
    loop {
        let others = selectors.iter().skip(1);
        // Only the error for a rule of the root names an unknown command, so the root first tries the rules
        // of the other selectors.
        let tried = Vec::from_iter(
            others
                .clone()
                .flatten()
                .filter(names_command)
                .map(Vec::as_slice)
                .chain([&b"-@all"[..]]),
        );
        let others =
            Vec::from_iter(others.map(|rules| [&b"("[..], &rules.join(&b' '), b")"].concat()));
        let rules = selectors.iter().take(1).flatten().chain(&others).map(Vec::as_slice);
        let words = Vec::from_iter(start.into_iter().chain(tried).chain(rules).chain(ADDED_RULES));
        let Some(error) = conn.error_of(&words).await? else { return Ok(None) };
        // A rule for a command of another version has no effect there.
        let named =
            error.split_once("': Unknown command").and_then(|(start, _)| start.rsplit('\'').next());
        let is_unknown = |rule: &Vec<u8>| {
            names_command(&rule) && named.is_some_and(|named| named.as_bytes() == rule)
        };
        if !selectors.iter().flatten().any(is_unknown) {
            return Ok(Some(error));
        }
        selectors.iter_mut().for_each(|rules| rules.retain(|rule| !is_unknown(rule)));
    }
}

fn refused(error: &str) -> LoginFailure {
    if !["NOPERM ", "ERR ", "WRONGPASS "].iter().any(|code| error.starts_with(code)) {
        return LoginFailure::State(format!("-{error}\r\n").into());
    }
    // The error for an unknown command repeats its arguments, which may contain the password of the
    // script user. They are cut off.
    let error = error.split(", with args").next().unwrap_or_default();
    LoginFailure::Refused(format!("the server has answered `{error}`"))
}
