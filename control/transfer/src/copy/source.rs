//! The source of a copy: its version, its clock, its markers and its replicas.
//!
//! A marker is a message that the driver publishes on the source. Replicas receive it in its place among the changes. Where
//! servers have shard channels, it uses one, so that subscribers of patterns do not receive it.
//!
//! A foreign source gets no messages, and a node of Redis Cluster would not replicate them. Its markers are the offsets of its
//! replication stream.

use std::cell::OnceCell;
use std::rc::Rc;
use std::time::Duration;

use admin_api::keys::StreamPosition;
use net::client::info_field;
use net::probe::listed_replicas;
use rdb::RdbFormat;
use resp::value::Value;
use routing::BackendAddr;
use tokio::time::{Instant, timeout};

use super::check_reply;
use crate::error::{TransferError, failed};
use crate::key_transfer::KeyTransfer;
use crate::server::{Questions, ServerConn, ServerError};

/// The channel of the markers.
const CHANNEL: &[u8] = b"keyway:copy";

/// The time limit for checking a replica.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(1);

/// A replica that lacks more bytes of the changes is not current.
const REPLICA_LAG_BYTES_MAX: u64 = 1 << 20;

/// The version of a server.
#[derive(Clone, Debug)]
pub(crate) struct ServerVersion {
    /// The version of Redis whose commands it has.
    pub(crate) redis: (u32, u32),
    pub(crate) valkey: Option<String>,
    /// Identifies its process.
    run_id: Option<String>,
}

impl ServerVersion {
    pub(crate) async fn of(conn: &mut ServerConn) -> Result<Self, ServerError> {
        let info = conn.info("server").await?;
        let redis = numbers(info_field(&info, "redis_version").unwrap_or_default());
        let field = |name| info_field(&info, name).map(str::to_owned);
        Ok(Self { redis, valkey: field("valkey_version"), run_id: field("run_id") })
    }

    pub(crate) fn format(&self) -> RdbFormat {
        match &self.valkey {
            Some(version) => RdbFormat::of_valkey(numbers(version)),
            None => RdbFormat::of_redis(self.redis),
        }
    }

    /// From Redis 7 on, changes have deadlines instead of times to live, and `PEXPIRETIME` exists.
    pub(crate) fn has_absolute_deadlines(&self) -> bool {
        self.redis >= (7, 0)
    }
}

/// The major and the minor number of a version.
fn numbers(version: &str) -> (u32, u32) {
    let mut numbers = version.split('.').map(|number| number.parse().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

/// The clock of a server, in milliseconds since 1970.
pub(crate) async fn server_time(conn: &mut ServerConn) -> Result<u64, ServerError> {
    let reply = conn.expect(&[b"TIME"]).await?;
    time_of(&reply).ok_or_else(|| conn.odd("TIME"))
}

/// The reply to `TIME`, in milliseconds since 1970.
pub(crate) fn time_of(reply: &Value) -> Option<u64> {
    let number = |index| reply.as_array()?.get(index).and_then(Value::as_str)?.parse::<u64>().ok();
    number(0)?.checked_mul(1000)?.checked_add(number(1)? / 1000)
}

/// The position of a primary, from the text of its `INFO`.
pub(crate) fn position_in(info: &str) -> Option<StreamPosition> {
    // Before Redis 4, the run id names the history.
    let history = info_field(info, "master_replid").or(info_field(info, "run_id"))?.to_owned();
    Some(StreamPosition { history, offset: info_field(info, "master_repl_offset")?.parse().ok()? })
}

/// The statistics of VADD, or `None` if the server has not executed it. Redis 8 does not replicate
/// a VADD that changes an existing element, so replicas and copies lack that change.
async fn vector_writes(conn: &mut ServerConn) -> Result<Option<String>, ServerError> {
    Ok(info_field(&conn.info("commandstats").await?.to_lowercase(), "cmdstat_vadd")
        .map(str::to_owned))
}

/// The two series of markers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Series {
    /// The driver waits for each one.
    Marker,
    /// Ticks are published periodically, and show the time of the changes.
    Tick,
}

/// What the markers of a source are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Marking {
    Messages,
    Offsets,
}

/// The markers of one copy.
#[derive(Clone, Debug)]
pub(crate) struct Markers {
    pub(crate) marking: Marking,
    command: &'static [u8],
    /// Distinguishes its messages from those of other copies.
    id: String,
    /// The history in which the offsets count, as soon as the feed knows it.
    pub(crate) history: Rc<OnceCell<String>>,
}

impl Markers {
    /// Adds the request for a marker.
    pub(crate) fn request(&self, questions: &mut Questions, series: Series, number: u64) {
        let letter = if series == Series::Tick { 't' } else { 'm' };
        match self.marking {
            Marking::Messages => {
                let message = format!("{}{letter}{number}", self.id);
                questions.push(&[self.command, CHANNEL, message.as_bytes()]);
            }
            Marking::Offsets => questions.push(&[b"INFO", b"replication"]),
        }
    }

    /// The number that a marker has among the changes, from the reply to the request of [`Self::request`].
    pub(crate) fn number(
        &self,
        conn: &ServerConn,
        number: u64,
        reply: Option<&Value>,
    ) -> Result<u64, ServerError> {
        if self.marking == Marking::Messages {
            return check_reply(conn, &String::from_utf8_lossy(self.command), reply)
                .map(|_| number);
        }
        let info = check_reply(conn, "INFO", reply)?.as_str().unwrap_or_default();
        let is_other = |id| self.history.get().is_some_and(|history| history != id);
        if info_field(info, "role") != Some("master")
            || info_field(info, "master_replid").is_some_and(is_other)
        {
            return Err(ServerError::Replaced(conn.addr().clone()));
        }
        let offset = info_field(info, "master_repl_offset").and_then(|text| text.parse().ok());
        offset.ok_or_else(|| conn.odd("INFO"))
    }

    /// Sets a marker, and returns its number among the changes.
    pub(crate) async fn set(
        &self,
        conn: &mut ServerConn,
        series: Series,
        number: u64,
    ) -> Result<u64, ServerError> {
        let mut questions = Questions::new("marker");
        self.request(&mut questions, series, number);
        let replies = conn.ask_all(&questions).await?;
        self.number(conn, number, replies.first())
    }

    /// The marker in a published message, if it belongs to this copy.
    pub(crate) fn find(&self, channel: &[u8], message: &[u8]) -> Option<(Series, u64)> {
        if channel != CHANNEL {
            return None;
        }
        let rest = message.strip_prefix(self.id.as_bytes())?;
        let (letter, number) = rest.split_first()?;
        let series = if *letter == b't' { Series::Tick } else { Series::Marker };
        Some((series, std::str::from_utf8(number).ok()?.parse().ok()?))
    }
}

/// The server from which a copy reads, with its connection and its markers.
pub(crate) struct CopySource {
    pub(crate) transfer: KeyTransfer,
    pub(crate) conn: ServerConn,
    pub(crate) version: ServerVersion,
    pub(crate) markers: Markers,
    last_marker: u64,
    /// The [`vector_writes`] of the source when the copy began.
    vector_writes: Option<String>,
    /// The time of the source in milliseconds, and the local instant at which it was asked.
    clock: (u64, Instant),
}

impl CopySource {
    pub(crate) async fn connect(
        transfer: &KeyTransfer,
        marking: Marking,
    ) -> Result<Self, ServerError> {
        let mut conn = transfer.connect(&transfer.request.source).await?;
        let version = ServerVersion::of(&mut conn).await?;
        let id = format!("{:016x}", fastrand::u64(..));
        let mut markers = Markers { marking, command: b"SPUBLISH", id, history: Rc::default() };
        if marking == Marking::Messages
            && let Err(ServerError::Refused { .. }) =
                markers.set(&mut conn, Series::Marker, 0).await
        {
            // Before Redis 7 there are no shard channels, or the user may not use them.
            markers.command = b"PUBLISH";
            markers.set(&mut conn, Series::Marker, 0).await?;
        }
        let asked = Instant::now();
        let clock = (server_time(&mut conn).await?, asked);
        let vector_writes = vector_writes(&mut conn).await?;
        Ok(Self {
            transfer: transfer.clone(),
            conn,
            version,
            markers,
            last_marker: 0,
            vector_writes,
            clock,
        })
    }

    /// Connects again if necessary, because a server closes idle connections after its `timeout`. Fails if
    /// another process answers, because that process may lack the keys (INVARIANT M-10).
    pub(crate) async fn keep_connected(&mut self) -> Result<(), ServerError> {
        // `is_idle` means that the connection is still open and can take a request.
        if !self.conn.is_idle() {
            let mut conn = self.transfer.connect(&self.transfer.request.source).await?;
            if ServerVersion::of(&mut conn).await?.run_id != self.version.run_id {
                return Err(ServerError::Replaced(conn.addr().clone()));
            }
            self.conn = conn;
        }
        Ok(())
    }

    /// The number of a new marker.
    pub(crate) fn next_marker(&mut self) -> u64 {
        self.last_marker += 1;
        self.last_marker
    }

    /// Sets a marker, and returns its number.
    pub(crate) async fn mark(&mut self) -> Result<u64, ServerError> {
        self.keep_connected().await?;
        let number = self.next_marker();
        self.markers.set(&mut self.conn, Series::Marker, number).await
    }

    /// The time of the source at a local instant, in milliseconds since 1970.
    pub(crate) fn time_at(&self, instant: Instant) -> u64 {
        let later = instant.saturating_duration_since(self.clock.1).as_millis();
        self.clock.0.saturating_add(u64::try_from(later).unwrap_or(u64::MAX))
    }

    /// Whether the source has executed VADD, which it may not have replicated.
    pub(crate) fn has_vector_writes(&self) -> bool {
        self.vector_writes.is_some()
    }

    pub(crate) async fn has_new_vector_writes(&mut self) -> Result<bool, ServerError> {
        Ok(vector_writes(&mut self.conn).await? != self.vector_writes)
    }

    /// Fails if changes before the last marker may be missing: the source has not replicated them, or has
    /// become a replica.
    pub(crate) async fn check(&mut self) -> Result<(), TransferError> {
        if self.has_new_vector_writes().await? {
            let reason = format!(
                "clients send `VADD` to {}, which does not replicate all its effects",
                self.conn.addr()
            );
            return Err(self.transfer.cannot_copy(reason));
        }
        match info_field(&self.conn.info("replication").await?, "role") {
            Some("master") => Ok(()),
            _ => Err(failed(format!("the source {} has become a replica", self.conn.addr()))),
        }
    }

    /// A current replica of the source, which can give the snapshot instead. A full source may be unable to fork.
    pub(crate) async fn current_replica(
        &self,
        is_excluded: impl Fn(&BackendAddr) -> bool,
    ) -> Result<Option<BackendAddr>, ServerError> {
        let info = self.transfer.connect(self.conn.addr()).await?.info("replication").await?;
        let online = listed_replicas(&info).filter(|replica| replica.is_online);
        let addrs = online.filter_map(|replica| replica.addr.parse::<BackendAddr>().ok());
        let addrs = addrs.map(|addr| addr.with_tls(self.conn.addr().is_tls()));
        for addr in addrs.filter(|addr| self.vector_writes.is_none() && !is_excluded(addr)) {
            let asked = async { self.transfer.connect(&addr).await?.info("default").await };
            if let Ok(Ok(own)) = timeout(REPLICA_TIMEOUT, asked).await
                && is_current(&own, &info)
            {
                return Ok(Some(addr));
            }
        }
        Ok(None)
    }
}

/// Whether a replica has the data of its primary and nothing else, according to the INFO of both.
fn is_current(replica: &str, primary: &str) -> bool {
    let field = |name| info_field(replica, name);
    let number = |text: Option<&str>| text.and_then(|text| text.parse::<u64>().ok());
    let offsets =
        number(info_field(primary, "master_repl_offset")).zip(number(field("slave_repl_offset")));
    field("master_replid").is_some_and(|id| Some(id) == info_field(primary, "master_replid"))
        && field("master_link_status") == Some("up")
        && field("evicted_keys").is_none_or(|keys| keys == "0")
        && field("slave_read_only") == Some("1")
        && offsets
            .is_some_and(|(primary, own)| primary.saturating_sub(own) <= REPLICA_LAG_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_read_only_replica_with_the_same_data_is_current() {
        let primary = "master_replid:a\r\nmaster_repl_offset:2000000\r\n";
        let replica = "evicted_keys:0\r\nmaster_link_status:up\r\nslave_read_only:1\r\nslave_repl_offset:1999000\r\nmaster_replid:a\r\n";
        assert!(is_current(replica, primary));
        for (old, new) in [
            ("up", "down"),
            ("only:1", "only:0"),
            ("1999000", "1000"),
            ("id:a", "id:b"),
            ("keys:0", "keys:7"),
        ] {
            assert!(!is_current(&replica.replace(old, new), primary), "{new}");
        }
    }
}
