//! Finds the keys that a change of the rules has to move.
//!
//! These are the keys that get another slot, and are not on its server. That includes those which a script has written on a wrong
//! server: the new rules are meant to bring them to that script.
//!
//! Bounds: [`NAME_BYTES_MAX`] for the names of the keys. All servers are searched at the same time.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use net::client::info_field;
use routing::BackendAddr;
use routing::placement::{Placement, PlacementRule};
use tokio::time::Instant;

use super::{RuleChange, SlotPrimaries, on_each};
use crate::error::{key_text, named};
use crate::request::TransferContext;
use crate::server::ServerError;
use crate::server::scan::{Scan, extrapolate};

/// The memory for names, each with [`NAME_OVERHEAD`]: enough for some million keys.
const NAME_BYTES_MAX: usize = 384 << 20;
const NAME_OVERHEAD: usize = 48;

/// A search with a time limit also ends after finding this many keys in a database.
const SAMPLE_KEYS_MAX: u64 = 20_000;

/// The rules under which clients must find the keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    New,
    Old,
}

/// The server that has some keys, the one that needs them, and their database.
pub(super) type Route = (BackendAddr, BackendAddr, u32);

/// The result of a search.
#[derive(Default)]
pub(super) struct Misplaced {
    /// The keys that have to move, by their route. Each list is sorted.
    pub(super) routes: BTreeMap<Route, Vec<Vec<u8>>>,
    pub(super) is_partial: bool,
    /// The number of keys that a complete search would find, and the time that it would take.
    pub(super) expected_keys: u64,
    pub(super) expected_ms: u64,
    /// The number of keys on all servers.
    pub(super) all_keys: u64,
    /// A key that clients do not find under the old rules, but under the new ones, and its server.
    pub(super) hidden: Option<(String, BackendAddr)>,
}

impl Misplaced {
    pub(super) fn len(&self) -> u64 {
        self.routes.values().map(|keys| keys.len() as u64).sum()
    }

    /// The way back. No key leaves the server on which the old rules expect it: it may have been there before.
    pub(super) fn reversed(self, old: &Placement, primaries: &SlotPrimaries) -> Self {
        let reversed = |((from, to, database), mut keys): (Route, Vec<Vec<u8>>)| {
            keys.retain(|key| primaries.get(old.of(database).slot_of(key)) != Some(&to));
            (!keys.is_empty()).then_some(((to, from, database), keys))
        };
        Self { routes: self.routes.into_iter().filter_map(reversed).collect(), ..self }
    }

    /// The risk of keys that a change would reveal.
    pub(super) fn risk_of_hidden(&self) -> Option<String> {
        self.hidden.as_ref().map(|(key, server)| {
            format!(
                "{server} has keys that clients do not find today, such as {key}, and the new \
                 rules reveal them. That is right if scripts have written them. If they are \
                 stray copies, deleted keys return: delete them on that server first"
            )
        })
    }
}

struct Search {
    goal: Goal,
    placements: [Placement; 2],
    primaries: SlotPrimaries,
    pattern: Vec<u8>,
    limit: Option<Duration>,
    name_bytes: Cell<usize>,
}

impl RuleChange<'_> {
    pub(super) async fn search(
        &self,
        goal: Goal,
        limit: Option<Duration>,
    ) -> Result<Misplaced, ServerError> {
        let mut all = Misplaced::default();
        if self.primaries.are_same() {
            return Ok(all);
        }
        let search = Search {
            goal,
            placements: self.placements(),
            primaries: self.primaries.clone(),
            pattern: pattern(self.old, self.new),
            limit,
            name_bytes: Cell::new(0),
        };
        for (_, found) in
            on_each(self.primaries, async |server| search.on(server, self.context).await).await
        {
            let found = found?;
            all.routes.extend(found.routes);
            all.hidden = all.hidden.or(found.hidden);
            all.is_partial |= found.is_partial;
            all.all_keys = all.all_keys.saturating_add(found.all_keys);
            all.expected_keys = all.expected_keys.saturating_add(found.expected_keys);
            all.expected_ms = all.expected_ms.max(found.expected_ms);
        }
        Ok(all)
    }
}

impl Search {
    async fn on(
        &self,
        server: &BackendAddr,
        context: &TransferContext,
    ) -> Result<Misplaced, ServerError> {
        let mut conn = context.connect(server, None).await?;
        let info = conn.info("default").await?;
        // A server that loads its data lists only some of its databases, so the search would miss
        // keys.
        if info_field(&info, "role") != Some("master") || info_field(&info, "loading") == Some("1")
        {
            return Err(ServerError::Unfit(format!(
                "{server} is a replica, or loads its data: try again later"
            )));
        }
        let databases = conn.keyspace().await?;
        let mut found = Misplaced::default();
        let limit = self
            .limit
            .map(|limit| limit / u32::try_from(databases.len().max(1)).unwrap_or(u32::MAX));
        for database in databases {
            let begun = Instant::now();
            let mut count = 0;
            let mut scan = Scan::new(&context.placement).matching(self.pattern.clone());
            conn.select(database.index).await?;
            while !scan.is_over()
                && limit.is_none_or(|limit| {
                    scan.seen == 0 || (begun.elapsed() < limit && count < SAMPLE_KEYS_MAX)
                })
            {
                for key in scan.next_keys(&mut conn).await? {
                    if found.hidden.is_none() && self.is_revealed(server, database.index, &key) {
                        found.hidden = Some((named(database.index, &key), server.clone()));
                    }
                    if let Some(target) = self.target(server, database.index, &key)? {
                        found
                            .routes
                            .entry((server.clone(), target.clone(), database.index))
                            .or_default()
                            .push(key);
                        count += 1;
                    }
                }
            }
            let whole = |part| {
                if scan.is_over() { part } else { extrapolate(part, scan.seen, &[database]) }
            };
            found.is_partial |= !scan.is_over();
            found.all_keys += database.keys;
            found.expected_keys += whole(count);
            found.expected_ms += whole(u64::try_from(begun.elapsed().as_millis()).unwrap_or(0));
        }
        for keys in found.routes.values_mut() {
            keys.sort_unstable();
            keys.dedup();
        }
        Ok(found)
    }

    /// Whether a key gets another slot, and is not on the server of its old one.
    fn is_revealed(&self, server: &BackendAddr, database: u32, key: &[u8]) -> bool {
        let [old, new] =
            self.placements.each_ref().map(|placement| placement.of(database).slot_of(key));
        old != new && self.primaries.get(old) != Some(server)
    }

    /// Where a key of a server has to go.
    fn target(
        &self,
        server: &BackendAddr,
        database: u32,
        key: &[u8],
    ) -> Result<Option<&BackendAddr>, ServerError> {
        let slots = self.placements.each_ref().map(|placement| placement.of(database).slot_of(key));
        let [old, new] = slots.map(|slot| self.primaries.get(slot));
        let target = match self.goal {
            Goal::New if slots[0] != slots[1] && new != Some(server) => new,
            Goal::Old if new == Some(server) && old != new && old.is_some() => old,
            _ => return Ok(None),
        };
        self.name_bytes.update(|bytes| bytes + key.len() + NAME_OVERHEAD);
        if self.name_bytes.get() > NAME_BYTES_MAX {
            let text = "more than some million keys would move: change fewer rules at once, \
                or move all slots to one server first";
            return Err(ServerError::Unfit(text.to_owned()));
        }
        target.map(Some).ok_or_else(|| {
            ServerError::Unfit(format!(
                "the key `{}` would get a slot without a server: assign all slots first",
                key_text(key)
            ))
        })
    }
}

/// A glob pattern for at least the keys that can get another rule. With it, servers need not send the names of all others.
fn pattern(old: &[PlacementRule], new: &[PlacementRule]) -> Vec<u8> {
    let is_kept = |rule: &&PlacementRule| old.contains(rule) && new.contains(rule);
    let has_same_order = old.iter().filter(is_kept).eq(new.iter().filter(is_kept));
    let changed =
        Vec::from_iter(old.iter().chain(new).filter(|rule| !(has_same_order && is_kept(rule))));
    let mut pattern = Vec::new();
    // The pattern covers the beginning that all changed rules have, with the possible bytes at each
    // position. A join has no known beginning, because it also matches hash tags, and the results
    // of other rules.
    let known = |rule: &&PlacementRule| if rule.is_join() { 0 } else { rule.beginning().len() };
    for at in 0..changed.iter().map(known).min().unwrap_or(0) {
        let bytes = BTreeSet::from_iter(
            changed.iter().filter_map(|rule| rule.beginning().get(at).copied()),
        );
        if bytes.iter().all(u8::is_ascii_alphanumeric) {
            pattern.push(b'[');
            pattern.extend(bytes);
            pattern.push(b']');
        } else {
            // Other bytes may have a special meaning in a glob pattern.
            pattern.push(b'?');
        }
    }
    pattern.push(b'*');
    pattern
}

#[cfg(test)]
mod tests {
    use routing::KeySpace;
    use routing::placement::{Placement, RuleSet};

    use super::{BackendAddr, Misplaced, SlotPrimaries};

    #[test]
    fn the_way_back_leaves_keys_on_the_server_of_the_old_rules() {
        let addrs = ["127.0.0.1:1", "127.0.0.1:2"];
        let primaries = SlotPrimaries::of((0..1024).map(|slot| addrs[slot / 512]));
        let [source, target] = addrs.map(|addr| addr.parse::<BackendAddr>().unwrap());
        // The source has the second key only as a stray copy.
        let [moved, stray] = [0, 1].map(|server| {
            let mut keys = (0..100).map(|number| format!("job:{number}").into_bytes());
            keys.find(|key| routing::slot_of(key).index() / 512 == server).unwrap()
        });
        let routes = [
            ((source.clone(), target.clone(), 0), vec![moved.clone(), stray.clone()]),
            ((source.clone(), target.clone(), 1), vec![stray]),
        ];
        let begun = Misplaced { routes: routes.into(), ..Misplaced::default() };
        let back = begun.reversed(&Placement::new(KeySpace::Codis, &[]), &primaries);
        assert_eq!(Vec::from_iter(back.routes), [((target, source, 0), vec![moved])]);
    }

    #[test]
    fn the_pattern_covers_the_rules_that_differ() {
        for (old, new, expected) in [
            ("a* rq:*", "a* job*", "[jr][oq]?*"),
            ("a* ab*", "ab* a*", "[a]*"),
            ("a*", "a* *@1", "*"),
            ("a*", "a* @join:b*", "*"),
        ] {
            let [old, new] = [old, new].map(|text| RuleSet::parse(text.split(' ')).unwrap().rules);
            assert_eq!(super::pattern(&old, &new), expected.as_bytes());
        }
    }
}
