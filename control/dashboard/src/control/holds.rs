//! Locks slots for the switch of a copy. Nothing is stored, so the next leader releases them.

use std::time::Duration;

use slog::warn;

use super::updates::LOCK;
use super::{Control, all_slots};
use crate::clients::proxies::Patience;
use crate::error::Result;
use crate::product::copies::set_held;

/// How long the clients of all groups wait for the requests in flight to a slow one.
const DRAIN_MAX: Duration = Duration::from_secs(1);

impl Control {
    /// Locks slots on all proxies. If one proxy does not accept the lock, all proxies release the slots
    /// again.
    pub(crate) async fn hold(&self, slots: &[u16]) -> Result<()> {
        self.hold_within(slots, LOCK).await
    }

    async fn hold_within(&self, slots: &[u16], patience: Patience) -> Result<()> {
        self.check_current()?;
        set_held(&mut self.product.borrow_mut(), slots, true);
        self.announce();
        let locked = self.fill_within(slots, patience, Duration::ZERO).await;
        if locked.is_err() {
            self.release(slots).await;
        }
        locked
    }

    /// Fails if a hold would, because a proxy does not accept updates. The update has no slots, so
    /// no client waits.
    pub(crate) async fn check_holdable(&self) -> Result<()> {
        self.fill_within(&[], LOCK, Duration::ZERO).await
    }

    /// Holds all slots for a step. The requests in flight and blocking commands have ended before it begins.
    pub(crate) async fn holding_all<T>(&self, step: impl Future<Output = T>) -> Result<T> {
        let _turn = self.updates.holding_all.lock().await;
        self.hold_within(&all_slots(), Patience { give_up_after: Some(DRAIN_MAX), ..LOCK }).await?;
        let result = step.await;
        self.release(&all_slots()).await;
        Ok(result)
    }

    /// Lets all proxies serve held slots from their current group.
    pub(crate) async fn release(&self, slots: &[u16]) {
        set_held(&mut self.product.borrow_mut(), slots, false);
        self.announce();
        if let Err(error) = self.fill(slots).await {
            warn!(self.log, "slots stay locked on a proxy until it answers"; "error" => %error);
        }
    }
}
