//! Proves that the primary of the source and the targets have the same keys, without trusting the feed (INVARIANT M-6).
//!
//! ```text
//! scan each target ─► look its keys up on the source ─┐
//! scan the source ──► look its keys up on the targets ┴─► missing keys, and a sample ─► verify.rs
//! ```
//!
//! The copy follows the changes meanwhile. A key can be missing because its change is on the way, so only `verify.rs`
//! decides, after a marker.
//!
//! Bounds: the keys that are missing within [`FOLLOW_PERIOD`]; [`SAMPLE_KEYS_MAX`] keys of each database in a sample.

use std::collections::BTreeSet;
use std::mem::take;
use std::time::Duration;

use admin_api::moves::Comparison;
use tokio::time::Instant;

use super::target::CopyTarget;
use super::verify::SMALL_BYTES_MAX;
use super::{Follower, KeyId, Route, check_reply};
use crate::error::TransferError;
use crate::server::scan::Scan;
use crate::server::{ANSWER_TIMEOUT, Questions, ServerConn, ServerError};
use crate::shared::compare::{BYTES_MAX, is_in_sample};

/// How long servers are scanned before the next changes are applied.
const FOLLOW_PERIOD: Duration = Duration::from_millis(100);

const SAMPLE_KEYS_MAX: usize = 10_000;

type Names = Vec<Vec<u8>>;

/// The server that is scanned.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scanned {
    Source,
    Target(usize),
}

impl Follower {
    /// Compares the names of all keys, and the values that `values` selects.
    pub(super) async fn prove(&mut self, values: Comparison) -> Result<(), TransferError> {
        if values == Comparison::Sample {
            self.compare(self.replay.large_keys().cloned().collect(), BYTES_MAX, true).await?;
        }
        for index in 0..self.replay.targets.len() {
            let Some(target) = self.replay.targets.get_mut(index) else { break };
            for database in target.conn.databases().await? {
                self.walk(Scanned::Target(index), database, Comparison::None).await?;
            }
        }
        // ORDER: the source is scanned last. A scan deletes overdue keys, and subscribers only learn of these
        // deletions from the source.
        for database in self.source.conn.databases().await? {
            self.walk(Scanned::Source, database, values).await?;
        }
        Ok(())
    }

    async fn walk(
        &mut self,
        scanned: Scanned,
        database: u32,
        values: Comparison,
    ) -> Result<(), TransferError> {
        let mut scan = Scan::new(&self.source.transfer.context.placement);
        let mut names = Names::new();
        let mut sampled = 0;
        while !scan.is_over() || !names.is_empty() {
            let mut missing = BTreeSet::<KeyId>::new();
            let mut sample = BTreeSet::new();
            let begun = Instant::now();
            while (!scan.is_over() || !names.is_empty()) && begun.elapsed() < FOLLOW_PERIOD {
                let lacked;
                (names, lacked) = self.step(scanned, database, &mut scan, take(&mut names)).await?;
                missing.extend(lacked.into_iter().map(|name| (database, name)));
                let chosen = names.iter().filter(|name| match values {
                    Comparison::None => false,
                    Comparison::Sample => sampled < SAMPLE_KEYS_MAX && is_in_sample(name),
                    Comparison::All => true,
                });
                sample.extend(chosen.map(|name| (database, name.clone())));
            }
            sampled += sample.len();
            self.advance().await?;
            self.compare(missing, SMALL_BYTES_MAX, false).await?;
            self.compare(sample, BYTES_MAX, true).await?;
            self.repair().await?;
        }
        Ok(())
    }

    /// Scans the next keys of the slots, and at the same time looks up the `earlier` keys on the other side.
    /// Returns the new keys, and the earlier keys that the other side lacks.
    async fn step(
        &mut self,
        scanned: Scanned,
        database: u32,
        scan: &mut Scan,
        earlier: Names,
    ) -> Result<(Names, Names), ServerError> {
        let route = &self.replay.route;
        let source = &mut self.source.conn;
        let targets = &mut self.replay.targets;
        let mut next = async |conn: &mut ServerConn| {
            conn.select(database).await?;
            let mut names =
                if scan.is_over() { Names::new() } else { scan.next_keys(conn).await? };
            let is_wanted =
                |(index, _)| [Scanned::Source, Scanned::Target(index)].contains(&scanned);
            names.retain(|name| route(database, name).is_some_and(is_wanted));
            Ok(names)
        };
        if let Scanned::Target(index) = scanned
            && let Some(target) = targets.get_mut(index)
        {
            return tokio::try_join!(
                biased;
                next(&mut target.conn),
                lacked_by(source, database, earlier)
            );
        }
        tokio::try_join!(biased; next(source), lacked_by_targets(targets, route, database, earlier))
    }
}

async fn lacked_by_targets(
    targets: &mut [CopyTarget],
    route: &Route,
    database: u32,
    mut names: Names,
) -> Result<Names, ServerError> {
    let mut lacked = Names::new();
    for (index, target) in targets.iter_mut().enumerate() {
        let own =
            names.extract_if(.., |name| route(database, name).is_some_and(|(at, _)| at == index));
        let own = own.collect();
        lacked.extend(lacked_by(&mut target.conn, database, own).await?);
    }
    Ok(lacked)
}

/// The keys that a server does not have.
pub(crate) async fn lacked_by(
    conn: &mut ServerConn,
    database: u32,
    names: Names,
) -> Result<Names, ServerError> {
    if names.is_empty() {
        return Ok(names);
    }
    conn.select(database).await?;
    let request =
        Vec::from_iter([&b"EXISTS"[..]].into_iter().chain(names.iter().map(Vec::as_slice)));
    let mut lacked = Names::new();
    // One EXISTS for all keys is enough if it finds them all. Otherwise each key is asked for. That
    // also covers a node of Redis Cluster, which refuses keys of several slots.
    if conn.ask(&request, ANSWER_TIMEOUT).await?.as_integer() == i64::try_from(names.len()).ok() {
        return Ok(lacked);
    }
    let mut questions = Questions::new("EXISTS");
    names.iter().for_each(|name| questions.push(&[b"EXISTS", name]));
    for (name, reply) in names.into_iter().zip(conn.ask_all(&questions).await?) {
        if check_reply(conn, "EXISTS", Some(&reply))?.as_integer() != Some(1) {
            lacked.push(name);
        }
    }
    Ok(lacked)
}
