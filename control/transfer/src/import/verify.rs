//! Compares all keys of the sources and of the product, in both directions, while the import follows.
//!
//! A difference only counts if it is found [`LOOKS`] times, because keys expire at slightly different moments.
//!
//! Bounds: the keys of one SCAN, and [`EXAMPLES_MAX`] texts.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::keys::{ImportFeed, KeyComparison};
use tokio::time::sleep;

use super::{KeyImport, Source};
use crate::copy::KeyId;
use crate::copy::proof::lacked_by;
use crate::copy::verify::{Depth, Verdict};
use crate::error::{TransferError, failed, named};
use crate::server::scan::Scan;
use crate::shared::functions::libraries;

const LOOKS: usize = 3;
const LOOK_PAUSE: Duration = Duration::from_millis(10);
const EXAMPLES_MAX: usize = 20;

type Names = Vec<Vec<u8>>;

fn note(result: &mut KeyComparison, text: impl FnOnce() -> String) {
    result.differing += 1;
    if result.examples.len() < EXAMPLES_MAX {
        result.examples.push(text());
    }
}

impl KeyImport {
    /// Compares all keys and functions. `progress` receives the result so far.
    ///
    /// # Errors
    /// The sources cannot be followed any more.
    pub async fn verify(
        &mut self,
        progress: impl Fn(&KeyComparison),
    ) -> Result<KeyComparison, TransferError> {
        let mut result = KeyComparison::default();
        self.watch().await?;
        for index in 0..self.sources.len() {
            for database in self.source(index)?.follower.source.conn.databases().await? {
                let mut scan = self.source(index)?.scan();
                while !scan.is_over() {
                    let names = self.source(index)?.next_keys(database, &mut scan).await?;
                    let duplicates = self.duplicates_of(index, database, &names).await?;
                    for duplicate in duplicates {
                        note(&mut result, || duplicate.text);
                    }
                    self.source(index)?.judge(database, names, &mut result).await?;
                    progress(&result);
                    self.keep_up().await?;
                }
            }
        }
        self.find_extra_keys(&mut result).await?;
        self.watch().await?;
        for source in &mut self.sources {
            source.compare_functions(&mut result).await?;
        }
        let extra = self.extra_libraries().await?;
        // A source may have deleted a library just now, so only those count that are found twice.
        self.watch().await?;
        for name in extra.intersection(&self.extra_libraries().await?) {
            note(&mut result, || format!("the function library `{name}` is only in the product"));
        }
        self.has_differed |= result.differing > 0;
        Ok(result)
    }

    /// The function libraries that a group has and no source has. Empty if a source does not list its
    /// libraries.
    ///
    /// # Errors
    /// A server does not answer.
    pub async fn extra_libraries(&mut self) -> Result<BTreeSet<String>, TransferError> {
        let mut names = BTreeSet::new();
        for target in &mut self.source(0)?.follower.replay.targets {
            let present = libraries(&mut target.conn, &target.transfer.context.log).await?;
            names.extend(present.into_iter().flatten().map(|(name, _)| name));
        }
        for Source { follower, .. } in &mut self.sources {
            if names.is_empty() {
                break;
            }
            let source = &mut follower.source;
            source.keep_connected().await?;
            let listed = libraries(&mut source.conn, &source.transfer.context.log).await?;
            names.retain(|name| {
                listed.as_ref().is_some_and(|all| all.iter().all(|entry| entry.0 != *name))
            });
        }
        Ok(names)
    }

    pub(super) fn source(&mut self, index: usize) -> Result<&mut Source, TransferError> {
        self.sources.get_mut(index).ok_or_else(|| failed("the import has no source".to_owned()))
    }

    async fn find_extra_keys(&mut self, result: &mut KeyComparison) -> Result<(), TransferError> {
        for index in 0..self.source(0)?.follower.replay.targets.len() {
            let databases = self.source(0)?.target(index)?.databases().await?;
            for database in databases {
                let mut scan = self.source(0)?.scan();
                while !scan.is_over() {
                    let conn = self.source(0)?.target(index)?;
                    conn.select(database).await?;
                    let mut names = scan.next_keys(conn).await?;
                    for look in 0..LOOKS {
                        if look > 0 && !names.is_empty() {
                            sleep(LOOK_PAUSE).await;
                        }
                        names = self.extra(index, database, names).await?;
                    }
                    for name in names {
                        note(result, || {
                            format!("{} is only in the product", named(database, &name))
                        });
                    }
                    self.keep_up().await?;
                }
            }
        }
        Ok(())
    }

    /// The keys of a group that no source has had, and that no change explains.
    async fn extra(
        &mut self,
        index: usize,
        database: u32,
        names: Names,
    ) -> Result<Names, TransferError> {
        let mut lacked = BTreeSet::from_iter(names);
        for source in &mut self.sources {
            for name in source.present(database, &Vec::from_iter(lacked.iter().cloned())).await? {
                lacked.remove(&name);
            }
        }
        for Source { follower, .. } in &mut self.sources {
            if lacked.is_empty() {
                break;
            }
            follower.replay.watched =
                lacked.iter().map(|name| ((database, name.clone()), false)).collect();
            follower.advance().await?;
            let watched = std::mem::take(&mut follower.replay.watched);
            lacked.retain(|name| {
                let key = (database, name.clone());
                watched.get(&key) == Some(&false) && follower.replay.suspects.get(&key).is_none()
            });
        }
        let conn = self.source(0)?.target(index)?;
        for name in lacked_by(conn, database, lacked.iter().cloned().collect()).await? {
            lacked.remove(&name);
        }
        Ok(lacked.into_iter().collect())
    }
}

impl Source {
    pub(super) fn scan(&self) -> Scan {
        Scan::new(&self.follower.source.transfer.context.placement)
    }

    fn target(&mut self, index: usize) -> Result<&mut crate::server::ServerConn, TransferError> {
        let target = self.follower.replay.targets.get_mut(index);
        Ok(&mut target.ok_or_else(|| failed("the import has no target".to_owned()))?.conn)
    }

    /// The next keys of a scan that are copied from this source.
    pub(super) async fn next_keys(
        &mut self,
        database: u32,
        scan: &mut Scan,
    ) -> Result<Names, TransferError> {
        self.follower.source.keep_connected().await?;
        let conn = &mut self.follower.source.conn;
        conn.select(database).await?;
        let mut names = scan.next_keys(conn).await?;
        names.retain(|name| (self.follower.replay.route)(database, name).is_some());
        Ok(names)
    }

    /// The keys among `names` that this source has.
    pub(super) async fn present(
        &mut self,
        database: u32,
        names: &[Vec<u8>],
    ) -> Result<Names, TransferError> {
        let route = &self.follower.replay.route;
        let source = &mut self.follower.source;
        let mut names =
            Vec::from_iter(names.iter().filter(|name| route(database, name).is_some()).cloned());
        source.keep_connected().await?;
        if names.is_empty() || !source.conn.databases().await?.contains(&database) {
            return Ok(Names::new());
        }
        let lacked =
            BTreeSet::from_iter(lacked_by(&mut source.conn, database, names.clone()).await?);
        names.retain(|name| !lacked.contains(name));
        Ok(names)
    }

    async fn judge(
        &mut self,
        database: u32,
        names: Names,
        result: &mut KeyComparison,
    ) -> Result<(), TransferError> {
        let mut keys = BTreeSet::from_iter(names.into_iter().map(|name| (database, name)));
        for look in 1..=LOOKS {
            let mut verdicts = self.follower.judge(std::mem::take(&mut keys), Depth::Full).await?;
            if verdicts.iter().any(|(_, verdict)| *verdict == Verdict::Missing) {
                self.check_targets().await?;
            }
            if self.feed == ImportFeed::Tracking {
                self.judge_streams(database, &mut verdicts).await?;
            }
            if self.has_evictions() && look < LOOKS {
                self.copy_differing(database, &verdicts).await?;
            }
            for (key, verdict) in verdicts {
                let text = match verdict {
                    Verdict::Equal => {
                        result.equal += 1;
                        continue;
                    }
                    Verdict::EqualInType => {
                        result.equal_in_type += 1;
                        continue;
                    }
                    Verdict::Missing if self.has_evictions() => {
                        result.evicted += 1;
                        continue;
                    }
                    _ if look < LOOKS => {
                        keys.insert(key);
                        continue;
                    }
                    Verdict::Undecided => {
                        result.changing += 1;
                        continue;
                    }
                    Verdict::Missing => "is missing in the product",
                    Verdict::Changed => "has another value in the product",
                    Verdict::OtherDeadline => "has another deadline in the product",
                };
                note(result, || format!("{} {text}", named(key.0, &key.1)));
            }
            if keys.is_empty() {
                break;
            }
            sleep(LOOK_PAUSE).await;
            self.follower.keep_up().await?;
        }
        Ok(())
    }

    /// Fails if a group may have lost keys. Also updates the counts of evictions of the groups.
    pub(super) async fn check_targets(&mut self) -> Result<(), TransferError> {
        for target in &mut self.follower.replay.targets {
            target.check().await?;
        }
        Ok(())
    }

    /// Copies the keys again that a cache may have evicted, and that a later change has created again.
    async fn copy_differing(
        &mut self,
        database: u32,
        verdicts: &[(KeyId, Verdict)],
    ) -> Result<(), TransferError> {
        let differing = verdicts
            .iter()
            .filter(|(_, verdict)| matches!(verdict, Verdict::Changed | Verdict::OtherDeadline));
        let names: Names = differing.map(|((_, name), _)| name.clone()).collect();
        if names.is_empty() {
            return Ok(());
        }
        self.follower.copy_keys(database, names, false).await
    }

    /// Tracking misses what consumer groups do. So streams that differ are copied again, as at the end.
    async fn judge_streams(
        &mut self,
        database: u32,
        verdicts: &mut [(KeyId, Verdict)],
    ) -> Result<(), TransferError> {
        for ((_, name), verdict) in
            verdicts.iter_mut().filter(|(_, verdict)| *verdict == Verdict::Changed)
        {
            let conn = &mut self.follower.source.conn;
            conn.select(database).await?;
            if conn.expect(&[b"TYPE", name]).await?.as_str() == Some("stream") {
                self.follower.copy_keys(database, vec![name.clone()], false).await?;
                *verdict = Verdict::Undecided;
            }
        }
        Ok(())
    }

    async fn compare_functions(&mut self, result: &mut KeyComparison) -> Result<(), TransferError> {
        let source = &mut self.follower.source;
        let targets = &mut self.follower.replay.targets;
        let log = &source.transfer.context.log;
        for target in targets {
            let mut missing = BTreeSet::new();
            for _ in 0..LOOKS {
                let wanted = libraries(&mut source.conn, log).await?.unwrap_or_default();
                missing = &wanted - &libraries(&mut target.conn, log).await?.unwrap_or_default();
                if missing.is_empty() {
                    break;
                }
                target.copy_functions(&mut source.conn).await?;
            }
            for (name, _) in missing {
                note(result, || {
                    format!(
                        "{} does not have the function library `{name}` of {}",
                        target.conn.addr(),
                        source.conn.addr()
                    )
                });
            }
        }
        Ok(())
    }
}
