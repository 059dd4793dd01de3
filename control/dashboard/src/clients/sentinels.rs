//! Requests to one Sentinel.
//!
//! The password is `sentinel_auth`. The password of the product is that of the servers.
//!
//! Bounds: [`STATE_TIMEOUT`] for the state, `sentinel_client_timeout` for a configuration; [`REPLY_BYTES_MAX`] per reply.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use net::Connector;
use net::client::within;
use net::sentinel::{Fields, addr_of, group_of, name_of, servers};
use net::{ClientError, RedisClient};
use routing::BackendAddr;
use thiserror::Error;
use tokio::net::lookup_host;

use crate::clients::proxies::Unanswered;
use crate::clients::servers::{ServerInfo, fields, invalid_addr};
use crate::settings::DashboardSettings;

/// The timeout for the state of a Sentinel.
const STATE_TIMEOUT: Duration = Duration::from_secs(1);

/// The description of a server has about 1 KB.
const REPLY_BYTES_MAX: usize = 8 << 20;

/// The state of a Sentinel.
#[derive(Clone, Debug, Default)]
pub struct SentinelState {
    /// The fields of INFO.
    pub info: ServerInfo,
    /// The groups of the product that it monitors, by name.
    pub monitored: BTreeMap<String, MonitoredGroup>,
}

/// A group as a Sentinel describes it.
#[derive(Clone, Debug, Default)]
pub struct MonitoredGroup {
    /// The number of the group.
    pub group: u32,
    /// The address of the primary.
    pub addr: String,
    /// The IP address and port of the primary; `None` if its name cannot be resolved.
    pub(crate) endpoint: Option<SocketAddr>,
    /// The fields of the primary.
    pub primary: Fields,
    /// The fields of the replicas.
    pub replicas: Vec<Fields>,
}

/// What Sentinels have to monitor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wanted {
    /// The primaries, by group.
    pub(crate) primaries: BTreeMap<u32, SocketAddr>,
    /// Groups whose primary is being replaced: their state in the Sentinels must not change.
    pub(crate) untouched: BTreeSet<u32>,
}

impl Wanted {
    /// Whether a Sentinel monitors exactly these primaries.
    pub(crate) fn is_monitored(&self, state: &SentinelState) -> bool {
        let others =
            state.monitored.values().filter(|monitored| !self.untouched.contains(&monitored.group));
        let monitored: BTreeMap<_, _> =
            others.map(|monitored| (monitored.group, monitored.endpoint)).collect();
        monitored.into_iter().eq(self.primaries.iter().map(|(id, addr)| (*id, Some(*addr))))
    }
}

/// Resolves the name of a server, because Sentinels need IP addresses.
pub(crate) async fn resolve(addr: &str) -> Option<SocketAddr> {
    let addr = routing::host_and_port(addr);
    match addr.parse() {
        Ok(addr) => Some(addr),
        Err(_) => lookup_host(addr).await.ok()?.next(),
    }
}

/// Reads what a Sentinel monitors.
pub(crate) async fn state(
    settings: &DashboardSettings,
    sentinel: &str,
) -> Result<SentinelState, Unanswered> {
    let read = async {
        let mut client = connect(settings, sentinel).await?;
        let info = fields(&client.info("all").await?);
        let mut monitored = monitored(&mut client, settings).await?;
        for (name, group) in &mut monitored {
            let replicas = client.request(&[b"SENTINEL", b"SLAVES", name.as_bytes()]).await?;
            group.replicas = servers(&replicas).unwrap_or_default();
        }
        Ok(SentinelState { info, monitored })
    };
    within(STATE_TIMEOUT, read).await.map_err(|error| match error {
        ClientError::Timeout(_) => Unanswered::Late,
        error => Unanswered::Error(SentinelError::from(error).to_string()),
    })
}

/// Checks that a server is a Sentinel and can save its configuration.
pub(crate) async fn check(
    settings: &DashboardSettings,
    sentinel: &str,
) -> Result<(), SentinelError> {
    let checked = async {
        let mut client = connect(settings, sentinel).await?;
        client.execute(&[b"SENTINEL", b"FLUSHCONFIG"]).await.map(drop)
    };
    converse(settings, checked).await
}

/// Lets a Sentinel monitor these primaries, with the settings of the product, and no others of the product.
pub(crate) async fn configure(
    settings: &DashboardSettings,
    sentinel: &str,
    wanted: &Wanted,
) -> Result<(), SentinelError> {
    let configured = async {
        let mut client = connect(settings, sentinel).await?;
        let mut known = BTreeMap::new();
        for (name, current) in monitored(&mut client, settings).await? {
            if wanted.untouched.contains(&current.group) {
                continue;
            }
            if current.endpoint.is_some()
                && current.endpoint.as_ref() == wanted.primaries.get(&current.group)
            {
                known.insert(current.group, current.primary);
            } else {
                client.execute(&[b"SENTINEL", b"REMOVE", name.as_bytes()]).await?;
            }
        }
        let quorum = settings.sentinels.quorum.to_string();
        for (group, addr) in &wanted.primaries {
            let name = name_of(&settings.model.product_name, *group);
            let ip = addr.ip().to_string();
            let port = addr.port().to_string();
            if !known.contains_key(group) {
                let monitor = [&name, &ip, &port, &quorum].map(String::as_bytes);
                client
                    .execute(&[&[b"SENTINEL".as_slice(), b"MONITOR"], &monitor[..]].concat())
                    .await?;
            }
            let options =
                options(settings, &settings.logins.of(&addr.to_string()), known.get(group));
            let mut request = vec![b"SENTINEL".as_slice(), b"SET", name.as_bytes()];
            request
                .extend(options.iter().flat_map(|(key, value)| [key.as_bytes(), value.as_bytes()]));
            client.execute(&request).await?;
        }
        Ok(())
    };
    converse(settings, configured).await
}

/// The settings of a group that a Sentinel monitors. `known` has the settings that the Sentinel has already.
fn options(
    settings: &DashboardSettings,
    login: &net::Credentials,
    known: Option<&Fields>,
) -> Vec<(&'static str, String)> {
    let own = &settings.sentinels;
    let mut options = vec![
        ("quorum", own.quorum.to_string()),
        ("parallel-syncs", own.parallel_syncs.to_string()),
        ("down-after-milliseconds", own.down_after.as_millis().max(1).to_string()),
        ("failover-timeout", own.failover_timeout.as_millis().max(1).to_string()),
        ("auth-pass", login.password.expose().to_owned()),
    ];
    if !login.user.is_empty() {
        options.push(("auth-user", login.user.clone()));
    }
    // Sentinels refuse scripts by default, so they are only sent if they differ.
    for (name, script) in [
        ("notification-script", &own.notification_script),
        ("client-reconfig-script", &own.client_reconfig_script),
    ] {
        let old = known.and_then(|fields| fields.get(name)).map_or("", String::as_str);
        if old != script {
            options.push((name, script.clone()));
        }
    }
    options
}

/// Ends the monitoring of a group, or of all groups of the product if `group` is `None`.
pub(crate) async fn forget(
    settings: &DashboardSettings,
    sentinel: &str,
    group: Option<u16>,
) -> Result<(), SentinelError> {
    let forgotten = async {
        let mut client = connect(settings, sentinel).await?;
        for (name, current) in monitored(&mut client, settings).await? {
            if group.is_none_or(|group| current.group == u32::from(group)) {
                client.execute(&[b"SENTINEL", b"REMOVE", name.as_bytes()]).await?;
            }
        }
        Ok(())
    };
    converse(settings, forgotten).await
}

/// The groups of the product that a Sentinel monitors, without their replicas.
async fn monitored(
    client: &mut RedisClient,
    settings: &DashboardSettings,
) -> Result<BTreeMap<String, MonitoredGroup>, ClientError> {
    let reply = client.execute(&[b"SENTINEL", b"MASTERS"]).await?;
    let mut monitored = BTreeMap::new();
    for primary in servers(&reply).unwrap_or_default() {
        let name = primary.get("name").cloned().unwrap_or_default();
        let group = group_of(&name, &settings.model.product_name);
        let (Some(group), Some(addr)) = (group, addr_of(&primary)) else { continue };
        let endpoint = resolve(&addr).await;
        let description = MonitoredGroup { group, addr, endpoint, primary, replicas: Vec::new() };
        monitored.insert(name, description);
    }
    Ok(monitored)
}

async fn converse(
    settings: &DashboardSettings,
    conversation: impl Future<Output = Result<(), ClientError>>,
) -> Result<(), SentinelError> {
    within(settings.sentinels.client_timeout, conversation).await.map_err(SentinelError::from)
}

async fn connect(settings: &DashboardSettings, sentinel: &str) -> Result<RedisClient, ClientError> {
    let addr: BackendAddr = sentinel.parse().map_err(|error| invalid_addr(&error))?;
    Connector::new(&addr)
        .with_credentials(&settings.sentinels.credentials)
        .connect(REPLY_BYTES_MAX)
        .await
}

/// Why a request to a Sentinel failed. The text does not name the Sentinel.
#[derive(Debug, Error)]
pub(crate) enum SentinelError {
    #[error(
        "it refuses the password: set `sentinel_auth` of the dashboards and the proxies to its \
         `requirepass`"
    )]
    WrongPassword,
    #[error("it is not a Sentinel")]
    NoSentinel,
    #[error("it refuses the request: {reply}")]
    Refused { reply: String },
    #[error(transparent)]
    Connection(ClientError),
}

impl From<ClientError> for SentinelError {
    fn from(error: ClientError) -> Self {
        match error {
            error if error.is_password_refused() => Self::WrongPassword,
            ClientError::Refused { reply, .. } if reply.starts_with("ERR unknown command") => {
                Self::NoSentinel
            }
            ClientError::Refused { reply, .. } => Self::Refused { reply },
            error => Self::Connection(error),
        }
    }
}
