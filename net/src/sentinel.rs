//! How Redis Sentinels describe the primaries that they monitor.
//!
//! Sentinels monitor the primary of a group under the name `<product>-<group>`. Other names belong to other
//! products. The proxies and the dashboard evaluate the same replies.
//!
//! Pure.

use std::collections::BTreeMap;

use resp::value::Value;

/// The fields with which a Sentinel describes a server.
pub type Fields = BTreeMap<String, String>;

/// The name under which Sentinels monitor a group.
#[must_use]
pub fn name_of(product: &str, group: u32) -> String {
    format!("{product}-{group}")
}

/// The group that Sentinels monitor under a name.
#[must_use]
pub fn group_of(name: &str, product: &str) -> Option<u32> {
    let number = name.strip_prefix(product)?.strip_prefix('-')?;
    let group = number.parse().ok()?;
    // Only the canonical spelling is valid, so that two names cannot mean the same group.
    (group > 0 && number == u32::to_string(&group)).then_some(group)
}

/// The servers in the reply to `SENTINEL MASTERS` or `SENTINEL SLAVES`; `None` if the reply is not a list.
#[must_use]
pub fn servers(reply: &Value) -> Option<Vec<Fields>> {
    let Value::Array(servers) = reply else { return None };
    Some(servers.iter().filter_map(fields).collect())
}

fn fields(server: &Value) -> Option<Fields> {
    let Value::Array(fields) = server else { return None };
    let text = |value: &Value| Some(std::str::from_utf8(value.as_bytes()?).ok()?.to_owned());
    let pairs = fields.as_chunks::<2>().0.iter();
    Some(pairs.filter_map(|[name, value]| Some((text(name)?, text(value)?))).collect())
}

/// The address of a server.
#[must_use]
pub fn addr_of(server: &Fields) -> Option<String> {
    let host = server.get("ip")?;
    let port = server.get("port")?;
    let is_v6 = host.contains(':');
    Some(if is_v6 { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}
