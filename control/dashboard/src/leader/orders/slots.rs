//! Executes the orders that concern slots and migrations.

use crate::control::guard::{self, Consent};
use crate::control::{all_slots, slots_of};
use crate::error::Result;
use crate::operations::migrations::{Migrations, requests, weights};
use crate::order::{Order, OrderResult};
use crate::product::{Product, Refusal, allow_eviction};

/// Executes an order that concerns slots.
pub(super) async fn execute(
    migrations: &Migrations,
    order: Order,
    consent: Consent,
) -> Result<OrderResult> {
    let control = &migrations.control;
    let defaults = admin_api::moves::MoveOptions::default();
    let request = async |slots: &[(u16, u16)], allow| {
        migrations.request(slots, allow, &defaults, consent).await
    };
    match order {
        Order::Migrate { slots, allow, options } => {
            migrations.request(&slots, allow, &options.unwrap_or_default(), consent).await?;
        }
        Order::CheckMigrations { slots, allow } => {
            migrations.check_targets(&slots)?;
            requests::check(control, &slots, allow, &defaults, consent).await?;
        }
        Order::AllowEviction => {
            control.change(|product| Ok(allow_eviction(product, all_slots().into_iter()))).await?;
        }
        Order::MigrateSome { source, target, count, allow } => {
            let slots = control.read(|product| product.some_slots(source, count))?;
            let slots: Vec<_> = slots.into_iter().map(|slot| (slot, target)).collect();
            request(&slots, allow).await?;
        }
        Order::CancelMigrations { slots } => cancel(migrations, &slots).await?,
        Order::DrainGroup { group, allow } => {
            migrations.drain(group, allow, consent).await?;
        }
        Order::CancelDrain { group } => migrations.cancel_drain(group).await?,
        Order::DeleteStrayKeys { slots } => {
            migrations.delete_stray_keys(&slots, consent).await?;
        }
        Order::PauseMigrations { is_paused } => {
            migrations.set_paused(is_paused);
            migrations.store().await?;
        }
        Order::LimitMigrations { keys_per_second, bytes_per_second } => {
            migrations.set_rates(keys_per_second, bytes_per_second);
            migrations.store().await?;
        }
        Order::Assign { slots } => assign(migrations, &slots, consent).await?,
        Order::Rebalance { is_confirmed, by, allow } => {
            let plan = weights::plan(control, by, &migrations.draining()).await?;
            if is_confirmed {
                let slots: Vec<_> = plan.iter().map(|(slot, group)| (*slot, *group)).collect();
                request(&slots, allow).await?;
            }
            return Ok(OrderResult::Plan(plan));
        }
        // The callers execute all other orders.
        _ => {}
    }
    Ok(OrderResult::Done)
}

async fn cancel(migrations: &Migrations, slots: &[u16]) -> Result<()> {
    let control = &migrations.control;
    // A dry run, so that invalid slots are refused before a drain is ended.
    control.read(|product| product.withdraw_migrations(slots))?;
    // A drain would request the migrations again, so it is ended first.
    for group in control.read(|product| migrations.drains_of(product, slots)) {
        migrations.end_drain(group).await?;
    }
    let withdrawn = control.change(|product| product.withdraw_migrations(slots)).await?;
    if !migrations.cancel(slots) && withdrawn.is_empty() {
        return Err(Refusal::new("none of the slots has a migration that can be cancelled").into());
    }
    Ok(())
}

async fn assign(migrations: &Migrations, slots: &[(u16, u16)], consent: Consent) -> Result<()> {
    let control = &migrations.control;
    let assigned = |product: &Product| {
        migrations.check_targets(slots)?;
        product.assign(slots)
    };
    let before = control.read(Product::clone);
    assigned(&before)?;
    guard::check(consent, guard::slots::risk(control, &before, slots).await)?;
    let changes = control.change(|product| {
        let owner = |product: &Product, slot| product.slot(slot).map(|slot| slot.group_id);
        match slots.iter().find(|(slot, _)| owner(product, *slot) != owner(&before, *slot)) {
            Some((slot, _)) => Err(Refusal::new(format!("slot {slot} has just changed its group"))),
            None => assigned(product),
        }
    });
    control.fill(&slots_of(&changes.await?)).await
}
