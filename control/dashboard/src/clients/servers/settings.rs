//! The settings of a server that INFO does not show.

use net::{ClientError, RedisClient};
use resp::value::Value;

use crate::product::persistence::{FSYNC_ALWAYS, FSYNC_EXCEPTIONS, FSYNC_FIELD};
use crate::product::profile::DISKLESS_FIELD;
use crate::product::profile::{
    COMPARED_SETTINGS, DISK_SETTINGS, INDEXES_FIELD, SENTINELS_FIELD, has_channels, has_disk_error,
};
use crate::product::{
    IGNORES_LIMIT_FIELD, MIN_REPLICAS_FIELD, MODULES_FIELD, PORT_MISMATCH_FIELD, SYNC_DELAY_FIELD,
    ServerInfo,
};

/// Further search indexes of a server are not compared.
const INDEXES_MAX: usize = 100;

/// The settings that the dashboard needs, as far as the server permits CONFIG.
pub(super) async fn read_settings(
    client: &mut RedisClient,
    addr: &str,
    info: &ServerInfo,
) -> Result<ServerInfo, ClientError> {
    let mut fields = sentinels_and_indexes(client, info).await?;
    let Some(limit) = setting(client, "maxmemory").await? else { return Ok(fields) };
    let disk_settings: &[&str] = if has_disk_error(info) { &DISK_SETTINGS } else { &[] };
    let fsync = setting(client, FSYNC_FIELD).await?;
    let fsync_settings: &[&str] =
        if fsync.as_deref() == Some(FSYNC_ALWAYS) { &FSYNC_EXCEPTIONS } else { &[] };
    for &name in COMPARED_SETTINGS.iter().chain(disk_settings).chain(fsync_settings) {
        fields.extend(setting(client, name).await?.map(|value| (name.to_owned(), value)));
    }
    let diskless = setting(client, DISKLESS_FIELD).await?;
    let delay = match diskless.as_deref() {
        Some("yes") => setting(client, "repl-diskless-sync-delay").await?,
        _ => Some("0".to_owned()),
    };
    let ignores_limit =
        if limit == "0" { None } else { setting(client, IGNORES_LIMIT_FIELD).await? };
    let needs_replicas = info.contains_key("min_slaves_good_slaves");
    let min_replicas =
        if needs_replicas { setting(client, MIN_REPLICAS_FIELD).await? } else { None };
    let all = [
        (PORT_MISMATCH_FIELD, port_mismatch(client, addr).await?),
        (MIN_REPLICAS_FIELD, min_replicas),
        (SYNC_DELAY_FIELD, delay),
        (DISKLESS_FIELD, diskless),
        (FSYNC_FIELD, fsync),
        (IGNORES_LIMIT_FIELD, ignores_limit),
        ("maxmemory", Some(limit)),
    ];
    fields.extend(all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
    Ok(fields)
}

/// The Sentinels and the search indexes. A server that can have none is not asked.
async fn sentinels_and_indexes(
    client: &mut RedisClient,
    info: &ServerInfo,
) -> Result<ServerInfo, ClientError> {
    let mut fields = ServerInfo::new();
    let sentinels = if has_channels(info) {
        let reply = client.request(&[b"PUBSUB", b"NUMSUB", b"__sentinel__:hello"]).await?;
        reply.as_array().and_then(|pair| pair.get(1)?.as_integer())
    } else {
        Some(0)
    };
    fields.extend(sentinels.map(|count| (SENTINELS_FIELD.to_owned(), count.to_string())));
    if info.get(MODULES_FIELD).is_some_and(|modules| modules.contains("name=search,")) {
        let reply = client.request(&[b"FT._LIST"]).await?;
        let names = reply.as_array().unwrap_or_default().iter().filter_map(Value::as_str);
        let names =
            serde_json::to_string(&Vec::from_iter(names.take(INDEXES_MAX))).unwrap_or_default();
        fields.insert(INDEXES_FIELD.to_owned(), names);
    }
    Ok(fields)
}

/// Why the replication of a server would not work with its address in the product, if so. A replica gets the
/// port by which the dashboard reaches its primary, and `tls-replication` has to fit that port.
async fn port_mismatch(
    client: &mut RedisClient,
    addr: &str,
) -> Result<Option<String>, ClientError> {
    // A server without a TLS port is not checked, because another program may add TLS for it.
    if setting(client, "tls-port").await?.is_none_or(|port| port == "0") {
        return Ok(None);
    }
    let uses_tls = addr.parse().is_ok_and(|addr| net::socket::uses_tls(&addr));
    let (needed, own, other) =
        if uses_tls { ("yes", "TLS", "plain") } else { ("no", "plain", "TLS") };
    Ok(setting(client, "tls-replication").await?.filter(|value| value != needed).map(|_| {
        format!(
            "{addr} is a {own} port, but the server replicates over {other} ports: set its \
             tls-replication to {needed}, or use the {other} ports of the group"
        )
    }))
}

/// The value of a setting. `None`: the server does not have it, or refuses CONFIG.
pub(super) async fn setting(
    client: &mut RedisClient,
    name: &str,
) -> Result<Option<String>, ClientError> {
    let answer = client.request(&[b"CONFIG", b"GET", name.as_bytes()]).await?;
    let Some([_, value]) = answer.as_array() else { return Ok(None) };
    // Old servers return nil for an empty text.
    Ok(Some(String::from_utf8_lossy(value.as_bytes().unwrap_or_default()).into_owned()))
}
