//! The event of an order: what it changes, by the state before its execution.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::backups::BackupNote;
use admin_api::product::EventReport;
use coordinator::codis3::{ActionState, Group, Slot, SyncState};
use slog::info;

use crate::control::Control;
use crate::error::{DashboardError, Result};
use crate::operations::migrations::Migrations;
use crate::order::{Order, OrderResult};
use crate::product::{Product, route_text, slots_text};

/// An order with the state before its execution, from which its event is written.
pub(super) struct Record {
    order: Order,
    before: Product,
    has_effect: bool,
    ended_drains: BTreeSet<u16>,
}

impl Record {
    /// Records the state before an order. Returns `None` for an order that gets no event, such as a question.
    pub(super) fn begin(control: &Control, migrations: &Migrations, order: &Order) -> Option<Self> {
        if let Order::Rebalance { is_confirmed: false, .. }
        | Order::CheckMigrations { .. }
        | Order::CheckServers { .. }
        | Order::SuggestPlacement { .. }
        | Order::PlanPlacement { .. }
        | Order::FindCrowdedSlots
        | Order::ReserveKeys { .. }
        | Order::DescribeKeys
        | Order::LocateKeys
        | Order::MarkKeys { .. }
        | Order::HoldKeys { .. }
        | Order::ResumeKeys { .. }
        | Order::ReleaseKeys { result: None, .. }
        | Order::NoteBackup { note: BackupNote::Saved(_) }
        | Order::VerifyImport
        | Order::MeasureKeys { .. }
        | Order::StopMeasuring
        | Order::Backup = order
        {
            return None;
        }
        let before = control.read(Product::clone);
        let ended_drains = match order {
            Order::CancelMigrations { slots } => migrations.drains_of(&before, slots),
            _ => BTreeSet::new(),
        };
        let has_effect = has_effect(order, &before, migrations);
        let order = match *order {
            // The event does not need the backup, which may be large.
            Order::Restore { by_keys, .. } => {
                Order::Restore { backup: serde_json::Value::Null, by_keys }
            }
            _ => order.clone(),
        };
        Some(Self { order, before, has_effect, ended_drains })
    }

    /// Adds the event, unless the order had no effect or only waits for a confirmation. `risks` are the risks
    /// that the user has confirmed.
    pub(super) async fn end(
        self,
        control: &Control,
        user: &str,
        done: &Result<OrderResult>,
        risks: &[String],
    ) {
        let mut text = self.action(done.as_ref().ok());
        for risk in risks {
            // Only the first sentence describes the risk. Further ones are advice, which the event
            // omits.
            text += ", confirmed although ";
            text += risk.split(". ").next().unwrap_or(risk);
        }
        let (result, is_event) = match done {
            Ok(OrderResult::Plan(plan)) if plan.is_empty() => ("no effect".to_owned(), false),
            Ok(_) if !self.has_effect => ("no effect".to_owned(), false),
            Ok(_) => (if self.order.is_queued() { "queued" } else { "done" }.to_owned(), true),
            Err(error) => (error.to_string(), !matches!(error, DashboardError::Unconfirmed(_))),
        };
        info!(control.log, "request"; "action" => &text, "user" => user, "result" => &result);
        if is_event {
            let is_queued = done.is_ok() && self.order.is_queued();
            let error = done.is_err().then_some(result);
            control
                .note(EventReport {
                    time: 0,
                    user: user.to_owned(),
                    action: text,
                    error,
                    is_queued,
                })
                .await;
        }
    }

    fn action(&self, result: Option<&OrderResult>) -> String {
        let order = &self.order;
        let before = &self.before;
        let mut text = match (order, result) {
            (Order::Assign { slots }, Some(_)) => format!("assign {}", routes(before, slots)),
            (Order::Migrate { slots, .. }, Some(_)) => format!("migrate {}", routes(before, slots)),
            (Order::MigrateSome { source, target, count, .. }, Some(_)) if *count > 0 => {
                let slots = slots_text(&before.some_slots(*source, *count).unwrap_or_default());
                format!("migrate slots {slots} {}", route_text(*source, *target))
            }
            (Order::Rebalance { .. }, Some(OrderResult::Plan(plan))) if !plan.is_empty() => {
                format!("{order}: {}", routes(before, &Vec::from_iter(plan.clone())))
            }
            (Order::DrainGroup { group, .. }, Some(_)) => {
                match before.slots_where(|slot| slot.group_id == *group).as_slice() {
                    [] => order.to_string(),
                    slots => format!("{order} with slots {}", slots_text(slots)),
                }
            }
            _ => order.to_string(),
        };
        if let Some(allow) = order.clone().allowed_mut() {
            text += if allow.broken_scripts { ", although a script breaks" } else { "" };
            text += if allow.scripts { ", although clients use scripts" } else { "" };
            text += if allow.eviction { ", with eviction allowed" } else { "" };
        }
        if let Order::RemoveProxy { is_forced: true, .. }
        | Order::RemoveSentinel { is_forced: true, .. } = order
        {
            text += ", forced";
        }
        for group in &self.ended_drains {
            text += &format!(", which ends the drain of group {group}");
        }
        match order.proxy_token().and_then(|token| before.proxy(token)) {
            Some(proxy) => text.replace(&proxy.token, &proxy.admin_addr),
            None => text,
        }
    }
}

/// Describes which slots change their group, such as `slots 0-9 from group 1 to group 2; slots 10 from group
/// 1 to group 3`.
fn routes(before: &Product, slots: &[(u16, u16)]) -> String {
    let mut routes: BTreeMap<(u16, u16), Vec<u16>> = BTreeMap::new();
    for (slot, new) in slots {
        if let Ok(old) = before.slot(*slot).map(|slot| slot.group_id)
            && old != *new
        {
            routes.entry((old, *new)).or_default().push(*slot);
        }
    }
    let text = |((old, new), slots): ((u16, u16), Vec<u16>)| {
        format!("slots {} {}", slots_text(&slots), route_text(old, new))
    };
    routes.into_iter().map(text).collect::<Vec<_>>().join("; ")
}

/// Whether an order changes anything if it succeeds.
fn has_effect(order: &Order, product: &Product, migrations: &Migrations) -> bool {
    match order {
        Order::Assign { slots } | Order::Migrate { slots, .. } => {
            !routes(product, slots).is_empty()
        }
        Order::MigrateSome { count, .. } => *count > 0,
        Order::PauseMigrations { is_paused } => *is_paused != migrations.is_paused(),
        Order::LimitMigrations { keys_per_second, bytes_per_second } => {
            (*keys_per_second, *bytes_per_second) != migrations.rates()
        }
        Order::AllowEviction => product.slots().iter().any(|Slot { action, .. }| {
            action.state != ActionState::Nothing && !action.allows_eviction
        }),
        Order::SetReplicaReads { group, addr, is_enabled } => {
            let is_meant = |one: &&Group| group.is_none_or(|group| group == one.id);
            product.groups().filter(is_meant).flat_map(|one| &one.servers).any(|server| {
                addr.as_ref().is_none_or(|addr| *addr == server.addr)
                    && server.replica_group != *is_enabled
            })
        }
        Order::CancelSynchronization { addr } => {
            let mut servers = product.servers();
            servers.any(|one| one.addr == *addr && one.action.state != SyncState::Nothing)
        }
        _ => true,
    }
}
