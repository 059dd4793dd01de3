//! Keys that enter or leave the product as a whole (decision 21).
//!
//! | file                 | content                                                        |
//! |----------------------|----------------------------------------------------------------|
//! | `backups.rs`         | reservations for `keyway admin keys`, and the moment of a backup |
//! | `backups/forks.rs`   | lets all primaries fork at that moment                         |
//! | `imports.rs`          | the state of an import, and its orders                         |
//! | `imports/marks.rs`   | whether the keys of the groups belong to it                    |
//! | `imports/attempt.rs` | runs it                                                        |
//! | `usage.rs`           | measures what fills the memory                                 |

pub(crate) mod backups;
pub(crate) mod imports;
pub(crate) mod usage;

use admin_api::keys::{KeyGroup, KeyLayout};
use admin_api::memory::KEYS_PER_SECOND;
use transfer::{ImportTargets, TransferError};

use super::Operations;
use crate::control::Control;
use crate::control::guard::Consent;
use crate::control::primaries::CheckedPrimaries;
use crate::error::Result;
use crate::order::{Order, OrderResult};
use crate::product::{LATER, Operation, Product, Refusal, slot_set};

/// `None`: the order has another subject.
pub(crate) async fn execute(
    Operations { backups, imports, usage, .. }: &Operations,
    order: &Order,
    consent: Consent,
) -> Option<Result<OrderResult>> {
    Some(match order {
        Order::ReserveKeys { id, is_load } => backups.reserve(id, *is_load).await,
        Order::DescribeKeys => Ok(OrderResult::Facts(backups.facts().await)),
        Order::MarkKeys { id } => backups.mark(id).await,
        Order::HoldKeys { id } => Box::pin(backups.hold(id)).await.map(OrderResult::Hold),
        Order::ResumeKeys { id } => backups.resume(id).await,
        Order::ReleaseKeys { id, result } => backups.release(id, *result).await,
        Order::StartImport { sources, duplicates } => {
            Box::pin(imports.start(sources, *duplicates, consent)).await
        }
        Order::VerifyImport => imports.verify(),
        Order::FinishImport { is_forced: false } => imports.finish(),
        Order::FinishImport { is_forced: true } => imports.force().await,
        Order::CancelImport => imports.cancel(consent).await,
        Order::MeasureKeys { keys_per_second } => {
            let started_ms = usage.start(keys_per_second.unwrap_or(KEYS_PER_SECOND));
            started_ms.map(|it| OrderResult::Text(it.to_string())).map_err(Into::into)
        }
        Order::StopMeasuring => {
            usage.stop();
            Ok(OrderResult::Done)
        }
        _ => return None,
    })
}

/// Where the keys are. Fails while some of them have no certain place.
fn layout_of(control: &Control, product: &Product) -> Result<KeyLayout, Refusal> {
    product.admit(Operation::KeyStep)?;
    if product.slots().iter().any(|slot| slot.group_id == 0) {
        // With this ending, the command line waits for them.
        return Err(Refusal::new(format!("some slots have no group: {LATER}")));
    }
    let group = |id: u16| {
        let slots = product.slots_where(|slot| slot.group_id == id);
        Some(KeyGroup { id, primary: product.primary(id)?.to_owned(), slots: slot_set(&slots) })
    };
    Ok(KeyLayout {
        product_name: control.settings.model.product_name.clone(),
        groups: product.used_groups().into_iter().filter_map(group).collect(),
        rules: product.placement().rules.clone(),
    })
}

/// The place of all keys, with the processes that have them.
struct CheckedLayout<'c> {
    layout: KeyLayout,
    primaries: CheckedPrimaries<'c>,
}

impl<'c> CheckedLayout<'c> {
    async fn of(control: &'c Control) -> Result<Self> {
        control.check_current()?;
        let layout = control.read(|product| layout_of(control, product))?;
        let primaries = control.check_primaries(layout.groups.iter().map(|group| group.id)).await?;
        check_layout(control, &layout)?;
        Ok(Self { layout, primaries })
    }

    /// The only connections that may write to the groups.
    async fn connect(&self) -> Result<ImportTargets, TransferError> {
        ImportTargets::connect(&self.layout.groups, &self.primaries.context()).await
    }
}

fn check_layout(control: &Control, layout: &KeyLayout) -> Result<(), Refusal> {
    match control.read(|product| layout_of(control, product))? == *layout {
        true => Ok(()),
        false => Err(Refusal::new("a group has got another primary, or other slots")),
    }
}
