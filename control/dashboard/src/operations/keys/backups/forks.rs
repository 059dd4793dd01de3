//! Lets all primaries fork while all slots are held, so that their snapshots show one moment.
//!
//! ```text
//! command:  opens its links ─► hold ──────────────────────────────► PSYNC ─► FULLRESYNC ─► resume
//! leader:   checks, stores the delays ─► holds ─► positions, delays to 0 ─┘                  └─► releases, restores the delays
//! ```
//!
//! Bounds: one hold at a time, of at most [`HOLD_MAX`] after the proxies have locked the slots.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use admin_api::keys::{KeyHold, KeyLayout, KeyMoment, StreamPosition};
use futures_util::future::{join_all, try_join_all};
use tokio::sync::{Mutex, Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};
use transfer::TransferError;

use super::{Backups, EXPIRY_PERIOD};
use crate::clients::servers::sync_delay::SyncDelay;
use crate::clients::store::Document;
use crate::error::{DashboardError, Result};
use crate::events::now_ms;
use crate::operations::keys::{CheckedLayout, check_layout};
use crate::order::OrderResult;
use crate::product::{Refusal, ServerState};

const HOLD_MAX: Duration = Duration::from_millis(500);

/// Lets all primaries fork at one moment, for the snapshots of a backup.
#[derive(Default)]
pub(super) struct Forks {
    turn: Arc<Mutex<()>>,
    last: RefCell<Option<Hold>>,
    /// Notified when servers may have snapshot delays that must be restored.
    owed: Notify,
    /// Whether the store lists delays that must be restored.
    is_stored: Cell<bool>,
}

struct Hold {
    id: String,
    /// The signal to resume. It can only be sent while the slots are held.
    resume: oneshot::Sender<()>,
    /// The moment of the snapshots. It only arrives after `resume` was sent.
    moment: oneshot::Receiver<KeyMoment>,
}

fn too_late() -> DashboardError {
    Refusal::new(format!("the primaries have not all forked within {HOLD_MAX:?}")).into()
}

/// Why a primary should not be asked to fork now.
fn obstacle(addr: &str, state: &ServerState, has_sentinels: bool) -> Option<KeyHold> {
    let reason = match state.sync_delay {
        _ if state.has_child => {
            return Some(KeyHold::Later(format!("{addr} is writing a snapshot")));
        }
        None => "refuses CONFIG",
        Some(Duration::ZERO) => return None,
        _ if has_sentinels || state.profile.sentinels != Some(0) => {
            "may have Sentinels, which would save its changed settings"
        }
        _ if state.replicas.iter().any(|(_, has_data)| !has_data) => {
            "has a replica that waits for a snapshot"
        }
        _ => return None,
    };
    Some(KeyHold::Impossible(format!("{addr} {reason}")))
}

impl Backups {
    /// Locks all slots, so that the command can let all primaries fork at one moment (INVARIANT D-15).
    pub(in crate::operations::keys) async fn hold(self: &Rc<Self>, id: &str) -> Result<KeyHold> {
        let control = &self.control;
        let layout = self.layout(id)?;
        let Ok(turn) = Arc::clone(&self.forks.turn).try_lock_owned() else {
            return Ok(KeyHold::Later("another backup begins".to_owned()));
        };
        if let Err(error) = control.check_holdable().await {
            return Ok(KeyHold::Refused(error.to_string()));
        }
        let context = CheckedLayout::of(control).await?.primaries.context();
        let delays = self.delays_of(&layout).await;
        self.forks.owed.notify_one();
        let delays = match delays? {
            Ok(delays) => delays,
            Err(answer) => return Ok(answer),
        };
        let positions = transfer::positions(&layout.groups, &context).await?;
        check_layout(control, &layout)?;
        let (held, is_held) = oneshot::channel();
        let (resume, resumed) = oneshot::channel();
        let (ended, moment) = oneshot::channel();
        self.forks.last.replace(Some(Hold { id: id.to_owned(), resume, moment }));
        let backups = Rc::clone(self);
        // The hold must end although this order has returned, or was dropped.
        control.spawn(async move {
            let _turn = turn;
            let begun = Instant::now();
            let step = backups.while_held(delays, positions, held, resumed);
            if let Ok(Some(moment)) = backups.control.holding_all(step).await {
                let held_ms = begun.elapsed().as_millis().try_into().unwrap_or(u64::MAX);
                let _ = ended.send(KeyMoment { held_ms, ..moment });
            }
        });
        let failed =
            |_| DashboardError::Server("a proxy or a primary has not answered in time".to_owned());
        is_held.await.map(KeyHold::Held).map_err(failed)
    }

    /// The snapshot delays that have to be set to 0. Their old values are stored first (INVARIANT D-18).
    async fn delays_of(&self, layout: &KeyLayout) -> Result<Result<Vec<SyncDelay>, KeyHold>> {
        let control = &self.control;
        let servers = &self.control.servers;
        let addrs = Vec::from_iter(layout.groups.iter().map(|group| group.primary.as_str()));
        servers.restore_delays().await;
        let states = try_join_all(addrs.iter().map(|addr| control.examine(addr))).await;
        let states = Vec::from_iter(addrs.into_iter().zip(states?));
        let has_sentinels = control.demands(0).sentinels > 0;
        if let Some(answer) =
            states.iter().find_map(|(addr, state)| obstacle(addr, state, has_sentinels))
        {
            return Ok(Err(answer));
        }
        let delayed = states.iter().filter(|(_, state)| state.sync_delay != Some(Duration::ZERO));
        let delays = delayed.map(async |(addr, _)| {
            servers
                .prepare_sync_delay(addr)
                .await
                .map_err(|error| KeyHold::Impossible(format!("{addr}: {error}")))
        });
        let delays =
            try_join_all(delays).await.map(|all| Vec::from_iter(all.into_iter().flatten()));
        if delays.as_ref().is_ok_and(|all| !all.is_empty()) {
            let owed = servers.owed_delays.borrow().clone();
            control.store_document(Document::SyncDelays, &owed).await?;
            self.forks.is_stored.set(true);
        }
        Ok(delays)
    }

    /// Returns the moment if the command has resumed in time.
    async fn while_held(
        &self,
        mut delays: Vec<SyncDelay>,
        positions: impl Future<Output = Result<Vec<StreamPosition>, TransferError>>,
        held: oneshot::Sender<Vec<StreamPosition>>,
        resumed: oneshot::Receiver<()>,
    ) -> Option<KeyMoment> {
        let step = async {
            let (positions, removed) =
                tokio::join!(positions, try_join_all(delays.iter_mut().map(SyncDelay::remove)));
            let positions = removed.ok().and(positions.ok())?;
            held.send(positions.clone()).ok()?;
            resumed.await.ok().map(|()| KeyMoment { time_ms: now_ms(), held_ms: 0, positions })
        };
        let moment = timeout(HOLD_MAX, step).await.ok().flatten();
        self.control.spawn(async {
            join_all(delays.into_iter().map(SyncDelay::restore)).await;
        });
        moment
    }

    pub(in crate::operations::keys) async fn resume(&self, id: &str) -> Result<OrderResult> {
        let hold =
            self.forks.last.borrow_mut().take_if(|hold| hold.id == id).ok_or_else(too_late)?;
        hold.resume.send(()).map_err(|()| too_late())?;
        let moment = hold.moment.await.map_err(|_| too_late())?;
        // A newer leader would have released the slots. So the snapshots only show one moment if
        // this term has lasted until now.
        self.control.confirm_term().await?;
        check_layout(&self.control, &self.layout(id)?)?;
        Ok(OrderResult::Moment(moment))
    }

    /// Restores what this leader or an earlier one has changed, until it is aborted (INVARIANT D-18).
    pub(super) async fn restore_delays(self: Rc<Self>) {
        let control = &self.control;
        let owed = &self.control.servers.owed_delays;
        self.forks.is_stored.set(!owed.borrow().is_empty());
        loop {
            while !owed.borrow().is_empty() {
                control.servers.restore_delays().await;
                owed.borrow_mut().retain(|addr, _| {
                    control.read(|product| product.group_of_server(addr).is_some())
                });
                if !owed.borrow().is_empty() {
                    sleep(EXPIRY_PERIOD).await;
                }
            }
            if self.forks.is_stored.take() {
                // After an error, the next leader clears the document.
                let _ = control.store_document(Document::SyncDelays, &serde_json::Map::new()).await;
            }
            self.forks.owed.notified().await;
        }
    }
}
