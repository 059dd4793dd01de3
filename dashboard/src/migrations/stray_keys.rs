//! Deletes the keys that a target has in the slots of a pending batch, if an operator has requested it.
//!
//! Invariants: D-9 no leader deletes stray keys after another one has begun their batch.

use coordinator::codis3::ActionState;
use mover::{KeyTransfer, StrayDeletion};

use super::running::Running;
use super::{Migrations, of_server};
use crate::control::Control;
use crate::error::DashboardError;
use crate::product::Refusal;
use crate::store::Document;

impl Migrations {
    /// Lets the waiting batches whose slots are all among these delete the stray keys of their target.
    pub(crate) fn delete_stray_keys(
        &self,
        control: &Control,
        slots: &[u16],
    ) -> Result<(), Refusal> {
        let is_waiting = |slot: &u16| {
            let state =
                control.read(|product| Some(product.slots().get(usize::from(*slot))?.action.state));
            slots.contains(slot) && state == Some(ActionState::Pending)
        };
        let running = self.running.borrow();
        let found =
            running.values().filter(|one| one.progress.borrow().slots.iter().all(is_waiting));
        if found.inspect(|found| found.deletes_stray_keys.set(true)).count() == 0 {
            let text = "no migration waits with only these slots; `keyway admin status` shows the command for each one";
            return Err(Refusal::new(text));
        }
        Ok(())
    }

    /// Ends the deletions of earlier leaders, and deletes the stray keys if that was requested (INVARIANT D-9).
    pub(super) async fn handle_stray_keys(
        &self,
        control: &Control,
        transfer: &KeyTransfer,
        running: &Running,
    ) -> Result<(), DashboardError> {
        StrayDeletion::fence(transfer).await.map_err(of_server)?;
        if !running.deletes_stray_keys.get() {
            return Ok(());
        }
        let deletion = StrayDeletion::connect(transfer).await.map_err(of_server)?;
        // ORDER: the write checks the epoch. So every later leader finds the connection, and closes it.
        control.store_document(Document::Migrations, self.encode()).await?;
        deletion.run().await.map_err(of_server)
    }
}
