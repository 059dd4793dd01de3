//! The version, the role and the number of keys of a server, read once at start: for the banner, for
//! the version that the proxy reports to clients, and to detect keys that clients could not access.

use std::time::Duration;

use routing::BackendAddr;

use crate::client::{ClientError, Credentials, has_info_section, info_field, within};
use crate::connector::Connector;

/// More than any server sends as `INFO`.
const REPLY_BYTES_MAX: usize = 64 * 1024;

/// A database with keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Database {
    /// Its number.
    pub index: u32,
    /// The number of keys.
    pub keys: u64,
    /// The number of keys with a deadline. `None`: the server does not tell.
    pub expiring: Option<u64>,
}

/// The version and the role of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProbeReport {
    /// `redis` or `valkey`.
    pub server: String,
    /// Its version.
    pub version: String,
    /// The Redis version that the server is compatible with.
    pub redis_version: String,
    /// `master` or `slave`, as in `INFO`.
    pub role: String,
    /// The number of connected replicas.
    pub replicas: u32,
    /// Whether it is a node of a Redis Cluster.
    pub is_cluster: bool,
    /// The databases that have keys.
    pub databases: Vec<Database>,
}

/// Reads the version and the role of a server.
///
/// # Errors
/// The server is not reachable, refuses the credentials, or does not answer within the limit.
pub async fn probe(
    addr: &BackendAddr,
    credentials: &Credentials,
    limit: Duration,
) -> Result<ProbeReport, ClientError> {
    let info = within(limit, async {
        let keepalive = Duration::ZERO;
        let mut client = Connector::new(addr)
            .with_credentials(credentials)
            .with_keepalive(keepalive)
            .connect(REPLY_BYTES_MAX)
            .await?;
        client.info("default").await
    });
    Ok(parse(&info.await?))
}

fn parse(info: &str) -> ProbeReport {
    let field = |name| info_field(info, name).unwrap_or_default().to_owned();
    let valkey_version = field("valkey_version");
    let redis_version = field("redis_version");
    let is_valkey = !valkey_version.is_empty();
    ProbeReport {
        server: if is_valkey { "valkey" } else { "redis" }.to_owned(),
        version: if is_valkey { valkey_version } else { redis_version.clone() },
        redis_version,
        role: field("role"),
        replicas: u32::try_from(listed_replicas(info).count()).unwrap_or(u32::MAX),
        is_cluster: field("cluster_enabled") == "1",
        databases: databases(info).unwrap_or_default(),
    }
}

/// A replica as its primary lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedReplica {
    /// The address that it has announced.
    pub addr: String,
    /// The replica has received its snapshot.
    pub is_online: bool,
}

impl ListedReplica {
    /// Parses the value of a field such as `slave0`. `None` for a reader without a port, such as a copy of slots: it is no
    /// server, and can never take over.
    #[must_use]
    pub fn parse(value: &str) -> Option<Self> {
        let field = |name: &str| value.split(',').find_map(|field| field.strip_prefix(name));
        let host = field("ip=")?;
        let port = field("port=").filter(|port| !matches!(*port, "0" | "-1"))?;
        // INFO has IPv6 addresses without brackets.
        let addr =
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        Some(Self { addr, is_online: field("state=") == Some("online") })
    }
}

/// The replicas of a server, from the text of `INFO`.
pub fn listed_replicas(info: &str) -> impl Iterator<Item = ListedReplica> {
    info.lines()
        .filter_map(|line| ListedReplica::parse(line.strip_prefix("slave")?.split_once(':')?.1))
}

/// The databases that have keys, from the text of `INFO`. `None`: the text has no such section, so they are unknown.
#[must_use]
pub fn databases(info: &str) -> Option<Vec<Database>> {
    let listed: Vec<Database> = info.lines().filter_map(database).collect();
    (has_info_section(info, "Keyspace") || !listed.is_empty()).then_some(listed)
}

/// Parses a line like `db0:keys=2,expires=0,avg_ttl=0`.
fn database(line: &str) -> Option<Database> {
    let (index, fields) = line.strip_prefix("db")?.split_once(':')?;
    let number =
        |name| fields.split(',').find_map(|field| field.strip_prefix(name)?.trim().parse().ok());
    Some(Database {
        index: index.parse().ok()?,
        keys: number("keys=")?,
        expiring: number("expires="),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_is_parsed_for_redis_and_valkey() {
        let redis = parse(
            "# Server\r\nredis_version:7.0.15\r\n# Replication\r\nrole:master\r\nconnected_slaves:3\r\n\
             slave0:ip=::1,port=1,state=online\r\nslave1:ip=::1,port=0,state=online\r\nslave2:ip=a,port=2\r\n",
        );
        assert_eq!((redis.server.as_str(), redis.version.as_str()), ("redis", "7.0.15"));
        assert_eq!((redis.role.as_str(), redis.replicas, redis.is_cluster), ("master", 2, false));
        assert_eq!(redis.databases, []);
        let valkey = parse("redis_version:7.2.4\r\nvalkey_version:8.1.0\r\ncluster_enabled:1\r\n");
        assert_eq!((valkey.server.as_str(), valkey.version.as_str()), ("valkey", "8.1.0"));
        assert_eq!((valkey.redis_version.as_str(), valkey.is_cluster), ("7.2.4", true));
    }

    #[test]
    fn a_missing_section_is_not_an_empty_one() {
        assert_eq!(databases("# Keyspace\r\n"), Some(Vec::new()));
        assert_eq!(databases("# Server\r\nredis_version:7.0.15\r\n"), None);
        assert_eq!(databases(""), None);
    }

    #[test]
    fn databases_with_keys_are_found() {
        let report =
            parse("# Keyspace\r\ndb0:keys=2,expires=0,avg_ttl=0\r\ndb15:keys=7\r\ndbx:1\r\n");
        let expected = [
            Database { index: 0, keys: 2, expiring: Some(0) },
            Database { index: 15, keys: 7, expiring: None },
        ];
        assert_eq!(report.databases, expected);
    }
}
