//! The options of a single request for migrations. They are stored with its slots.

use admin_api::moves::{MethodChoice, MoveOptions, StrayKeys};
use admin_api::problems::ProblemKind;
use coordinator::codis3::{ActionState, Slot, SlotAction};

use super::{Migrations, requests};
use crate::control::Control;
use crate::control::guard::Consent;
use crate::error::Result;
use crate::order::Allowed;
use crate::problem::Problem;
use crate::product::{KEY_SPACE, Product, ProductChange, Refusal};

fn decode(slot: &Slot) -> Result<MoveOptions, serde_json::Error> {
    serde_json::from_value(slot.action.options.clone().into())
}

/// The stored options of slots that migrate together. Damaged options are replaced by the defaults, which
/// delete no stray keys.
pub(super) fn of_slots(control: &Control, slots: &[u16]) -> MoveOptions {
    let stored = control.read(|product| decode(product.slot(*slots.first()?).ok()?).ok());
    stored.unwrap_or_default()
}

/// The first slot whose options are damaged.
pub(super) fn damaged(product: &Product) -> Option<Problem> {
    let mut slots = product.slots().iter().filter(|slot| !slot.action.options.is_empty());
    let (id, cause) = slots.find_map(|slot| Some((slot.id, decode(slot).err()?)))?;
    let text = format!(
        "the stored options for the migration of slot {id} are damaged ({cause}), so it uses the \
         defaults. To give it other ones, cancel it, and request it again"
    );
    Some(Problem::new(ProblemKind::DamagedState, text))
}

pub(super) fn may_copy(control: &Control, options: &MoveOptions) -> bool {
    control.settings.copies_slots || options.method == MethodChoice::Copy
}

impl Migrations {
    /// Checks a request, and stores it. For slots that wait with keys above `max_key_bytes`, it only changes that limit.
    pub(crate) async fn request(
        &self,
        slots: &[(u16, u16)],
        allow: Allowed,
        options: &MoveOptions,
        consent: Consent,
    ) -> Result<()> {
        let control = &self.control;
        options.check(KEY_SPACE).map_err(Refusal::new)?;
        // A dry run that finds out whether all slots already migrate with a limit. The 0 is not
        // stored.
        if control.read(|product| with_key_limit(product, slots, 0)).is_some() {
            control
                .change(|product| {
                    Ok(with_key_limit(product, slots, options.max_key_bytes).unwrap_or_default())
                })
                .await?;
            for running in self.running.borrow().values() {
                let target = running.progress.borrow().target;
                if slots.iter().any(|(_, requested)| *requested == target) {
                    running.set_error(None);
                }
            }
            return Ok(());
        }
        self.check_targets(slots)?;
        let allow = requests::check(control, slots, allow, options, consent).await?;
        let mut stored = options.changed();
        // The accepted risks are not stored as options, but as fields of the action.
        stored.retain(|name, _| !name.starts_with("allow_"));
        let requested = |product: &Product| {
            self.check_targets(slots)?;
            let mut changes = requests::changes(product, slots, allow)?;
            for change in &mut changes {
                if let ProductChange::Slot(slot) = change {
                    slot.action.options.clone_from(&stored);
                    self.consents.borrow_mut().insert(slot.id, consent);
                }
            }
            Ok(changes)
        };
        control.change(requested).await.map(drop)
    }

    /// The options for slots, within the rates for all migrations.
    pub(super) fn options_of(&self, slots: &[u16]) -> MoveOptions {
        let own = of_slots(&self.control, slots);
        let (keys, bytes) = self.rates();
        let lower = |rates: [u64; 2]| rates.into_iter().filter(|rate| *rate > 0).min().unwrap_or(0);
        // INVARIANT D-10: only `stray_keys.rs` deletes stray keys, never the transfer itself.
        let stray = if own.stray == StrayKeys::Delete { StrayKeys::Refuse } else { own.stray };
        MoveOptions {
            keys_per_second: lower([own.keys_per_second, keys]),
            bytes_per_second: lower([own.bytes_per_second, bytes]),
            stray,
            ..own
        }
    }

    /// The consent with which the request for these slots deletes stray keys. `None` if it deletes none.
    pub(super) fn requested_deletion(&self, slots: &[u16]) -> Option<Consent> {
        let is_confirmed =
            slots.iter().all(|slot| self.consents.borrow().get(slot) == Some(&Consent::Given));
        (of_slots(&self.control, slots).stray == StrayKeys::Delete)
            .then(|| Consent::of(is_confirmed))
    }
}

/// The changes that set `max_key_bytes` of these slots to `bytes`. `None` unless all slots already migrate to
/// the given groups, and have such a limit.
fn with_key_limit(
    product: &Product,
    slots: &[(u16, u16)],
    bytes: u64,
) -> Option<Vec<ProductChange>> {
    let change = |(id, target): &(u16, u16)| {
        let slot = product.slot(*id).ok().filter(|slot| {
            slot.action.target_id == *target && slot.action.state != ActionState::Nothing
        })?;
        let mut options = slot.action.options.clone();
        *options.get_mut("max_key_bytes")? = bytes.into();
        Some(ProductChange::Slot(Slot {
            action: SlotAction { options, ..slot.action.clone() },
            ..slot.clone()
        }))
    };
    slots.iter().map(change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_that_do_not_decode_are_a_problem() {
        for (limit, is_damaged) in [(5.into(), false), ("many".into(), true)] {
            let mut product = Product::default();
            let mut slot = product.slot(7).unwrap().clone();
            slot.action.options.insert("max_key_bytes".to_owned(), limit);
            product.apply(&[ProductChange::Slot(slot)]);
            assert_eq!(damaged(&product).is_some(), is_damaged);
        }
    }
}
