//! Deletes the keys that a target has in the slots of a pending batch, if an operator has requested it.
//!
//! Invariants: D-10 no leader deletes stray keys after another leader has begun the batch of their slots.
//! Otherwise it could delete keys that have migrated.

use std::rc::Rc;

use coordinator::codis3::ActionState;
use futures_util::future::join_all;
use transfer::{KeyCount, KeyTransfer, StrayDeletion};

use super::running::Running;
use super::{Migrations, of_server};
use crate::control::guard::{self, COUNT_TIME, Consent};
use crate::error::Result;
use crate::product::{Batch, Refusal, slots_text};

impl Migrations {
    /// Lets the waiting batches whose slots are all among `slots` delete the stray keys of their target. Keys
    /// that the source does not have need consent. The batch checks this again for each key.
    pub(crate) async fn delete_stray_keys(&self, slots: &[u16], consent: Consent) -> Result<()> {
        let is_waiting = |slot: &u16| {
            let state = self
                .control
                .read(|product| Some(product.slots().get(usize::from(*slot))?.action.state));
            slots.contains(slot) && state == Some(ActionState::Pending)
        };
        let mut found: Vec<Rc<Running>> = self.running.borrow().values().cloned().collect();
        found.retain(|one| one.progress.borrow().slots.iter().all(is_waiting));
        if found.is_empty() {
            if self.delete_kept_keys(slots, consent).await? {
                return Ok(());
            }
            let text = "no migration waits with only these slots; `keyway admin status` shows \
                 the slots of each one";
            return Err(Refusal::new(text).into());
        }
        let mut transfers = Vec::new();
        for running in &found {
            let progress = running.progress.borrow().clone();
            let source = progress.source;
            let target = progress.target;
            let slots = progress.slots;
            let batch = Batch { source, target, state: ActionState::Pending, slots };
            let primaries = self.control.check_primaries([source, target]).await?;
            transfers.extend(self.transfer(&primaries, &batch, running));
        }
        let mut risks = Vec::new();
        for risk in join_all(transfers.iter().map(|one| StrayDeletion::risk(one, COUNT_TIME))).await
        {
            risks.extend(risk?);
        }
        guard::check(consent, (!risks.is_empty()).then(|| risks.join(". ")))?;
        found.iter().for_each(|running| running.stray_deletion.set(Some(consent)));
        Ok(())
    }

    /// Ends the deletions of earlier leaders, and deletes the stray keys if that was requested (INVARIANT D-10).
    pub(super) async fn handle_stray_keys(
        &self,
        transfer: &KeyTransfer,
        running: &Running,
    ) -> Result<()> {
        StrayDeletion::fence(transfer).await?;
        let requested = self.requested_deletion(&Vec::from_iter(
            transfer.request().slots.iter().map(routing::SlotId::number),
        ));
        let Some(consent) = running.stray_deletion.get().or(requested) else { return Ok(()) };
        let deletion = StrayDeletion::connect(transfer).await?;
        self.control.confirm_term().await?;
        running.stray_deletion.set(None);
        let deleted = deletion.run(consent == Consent::Given).await.map_err(of_server);
        let keys = KeyCount { keys: running.deleted.take(), is_complete: true };
        let slots = slots_text(&running.progress.borrow().slots);
        let target = &transfer.request().target;
        let text = format!("delete the stray keys of slots {slots} on {target}: {keys}");
        self.control.report_result(text, deleted.as_ref().err().map(ToString::to_string)).await;
        deleted
    }
}
