//! Whether a server is still the primary that has the data of its group.
//!
//! Invariants: O-2 an operation reads, writes and deletes keys only through [`CheckedPrimaries`], whose
//! connections fail if they reach another process. A primary that does not answer cannot be checked.
//! Failovers need no such check.

use std::collections::BTreeMap;
use std::rc::Rc;

use admin_api::moves::MoveOptions;
use routing::BackendAddr;
use thiserror::Error;
use transfer::{KeyTransfer, SlotPrimaries, TransferContext, TransferObserver, TransferRequest};

use super::Control;
use crate::clients::servers::StateError;
use crate::error::{DashboardError, Result};
use crate::product::{
    Batch, Position, PrimaryState, Product, Refusal, ReplicaState, is_promoting, slot_set,
};

/// The processes that were the primaries of some groups, and had their data. This value cannot outlast the
/// term of its leader.
pub(crate) struct CheckedPrimaries<'c> {
    control: &'c Control,
    by_group: BTreeMap<u16, Process>,
}

struct Process {
    addr: BackendAddr,
    run_id: String,
    /// The branch of the replication history, which changes when the process has been a replica.
    branch: Option<Position>,
}

/// Why the primary of a group is not known to have its data.
#[derive(Debug, Error)]
enum PrimaryError {
    #[error("group {group} has no server")]
    NoServer { group: u16 },
    #[error("{error}, so it is unknown whether it has the data of group {group}")]
    Silent { group: u16, error: StateError },
    #[error(
        "the primary {addr} may not have the data of group {group}: solve the problem of this \
         group first"
    )]
    MayLackData { group: u16, addr: BackendAddr },
    #[error(
        "{addr} may have keys of group {group} that the primary lacks: remove it, or let it run \
         and then synchronize or promote it"
    )]
    OtherCopy { group: u16, addr: String },
}

impl From<PrimaryError> for DashboardError {
    fn from(error: PrimaryError) -> Self {
        Self::Server(error.to_string())
    }
}

impl Control {
    /// Asks the primaries of these groups, without group 0. Fails unless each is known to have the data of its group.
    pub(crate) async fn check_primaries(
        &self,
        groups: impl IntoIterator<Item = u16>,
    ) -> Result<CheckedPrimaries<'_>> {
        let mut by_group = BTreeMap::new();
        for group in groups.into_iter().filter(|group| *group != 0) {
            by_group.insert(group, self.check_primary(group).await?);
        }
        Ok(CheckedPrimaries { control: self, by_group })
    }

    /// Fails while an operator has to choose between the primary of a group and another server of
    /// it. No keys may move into such a group.
    ///
    /// An interrupted transfer may have left its first keys only on the other server, for example
    /// if a power failure has shortened the primary's file. If the transfer continued, its further
    /// keys would only be on the primary, and either choice would lose keys.
    pub(crate) async fn check_no_other_copy(&self, group: u16) -> Result<()> {
        let Some(compared) = self.comparison(group) else { return Ok(()) };
        let unasked = compared.replicas.iter().filter(|(_, state)| *state == ReplicaState::Unasked);
        self.servers.refresh(unasked.map(|(addr, _)| addr.clone()).collect()).await;
        let compared = self.comparison(group).unwrap_or(compared);
        match compared.other_copy() {
            Some(addr) => Err(PrimaryError::OtherCopy { group, addr: addr.to_owned() }.into()),
            None => Ok(()),
        }
    }

    async fn check_primary(&self, group: u16) -> Result<Process, PrimaryError> {
        let addr = self.primary_addr(group).ok_or(PrimaryError::NoServer { group })?;
        let state = self
            .servers
            .state(addr.as_str())
            .await
            .map_err(|error| PrimaryError::Silent { group, error })?;
        let has_data = || {
            self.comparison(group).is_some_and(|compared| {
                compared.primary == PrimaryState::Serving
                    && compared.rescuer.is_none()
                    && compared.lineage.run_id == state.run_id
            })
        };
        if !has_data() {
            // A new process is only accepted after a comparison with its replicas, so they are
            // asked again.
            self.servers.refresh(self.servers_of(group).into_iter().skip(1).collect()).await;
        }
        if !has_data() {
            return Err(PrimaryError::MayLackData { group, addr });
        }
        Ok(Process { addr, run_id: state.run_id, branch: state.branch })
    }
}

impl CheckedPrimaries<'_> {
    /// The context of connections that only reach these processes.
    pub(crate) fn context(&self) -> TransferContext {
        self.with_run_ids(self.control.context())
    }

    fn with_run_ids(&self, context: TransferContext) -> TransferContext {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::UnconfirmedProcess) {
            return context;
        }
        let run_ids = self
            .by_group
            .values()
            .map(|process| (process.addr.to_string(), process.run_id.clone()));
        TransferContext { run_ids: run_ids.collect(), ..context }
    }

    /// The transfer between the groups of a batch. `None`: its slots are offline, so they have no keys.
    pub(crate) fn transfer(
        &self,
        batch: &Batch,
        options: MoveOptions,
        observer: Rc<dyn TransferObserver>,
    ) -> Option<KeyTransfer> {
        let is_checked = |group: &u16| *group == 0 || self.by_group.contains_key(group);
        debug_assert!([batch.source, batch.target].iter().all(is_checked), "O-2: {batch:?}");
        let request = TransferRequest {
            source: self.by_group.get(&batch.source)?.addr.clone(),
            target: self.by_group.get(&batch.target)?.addr.clone(),
            slots: slot_set(&batch.slots),
            options,
            keeps_target: self.control.read(|product| batch.keeps_target(product)),
        };
        let context = self.with_run_ids(self.control.context_between(batch.source, batch.target));
        Some(KeyTransfer::new(request, context, observer))
    }

    /// The primary of each slot. An earlier copy of the product can name a primary that was replaced before
    /// the check, so `product` only provides the primaries of the groups that were not checked.
    pub(crate) fn of_slots(&self, product: &Product) -> SlotPrimaries {
        let addr = |group| match self.by_group.get(&group) {
            Some(process) => process.addr.as_str(),
            None => product.primary(group).unwrap_or_default(),
        };
        SlotPrimaries::of(product.slots().iter().map(|slot| addr(slot.group_id)))
    }

    /// Like [`Control::check_no_other_copy`], for all of these groups.
    pub(crate) async fn check_no_other_copies(&self) -> Result<()> {
        for group in self.by_group.keys() {
            self.control.check_no_other_copy(*group).await?;
        }
        Ok(())
    }

    /// Whether the product has another primary for one of the groups.
    pub(crate) fn is_replaced(&self) -> bool {
        self.control.read(|product| {
            self.by_group
                .iter()
                .any(|(group, process)| product.primary(*group) != Some(process.addr.as_str()))
        })
    }

    /// Returns when the product has another primary for one of the groups.
    pub(crate) async fn replaced(&self) {
        while !self.is_replaced() {
            self.control.changed.notified().await;
        }
    }

    /// Fails if a primary was replaced, or this leader may not act. Also fails while a promotion runs,
    /// because the promoted replica may not get further writes.
    pub(crate) fn check_settled(&self) -> Result<(), Refusal> {
        let promotes = self
            .control
            .read(|product| self.by_group.keys().any(|group| is_promoting(product, *group)));
        if promotes || self.is_replaced() || !self.control.may_act() {
            return Err(Refusal::new(
                "a group gets another primary, or the product another leader",
            ));
        }
        Ok(())
    }

    /// Asks the servers again, and fails unless they have been the primaries all the time (INVARIANT M-10).
    pub(crate) async fn confirm(&self) -> Result<()> {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::UnconfirmedProcess) {
            return Ok(());
        }
        for (group, before) in &self.by_group {
            let now = self.control.check_primary(*group).await?;
            // Another branch shows that the process was a replica in between. A missing one does
            // not, because a primary forgets its branch when it gets a new backlog.
            if now.run_id != before.run_id || (now.branch.is_some() && now.branch != before.branch)
            {
                return Err(DashboardError::Server(format!(
                    "{} has restarted, or another server has taken over from it",
                    before.addr
                )));
            }
        }
        Ok(())
    }
}
