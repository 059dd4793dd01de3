//! The parsers of arguments. They use the parsers of the settings, so both accept the same forms.

use std::fmt::Display;
use std::time::Duration;

use admin_api::SlotSet;
use config::Peer;
use routing::BackendAddr;

use crate::start::slots::KEY_SPACE;

/// Why the value of an argument is refused. The user sees the reason after the name of the argument.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct InvalidValue {
    reason: String,
}

impl InvalidValue {
    pub(super) fn new(reason: impl Display) -> Self {
        Self { reason: reason.to_string() }
    }
}

fn addr(peer: Peer, text: &str) -> Result<BackendAddr, InvalidValue> {
    let addr = peer.addr(text).map_err(InvalidValue::new)?;
    addr.parse::<BackendAddr>().map_err(InvalidValue::new)
}

/// Parses an address that may have a scheme for TLS, in which case the result [is
/// marked](BackendAddr::is_tls).
fn secure_addr(peer: Peer, text: &str) -> Result<BackendAddr, InvalidValue> {
    let addr = peer.secure_addr(text).map_err(InvalidValue::new)?;
    addr.parse::<BackendAddr>().map_err(InvalidValue::new)
}

/// Parses the address of a Redis server.
pub(crate) fn server(text: &str) -> Result<BackendAddr, InvalidValue> {
    let addr = Peer::server(text).map_err(InvalidValue::new)?;
    addr.parse::<BackendAddr>().map_err(InvalidValue::new)
}

/// A server, or all servers of a host.
#[derive(Clone)]
pub(crate) enum Place {
    Server(BackendAddr),
    Host(String),
    /// Without a port: the server with the default port if the product has it, and otherwise its host.
    Either(BackendAddr),
}

pub(super) fn place(text: &str) -> Result<Place, InvalidValue> {
    if let Some(host) = text.strip_suffix(":*") {
        return Ok(Place::Host(server(host)?.host().to_owned()));
    }
    let addr = server(text)?;
    let is_bare = text.trim_matches(['[', ']']).eq_ignore_ascii_case(addr.host());
    Ok(if is_bare && addr.port() != 0 { Place::Either(addr) } else { Place::Server(addr) })
}

#[derive(Clone)]
pub(crate) enum GroupOrHost {
    Group(u16),
    Host(String),
}

pub(super) fn group_or_host(text: &str) -> Result<GroupOrHost, InvalidValue> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return text.parse().map(GroupOrHost::Group).map_err(InvalidValue::new);
    }
    match place(text)? {
        Place::Host(host) => Ok(GroupOrHost::Host(host)),
        Place::Either(addr) => Ok(GroupOrHost::Host(addr.host().to_owned())),
        Place::Server(_) => {
            Err(InvalidValue::new("give the number of a group, or a host without a port"))
        }
    }
}

/// Parses the addresses of servers, separated by commas.
pub(super) fn servers(text: &str) -> Result<Vec<BackendAddr>, InvalidValue> {
    text.split(',').map(server).collect()
}

/// Parses the address of a Sentinel.
pub(super) fn sentinel(text: &str) -> Result<BackendAddr, InvalidValue> {
    secure_addr(Peer::SENTINEL, text)
}

/// Parses the admin address of a proxy to connect to.
pub(super) fn proxy_url(text: &str) -> Result<BackendAddr, InvalidValue> {
    secure_addr(Peer::ADMIN, text)
}

/// Parses the admin address by which others know a proxy.
pub(super) fn proxy(text: &str) -> Result<BackendAddr, InvalidValue> {
    proxy_url(text).map(|addr| addr.with_tls(false))
}

/// Parses the address of a dashboard.
pub(super) fn dashboard(text: &str) -> Result<BackendAddr, InvalidValue> {
    secure_addr(Peer::DASHBOARD, text)
}

/// Parses the address of a dashboard of Codis 3.
pub(super) fn codis_dashboard(text: &str) -> Result<BackendAddr, InvalidValue> {
    addr(Peer::DASHBOARD, text)
}

/// Parses the address of a dashboard of Codis 1.9, Codis 2.0 or RebornDB.
pub(super) fn old_dashboard(text: &str) -> Result<BackendAddr, InvalidValue> {
    addr(Peer::OLD_DASHBOARD, text)
}

/// Parses the address of a process of `keyway ha`.
pub(super) fn ha(text: &str) -> Result<BackendAddr, InvalidValue> {
    addr(Peer::HA, text)
}

/// Parses the addresses of ZooKeeper.
pub(super) fn zookeeper(text: &str) -> Result<String, InvalidValue> {
    Peer::ZOOKEEPER.addrs(text).map_err(InvalidValue::new)
}

/// Parses the addresses of etcd.
pub(super) fn etcd(text: &str) -> Result<String, InvalidValue> {
    Peer::ETCD.addrs(text).map_err(InvalidValue::new)
}

/// Parses slots such as `0-99,200`, or `all`.
pub(super) fn slots(text: &str) -> Result<SlotSet, InvalidValue> {
    if config::plain_word(text) == "all" {
        return SlotSet::parse(&format!("0-{}", KEY_SPACE.last_slot()), KEY_SPACE)
            .map_err(InvalidValue::new);
    }
    // Word processors replace a hyphen by an en dash, so both are accepted, also with spaces around
    // them.
    let ranges = text.split(['-', '–']).map(str::trim).collect::<Vec<_>>().join("-");
    SlotSet::parse(&config::list_items(&ranges).collect::<Vec<_>>().join(","), KEY_SPACE)
        .map_err(InvalidValue::new)
}

/// Parses a size such as `20mb`.
pub(super) fn bytes(text: &str) -> Result<u64, InvalidValue> {
    let bytes = config::parse_size(text).map_err(as_sentence)?;
    u64::try_from(bytes).map_err(InvalidValue::new)
}

/// Parses a non-negative integer.
pub(super) fn count<T: TryFrom<u128>>(text: &str) -> Result<T, InvalidValue> {
    config::parse_count(text).map_err(as_sentence)
}

/// Parses a duration, or a number of seconds.
pub(super) fn seconds(text: &str) -> Result<Duration, InvalidValue> {
    config::parse_duration(text).map_err(as_sentence)
}

/// Parses a duration, or a number of milliseconds. Returns milliseconds.
pub(super) fn milliseconds(text: &str) -> Result<u64, InvalidValue> {
    let time = config::parse_duration_in(text, Duration::from_millis(1)).map_err(as_sentence)?;
    u64::try_from(time.as_millis()).map_err(InvalidValue::new)
}

/// Parses a window of the hot keys. Returns its seconds.
pub(super) fn window(text: &str) -> Result<String, InvalidValue> {
    let time = seconds(text)?;
    if [10, 60, 300].map(Duration::from_secs).contains(&time) {
        Ok(time.as_secs().to_string())
    } else {
        Err(InvalidValue::new("it must be `10s`, `1m` or `5m`"))
    }
}

/// Parses a boolean.
pub(super) fn switch(text: &str) -> Result<bool, InvalidValue> {
    config::parse_switch(text).map_err(|_| InvalidValue::new("it is neither `on` nor `off`"))
}

/// Parses a log level. Returns its usual name.
pub(super) fn log_level(text: &str) -> Result<String, InvalidValue> {
    text.parse::<config::LogLevel>().map(|level| level.to_string()).map_err(as_sentence)
}

/// Parses a word as in JSON.
pub(super) fn word<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, InvalidValue> {
    serde_json::from_value(config::plain_word(text).into()).map_err(InvalidValue::new)
}

/// Puts "it" before an error of `config`, whose text is written to follow the name of a setting.
fn as_sentence(error: impl Display) -> InvalidValue {
    InvalidValue::new(format_args!("it {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_a_list_of_ranges() {
        for text in ["0-9,20", "0 - 9, 20,", "0–9 20", "[20, 0-9]"] {
            assert_eq!(slots(text).unwrap().to_string(), "0-9,20", "{text}");
        }
        assert_eq!(slots("ALL").unwrap().len(), 1024);
        for wrong in ["", "0..9", "9-0", "1024", "-1"] {
            assert!(slots(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn times_keep_the_unit_of_their_flag() {
        assert_eq!((milliseconds("20"), milliseconds("1.5s")), (Ok(20), Ok(1500)));
        assert_eq!((window("60"), window("5m")), (Ok("60".to_owned()), Ok("300".to_owned())));
        assert!(window("10.5").is_err());
    }
}
