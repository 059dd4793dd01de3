//! Changes the role of a server.
//!
//! Only REPLICAOF or SLAVEOF has to be permitted. Everything else is done if the server allows it.

use std::sync::Arc;

use config::Secret;
use net::client::within;
use net::migrate::SOURCE_USER_PREFIX;
use net::{ClientError, Connector, Credentials, RedisClient};
use resp::value::Value;
use tokio::time::Instant;

use super::settings::setting;
use super::{ANSWER_TIMEOUT, REPLY_BYTES_MAX, RoleError, Servers};
use crate::product::failover::Permit;
use crate::product::profile::{Disk, IGNORES_DISK};
use crate::product::{PARKED, ServerState};

/// The commands that change a role: the name in all versions, and the name since Redis 5.
const COMMANDS: [&str; 2] = ["SLAVEOF", "REPLICAOF"];

/// Disconnects the clients of a server, so that they notice its new role.
const KILL_CLIENTS: [&[u8]; 4] = [b"CLIENT", b"KILL", b"TYPE", b"normal"];

const KILL_REPLICAS: [&[u8]; 4] = [b"CLIENT", b"KILL", b"TYPE", b"slave"];

/// The role that a server gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NewRole<'a> {
    Primary,
    /// A replica of this address, whose data replaces its own (INVARIANT W-3).
    Replica(&'a str, &'a Permit),
    /// A replica without a primary. This role is not saved in the configuration file.
    Parked,
}

impl Servers {
    /// Gives a server a role, if `is_expected` holds for its state on the same connection. So no other
    /// process at the address can get the role. Returns the error of a server that cannot save the role in
    /// its configuration file.
    pub(crate) async fn set_role(
        &self,
        addr: &str,
        role: NewRole<'_>,
        is_expected: impl Fn(&ServerState) -> bool,
    ) -> Result<Option<String>, RoleError> {
        debug_assert!(!matches!(role, NewRole::Replica(_, permit) if permit.addr() != addr), "W-3");
        let changing = self.contact(addr, |contact| Arc::clone(&contact.changing));
        let _changing = changing.lock().await;
        let changed = async {
            let mut client = self.connect(addr).await?;
            let info = self.read_info(addr, &mut client).await?;
            let before = ServerState::of(&info);
            if !is_expected(&before) {
                return Ok(Err(RoleError::Changed { addr: addr.to_owned() }));
            }
            // INVARIANT D-18. The CONFIG REWRITE of a role change must not save the delay 0 of a backup.
            self.restore_delay(addr, &mut client).await?;
            let unsaved = self.change_role(&mut client, role, &before).await?;
            self.expire_settings(addr);
            let seen = Instant::now();
            self.note(addr, seen, Ok(self.read_info(addr, &mut client).await?));
            let has_config_file = info.get("config_file").is_some_and(|file| !file.is_empty());
            Ok(Ok(if has_config_file { unsaved } else { None }))
        };
        within(ANSWER_TIMEOUT, changed)
            .await
            .map_err(|error| RoleError::Failed { addr: addr.to_owned(), error })?
    }

    /// Closes the connections of a primary's replicas. They connect again, and `repl-diskless-sync-delay` begins again.
    pub(crate) async fn disconnect_replicas(&self, addr: &str) -> Result<(), ClientError> {
        let closed = self.talk(addr, async |client| client.execute(&KILL_REPLICAS).await);
        within(ANSWER_TIMEOUT, closed).await.map(drop)
    }

    async fn change_role(
        &self,
        client: &mut RedisClient,
        role: NewRole<'_>,
        before: &ServerState,
    ) -> Result<Option<String>, ClientError> {
        let primary = match role {
            NewRole::Primary => None,
            NewRole::Replica(primary, _) => Some(primary),
            NewRole::Parked => Some(PARKED),
        };
        let place = primary.map(routing::host_and_port);
        let (host, port) = place.and_then(|addr| addr.rsplit_once(':')).unwrap_or(("NO", "ONE"));
        let host = host.trim_start_matches('[').trim_end_matches(']');
        if role != NewRole::Parked {
            add_credentials(client, &self.logins.of(primary.unwrap_or_default()), primary).await?;
        }
        if primary.is_some_and(|primary| before.follows(primary)) {
            return Ok(None);
        }
        if matches!(role, NewRole::Replica(..)) && before.profile.disk == Disk::Fatal {
            // The server would otherwise abort at the first write of its primary.
            client.request(&[b"CONFIG", b"SET", IGNORES_DISK.as_bytes(), b"yes"]).await?;
        }
        if self.limits_writes && role == NewRole::Primary {
            // The new primary must accept writes before its replicas have connected.
            // `min_replicas.rs` sets the limit again afterwards.
            client.request(&[b"CONFIG", b"SET", b"min-slaves-to-write", b"0"]).await?;
        }
        let [old_name, new_name] = COMMANDS.map(|name| [name, host, port].map(str::as_bytes));
        let mut answer = request_role(client, &old_name, role).await?;
        if answer.as_deref().is_some_and(is_unavailable) {
            answer = request_role(client, &new_name, role).await?;
        }
        if let Some(reply) = answer {
            return Err(ClientError::Refused { command: "REPLICAOF".to_owned(), reply });
        }
        if role == NewRole::Parked {
            return Ok(None);
        }
        if primary.is_some() {
            client.request(&KILL_CLIENTS).await?;
            revoke_source_users(client).await?;
            remove_script_users(client).await?;
        }
        Ok(client.request(&[b"CONFIG", b"REWRITE"]).await?.as_error().map(str::to_owned))
    }
}

/// Sends the request for a role, and returns its refusal. A new primary closes its clients in the same step: a write in between
/// would lose its reply, which may be a popped job.
async fn request_role(
    client: &mut RedisClient,
    request: &[&[u8]],
    role: NewRole<'_>,
) -> Result<Option<String>, ClientError> {
    let mut requests = Vec::new();
    resp::encode::request(&mut requests, request);
    if role == NewRole::Primary {
        resp::encode::request(&mut requests, &KILL_CLIENTS);
    }
    client.send(&requests).await?;
    let answer = client.read_reply().await?;
    if role == NewRole::Primary {
        client.read_reply().await?;
    }
    Ok(answer.as_error().map(str::to_owned))
}

/// The reply with which a server refuses changes of its role, or `None` if it permits them. The
/// request names no valid port, so it changes nothing.
pub(super) async fn refusal(client: &mut RedisClient) -> Result<Option<String>, ClientError> {
    let mut refusal = String::new();
    for name in COMMANDS {
        let answer = client.request(&[name.as_bytes(), b"keyway", b"-"]).await?;
        let Some(error) = answer.as_error().filter(|error| is_unavailable(error)) else {
            return Ok(None);
        };
        error.split(", with args").next().unwrap_or(error).clone_into(&mut refusal);
    }
    Ok(Some(refusal))
}

/// Whether an error says that a command is renamed or forbidden.
pub(super) fn is_unavailable(error: &str) -> bool {
    error.starts_with("NOPERM") || error.starts_with("ERR unknown command")
}

/// Gives the credentials of the product to a server that has none for replication, or some that its primary refuses.
async fn add_credentials(
    client: &mut RedisClient,
    credentials: &Credentials,
    primary: Option<&str>,
) -> Result<(), ClientError> {
    let Credentials { user, password } = credentials;
    let password = password.expose();
    if password.is_empty() {
        return Ok(());
    }
    let own = setting(client, "masterauth").await?.unwrap_or_default();
    if !own.is_empty() && (own == password || !is_refused(client, &own, primary).await?) {
        return Ok(());
    }
    client.request(&[b"CONFIG", b"SET", b"masterauth", password.as_bytes()]).await?;
    if !user.is_empty() || !own.is_empty() {
        client.request(&[b"CONFIG", b"SET", b"masteruser", user.as_bytes()]).await?;
    }
    Ok(())
}

/// Whether a primary refuses the `masterauth` of a replica.
async fn is_refused(
    replica: &mut RedisClient,
    password: &str,
    primary: Option<&str>,
) -> Result<bool, ClientError> {
    let Some(addr) = primary.and_then(|addr| addr.parse().ok()) else { return Ok(false) };
    let own = Credentials {
        user: setting(replica, "masteruser").await?.unwrap_or_default(),
        password: Secret::new(password),
    };
    let login = Connector::new(&addr).with_credentials(&own).connect(REPLY_BYTES_MAX).await;
    let Err(ClientError::Refused { reply, .. }) = login else { return Ok(false) };
    Ok(reply.starts_with("WRONGPASS") || reply.contains("invalid password"))
}

/// Revokes the permissions of the sources that have sent keys to an old primary. Servers without `ACL` have none.
async fn revoke_source_users(client: &mut RedisClient) -> Result<(), ClientError> {
    let users = client.request(&[b"ACL", b"USERS"]).await?;
    let users = users.as_array().unwrap_or_default().iter().filter_map(Value::as_str);
    for user in users.filter(|user| user.starts_with(SOURCE_USER_PREFIX)) {
        client.request(&[b"ACL", b"SETUSER", user.as_bytes(), b"-@all"]).await?;
    }
    Ok(())
}

/// Deletes the users that proxies have left on a former primary, as far as the server permits that.
pub(super) async fn remove_script_users(client: &mut RedisClient) -> Result<(), ClientError> {
    match net::script_users::remove_abandoned(client, None, |_| false).await {
        Err(ClientError::Refused { .. }) => Ok(()),
        result => result,
    }
}
