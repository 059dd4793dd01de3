//! Changes placement rules, for both drivers, and moves the keys that get another server.
//!
//! ```text
//! plan ─► all proxies: the rules are pending ─► search ─► check ─► move ─► all proxies: the new rules
//!                                                            └─ an error ─► move back ─► the old rules
//! ```
//!
//! While rules are [pending](routing::placement), no client uses the keys that get another server, and each
//! of them is on its old server, its new one or both. So the stored rules are all the state there is: after a
//! crash, [`RuleChange::resume`] searches again.
//!
//! | file              | content                                   |
//! |-------------------|-------------------------------------------|
//! | `search.rs`       | finds the keys that are on a wrong server |
//! | `moving.rs`       | checks and moves such keys                |
//! | `advice.rs`       | suggests rules; `traffic.rs`              |
//! | `fullest_slot.rs` | finds a slot with many keys               |

mod advice;
mod fullest_slot;
mod moving;
mod search;
mod traffic;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use admin_api::placement::{NO_JOINS, PlacementReport, RuleChangePlan};
use admin_api::readiness::ReadinessReport;
use futures_util::future::join_all;
use routing::placement::{KeyLink, Placement, PlacementRule, RuleSet, UseKind};
use routing::{BackendAddr, SlotId};
use slog::{info, warn};

use crate::checks::other_clients::OtherClients;
use crate::confirm::{AwaitedReplicas, Side};
use crate::fsync::FSYNC_PERIOD;
use crate::request::TransferContext;
use crate::server::ServerError;
pub use advice::{advise, all_split, is_ready, usage_of};
pub use fullest_slot::FullestSlot;
use moving::KeyMover;
use search::{Goal, Misplaced};

/// After this time, a plan is estimated from the keys that were seen.
const PLAN_TIME: Duration = Duration::from_secs(2);

/// How fast keys move, for the expected wait, and what the two updates of the proxies add to it.
const KEYS_PER_MS: u64 = 20;
const BYTES_PER_MS: u64 = 20_000;
const UPDATES_MS: u64 = 100;

/// A longer expected wait needs a confirmation.
const WAIT_MS_MAX: u64 = 30_000;

/// A join is a rule that puts keys together, so it may fill one slot with keys that are spread
/// today. A change with a new join needs a confirmation if the keys that it moves into one slot are
/// at least [`GATHERED_KEYS_MIN`], and at least one in [`GATHERED_PART`] of all keys.
const GATHERED_KEYS_MIN: u64 = 500;
const GATHERED_PART: u64 = 10;

/// The shortest and the longest time for which requests wait for pending rules. Within these
/// limits, it is three times the expected duration of the change.
const PATIENCE_MS: [u32; 2] = [15_000, 90_000];

/// What a proxy reports about its clients.
pub type ProxyReports = (PlacementReport, ReadinessReport);

/// The primary of each slot. No slot migrates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotPrimaries(Rc<[Option<BackendAddr>]>);

impl SlotPrimaries {
    /// Takes the address of each slot in order. The address of an offline slot is empty.
    pub fn of<'a>(addrs: impl Iterator<Item = &'a str>) -> Self {
        Self(addrs.map(|addr| addr.parse().ok()).collect())
    }

    /// The distinct primaries, sorted.
    #[must_use]
    pub fn servers(&self) -> Vec<BackendAddr> {
        let mut servers: Vec<BackendAddr> = self.0.iter().flatten().cloned().collect();
        servers.sort_unstable();
        servers.dedup();
        servers
    }

    /// Whether all slots have the same server, or none has one.
    #[must_use]
    pub fn are_same(&self) -> bool {
        self.0.iter().all(|server| Some(server) == self.0.first())
    }

    fn get(&self, slot: SlotId) -> Option<&BackendAddr> {
        self.0.get(slot.index())?.as_ref()
    }
}

/// One change of the placement rules, which moves the keys that get another server.
pub struct RuleChange<'c> {
    /// The rules before the change.
    pub old: &'c [PlacementRule],
    /// The rules after the change.
    pub new: &'c [PlacementRule],
    /// The primary of each slot.
    pub primaries: &'c SlotPrimaries,
    /// What the driver provides.
    pub context: &'c TransferContext,
    /// Fails if the driver is not responsible any more, or the servers have changed.
    pub check_driver: &'c dyn Fn() -> Result<(), String>,
    /// The replicas of a primary that loses or gets keys.
    pub replicas: &'c dyn Fn(&BackendAddr, Side) -> AwaitedReplicas<'c>,
}

impl RuleChange<'_> {
    fn placements(&self) -> [Placement; 2] {
        [self.old, self.new].map(|rules| Placement::new(self.context.placement.key_space(), rules))
    }

    /// The risk of new joins that move many keys into one slot.
    fn risk_of_gathering(&self, found: &Misplaced) -> Option<String> {
        // Without a new join there is no such risk, and `?` returns `None`.
        self.new.iter().find(|rule| rule.is_join() && !self.old.contains(rule))?;
        let [_, new] = self.placements();
        let mut counts = BTreeMap::<SlotId, u64>::new();
        for ((.., database), keys) in &found.routes {
            keys.iter()
                .for_each(|key| *counts.entry(new.of(*database).slot_of(key)).or_default() += 1);
        }
        // The search may have seen only a part of the keys, so the count of the slot that gets the
        // most is scaled up to the expected total.
        let keys = counts.into_values().max()?.saturating_mul(found.expected_keys) / found.len();
        (keys >= GATHERED_KEYS_MIN.max(found.all_keys / GATHERED_PART)).then(|| {
            format!(
                "these rules move {keys} of all {} keys, which are spread today, into one slot",
                found.all_keys
            )
        })
    }

    /// Whether a recorded script uses keys on a wrong server under the old rules, but not under the
    /// new ones.
    ///
    /// Clients do not find the keys that such a script has written. The change is then meant to
    /// reveal them, so revealing hidden keys needs no confirmation.
    fn repairs_script(&self, proxies: &[ProxyReports]) -> bool {
        let [old, new] = self.placements();
        let is_repaired = |link: &KeyLink| {
            link.kind == UseKind::Undeclared && link.is_apart(&old) && !link.is_apart(&new)
        };
        let usage = usage_of(proxies);
        let covers_all_scripts =
            usage.uncovered_script(&old).is_some() && usage.uncovered_script(&new).is_none();
        covers_all_scripts || usage.links.iter().any(is_repaired)
    }

    /// Finds out what the change would do, and changes nothing.
    ///
    /// # Errors
    /// Why the change would fail.
    pub async fn plan(&self, proxies: &[ProxyReports]) -> Result<RuleChangePlan, String> {
        if self.new.iter().any(PlacementRule::is_join)
            && proxies.iter().any(|(report, _)| !report.knows_joins)
        {
            return Err(format!("a proxy {NO_JOINS}"));
        }
        let mut plan = RuleChangePlan {
            rules: self.new.to_vec(),
            warnings: self.warnings(proxies),
            ..RuleChangePlan::default()
        };
        if self.primaries.are_same() || self.old == self.new {
            return Ok(plan);
        }
        let checked = async {
            let found = self.search(Goal::New, Some(PLAN_TIME)).await?;
            check_versions(&found, proxies)?;
            let mut mover = KeyMover::connect(self, &found).await?;
            let bytes = mover.check(&found).await?;
            mover.check_sources().await?;
            let awaits_fsync = mover.awaits_fsync(&found).await?;
            let paused_fsync = mover.risk_of_paused_fsync(&found).await?;
            Ok((bytes, found, awaits_fsync, paused_fsync))
        };
        let (bytes, found, awaits_fsync, paused_fsync) =
            checked.await.map_err(|error: ServerError| error.with_advice())?;
        plan.keys = found.expected_keys;
        plan.is_estimate = found.is_partial;
        let bytes = (bytes / found.len().max(1)).saturating_mul(plan.keys);
        plan.wait_ms =
            found.expected_ms + plan.keys / KEYS_PER_MS + bytes / BYTES_PER_MS + UPDATES_MS;
        if awaits_fsync {
            plan.wait_ms += u64::try_from(FSYNC_PERIOD.as_millis()).unwrap_or(u64::MAX);
        }
        if plan.keys > 0 || plan.is_estimate {
            plan.risk = self.risk_of_other_clients(proxies).await;
        }
        let wait = (plan.wait_ms > WAIT_MS_MAX).then(|| {
            format!(
                "requests for the keys of these rules will wait for about {} seconds, or fail",
                plan.wait_ms / 1000
            )
        });
        let gathering = self.risk_of_gathering(&found);
        let mut hidden = found.risk_of_hidden();
        if hidden.is_some() && self.repairs_script(proxies) {
            plan.warnings.extend(hidden.take());
        }
        plan.risk = plan
            .risk
            .into_iter()
            .chain(wait)
            .chain(paused_fsync)
            .chain(gathering)
            .chain(hidden)
            .reduce(|first, second| format!("{first}; {second}"));
        if let Some(risk) = &mut plan.risk
            && found.is_partial
            && found.hidden.is_none()
        {
            risk.push_str(
                "; the plan has not seen all keys, so a confirmation also accepts \
                that stray copies of deleted keys return",
            );
        }
        Ok(plan)
    }

    /// The programs that would look for keys on their old servers.
    pub async fn risk_of_other_clients(&self, proxies: &[ProxyReports]) -> Option<String> {
        let reports = Vec::from_iter(proxies.iter().map(|(_, report)| report.clone()));
        OtherClients::find(self.primaries.servers(), &reports, self.context).await.risk()
    }

    fn warnings(&self, proxies: &[ProxyReports]) -> Vec<String> {
        let [old, new] = self.placements();
        let usage = usage_of(proxies);
        let splits = all_split(proxies);
        let mut needs =
            usage.links.iter().filter(|link| !splits || link.kind != UseKind::Splittable);
        let broken = needs.find(|link| link.is_apart(&new) && !link.is_apart(&old));
        let shadowed =
            self.new.iter().enumerate().filter(|(_, rule)| !self.old.contains(rule)).filter_map(
                |(place, rule)| {
                    let is_alike = |earlier: &&PlacementRule| {
                        self.old.contains(earlier)
                            && !earlier.is_join()
                            && !rule.is_join()
                            && !rule.beginning().is_empty()
                            && earlier.beginning() == rule.beginning()
                    };
                    let earlier = self.new.iter().take(place).find(is_alike)?;
                    Some(format!(
                        "`{earlier}` comes before `{rule}`, and keeps its keys: remove it if \
                         they are to follow the new rule"
                    ))
                },
            );
        shadowed
            .chain(broken.map(|link| {
                format!("with these rules and several servers, {}", link.failure(&new))
            }))
            .collect()
    }

    /// Makes the change. `set` stores rules, and returns when all proxies use them. `is_confirmed`: the operator accepts risks.
    ///
    /// # Errors
    /// Why the rules were not changed, or are still pending.
    pub async fn run(
        &self,
        (plan, is_confirmed): (&RuleChangePlan, bool),
        proxies: &[ProxyReports],
        set: impl AsyncFn(RuleSet) -> Result<(), String>,
    ) -> Result<(), String> {
        if self.old == self.new {
            return set(RuleSet::of(self.new.to_vec())).await;
        }
        let patience = u32::try_from(plan.wait_ms.saturating_mul(3))
            .unwrap_or(u32::MAX)
            .clamp(PATIENCE_MS[0], PATIENCE_MS[1]);
        // This checks the versions: only a proxy of an earlier version reports no `usage`. With
        // such a proxy, `check_versions` lets no key move, and `wait_ms` is only set if keys may
        // move.
        let wait_ms = proxies.iter().all(|(report, _)| report.usage.is_some()).then_some(patience);
        let mut begun = Misplaced::default();
        let moved = async {
            set(RuleSet { rules: self.old.to_vec(), next: Some(self.new.to_vec()), wait_ms })
                .await
                .map_err(ServerError::Unfit)?;
            let found = self.search(Goal::New, None).await?;
            check_versions(&found, proxies)?;
            // The plan may have seen only a part of the keys, so the complete search is checked for
            // hidden keys again.
            let is_expected = is_confirmed || self.repairs_script(proxies);
            if let Some(risk) = found.risk_of_hidden()
                && !is_expected
            {
                return Err(ServerError::Unfit(format!("{risk}. The option --yes accepts this")));
            }
            self.move_keys(found, &mut begun).await
        };
        let Err(error) = moved.await.map_err(|error| error.with_advice()) else {
            return set(RuleSet::of(self.new.to_vec())).await.map_err(|error| incomplete(&error));
        };
        let [old, _] = self.placements();
        if self.move_back(&begun.reversed(&old, self.primaries)).await.is_ok()
            && set(RuleSet::of(self.old.to_vec())).await.is_ok()
        {
            return Err(format!("{error}. The rules were not changed"));
        }
        Err(incomplete(&error))
    }

    /// Continues an interrupted change, whose rules are pending on all proxies, or else undoes it. Returns the rules that the
    /// driver has to set.
    ///
    /// # Errors
    /// The change can neither be continued nor undone at the moment.
    pub async fn resume(&self) -> Result<RuleSet, String> {
        let resumed = async {
            KeyMover::fence(self).await?;
            let moved = async {
                self.move_keys(self.search(Goal::New, None).await?, &mut Misplaced::default()).await
            };
            match moved.await {
                Ok(()) => return Ok(self.new),
                Err(error) => {
                    warn!(
                        self.context.log,
                        "a change of the placement rules is undone";
                        "error" => %error
                    );
                }
            }
            KeyMover::fence(self).await?;
            self.move_back(&self.search(Goal::Old, None).await?).await.map(|()| self.old)
        };
        let rules = resumed.await.map_err(|error| incomplete(&error.with_advice()))?;
        (self.check_driver)().map(|()| RuleSet::of(rules.to_vec()))
    }

    /// Checks and moves the `found` keys. They are stored in `begun` before the first one moves, so that the
    /// caller can move them back after an error.
    async fn move_keys(&self, found: Misplaced, begun: &mut Misplaced) -> Result<(), ServerError> {
        let mut mover = KeyMover::connect(self, &found).await?;
        mover.check(&found).await?;
        *begun = found;
        mover.move_all(begun, Goal::New).await?;
        info!(self.context.log, "keys have moved for new placement rules"; "keys" => begun.len());
        (self.check_driver)().map_err(ServerError::Unfit)
    }

    async fn move_back(&self, keys: &Misplaced) -> Result<(), ServerError> {
        KeyMover::connect(self, keys).await?.move_all(keys, Goal::Old).await
    }
}

fn incomplete(error: &str) -> String {
    format!(
        "{error}. The change is not complete, and continues by itself when that is possible: \
         see `placement list`"
    )
}

fn check_versions(found: &Misplaced, proxies: &[ProxyReports]) -> Result<(), ServerError> {
    if found.len() > 0 && proxies.iter().any(|(report, _)| report.usage.is_none()) {
        return Err(ServerError::Unfit(
            "keys have to move, and a proxy has an earlier version: upgrade it first".to_owned(),
        ));
    }
    Ok(())
}

/// Asks all servers at the same time.
async fn on_each<T>(
    primaries: &SlotPrimaries,
    ask: impl AsyncFn(&BackendAddr) -> T,
) -> Vec<(BackendAddr, T)> {
    let ask = async |server: BackendAddr| (server.clone(), ask(&server).await);
    join_all(primaries.servers().into_iter().map(ask)).await
}
