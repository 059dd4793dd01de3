//! Keys that enter or leave the product as a whole (decision 21).
//!
//! | file                 | content                                                        |
//! |----------------------|----------------------------------------------------------------|
//! | `backups.rs`         | reservations for `keyway admin keys`, and the moment of a backup |
//! | `backups/forks.rs`   | lets all primaries fork at that moment                         |
//! | `backups/status.rs`  | the results of backups, and their problems                     |
//! | `imports.rs`          | the state of an import, and its orders                         |
//! | `imports/marks.rs`   | whether the keys of the groups belong to the import            |
//! | `imports/attempt.rs` | runs an import                                                 |
//! | `imports/exclusive_load.rs` | closes the product for a load                           |
//! | `usage.rs`           | measures what fills the memory                                 |

pub(crate) mod backups;
pub(crate) mod imports;
pub(crate) mod usage;

use admin_api::keys::{KeyFacts, KeyGroup, KeyLayout, ReachableKeys};
use admin_api::memory::KEYS_PER_SECOND;
use futures_util::future::join_all;
use transfer::{ImportTargets, TransferError};

use super::Operations;
use crate::control::Control;
use crate::control::guard::Consent;
use crate::control::primaries::CheckedPrimaries;
use crate::error::Result;
use crate::order::{Order, OrderResult};
use crate::product::{LATER, Operation, Product, Refusal, slot_set};

/// Executes an order that concerns keys. Returns `None` for all other orders.
pub(crate) async fn execute(
    Operations { backups, imports, usage, .. }: &Operations,
    order: &Order,
    consent: Consent,
) -> Option<Result<OrderResult>> {
    Some(match order {
        Order::ReserveKeys { id, is_load } => backups.reserve(id, *is_load).await,
        Order::DescribeKeys => Ok(OrderResult::Facts(facts_of(&backups.control).await)),
        Order::LocateKeys => reachable_keys(&backups.control).await.map(OrderResult::Reachable),
        Order::MarkKeys { id } => backups.mark(id).await,
        Order::HoldKeys { id } => Box::pin(backups.hold(id)).await.map(OrderResult::Hold),
        Order::ResumeKeys { id } => backups.resume(id).await,
        Order::ReleaseKeys { id, result } => backups.release(id, *result).await,
        Order::CloseKeys { id: None } => Box::pin(imports.close_before_load(consent)).await,
        Order::CloseKeys { id: Some(id) } => match backups.layout(id) {
            Ok(layout) => Box::pin(imports.close_for_load(&layout)).await,
            Err(refusal) => Err(refusal.into()),
        },
        Order::OpenKeys { has_load_ended } => {
            Box::pin(imports.open_after_load(consent, *has_load_ended)).await
        }
        Order::NoteBackup { note } => backups.note(note).await,
        Order::StartImport { sources, duplicates, allows_eviction } => {
            Box::pin(imports.start(sources, *duplicates, *allows_eviction, consent)).await
        }
        Order::VerifyImport => imports.verify(),
        Order::FinishImport { is_forced: false } => imports.finish(),
        Order::FinishImport { is_forced: true } => imports.force().await,
        Order::CancelImport => imports.cancel(consent).await,
        Order::MeasureKeys { keys_per_second } => {
            let started_ms = usage.start(keys_per_second.unwrap_or(KEYS_PER_SECOND));
            started_ms
                .map(|started_ms| OrderResult::Text(started_ms.to_string()))
                .map_err(Into::into)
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
        // The command line recognizes the ending `LATER`, and then waits for the slots.
        return Err(Refusal::new(format!("some slots have no group: {LATER}")));
    }
    Ok(current_layout(control, product))
}

fn current_layout(control: &Control, product: &Product) -> KeyLayout {
    let group = |id: u16| {
        let slots = product.slots_where(|slot| slot.group_id == id);
        Some(KeyGroup { id, primary: product.primary(id)?.to_owned(), slots: slot_set(&slots) })
    };
    KeyLayout {
        product_name: control.settings.model.product_name.clone(),
        groups: product.used_groups().into_iter().filter_map(group).collect(),
        rules: product.placement().rules.clone(),
    }
}

/// The groups that a backup can save although others have a problem.
async fn reachable_keys(control: &Control) -> Result<ReachableKeys> {
    control.check_current()?;
    control.admit(Operation::BestEffortSave)?;
    let mut layout = control.read(|product| current_layout(control, product));
    let groups = std::mem::take(&mut layout.groups);
    let checks = join_all(groups.iter().map(|group| control.check_primaries([group.id]))).await;
    let mut omissions = Vec::new();
    for (group, checked) in groups.into_iter().zip(checks) {
        match checked {
            Ok(_) => layout.groups.push(group),
            Err(error) => omissions.push(error.to_string()),
        }
    }
    Ok(ReachableKeys { layout, omissions })
}

/// What a backup records, and what a load or an import has to know of the proxies.
async fn facts_of(control: &Control) -> KeyFacts {
    let leftovers = control.read(|product| product.slots_where(|slot| !slot.leftovers.is_empty()));
    let ask = async |proxy| control.proxies.stats(&proxy).await.ok()?.registration;
    let answers = join_all(control.all_proxies().into_iter().map(ask)).await;
    KeyFacts {
        leftovers: leftovers.into_iter().collect(),
        expand_values: answers.iter().map(|answer| answer.as_ref()?.expands_values).collect(),
        loss_times: control.read(|product| {
            let losses = product.groups().filter_map(|group| control.histories.of(group.id).loss);
            losses.map(|loss| loss.time).collect()
        }),
        durability: control.read(|product| product.durability().mode),
        databases: answers.iter().flatten().filter_map(|answer| answer.databases).min(),
    }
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
    if control.read(|product| layout_of(control, product))? == *layout {
        Ok(())
    } else {
        Err(Refusal::new("a group has got another primary, or other slots"))
    }
}
