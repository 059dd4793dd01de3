//! Measures what fills the memory of the groups, and keeps the last result. It changes nothing, so it runs beside everything.
//!
//! Bounds: one measurement at a time, with [`BATCHES_MAX`] batches of keys and [`ALL_KEYS_PER_SECOND`].

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use admin_api::memory::{MeasuredGroup, MemoryReport};
use config::KeyNames;
use futures_util::future::join_all;
use tokio::sync::{Notify, Semaphore};
use transfer::{KeyMeter, Tally};

use crate::clients::observer::Observer;
use crate::control::Control;
use crate::events::now;
use crate::product::{Refusal, is_clearly_more};

const BATCHES_MAX: usize = 4;

/// What a server may count as its data without having any key.
const UNEXPLAINED_BYTES: u64 = 8 << 20;

/// The limit for all servers together. The thread of the leader must stay free for failovers.
const ALL_KEYS_PER_SECOND: u64 = 200_000;

/// The last measurement, and how the proxies want its names to be shown. `None` if the setting of a proxy is
/// unknown.
pub type Measured = (MemoryReport, Option<KeyNames>);

/// Measures what fills the memory of the groups, and keeps the last measurement.
pub(crate) struct Usage {
    control: Rc<Control>,
    observer: Rc<Observer>,
    last: RefCell<Option<Rc<Measurement>>>,
}

struct Measurement {
    started_ms: u64,
    groups: Vec<(RefCell<MeasuredGroup>, RefCell<Tally>)>,
    is_running: Cell<bool>,
    stop: Notify,
}

impl Usage {
    pub(crate) fn new(control: Rc<Control>, observer: Rc<Observer>) -> Self {
        Self { control, observer, last: RefCell::default() }
    }

    /// Begins a measurement, unless one runs. Returns its `started_ms`.
    pub(crate) fn start(&self, keys_per_second: u64) -> Result<u64, Refusal> {
        if keys_per_second == 0 {
            return Err(Refusal::new("a measurement needs a rate of at least one key per second"));
        }
        let last = self.last.borrow().clone();
        if let Some(running) = last.as_ref().filter(|last| last.is_running.get()) {
            return Ok(running.started_ms);
        }
        let ids = self.control.read(|product| {
            Vec::from_iter(
                product.groups().filter(|group| !group.servers.is_empty()).map(|group| group.id),
            )
        });
        let share = ALL_KEYS_PER_SECOND
            .checked_div(ids.len() as u64)
            .ok_or_else(|| Refusal::new("the product has no servers"))?;
        let meter = KeyMeter {
            context: self.control.context(),
            keys_per_second: keys_per_second.min(share),
            batches: Semaphore::new(BATCHES_MAX),
        };
        let group = |id: &u16| {
            (
                MeasuredGroup { id: *id, ..MeasuredGroup::default() }.into(),
                Tally::new(*id, ids.len()).into(),
            )
        };
        // The time identifies the measurement, so it must be later than that of the last one.
        let started_ms = (now() * 1000).max(last.map_or(0, |last| last.started_ms + 1));
        let measurement = Rc::new(Measurement {
            started_ms,
            groups: ids.iter().map(group).collect(),
            is_running: Cell::new(true),
            stop: Notify::new(),
        });
        self.last.replace(Some(Rc::clone(&measurement)));
        let control = Rc::clone(&self.control);
        self.control.spawn(async move {
            let all = measurement
                .groups
                .iter()
                .map(|(group, tally)| measure(&control, &meter, group, tally));
            tokio::select! {
                biased;
                () = measurement.stop.notified() => {}
                _ = join_all(all) => {}
            }
            measurement.is_running.set(false);
        });
        Ok(started_ms)
    }

    /// Ends the running measurement. Its estimates stay.
    pub(crate) fn stop(&self) {
        if let Some(last) = &*self.last.borrow() {
            last.is_running.set(false);
            last.stop.notify_one();
        }
    }

    /// The sums of one group, or of all.
    pub(crate) fn report(&self, only: Option<u16>) -> Result<Option<Measured>, Refusal> {
        let Some(last) = &*self.last.borrow() else { return Ok(None) };
        let chosen =
            last.groups.iter().filter(|(group, _)| only.is_none_or(|id| id == group.borrow().id));
        let tallies = Vec::from_iter(chosen.map(|(_, tally)| tally.borrow()));
        if let Some(id) = only
            && tallies.is_empty()
        {
            return Err(Refusal::new(format!("the last measurement has no group {id}")));
        }
        let group = |(group, tally): &(RefCell<MeasuredGroup>, RefCell<Tally>)| {
            let tally = tally.borrow();
            let (keys, bytes) = tally.total();
            MeasuredGroup {
                keys,
                bytes,
                keys_read: tally.keys_read(),
                is_complete: tally.is_complete(),
                ..group.borrow().clone()
            }
        };
        let report = MemoryReport {
            started_ms: last.started_ms,
            is_running: last.is_running.get(),
            groups: last.groups.iter().map(group).collect(),
            hidden_because: None,
            usage: Tally::usage(&Vec::from_iter(tallies.iter().map(|tally| &**tally))),
        };
        Ok(Some((report, self.observer.key_names(&self.control.all_proxies()))))
    }
}

/// Measures a group on its first server that answers until the measurement is complete.
async fn measure(
    control: &Control,
    meter: &KeyMeter,
    group: &RefCell<MeasuredGroup>,
    tally: &RefCell<Tally>,
) {
    let id = group.borrow().id;
    let mut error = "it has no server".to_owned();
    for addr in servers_to_read(control, id) {
        let Ok(parsed) = addr.parse() else { continue };
        group.borrow_mut().server = addr;
        match meter.measure(&parsed, tally).await {
            Ok(()) => {
                let dataset =
                    control.servers.last_state(parsed.as_str()).map(|state| state.profile.dataset);
                let plausible =
                    tally.borrow().total().1.saturating_mul(2).saturating_add(UNEXPLAINED_BYTES);
                group.borrow_mut().larger_dataset = dataset.filter(|size| *size > plausible);
                return;
            }
            Err(text) => error = text,
        }
    }
    group.borrow_mut().error = Some(error);
}

/// The replicas that have the keys of the primary, followed by the primary itself.
fn servers_to_read(control: &Control, group: u16) -> Vec<String> {
    control.read(|product| {
        let Some(primary) = product.primary(group) else { return Vec::new() };
        let primary_state = control.servers.last_state(primary);
        let has_keys = |addr: &&str| {
            let own = control.servers.last_state(addr);
            own.zip(primary_state.as_ref()).is_some_and(|(own, primary_state)| {
                own.replicates(primary, primary_state)
                    && !is_clearly_more(primary_state.keys, own.keys)
            })
        };
        let servers =
            product.groups().filter(|listed| listed.id == group).flat_map(|listed| &listed.servers);
        servers
            .map(|server| server.addr.as_str())
            .filter(has_keys)
            .chain([primary])
            .map(str::to_owned)
            .collect()
    })
}
