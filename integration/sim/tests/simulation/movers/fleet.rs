//! The connections between movers and the admin APIs of proxies. Requests take time, can be lost,
//! or can be executed without a response.

use std::rc::Rc;
use std::time::Duration;

use actors::topology::ChangeLock;
use admin_api::SlotForm;
use admin_api::moves::{Included, LockForm, MoverReport};
use admin_api::readiness::ReadinessReport;
use mover::sim::Defect;
use mover::{Asked, ControlError, Fleet, MoverState, ProxyControl, QueryMoves, RenewLock};
use routing::slot_lock::{LockOrder, LockState};
use routing::{BackendAddr, LockChange, SlotAssignment, SlotId, SlotSource};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Site;
use crate::proxy::Proxy;
use crate::world::pause;

/// Timeout for responses.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The connections of one proxy to all others.
pub(super) struct SimFleet {
    pub(super) own: usize,
    pub(super) site: Rc<Site>,
}

impl Fleet for SimFleet {
    fn own(&self) -> Rc<dyn ProxyControl> {
        self.control(self.own)
    }

    fn own_addr(&self) -> String {
        admin_addr(self.own)
    }

    fn proxy(&self, addr: &str) -> Rc<dyn ProxyControl> {
        let addrs = (0..self.site.stage.proxies.len()).map(admin_addr);
        let index = addrs.into_iter().position(|known| known == addr);
        self.control(index.expect("the operator only uses existing proxies"))
    }
}

impl SimFleet {
    fn control(&self, index: usize) -> Rc<dyn ProxyControl> {
        let site = Rc::clone(&self.site);
        Rc::new(Control { name: format!("proxy {index}"), from: self.own, index, site })
    }
}

/// Returns the address of the admin API of a proxy.
pub(super) fn admin_addr(index: usize) -> String {
    format!("10.1.1.{}:11080", index + 1)
}

struct Control {
    name: String,
    from: usize,
    index: usize,
    site: Rc<Site>,
}

impl Control {
    /// Sends a request. It is executed even if the sender stops.
    async fn ask<T: 'static>(
        &self,
        request: impl AsyncFnOnce(&Proxy) -> Result<T, String> + 'static,
    ) -> Result<T, ControlError> {
        let stage = Rc::clone(&self.site.stage);
        let random = &stage.world.random;
        let is_faulty = self.site.has_network_faults.get() && self.index != self.from;
        let is_lost = is_faulty && random.percent(4);
        let is_unheard = is_faulty && random.percent(4);
        let is_silent = random.percent(50);
        let (answer, answered) = oneshot::channel();
        let (index, name) = (self.index, self.name.clone());
        let sent = Rc::clone(&stage);
        stage.world.spawn(async move {
            sent.world.delay().await;
            if !sent.proxies[index].is_started() {
                // The connection is refused.
                return;
            }
            let lost = || Err("lost".to_owned());
            let done = if is_lost { lost() } else { request(&sent.proxies[index]).await };
            sent.world.delay().await;
            if is_lost || is_unheard {
                sent.world.event(format_args!(
                    "{name}: lost: {is_lost}, response lost: \
                                               {is_unheard}"
                ));
                // The connection is closed, or there is no response.
                if is_silent {
                    pause(10_000).await;
                }
                return;
            }
            let _ = answer.send(done);
        });
        let failed = |text: &str| Err(ControlError::Failed(text.to_owned()));
        match timeout(ANSWER_TIMEOUT, answered).await {
            Ok(Ok(done)) => done.map_err(ControlError::Refused),
            Ok(Err(_)) => failed("the connection was lost"),
            Err(_) => failed("no response in time"),
        }
    }
}

impl ProxyControl for Control {
    fn name(&self) -> &str {
        &self.name
    }

    fn fill(&self, slots: Vec<SlotForm>) -> Asked<'_, ()> {
        Box::pin(async move {
            let changes: Vec<_> = slots.iter().map(change).collect();
            self.ask(async move |proxy| proxy.try_fill(changes, None).await).await
        })
    }

    fn change_lock(&self, order: LockOrder, lock: LockForm) -> Asked<'_, LockState> {
        Box::pin(async move {
            if order == LockOrder::Lock {
                self.site.note_lock(self.from);
            }
            let change = LockChange {
                order,
                id: lock.id.clone(),
                participants: lock.participants.clone(),
                own_index: lock.own_index,
                sequence: lock.sequence,
                migrating: lock.slots.iter().map(change).collect(),
                copied_from: lock.copied_from.as_ref().map(|addr| addr.parse().unwrap()),
            };
            let refuses_cycle = self.site.defect != Some(Defect::ServersInCycle);
            let change = ChangeLock { change, refuses_cycle };
            self.ask(async move |proxy| proxy.change_lock(lock, change).await).await
        })
    }

    fn renew_lock(&self, id: String) -> Asked<'_, ()> {
        Box::pin(async move {
            let renewed = self.ask(async |proxy| {
                let mover = proxy.mover().ok_or_else(closed)?;
                mover.send(RenewLock(id)).await.map_err(|_| closed())
            });
            renewed.await
        })
    }

    fn include(&self, addr: &str) -> Asked<'_, Included> {
        let addr = addr.to_owned();
        Box::pin(async move { self.ask(async |proxy| proxy.include(addr).await).await })
    }

    fn slots(&self) -> Asked<'_, Vec<SlotForm>> {
        Box::pin(async move {
            let table = self.ask(async |proxy| proxy.slots().await.ok_or_else(closed)).await?;
            Ok(table
                .assignments()
                .map(|(slot, assignment)| SlotForm::new(slot, assignment))
                .collect())
        })
    }

    fn readiness(&self) -> Asked<'_, ReadinessReport> {
        let report = ReadinessReport {
            databases: Some(16),
            supports_copy: true,
            ..ReadinessReport::default()
        };
        Box::pin(self.ask(async |_| Ok(report)))
    }

    fn mover(&self) -> Asked<'_, MoverState> {
        Box::pin(async move {
            let asked = self.ask(async |proxy| {
                let mover = proxy.mover().ok_or_else(closed)?;
                mover.send(QueryMoves).await.map_err(|_| closed())
            });
            let MoverReport { moving, adopted, lock_sequence, .. } = asked.await?;
            Ok(MoverState { keeps_slots: true, moving, adopted, lock_sequence })
        })
    }
}

fn closed() -> String {
    "the proxy does not run".to_owned()
}

fn change(form: &SlotForm) -> (SlotId, SlotAssignment) {
    let addr = |text: &String| text.parse::<BackendAddr>().ok();
    let group = |id: i64| u32::try_from(id).unwrap();
    let source = addr(&form.migrate_from).map(|addr| SlotSource {
        addr,
        group: group(form.migrate_from_group_id),
        keeps_target: form.migrate_keeps_target,
        has_user: form.migrate_source_user,
        allows_eviction: form.migrate_allows_eviction,
    });
    let assignment = SlotAssignment {
        primary: addr(&form.backend_addr),
        group: group(form.backend_addr_group_id),
        source,
        is_locked: form.locked,
        forward_method: form.forward_method,
        ..SlotAssignment::default()
    };
    (SlotId::new(form.id).unwrap(), assignment)
}
