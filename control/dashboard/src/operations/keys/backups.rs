//! What `keyway admin keys` needs from a dashboard. The command reads and writes the servers itself.
//!
//! A reservation is not stored. So its owner compares the layout whenever it extends the reservation, and at
//! the end.
//!
//! Invariants: D-15 the positions of a backup are read while all proxies have locked all slots, under one leader.
//!
//! Bounds: [`RESERVATIONS_MAX`] reservations of [`RESERVATION_TIME`] each.

mod forks;
mod status;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use admin_api::backups::BackupStatus;
use admin_api::keys::{KeyLayout, KeyMoment};
use tokio::time::{Instant, sleep};

use self::forks::Forks;
use super::{CheckedLayout, check_layout};
use crate::clients::store::Document;
use crate::control::Control;
use crate::error::{DashboardError, Result};
use crate::events::now_ms;
use crate::order::{KeysResult, OrderResult};
use crate::product::{Activity, Operation, Refusal};

const RESERVATION_TIME: Duration = Duration::from_secs(20);
const EXPIRY_PERIOD: Duration = Duration::from_secs(1);
const RESERVATIONS_MAX: usize = 16;
const ID_BYTES_MAX: usize = 64;

struct Reservation {
    until: Instant,
    /// A save or a load.
    activity: Activity,
    layout: KeyLayout,
}

/// The reservations of commands.
pub(crate) struct Backups {
    pub(super) control: Rc<Control>,
    reservations: RefCell<BTreeMap<String, Reservation>>,
    /// The moment of the last backup, in milliseconds since 1970.
    pub(crate) last_backup: Cell<Option<u64>>,
    pub(crate) status: RefCell<BackupStatus>,
    forks: Forks,
}

impl Backups {
    pub(crate) fn restore(
        control: Rc<Control>,
        last_backup: Option<u64>,
        status: BackupStatus,
    ) -> Self {
        let last_backup = Cell::new(last_backup);
        Self {
            control,
            reservations: RefCell::default(),
            last_backup,
            status: RefCell::new(status),
            forks: Forks::default(),
        }
    }

    /// Ends the reservations that were not extended, until it is aborted.
    pub(crate) async fn run(self: Rc<Self>) {
        self.control.spawn(Rc::clone(&self).restore_delays());
        loop {
            sleep(EXPIRY_PERIOD).await;
            self.retain(|_, reservation| reservation.until > Instant::now());
        }
    }

    fn retain(&self, is_kept: impl Fn(&str, &Reservation) -> bool) {
        self.reservations.borrow_mut().retain(|id, reservation| is_kept(id, reservation));
        self.publish_reservations();
    }

    /// Tells [`Control`] which activities are reserved now.
    fn publish_reservations(&self) {
        let all = self.reservations.borrow();
        self.control.set_reserved(all.values().map(|reservation| reservation.activity).collect());
    }

    pub(super) fn layout(&self, id: &str) -> Result<KeyLayout, Refusal> {
        let found = self.reservations.borrow().get(id).map(|one| one.layout.clone());
        found.ok_or_else(|| {
            Refusal::new("the reservation has ended, or the product has another leader")
        })
    }

    /// Creates or extends the reservation `id`, and returns the layout of the keys.
    pub(super) async fn reserve(&self, id: &str, is_load: bool) -> Result<OrderResult> {
        let control = &self.control;
        if id.len() > ID_BYTES_MAX {
            return Err(Refusal::new(format!("an id has at most {ID_BYTES_MAX} bytes")).into());
        }
        let layout = CheckedLayout::of(control).await?.layout;
        let (operation, activity) = if is_load {
            (Operation::Load, Activity::Load)
        } else {
            (Operation::Save, Activity::Save)
        };
        let add = || {
            let until = Instant::now() + RESERVATION_TIME;
            self.reservations
                .borrow_mut()
                .insert(id.to_owned(), Reservation { until, activity, layout: layout.clone() });
            self.publish_reservations();
        };
        let begin = || {
            control.admit(operation)?;
            if self.reservations.borrow().len() >= RESERVATIONS_MAX {
                return Err(Refusal::Busy(Activity::Save));
            }
            check_layout(control, &layout).map(|()| add())
        };
        if self.reservations.borrow().get(id).is_some_and(|known| known.activity == activity) {
            add();
        } else {
            control.confirm_term_after(begin).await?;
        }
        Ok(OrderResult::Layout(layout))
    }

    /// Reads the positions of all primaries while all slots are locked (INVARIANT D-15).
    pub(super) async fn mark(&self, id: &str) -> Result<OrderResult> {
        let control = &self.control;
        let layout = self.layout(id)?;

        // The snapshots have begun before this order. So it is enough to check the current
        // processes: a primary that has restarted since then fails the backup anyway.
        let context = CheckedLayout::of(control).await?.primaries.context();
        let positions = transfer::positions(&layout.groups, &context).await?;
        check_layout(control, &self.layout(id)?)?;
        let begun = Instant::now();
        let (positions, time_ms) =
            control.holding_all(async { (positions.await, now_ms()) }).await?;
        let held_ms = begun.elapsed().as_millis().try_into().unwrap_or(u64::MAX);
        // A newer leader would have released the slots. So the positions only show one moment if
        // this term has lasted until now.
        control.confirm_term().await?;
        check_layout(control, &layout)?;
        Ok(OrderResult::Moment(KeyMoment { time_ms, held_ms, positions: positions? }))
    }

    /// Ends the reservation `id`, after recording a backup or confirming the keys of a load.
    pub(super) async fn release(
        &self,
        id: &str,
        result: Option<KeysResult>,
    ) -> Result<OrderResult> {
        let control = &self.control;
        let ended = async {
            match result {
                Some(KeysResult::Saved(time)) => {
                    let time = self.last_backup.get().max(Some(time.min(now_ms())));
                    control.store_document(Document::Backup, &time).await?;
                    self.last_backup.set(time);
                }
                Some(KeysResult::Loaded(_)) => {
                    let layout = self.layout(id)?;
                    for group in &layout.groups {
                        control
                            .confirm_set(group.id, transfer::Side::Target)
                            .await
                            .map_err(DashboardError::Server)?;
                    }
                    check_layout(control, &layout)?;
                }
                None => {}
            }
            Ok(OrderResult::Done)
        };
        let ended = ended.await;
        self.retain(|other, _| other != id);
        ended
    }
}
