//! Checks whether a source supports the options of `MIGRATE` that a migration needs.
//!
//! `KEYS` exists since Redis 3.0.6, `AUTH` since 4.0.7, `AUTH2` (with a user name) since 6.0. The
//! versions of forks such as codis-server do not show which options they support. So the mover sends a
//! MIGRATE for a key that does not exist: the source checks the options before it looks for the key, and
//! does not connect to the target.

use std::time::Duration;

use net::Credentials;
use net::client::info_field;
use net::migrate::Migrate;
use routing::BackendAddr;

use crate::server::{ANSWER_TIMEOUT, ServerConn, ServerError};

/// Explains why a source cannot move keys with `MIGRATE`, and what to do; `None` if it can.
pub(crate) async fn refusal(
    source: &mut ServerConn,
    target: &BackendAddr,
    credentials: &Credentials,
) -> Result<Option<String>, ServerError> {
    let timeout = Duration::from_secs(1);
    let replaces = true;
    let copies = false;
    let migrate = Migrate { target, credentials, database: 0, timeout, replaces, copies };
    let mut request = migrate.args();
    request.push(format!("keyway:no-such-key:{:016x}", fastrand::u64(..)).into_bytes());
    let request: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
    let answer = source.ask(&request, ANSWER_TIMEOUT).await?;
    let Some(reply) = answer.as_error() else {
        return Ok(None);
    };
    if reply.starts_with("NOPERM") {
        return Ok(Some(source.refused(&request, reply).with_advice()));
    }
    if ["READONLY", "LOADING", "BUSY", "NOREPLICAS"].iter().any(|code| reply.starts_with(code)) {
        return Err(source.refused(&request, reply));
    }
    let reply = reply.to_owned();
    let info = source.info("server").await.unwrap_or_default();
    let version = info_field(&info, "redis_version").unwrap_or("unknown").to_owned();
    let (form, since) = match (credentials.password.expose(), credentials.user.as_str()) {
        ("", _) => ("`MIGRATE ... KEYS`", "3.0.6"),
        (_, "") => ("`MIGRATE ... AUTH`, which a target with a password needs,", "4.0.7"),
        (_, _) => ("`MIGRATE ... AUTH2`, which a target with a user needs,", "6.0"),
    };
    let addr = source.addr();
    Ok(Some(format!(
        "{addr} cannot move keys to {target}: {form} is answered by `{reply}`. Redis has it \
         from version {since} on, this server has version {version}: upgrade it, or replace \
         it by a newer replica"
    )))
}
