//! Deletes the keys that copies have left in groups which do not serve their slots (INVARIANT M-3).
//!
//! A batch deletes its own leftovers. If that fails, or its leader ends, the deletion is repeated here while
//! the group takes part in no batch.

use std::rc::Rc;

use admin_api::moves::MoveOptions;
use coordinator::codis3::ActionState;
use slog::warn;
use tokio::time::sleep;
use transfer::{AwaitedReplicas, KeyTransfer, Leftovers, Side, SwitchMark, TransferObserver};

use super::kept_keys::KeptKeys;

use super::{Migrations, RETRY_DELAY, of_server, slot_set};
use crate::control::Control;
use crate::error::Result;
use crate::product::copies::{cleaned, groups_with_leftovers, leftovers_in};
use crate::product::{Batch, slots_text};

/// A group whose leftovers are deleted. A replica that takes over must not have them any more.
struct Cleaned {
    control: Rc<Control>,
    group: u16,
}

impl TransferObserver for Cleaned {
    fn replicas(&self, side: Side) -> AwaitedReplicas<'_> {
        match side {
            Side::Source => self.control.awaited_for_leftovers(self.group),
            Side::Target => self.control.awaited_replicas(self.group, side),
        }
    }
}

impl Migrations {
    /// Deletes leftovers until the task is aborted.
    pub(super) async fn clean_up(self: Rc<Self>) {
        let control = &self.control;
        loop {
            self.update_kept_keys().await;
            let groups = control.read(groups_with_leftovers);
            self.leftover_errors.borrow_mut().retain(|group, _| groups.contains(group));
            for group in groups {
                if control.may_act() && !self.busy_groups().contains(&group) {
                    self.cleaned_group.set(Some(group));
                    let _ = self.delete_leftovers(group, None).await;
                    self.cleaned_group.set(None);
                    control.changed.notify_waiters();
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Remembers the processes of the servers of a copy, so that their restart is noticed before leftovers are deleted.
    pub(super) async fn note_processes(&self, transfer: &KeyTransfer) -> Result<()> {
        let mut run_ids = transfer.run_ids().await?;
        let is_primary = |addr: &str| {
            self.control.read(|product| product.primaries().any(|(_, one)| one == addr))
        };
        for (addr, id) in self.run_ids.borrow().iter().filter(|(addr, _)| is_primary(addr)) {
            run_ids.entry(addr.clone()).or_insert_with(|| id.clone());
        }
        if self.run_ids.replace(run_ids.clone()) != run_ids {
            self.save().await;
        }
        Ok(())
    }

    /// Remembers the mark of a copy. If its source has leftovers from a switch to another process, that mark stays.
    pub(super) fn note_switch(&self, (source, target): (u16, u16), mark: &SwitchMark) {
        let has_leftovers = |group, owner| {
            self.control.read(|product| leftovers_in(product, group).contains_key(&owner))
        };
        let mut switches = self.switches.borrow_mut();
        if !has_leftovers(target, source) {
            switches.remove(&(target, source));
        }
        if !has_leftovers(source, target)
            || switches.get(&(source, target)).is_none_or(|old| old.has_process_of(mark))
        {
            switches.insert((source, target), mark.clone());
        }
    }

    /// Reports leftovers that become stray keys.
    async fn keep_as_stray(&self, kept: KeptKeys, has_switched: bool) -> Result<()> {
        let KeptKeys { group, slots, reason } = &kept;
        let text = format!(
            "keep the keys of slots {} in group {group} as stray keys: {reason}",
            slots_text(slots)
        );
        warn!(
            self.control.log,
            "keys stay on a server that does not serve them, as they may be the last copy";
            "group" => group,
            "slots" => slots_text(slots),
            "reason" => reason
        );
        self.control.report(text).await;
        // Without a switch, these are the keys of an unfinished copy. They stop its migration,
        // which is shown as a problem already, so they are not listed a second time.
        if has_switched {
            if let Some(drain) = self.drains.borrow_mut().get_mut(group) {
                drain.is_confirmed = false;
            }
            self.kept_keys.borrow_mut().retain(|old| (old.group, &old.slots) != (*group, slots));
            self.kept_keys.borrow_mut().push(kept);
            self.store().await?;
        }
        Ok(())
    }

    /// Deletes the leftovers in a group that the caller has marked as busy. With `only`, deletes just the
    /// leftovers of the slots that this other group serves.
    pub(super) async fn delete_leftovers(&self, group: u16, only: Option<u16>) -> Result<()> {
        debug_assert!(
            group == 0 || self.busy_groups().contains(&group),
            "no batch may begin in a group while its leftovers are deleted (D-4)"
        );
        let mut result = Ok(());
        let mut owners = self.control.read(|product| leftovers_in(product, group));
        owners.retain(|owner, _| only.is_none_or(|only| only == *owner));
        for (owner, slots) in owners {
            result = result.and(self.delete_slots(group, owner, &slots).await);
        }
        let mut errors = self.leftover_errors.borrow_mut();
        match &result {
            Ok(()) => drop(errors.remove(&group)),
            Err(error) if errors.insert(group, error.to_string()).is_none() => {
                warn!(
                    self.control.log,
                    "cannot delete the keys that a copy has left";
                    "group" => group,
                    "error" => %error
                );
            }
            Err(_) => {}
        }
        result
    }

    async fn delete_slots(&self, group: u16, owner: u16, slots: &[u16]) -> Result<()> {
        let control = &self.control;
        debug_assert_ne!(group, owner, "D-11: slots {slots:?}");
        // The leftovers of an offline slot may be its only keys. They stay, as stray keys.
        let groups = if owner == 0 { Vec::new() } else { vec![owner, group] };
        self.check_servers(&groups).await?;
        let primaries = control.check_primaries(groups).await?;
        if owner != 0 {
            let batch = Batch {
                source: group,
                target: owner,
                state: ActionState::Nothing,
                slots: slots.to_vec(),
            };
            let observer = Rc::new(Cleaned { control: Rc::clone(control), group });
            let transfer = primaries.transfer(&batch, MoveOptions::default(), observer);
            let transfer = transfer.ok_or_else(|| of_server("the slots are offline"))?;
            let mut leftovers = Leftovers::connect(transfer).await?;
            // ORDER: the term is confirmed after connecting. So a later leader finds these
            // connections and closes them, before it gives the slots to this group again.
            control.confirm_term().await?;
            let is_same = || {
                control.read(|product| {
                    leftovers_in(product, group).get(&owner).is_some_and(|now| now == slots)
                })
            };
            if !is_same() {
                return Err(of_server("the slots have just changed their group"));
            }
            let run_ids = self.run_ids.borrow().clone();
            let switch = self.switches.borrow().get(&(group, owner)).cloned();
            match leftovers.reason_to_keep(&run_ids, switch.as_ref()).await? {
                Some(reason) => {
                    self.keep_as_stray(
                        KeptKeys { group, slots: slots.to_vec(), reason },
                        switch.is_some(),
                    )
                    .await?;
                }
                None => leftovers.delete(&slot_set(slots)).await?,
            }
            // If the cleaned primary has just restarted without its data, the replica that replaces it still
            // has the keys. The confirmation also updates the primary's number of keys, which would otherwise
            // be reported as keys without slots.
            primaries.confirm().await?;
        }
        // A replica that is being promoted may have stopped following before the deletion, and then
        // still has the keys. So the leftovers stay listed unless the primaries are settled.
        control
            .change(|product| primaries.check_settled().map(|()| cleaned(product, group, slots)))
            .await?;
        if self.switches.borrow_mut().remove(&(group, owner)).is_some() {
            self.save().await;
        }
        Ok(())
    }
}
