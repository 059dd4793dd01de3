//! Requests to the Redis servers of the groups.
//!
//! Bounds: [`ANSWER_TIMEOUT`] for connecting and a reply, [`REPLY_BYTES_MAX`] per reply.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use net::client::{check_replica, info_field, within};
use net::liveness::silent_servers;
use net::migrate::SOURCE_USER_PREFIX;
use net::{ClientError, Credentials, RedisClient};
use resp::value::Value;
use routing::{BackendAddr, RoutingError};
use tokio::time::Instant;

use crate::proxies::Unanswered;

/// The timeout for connecting together with the requests of one question.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// INFO of a server with many clients has some kilobytes.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The fields of INFO, and some settings.
pub type ServerInfo = BTreeMap<String, String>;

/// The role of a server, and the addresses of the servers that belong to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerRole {
    /// The primary, if the server is a replica.
    pub(crate) primary: Option<String>,
    /// Its replicas.
    pub(crate) replicas: Vec<String>,
    /// Whether it is a node of a Redis Cluster, which has slots of its own.
    pub(crate) is_cluster_node: bool,
    /// Whether it is a Keyway proxy, whose keys are those of other servers.
    pub(crate) is_proxy: bool,
}

/// See the module.
pub(crate) struct Servers {
    credentials: Credentials,
    /// Whether this dashboard sets `min-replicas-to-write`.
    limits_writes: bool,
    /// The last role that each server got, and when. BOUND: one entry per server of the product.
    roles: RefCell<BTreeMap<String, (&'static str, Instant)>>,
}

impl Servers {
    /// All servers of a product have the same password.
    pub(crate) fn new(credentials: Credentials, limits_writes: bool) -> Self {
        Self { credentials, limits_writes, roles: RefCell::default() }
    }

    pub(crate) fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Reads INFO, with `maxmemory` and `master_addr` as Codis adds them.
    pub(crate) async fn info(&self, addr: &str) -> Result<ServerInfo, Unanswered> {
        let read = async {
            let mut client = self.connect(addr).await?;
            let mut info = fields(&client.info("all").await?);
            // An ACL user may not have the permission. Newer servers have the value in INFO, too.
            let answer = client.request(&[b"CONFIG", b"GET", b"maxmemory"]).await?;
            if let Some([_, limit]) = answer.as_array()
                && let Some(limit) = limit.as_bytes()
            {
                info.insert("maxmemory".to_owned(), String::from_utf8_lossy(limit).into_owned());
            }
            Ok(info)
        };
        let mut info = within(ANSWER_TIMEOUT, read).await.map_err(|error| match error {
            ClientError::Timeout(_) => Unanswered::Late,
            error => Unanswered::Error(error.to_string()),
        })?;
        if let (Some(host), Some(port)) = (info.get("master_host"), info.get("master_port")) {
            let addr = format!("{host}:{port}");
            info.insert("master_addr".to_owned(), addr);
        }
        Ok(info)
    }

    /// The servers that do not answer this dashboard, with the reason.
    pub(crate) async fn silent(
        &self,
        addrs: &[String],
        limit: Duration,
    ) -> BTreeMap<String, String> {
        silent_servers(addrs, limit).await
    }

    /// Reads the role of a server.
    pub(crate) async fn role(&self, addr: &str) -> Result<ServerRole, String> {
        let info = self.info(addr).await.map_err(|error| match error {
            Unanswered::Late => format!("{addr} does not answer"),
            Unanswered::Error(error) => format!("{addr}: {error}"),
        })?;
        let replicas = (0..).map_while(|index| info.get(&format!("slave{index}")));
        let replicas = replicas.filter_map(|line| {
            let field = |name: &str| line.split(',').find_map(|field| field.strip_prefix(name));
            Some(format!("{}:{}", field("ip=")?, field("port=")?))
        });
        Ok(ServerRole {
            primary: info.get("master_addr").cloned(),
            replicas: replicas.collect(),
            is_cluster_node: info.get("cluster_enabled").is_some_and(|value| value == "1"),
            is_proxy: info.contains_key(net::client::PROXY_FIELD),
        })
    }

    /// Makes a server replicate another one; without one, it becomes a primary. Disconnects its clients, so
    /// that they notice the new role.
    pub(crate) async fn replicate(&self, addr: &str, primary: Option<&str>) -> Result<(), String> {
        let changed = async {
            let mut client = self.connect(addr).await?;
            let (host, port) =
                primary.and_then(|addr| addr.rsplit_once(':')).unwrap_or(("NO", "ONE"));
            let host = host.trim_start_matches('[').trim_end_matches(']');
            let Credentials { user, password } = &self.credentials;
            let password = password.expose();
            client.execute(&[b"CONFIG", b"SET", b"masterauth", password.as_bytes()]).await?;
            if !user.is_empty() {
                client.execute(&[b"CONFIG", b"SET", b"masteruser", user.as_bytes()]).await?;
            }
            if self.limits_writes && primary.is_none() {
                // Its replicas connect later.
                client.execute(&[b"CONFIG", b"SET", b"min-slaves-to-write", b"0"]).await?;
            }
            client.execute(&[b"MULTI"]).await?;
            client.execute(&[b"SLAVEOF", host.as_bytes(), port.as_bytes()]).await?;
            client.execute(&[b"CLIENT", b"KILL", b"TYPE", b"normal"]).await?;
            let answer = client.execute(&[b"EXEC"]).await?;
            if let Some(refusal) =
                answer.as_array().and_then(|all| all.iter().find_map(Value::as_error))
            {
                let (command, reply) = ("SLAVEOF".to_owned(), refusal.to_owned());
                return Err(ClientError::Refused { command, reply });
            }
            if primary.is_some() {
                revoke_source_users(&mut client).await?;
            }
            // Fails without a configuration file. The role is then lost when the server restarts.
            client.request(&[b"CONFIG", b"REWRITE"]).await.map(drop)
        };
        within(ANSWER_TIMEOUT, changed).await.map_err(|error| format!("{addr}: {error}"))?;
        let role = if primary.is_some() { "slave" } else { "master" };
        self.roles.borrow_mut().insert(addr.to_owned(), (role, Instant::now()));
        Ok(())
    }

    /// The role that a server got after this time.
    pub(crate) fn new_role(&self, addr: &str, since: Instant) -> Option<&'static str> {
        let roles = self.roles.borrow();
        roles.get(addr).filter(|(_, set)| *set > since).map(|(role, _)| *role)
    }

    /// Sets how many connected replicas a primary needs to accept writes.
    pub(crate) async fn set_min_replicas(
        &self,
        addr: &str,
        replicas: usize,
        max_lag: Duration,
    ) -> Result<(), String> {
        let changed = async {
            let mut client = self.connect(addr).await?;
            for (name, value) in [
                ("min-slaves-max-lag", max_lag.as_secs().max(1).to_string()),
                ("min-slaves-to-write", replicas.to_string()),
            ] {
                client.execute(&[b"CONFIG", b"SET", name.as_bytes(), value.as_bytes()]).await?;
            }
            Ok(())
        };
        within(ANSWER_TIMEOUT, changed).await.map_err(|error| error.to_string())
    }

    /// Whether a replica has finished a synchronization since it follows its primary. A primary has its data.
    pub(crate) async fn has_data(&self, replica: &str) -> Result<bool, String> {
        let read = async { self.connect(replica).await?.info("replication").await };
        let info = within(ANSWER_TIMEOUT, read).await;
        let info = info.map_err(|error| format!("{replica}: {error}"))?;
        let is = |name: &str, value: &str| info_field(&info, name) == Some(value);
        let is_synchronized =
            || check_replica(&info).is_ok() && !is("master_sync_in_progress", "1");
        Ok(is("role", "master") || is_synchronized())
    }

    /// The replication offsets of a primary and a replica; `None`: the replica is not connected to it. It may
    /// replicate another server, from which it came.
    pub(crate) async fn offsets(
        &self,
        primary: &str,
        replica: &str,
    ) -> Result<Option<(u64, u64)>, String> {
        let read = async |addr: &str| {
            let mut client = self.connect(addr).await?;
            client.info("replication").await
        };
        let read = async |addr: &str| {
            within(ANSWER_TIMEOUT, read(addr)).await.map_err(|error| format!("{addr}: {error}"))
        };
        let number = |info: &str, name| info_field(info, name).and_then(|text| text.parse().ok());
        // ORDER: the replica last, so that its offset is not older than that of the primary.
        let of_primary = read(primary).await?;
        let of_replica = read(replica).await?;
        let is_linked = info_field(&of_replica, "master_link_status") == Some("up")
            && is_same_data(&of_primary, &of_replica, primary);
        let offsets = number(&of_primary, "master_repl_offset");
        let offsets = offsets.zip(number(&of_replica, "slave_repl_offset"));
        Ok(offsets.filter(|_| is_linked))
    }

    async fn connect(&self, addr: &str) -> Result<RedisClient, ClientError> {
        let addr: BackendAddr = addr.parse().map_err(|error| invalid_addr(&error))?;
        RedisClient::connect(&addr, &self.credentials, Duration::ZERO, REPLY_BYTES_MAX).await
    }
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

pub(crate) fn invalid_addr(error: &RoutingError) -> ClientError {
    ClientError::Io(std::io::Error::other(error.to_string()))
}

/// Whether a replica has the data of this primary. Servers before Redis 4.0 have no id for it, only the address.
fn is_same_data(of_primary: &str, of_replica: &str, primary: &str) -> bool {
    match (info_field(of_primary, "master_replid"), info_field(of_replica, "master_replid")) {
        (Some(expected), Some(id)) => id == expected,
        _ => {
            let field = |name| info_field(of_replica, name).unwrap_or_default();
            let followed = format!("{}:{}", field("master_host"), field("master_port"));
            followed == primary.replace(['[', ']'], "")
        }
    }
}

/// The fields in the text of INFO.
pub(crate) fn fields(info: &str) -> ServerInfo {
    let field = |line: &str| {
        let (name, value) = line.trim_end().split_once(':')?;
        Some((name.to_owned(), value.to_owned()))
    };
    info.lines().filter_map(field).collect()
}
