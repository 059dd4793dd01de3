//! The users that proxies create on servers to restrict scripts: their names, and the removal of abandoned ones.
//!
//! A name is used once, and names the proxy: `keyway-scripts-USER@PROXY.RANDOM`. Deleting a user closes its connections, which
//! would leave a script without a result. So an abandoned user is first disabled, and only deleted if no connection has it
//! afterwards. A proxy that finds its user disabled creates another one.

use std::io;

use config::Secret;
use resp::value::Value;

use crate::{ClientError, Credentials, RedisClient};

/// The beginning of the names of all script users.
pub const SCRIPT_USER_PREFIX: &str = "keyway-scripts-";

/// How long a proxy of version 0.2 keeps the connection of a script.
const OLD_IDLE_SECONDS: u64 = 60;

/// A new user with a random password, for a user of clients and a proxy whose connections have this name.
///
/// # Errors
/// The system has no random numbers.
pub fn new_user(user: &str, connection_name: &str) -> io::Result<Credentials> {
    let random = || getrandom::u64().map_err(|error| io::Error::other(error.to_string()));
    Ok(Credentials {
        user: format!(
            "{SCRIPT_USER_PREFIX}{user}@{}.{:012x}",
            token(connection_name),
            random()? >> 16
        ),
        password: Secret::new(format!("{:016x}{:016x}{:016x}", random()?, random()?, random()?)),
    })
}

/// The part of a name such as `keyway-proxy:TOKEN@ADDRESS` that identifies the proxy.
fn token(connection_name: &str) -> &str {
    connection_name.split([':', '@']).nth(1).unwrap_or_default()
}

/// The token of the proxy that has created a user. `None` for version 0.2, whose names end with a hash.
fn owner(user: &str) -> Option<&str> {
    let (token, random) = user.rsplit_once('@')?.1.split_once('.')?;
    random.bytes().all(|byte| byte.is_ascii_hexdigit()).then_some(token)
}

/// A field in a line of CLIENT LIST.
fn field<'l>(line: &'l str, name: &str) -> &'l str {
    line.split(' ').find_map(|field| field.strip_prefix(name)).unwrap_or_default()
}

/// Whether a connection may belong to a proxy that needs this user.
fn is_needed_by(user: &str, line: &str) -> bool {
    let name = field(line, "name=");
    match owner(user) {
        _ if field(line, "user=") == user => true,
        Some(owner) => !name.is_empty() && token(name) == owner,
        // Proxies of version 0.2 do not name their connections. They log in as themselves after
        // each script, so an unnamed connection whose last command was a recent AUTH may be theirs.
        None => {
            name.is_empty()
                && field(line, "cmd=") == "auth"
                && field(line, "idle=").parse().is_ok_and(|idle: u64| idle <= OLD_IDLE_SECONDS)
        }
    }
}

async fn connections(client: &mut RedisClient) -> Result<String, ClientError> {
    let list = client.execute(&[b"CLIENT", b"LIST", b"TYPE", b"normal"]).await?;
    Ok(String::from_utf8_lossy(list.as_bytes().unwrap_or_default()).into_owned())
}

/// Deletes the script users of proxies that are not connected. A proxy passes the name of its own
/// connections, and keeps the users for which `is_kept` returns true. Nothing happens on a server that does
/// not list its users.
///
/// # Errors
/// The connection fails, or the server refuses a command for the removal.
pub async fn remove_abandoned(
    client: &mut RedisClient,
    own_name: Option<&str>,
    is_kept: impl Fn(&str) -> bool,
) -> Result<(), ClientError> {
    let listed = client.request(&[b"ACL", b"USERS"]).await?;
    let names = listed.as_array().unwrap_or_default().iter().filter_map(Value::as_str);
    let mut users =
        Vec::from_iter(names.filter(|user| user.starts_with(SCRIPT_USER_PREFIX) && !is_kept(user)));
    if users.is_empty() {
        return Ok(());
    }
    let list = connections(client).await?;
    let others = Vec::from_iter(list.lines().filter(|line| Some(field(line, "name=")) != own_name));
    users.retain(|user| !others.iter().any(|line| is_needed_by(user, line)));
    if users.is_empty() {
        return Ok(());
    }
    for user in &users {
        client.execute(&[b"ACL", b"SETUSER", user.as_bytes(), b"off"]).await?;
    }
    let list = connections(client).await?;
    for user in users.iter().filter(|user| list.lines().all(|line| field(line, "user=") != **user))
    {
        client.execute(&[b"ACL", b"DELUSER", user.as_bytes()]).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_needed_while_its_proxy_is_connected() {
        let new = new_user("me@example.org", "keyway-proxy:0123abcd@[::1]:1").unwrap().user;
        let old = "keyway-scripts-me@example.org-0123456789abcdef";
        for (line, expected) in [
            ("name=keyway-proxy:0123abcd@[::1]:1 idle=0 cmd=auth user=default", [true, false]),
            ("name=keyway-proxy:99999999@[::1]:1 idle=0 cmd=get user=default", [false, false]),
            ("name= idle=3 cmd=auth user=default", [false, true]),
            ("name= idle=99 cmd=auth user=default", [false, false]),
            ("name= idle=0 cmd=info user=default", [false, false]),
            (&format!("name= idle=0 cmd=multi user={old}"), [false, true]),
        ] {
            assert_eq!([&new, old].map(|user| is_needed_by(user, line)), expected, "{line}");
        }
    }
}
