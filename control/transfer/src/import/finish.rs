//! Ends an import, if the sources have stopped changing.
//!
//! A server counts the changes since its last snapshot, without keys that expire. That count must stay the same from
//! [`QUIET_TIME`] before the last changes are taken until they are complete.
//!
//! Bounds: [`REPLICA_TIME_MAX`], and [`CLIENTS_MAX`] clients in a refusal.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::keys::KeyComparison;
use net::client::info_field;
use net::probe::Database;
use tokio::time::{Instant, sleep};

use super::{KeyImport, ROUND_PAUSE, Source};
use crate::error::{TransferError, failed};
use crate::server::{ANSWER_TIMEOUT, ServerConn, ServerError};

const QUIET_TIME: Duration = Duration::from_secs(2);
const REPLICA_TIME_MAX: Duration = Duration::from_secs(30);
const CLIENTS_MAX: usize = 10;

/// Clients that have sent nothing for so many seconds are not named.
const IDLE_SECONDS_MAX: u64 = 5;

/// The result of [`KeyImport::finish`].
#[derive(Debug)]
pub enum Finish {
    /// The groups and their replicas have all keys of the sources.
    Complete,
    /// The import cannot end for this reason, and continues.
    Refused(String),
    /// All keys have to be copied again.
    Differs(KeyComparison),
}

/// The count of changes of a source, and the time of its last snapshot, which resets the count.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Activity {
    changes: String,
    saved_at: Option<String>,
}

impl KeyImport {
    /// Applies the last changes of the sources. With `is_forced`, it does not require that they have stopped
    /// changing. `progress` receives the results of a comparison of all keys.
    ///
    /// # Errors
    /// The sources cannot be followed any more.
    pub async fn finish(
        &mut self,
        is_forced: bool,
        progress: impl Fn(&KeyComparison),
    ) -> Result<Finish, TransferError> {
        if let Some(outage) = self.round().await? {
            return Ok(Finish::Refused(outage));
        }
        if is_forced {
            let taken = self.take_last_changes().await?;
            if self.sources.iter().any(Source::has_evictions) {
                let text = "the product has evicted keys, so only a comparison shows that the \
                            others are right: stop the writers, and finish without --force";
                return Ok(Finish::Refused(text.to_owned()));
            }
            return Ok(taken);
        }
        // A snapshot of a source resets its count of changes. After one, the wait is repeated once.
        let mut before = self.wait_quietly().await?;
        if self
            .activities()
            .await?
            .iter()
            .zip(&before)
            .any(|(now, before)| now.saved_at != before.saved_at)
        {
            before = self.wait_quietly().await?;
        }
        if let Some(refusal) = self.refusal(&before).await? {
            return Ok(refusal);
        }
        let taken = self.take_last_changes().await?;
        if !matches!(taken, Finish::Complete) {
            return Ok(taken);
        }
        // In these cases, equal numbers of keys prove nothing, so the values are compared. In a
        // pool, for example, a key that two sources have had for a while may have a wrong value,
        // and leaves no other trace.
        let needs_values = self.is_pool
            || self.has_differed
            || self.sources.iter().any(Source::may_change_unseen)
            || self.sources.iter().any(Source::has_evictions);
        if needs_values || !self.has_equal_counts().await? {
            let result = Box::pin(self.verify(progress)).await?;
            if result.differing > 0 {
                return Ok(self.refusal(&before).await?.unwrap_or(Finish::Differs(result)));
            }
        }
        Ok(self.refusal(&before).await?.unwrap_or(Finish::Complete))
    }

    /// Follows for [`QUIET_TIME`], and returns the activities from before.
    async fn wait_quietly(&mut self) -> Result<Vec<Activity>, TransferError> {
        let before = self.activities().await?;
        let end = Instant::now() + QUIET_TIME;
        while Instant::now() < end {
            self.changed().await;
            self.keep_up().await?;
        }
        Ok(before)
    }

    async fn activities(&mut self) -> Result<Vec<Activity>, ServerError> {
        let mut all = Vec::new();
        for Source { follower, .. } in &mut self.sources {
            follower.source.keep_connected().await?;
            let info = follower.source.conn.info("persistence").await?;
            let field = |name| info_field(&info, name).map(str::to_owned);
            let count = field("rdb_changes_since_last_save")
                .unwrap_or_else(|| follower.changes_seen.to_string());
            all.push(Activity { changes: count, saved_at: field("rdb_last_save_time") });
        }
        Ok(all)
    }

    async fn refusal(&mut self, before: &[Activity]) -> Result<Option<Finish>, ServerError> {
        let now = self.activities().await?;
        let mut sources = self.sources.iter_mut().zip(now.iter().zip(before));
        let Some((source, _)) = sources.find(|(_, (now, before))| now != before) else {
            return Ok(None);
        };
        let clients = clients(&mut source.follower.source.conn).await?;
        Ok(Some(Finish::Refused(format!(
            "{} still changes: stop its writers first. {clients}",
            source.origin.addr
        ))))
    }

    async fn take_last_changes(&mut self) -> Result<Finish, TransferError> {
        let end = Instant::now() + REPLICA_TIME_MAX;
        for source in &mut self.sources {
            source.watch().await.map_err(|error| failed(error.to_string()))?;
            let follower = &mut source.follower;
            follower.copy_unfollowed().await?;
            follower.advance().await?;
            while follower.replay.has_suspects() && Instant::now() < end {
                follower.repair().await?;
            }
            if follower.replay.has_suspects() {
                return Ok(Finish::Refused(format!(
                    "some keys of {} change too often to be copied",
                    source.origin.addr
                )));
            }
            follower.replay.release_deadlines().await?;
        }
        let end = Instant::now() + REPLICA_TIME_MAX;
        for Source { follower, .. } in &mut self.sources {
            while let Some(reason) = follower.awaited_replica().await? {
                if Instant::now() >= end {
                    return Ok(Finish::Refused(reason));
                }
                sleep(ROUND_PAUSE).await;
            }
        }
        self.check_targets().await.map(|()| Finish::Complete)
    }

    /// Checks that no group may have lost keys since they were written.
    ///
    /// # Errors
    /// A group may have lost keys, or does not answer.
    pub async fn check_targets(&mut self) -> Result<(), TransferError> {
        for source in &mut self.sources {
            source.check_targets().await?;
        }
        Ok(())
    }

    /// Whether both sides are known to have as many keys without a deadline, in each database.
    async fn has_equal_counts(&mut self) -> Result<bool, ServerError> {
        let mut of_sources = Vec::new();
        let mut of_targets = Vec::new();
        for (index, Source { follower, .. }) in self.sources.iter_mut().enumerate() {
            of_sources.extend(follower.source.conn.keyspace().await?);
            // All sources have the same targets.
            if index == 0 {
                for target in &mut follower.replay.targets {
                    of_targets.extend(target.conn.keyspace().await?);
                }
            }
        }
        let expected = lasting_keys(&of_sources);
        Ok(expected.is_some() && expected == lasting_keys(&of_targets))
    }
}

/// The keys without a deadline, by database. `None`: a server does not count them.
fn lasting_keys(databases: &[Database]) -> Option<BTreeMap<u32, u64>> {
    let mut counts = BTreeMap::new();
    for database in databases {
        let lasting = database.keys.saturating_sub(database.expiring?);
        if lasting > 0 {
            *counts.entry(database.index).or_default() += lasting;
        }
    }
    Some(counts)
}

/// A sentence about the applications that use a server.
async fn clients(conn: &mut ServerConn) -> Result<String, ServerError> {
    let list = conn.ask(&[b"CLIENT", b"LIST"], ANSWER_TIMEOUT).await?;
    let Some(list) = list.as_bytes().map(String::from_utf8_lossy) else {
        return Ok("It does not list its clients".to_owned());
    };
    let active = list.lines().filter_map(|line| {
        let field =
            |name| line.split(' ').find_map(|pair| pair.strip_prefix(name)).unwrap_or_default();
        let is_application =
            !field("name=").starts_with("keyway-") && !field("flags=").contains(['S', 'M']);
        (is_application && field("idle=").parse().is_ok_and(|idle: u64| idle <= IDLE_SECONDS_MAX))
            .then(|| {
                let name = Some(field("name="))
                    .filter(|name| !name.is_empty())
                    .map(|name| format!("{name}, "));
                format!(
                    "{} ({}last command {})",
                    field("addr="),
                    name.unwrap_or_default(),
                    field("cmd=")
                )
            })
    });
    Ok(match Vec::from_iter(active).as_slice() {
        [] => "They connect only briefly".to_owned(),
        all => {
            let (named, rest) = all.split_at(all.len().min(CLIENTS_MAX));
            let rest =
                if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
            format!("Its active clients are {}{rest}", named.join(", "))
        }
    })
}
