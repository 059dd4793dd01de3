//! Keys that several servers of a pool have.
//!
//! Bounds: [`DUPLICATES_MAX`] names.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use admin_api::keys::DuplicateRule;

use super::KeyImport;
use crate::copy::{Route, route};
use crate::error::{NamedKeys, TransferError, named, unfit};

const DUPLICATES_MAX: u64 = 100_000;

/// The keys of a source that are not copied, by their databases.
#[derive(Clone, Default)]
pub(super) struct Excluded(Rc<RefCell<BTreeMap<u32, BTreeSet<Vec<u8>>>>>);

impl Excluded {
    pub(super) fn applied_to(&self, route: Route) -> Route {
        let all = Rc::clone(&self.0);
        route::only(route, move |database, key| {
            all.borrow().get(&database).is_none_or(|names| !names.contains(key))
        })
    }

    fn add(&self, database: u32, name: Vec<u8>) {
        self.0.borrow_mut().entry(database).or_default().insert(name);
    }
}

/// A key that a later source has, too.
pub(super) struct Duplicate {
    other: usize,
    name: Vec<u8>,
    pub(super) text: String,
}

impl KeyImport {
    /// Leaves keys out by a rule, so that no two sources have the same one.
    ///
    /// # Errors
    /// Two sources have the same key and there is no rule, or there are too many such keys for a rule, or a
    /// source does not answer.
    pub async fn settle_duplicates(
        &mut self,
        rule: Option<DuplicateRule>,
    ) -> Result<(), TransferError> {
        let mut found = NamedKeys::default();
        // Only a pool can have duplicates. Each source is compared with the later ones.
        let scanned_sources = if self.is_pool { self.sources.len() - 1 } else { 0 };
        for index in 0..scanned_sources {
            for database in self.source(index)?.follower.source.conn.databases().await? {
                let mut scan = self.source(index)?.scan();
                while !scan.is_over() && found.count <= DUPLICATES_MAX {
                    let names = self.source(index)?.next_keys(database, &mut scan).await?;
                    for Duplicate { other, name, text } in
                        self.duplicates_of(index, database, &names).await?
                    {
                        found.add(|| text);
                        if rule == Some(DuplicateRule::Drop) {
                            self.source(index)?.excluded.add(database, name.clone());
                        }
                        self.source(other)?.excluded.add(database, name);
                    }
                    // A server closes idle connections. The flush has no requests, but checks the
                    // targets from time to time, which keeps their connections in use.
                    for source in &mut self.sources {
                        source.follower.replay.flush().await?;
                    }
                }
            }
        }
        let remedy = match rule {
            _ if found.count == 0 => return Ok(()),
            _ if found.count > DUPLICATES_MAX => {
                "There may be more, and that is too many for a rule: delete the outdated ones"
            }
            None => {
                "Delete the outdated ones, or choose `--duplicates first` or `--duplicates drop`"
            }
            Some(_) => {
                let text =
                    format!("a rule has decided about keys that are on two sources: {found}");
                self.source(0)?.warnings.push(text);
                return Ok(());
            }
        };
        Err(unfit(format!("keys are on two sources: {found}. {remedy}")))
    }

    /// The keys among `names` of the source `index` that a later source has, too.
    pub(super) async fn duplicates_of(
        &mut self,
        index: usize,
        database: u32,
        names: &[Vec<u8>],
    ) -> Result<Vec<Duplicate>, TransferError> {
        let own = self.source(index)?.origin.addr.clone();
        let mut found = Vec::new();
        if !self.is_pool {
            return Ok(found);
        }
        for (other, source) in self.sources.iter_mut().enumerate().skip(index + 1) {
            for name in source.present(database, names).await? {
                let text = format!(
                    "{} is on both {own} and {}",
                    named(database, &name),
                    source.origin.addr
                );
                found.push(Duplicate { other, name, text });
            }
        }
        Ok(found)
    }
}
