//! Executes the orders that concern slots and migrations.

use super::{Order, OrderResult};
use crate::control::{Control, all_slots, slots_of};
use crate::error::DashboardError;
use crate::migrations::{Migrations, requests};
use crate::product::{Refusal, allow_eviction};
use crate::store::Document;
use crate::weights;

/// Executes an order that concerns slots.
pub(super) async fn execute(
    control: &Control,
    migrations: &Migrations,
    order: Order,
) -> Result<OrderResult, DashboardError> {
    match order {
        Order::Migrate { slots, allow } => requests::request(control, &slots, allow).await?,
        Order::CheckMigrations { slots, allow } => requests::check(control, &slots, allow).await?,
        Order::AllowEviction => {
            control.change(|product| Ok(allow_eviction(product, all_slots().into_iter()))).await?;
        }
        Order::MigrateSome { source, target, count, allow } => {
            let slots = control.read(|product| product.some_slots(source, count))?;
            let slots: Vec<_> = slots.into_iter().map(|slot| (slot, target)).collect();
            requests::request(control, &slots, allow).await?;
        }
        Order::CancelMigrations { slots } => {
            let withdrawn = control.change(|product| product.withdraw_migrations(&slots)).await?;
            if !migrations.cancel(&slots) && withdrawn.is_empty() {
                let text = "none of the slots has a migration that can be cancelled";
                return Err(Refusal::new(text).into());
            }
        }
        Order::DeleteStrayKeys { slots } => migrations.delete_stray_keys(control, &slots)?,
        Order::PauseMigrations { is_paused } => {
            migrations.set_paused(is_paused);
            control.store_document(Document::Migrations, migrations.encode()).await?;
        }
        Order::LimitMigrations { keys_per_second, bytes_per_second } => {
            migrations.set_rates(keys_per_second, bytes_per_second);
            control.store_document(Document::Migrations, migrations.encode()).await?;
        }
        Order::Assign { slots } => {
            let changes = control.change(|product| product.assign(&slots)).await?;
            control.fill(&slots_of(&changes)).await?;
        }
        Order::Rebalance { is_confirmed, by, allow } => {
            let plan = weights::plan(control, by).await?;
            if is_confirmed {
                let slots: Vec<_> = plan.iter().map(|(slot, group)| (*slot, *group)).collect();
                requests::request(control, &slots, allow).await?;
            }
            return Ok(OrderResult::Plan(plan));
        }
        // All others were executed before.
        _ => {}
    }
    Ok(OrderResult::Done)
}
