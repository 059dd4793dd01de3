//! Parks the replicas of a primary that has returned with less data (INVARIANT F-13). That needs no leader and no store.
//!
//! `product/failover.rs` decides, from the last known lineage. The lineage may be outdated, and the leader
//! then lets the replica follow again. So a replica is only parked once for each process of its primary, and
//! a snapshot is only delayed for [`DELAY_TIME_MAX`].
//!
//! Bounds: [`PATIENCE`] for the store, and for replicas that delay the others.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator::codis3::Group;
use futures_util::future::{join, join_all};
use routing::durability::RunIds;
use slog::warn;
use tokio::time::{sleep, timeout};

use super::{STATE_PERIOD, Watch};
use crate::clients::servers::{LastAnswer, NewRole};
use crate::clients::store::Document;
use crate::events::now;
use crate::product::{
    Comparison, Durability, Lineage, Observation, Policy, RoleStep, ServerState, Situation, compare,
};

const PATIENCE: Duration = Duration::from_millis(500);

/// For how long after the start of a primary its snapshots are delayed.
const DELAY_TIME_MAX: Duration = Duration::from_secs(60);

impl Watch {
    /// Asks the primary of a group for its state. If the primary is a new process, also asks the replicas,
    /// and parks those that the comparison names.
    pub(super) async fn protect(&self, group: Group, lineage: Lineage) {
        let Some((first, replicas)) = group.servers.split_first() else { return };
        let Ok(primary) = self.servers.state(&first.addr).await else { return };
        if primary.run_id == lineage.run_id || replicas.is_empty() {
            return;
        }
        let asked = self.servers.refresh(replicas.iter().map(|one| one.addr.clone()).collect());
        let (_, stored, members) = tokio::join!(
            timeout(PATIENCE * 2, asked),
            timeout(PATIENCE, self.read_lineage(group.id)),
            timeout(PATIENCE, self.read_in_sync(group.id))
        );
        let lineage = stored.ok().and_then(Result::ok).unwrap_or(lineage);
        let members = members.ok().flatten();
        let compared = || self.compare(&group, &lineage, members.clone());
        let parked =
            Vec::from_iter(compared().into_iter().flat_map(|one| one.steps).filter_map(|step| {
                match step {
                    RoleStep::Park(addr) => self.servers.last_state(&addr).map(|seen| (addr, seen)),
                    _ => None,
                }
            }));
        let is_harmful = || {
            primary.uptime < DELAY_TIME_MAX
                && compared().is_some_and(|one| one.harmful_sender.is_some())
        };
        let delay = async || {
            if is_harmful() {
                // After an error, the next round tries again.
                let _ = self.servers.disconnect_replicas(&first.addr).await;
            }
        };
        let keep_delaying = async {
            loop {
                sleep(STATE_PERIOD).await;
                let _ = self.servers.info(&first.addr).await;
                delay().await;
            }
        };
        let park = |(addr, seen)| self.park(addr, seen, &first.addr, &primary);
        tokio::select! {
            biased;
            _ = join(delay(), join_all(parked.into_iter().map(park))) => {}
            () = keep_delaying => {}
        }
    }

    async fn park(&self, addr: String, seen: ServerState, primary: &str, process: &ServerState) {
        let processes = [seen.run_id.clone(), process.run_id.clone()];
        let is_waiting = |state: &ServerState| {
            state.run_id == seen.run_id && state.follows(primary) && !state.is_linked()
        };
        let is_due = is_waiting(&seen) && self.parked.borrow().get(&addr) != Some(&processes);
        if is_due && self.servers.set_role(&addr, NewRole::Parked, is_waiting).await.is_ok() {
            warn!(self.log, "a replica was parked, because its primary has restarted";
                "server" => &addr, "primary" => primary, "keys" => seen.keys);
            self.parked.borrow_mut().insert(addr, processes);
        }
    }

    async fn read_in_sync(&self, group: u16) -> Option<RunIds> {
        let node = self
            .session()
            .ok()?
            .read(&Document::Durability.path(&self.paths).ok()?)
            .await
            .ok()??;
        serde_json::from_slice::<Durability>(&node.data).ok()?.members(group)
    }

    /// Compares the servers of a group as a leader would.
    fn compare(
        &self,
        group: &Group,
        lineage: &Lineage,
        members: Option<RunIds>,
    ) -> Option<Comparison> {
        let last = self.servers.last();
        let situation = Situation {
            members,
            group,
            observation: &|addr| {
                last.get(addr).map_or(Observation::Unasked, LastAnswer::observation)
            },
            recents: &self.servers.recents(),
            twin: &|_| None,
            maintained: &BTreeSet::new(),
            is_migrating: false,
            // Without a leader, nobody renews the expected run ids, so proxies soon stop checking
            // the primary.
            is_guarded: false,
            // The mode of durable writes is not read, because replicas are parked with `strict` and
            // without it.
            is_strict: false,
            policy: &Policy::default(),
            now: now(),
        };
        compare(&situation, lineage)
    }
}
