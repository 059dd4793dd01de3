//! Which replicas have to confirm the keys that an operation writes or deletes (INVARIANT O-3).
//!
//! | the product                    | keys on their new server      | their deletion on the old one |
//! |--------------------------------|-------------------------------|-------------------------------|
//! | has durable writes             | the whole in-sync set         | the same                      |
//! | has `failover = "on"`          | a replica that can take over  | the same                      |
//! | needs an operator for failovers | the same                     | none; see below               |
//!
//! In the last case, the deletion of leftovers also waits for a replica that is not known to be behind. After
//! the promotion of that replica, nothing would delete the leftovers.

use std::rc::Rc;
use std::time::Duration;

use config::FailoverMode;
use routing::BackendAddr;
use routing::durability::{DurabilityMode, RunIds};
use tokio::time::{Instant, sleep, timeout};
use transfer::{AwaitedReplicas, Confirmation, Replicas, Side};

use super::Control;
use crate::product::{ServerState, followers};

/// The pause between two questions for the offset of a replica, and the time that it gets before the set is read again.
const OFFSET_PAUSE: Duration = Duration::from_millis(10);
const OFFSET_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause before a set that has not confirmed is read again.
const SET_PAUSE: Duration = Duration::from_millis(200);

impl Control {
    /// The replicas of a group that gets or loses keys.
    pub(crate) fn awaited_replicas(&self, group: u16, side: Side) -> AwaitedReplicas<'_> {
        #[cfg(feature = "sim")]
        if side == Side::Source && crate::sim::has_defect(crate::sim::Defect::UnconfirmedDeletions)
        {
            return AwaitedReplicas::default();
        }
        let is_durable = self.is_durable();
        let is_needed = side == Side::Target || self.settings.failover.mode == FailoverMode::On;
        let readers = self.read(|product| {
            let replicas = product.group(group)?.servers.iter().skip(1);
            Some(
                replicas
                    .filter(|replica| replica.replica_group)
                    .filter_map(|replica| replica.addr.parse().ok())
                    .collect(),
            )
        });
        AwaitedReplicas {
            candidates: is_needed.then(|| self.candidates(group)).flatten(),
            in_sync: is_durable
                .then(|| Box::pin(self.confirm_set(group, side)) as Confirmation<'_>),
            readers,
        }
    }

    /// The replicas of a group whose leftovers are deleted.
    pub(crate) fn awaited_for_leftovers(&self, group: u16) -> AwaitedReplicas<'_> {
        let mut awaited = self.awaited_replicas(group, Side::Source);
        if self.settings.failover.mode != FailoverMode::On {
            let lineage = self.histories.of(group);
            let is_current =
                |addr: &str| lineage.servers.get(addr).is_some_and(|server| !server.is_behind);
            let has_current = self.read(|product| followers(product, group).any(is_current));
            awaited.candidates = has_current.then(|| self.candidates(group)).flatten();
        }
        awaited
    }

    fn candidates(&self, group: u16) -> Option<Rc<Replicas>> {
        let addrs: Vec<BackendAddr> = self.read(|product| {
            followers(product, group).filter_map(|addr| addr.parse().ok()).collect()
        });
        if addrs.is_empty() {
            return None;
        }
        let replicas = Rc::clone(self.replicas.borrow_mut().entry(group).or_default());
        replicas.set_candidates(addrs);
        Some(replicas)
    }

    /// Waits until the whole in-sync set of a group has what its primary has now. A replica that stalls
    /// leaves the set meanwhile. The wait fails if the primary is replaced, because its successor may lack
    /// the changes.
    pub(crate) fn confirm_set(
        &self,
        group: u16,
        side: Side,
    ) -> impl Future<Output = Result<(), String>> {
        let primary = self.primary(group);
        async move {
            let deadline = Instant::now() + self.settings.failover.after + 3 * OFFSET_TIMEOUT;
            while let Some(set) = self.read(|product| product.awaited(group)) {
                let is_strict =
                    self.read(|product| product.durability().mode == DurabilityMode::Strict);
                let is_enough = set.is_protected || !is_strict || side == Side::Source;
                let run_id = set.awaited.get(&set.primary);
                if is_enough && have_all(self, group, &set.primary, run_id, &set.awaited).await {
                    break;
                }
                if Instant::now() >= deadline {
                    return Err(format!(
                        "no in-sync replica of group {group} confirms the copied keys"
                    ));
                }
                sleep(SET_PAUSE).await;
            }
            // Another leader may have added members that this one has not waited for. So the result
            // only holds if this leader may still act.
            if self.may_act() && self.primary(group) == primary {
                Ok(())
            } else {
                Err(format!("group {group} has got another primary, or the product another leader"))
            }
        }
    }
}

/// Whether these processes soon have all that a primary has now.
pub(crate) async fn have_all(
    control: &Control,
    group: u16,
    primary: &str,
    run_id: Option<&String>,
    servers: &RunIds,
) -> bool {
    let compared = async {
        let goal = control
            .servers
            .state(primary)
            .await
            .ok()
            .filter(|state| run_id.is_none_or(|id| *id == state.run_id))?;
        for (addr, id) in servers.iter().filter(|(addr, _)| *addr != primary) {
            let follows =
                |state: &ServerState| state.run_id == *id && state.replicates(primary, &goal);
            while control.servers.state(addr).await.ok().filter(follows)?.offset < goal.offset {
                sleep(OFFSET_PAUSE).await;
            }
        }
        Some(())
    };
    // ORDER: the comparison comes last, so that it uses the answers that had the offset. They show
    // whether a replica has refused one of these writes (INVARIANT I-5).
    timeout(OFFSET_TIMEOUT, compared).await == Ok(Some(()))
        && control
            .comparison(group)
            .is_some_and(|compared| !servers.keys().any(|addr| compared.lineage.has_refused(addr)))
}
