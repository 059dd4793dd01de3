//! What `keyway admin keys` needs from a dashboard. It reads and writes the servers itself.
//!
//! A reservation is not stored. So its owner compares the layout whenever it extends it, and at the end.
//!
//! Invariants: D-15 the positions of a backup are read while all proxies have locked all slots, under one leader.
//!
//! Bounds: [`RESERVATIONS_MAX`] reservations of [`RESERVATION_TIME`] each.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::keys::{KeyLayout, KeyMoment};
use tokio::time::Instant;

use super::{LATER, check_layout, checked_layout};
use crate::clients::store::Document;
use crate::control::{Control, histories};
use crate::error::DashboardError;
use crate::events::now_ms;
use crate::operations::in_sync;
use crate::order::{KeysResult, OrderResult};
use crate::product::{Product, ProductChange, Refusal};

const RESERVATION_TIME: Duration = Duration::from_secs(20);
const RESERVATIONS_MAX: usize = 16;
const ID_BYTES_MAX: usize = 64;

struct Reservation {
    until: Instant,
    is_load: bool,
    layout: KeyLayout,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Reservations {
    all: RefCell<BTreeMap<String, Reservation>>,

    /// The moment of the last backup, in milliseconds since 1970.
    pub(crate) last_backup: Cell<Option<u64>>,
}

impl Reservations {
    /// Refuses changes that would give keys another group.
    pub(crate) fn check(
        &self,
        product: &Product,
        changes: &[ProductChange],
    ) -> Result<(), Refusal> {
        let moves_keys = |change: &ProductChange| match change {
            ProductChange::Slot(new) => !product
                .slot(new.id)
                .is_ok_and(|old| (old.group_id, &old.action) == (new.group_id, &new.action)),
            ProductChange::Placement(new) => new != product.placement(),
            _ => false,
        };
        if changes.iter().any(moves_keys) { self.check_free(product) } else { Ok(()) }
    }

    /// Fails during an import, a backup or a load.
    pub(crate) fn check_free(&self, product: &Product) -> Result<(), Refusal> {
        check_open(product)?;
        match self.current().values().next() {
            Some(one) => Err(Refusal::new(format!(
                "keys are being {}: {LATER}",
                if one.is_load { "loaded" } else { "saved" }
            ))),
            None => Ok(()),
        }
    }

    fn current(&self) -> std::cell::RefMut<'_, BTreeMap<String, Reservation>> {
        let mut all = self.all.borrow_mut();
        all.retain(|_, one| one.until > Instant::now());
        all
    }

    fn add(&self, id: &str, is_load: bool, layout: &KeyLayout) -> Result<(), Refusal> {
        let mut all = self.current();
        let mut others = all.iter().filter(|(other, _)| *other != id);
        if others.any(|(_, one)| one.is_load || is_load) || all.len() > RESERVATIONS_MAX {
            return Err(Refusal::new(format!("another command saves or loads keys: {LATER}")));
        }
        let until = Instant::now() + RESERVATION_TIME;
        all.insert(id.to_owned(), Reservation { until, is_load, layout: layout.clone() });
        Ok(())
    }

    fn layout(&self, id: &str) -> Result<KeyLayout, Refusal> {
        let found = self.current().get(id).map(|one| one.layout.clone());
        found.ok_or_else(|| {
            Refusal::new("the reservation has ended, or the product has another leader")
        })
    }
}

fn check_open(product: &Product) -> Result<(), Refusal> {
    match product.access().is_open() {
        true => Ok(()),
        false => Err(Refusal::new("an import runs: finish or cancel it first")),
    }
}

pub(super) async fn reserve(
    control: &Control,
    id: &str,
    is_load: bool,
) -> Result<OrderResult, DashboardError> {
    if id.len() > ID_BYTES_MAX {
        return Err(Refusal::new(format!("an id has at most {ID_BYTES_MAX} bytes")).into());
    }
    let (reservations, layout) = (&control.reservations, checked_layout(control).await?);
    if reservations.layout(id).is_ok() {
        reservations.add(id, is_load, &layout)?;
        return Ok(OrderResult::Layout(layout));
    }
    // ORDER: no change is being stored meanwhile.
    let added = control.change(|product| {
        check_open(product)?;
        check_layout(control, &layout).map_err(|error| Refusal::new(error.to_string()))?;
        reservations.add(id, is_load, &layout).map(|()| Vec::new())
    });
    added.await.map(|_| OrderResult::Layout(layout.clone()))
}

/// INVARIANT D-15.
pub(super) async fn mark(control: &Control, id: &str) -> Result<OrderResult, DashboardError> {
    let layout = control.reservations.layout(id)?;
    let of_server = |error: transfer::TransferError| DashboardError::Server(error.to_string());
    let positions =
        transfer::positions(&layout.groups, &control.context()).await.map_err(of_server)?;
    // The snapshots have begun, so a later restart fails the backup.
    control.check_current()?;
    for group in &layout.groups {
        histories::confirm_primary(control, group.id).await?;
    }
    check_layout(control, &control.reservations.layout(id)?)?;
    let begun = Instant::now();
    let (positions, time_ms) = control.holding_all(async { (positions.await, now_ms()) }).await?;
    let held_ms = begun.elapsed().as_millis().try_into().unwrap_or(u64::MAX);
    // A newer leader would have released the slots.
    control.confirm_term().await?;
    check_layout(control, &layout)?;
    Ok(OrderResult::Moment(KeyMoment {
        time_ms,
        held_ms,
        positions: positions.map_err(of_server)?,
    }))
}

pub(super) async fn release(
    control: &Control,
    id: &str,
    result: Option<KeysResult>,
) -> Result<OrderResult, DashboardError> {
    let reservations = &control.reservations;
    let ended = async {
        match result {
            Some(KeysResult::Saved(time)) => {
                let time = reservations.last_backup.get().max(Some(time.min(now_ms())));
                control
                    .store_document(Document::Backup, serde_json::to_vec(&time).unwrap_or_default())
                    .await?;
                reservations.last_backup.set(time);
            }
            Some(KeysResult::Loaded(_)) => {
                let layout = reservations.layout(id)?;
                in_sync::confirm(control, layout.groups.iter().map(|group| group.id)).await?;
                check_layout(control, &layout)?;
            }
            None => {}
        }
        Ok(OrderResult::Done)
    };
    let ended = ended.await;
    reservations.current().remove(id);
    ended
}
