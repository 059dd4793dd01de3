//! Holds the replies to writes until all in-sync replicas have these writes. Shared and dedicated connections use it.
//!
//! ```text
//! replies wait ─► INFO of the server: its offset ─► INFO of each other server, until it has this offset ─► the replies leave
//! ```
//!
//! Invariants:
//! I-1 the reply to a write leaves only when each awaited process has the write, by its offset in the same history.
//! I-7 above [`HELD_BYTES_MAX`], sessions hold new writes back. The replies to executed writes only have the limits of all replies.
//!
//! Bounds: one confirmation at a time per worker and server, on connections that no client uses. It covers all replies that were
//! waiting when it began. Each reply fails after its own `backend_recv_timeout`.

pub(super) mod probes;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use net::client::{info_field, within};
use net::{ClientError, RedisClient};
use routing::BackendAddr;
use routing::durability::REFUSALS_FIELD;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{BackendRole, ConnMode, Target, connect};
use crate::server_state::in_sync::Confirmers;
use crate::worker::{BufferGauge, Shared, Worker};

const HELD_BYTES_MAX: usize = 64 << 20;

/// What a larger reply counts, so that a single one does not delay the writes of other clients.
const COUNTED_BYTES_MAX: usize = HELD_BYTES_MAX / 4;

/// What a waiter counts besides its replies.
const WAITER_BYTES: usize = 256;

/// The time limit if `backend_recv_timeout` is off, and the time after which an unused gate closes its connections.
const LONG_TIME: Duration = Duration::from_secs(30);

/// A replica that is behind is asked again at once for so many times, and then after pauses that grow up to [`PAUSE_MAX`].
const EAGER_QUESTIONS: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The server that has executed writes, with the run id that it had in the set when their replies arrived.
type Origin = (BackendAddr, Option<Arc<str>>);

/// The gates of a worker.
#[derive(Default)]
pub(crate) struct Gates {
    by_origin: RefCell<BTreeMap<Origin, Rc<Gate>>>,
    /// The number of full gates.
    full: Cell<usize>,
    /// Notified when a gate is no longer full.
    pub(crate) relieved: Notify,
}

impl Gates {
    #[inline]
    pub(crate) fn is_any_full(&self) -> bool {
        self.full.get() > 0
    }

    /// The servers that must get no new writes.
    pub(crate) fn full_servers(&self) -> Vec<BackendAddr> {
        let gates = self.by_origin.borrow();
        gates
            .iter()
            .filter(|(_, gate)| gate.is_full())
            .map(|((server, _), _)| server.clone())
            .collect()
    }

    fn set_bytes(&self, gate: &Gate, bytes: usize) {
        let was_full = gate.is_full();
        gate.bytes.set(bytes);
        self.full.update(|full| full + usize::from(gate.is_full()) - usize::from(was_full));
        if was_full && !gate.is_full() {
            self.relieved.notify_waiters();
        }
    }
}

#[derive(Default)]
struct Gate {
    waiters: RefCell<Vec<Waiter>>,
    bytes: Cell<usize>,
    woken: Notify,
}

impl Gate {
    fn is_full(&self) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::SMALL_GATES.get().is_some() {
            return self.bytes.get() > 0;
        }
        self.bytes.get() >= HELD_BYTES_MAX
    }
}

struct Waiter {
    since: Instant,
    bytes: usize,
    finish: Box<dyn FnOnce(bool)>,
}

impl Waiter {
    /// What it counts against the limit of its gate.
    fn counted_bytes(&self) -> usize {
        self.bytes.min(COUNTED_BYTES_MAX) + WAITER_BYTES
    }
}

/// Logs that the reply to an executed write exceeds a limit of memory.
#[cold]
pub(crate) fn report_discarded(worker: &Worker, server: &BackendAddr, bytes: usize, setting: &str) {
    slog::warn!(worker.log, "the reply to an executed write was discarded: it exceeds a limit";
        "backend" => %server, "bytes" => bytes, "setting" => setting);
}

/// Calls `finish` with whether the writes that a server has answered until now are confirmed. `bytes` is the size of their replies.
pub(crate) fn hold(
    worker: &Rc<Worker>,
    server: &BackendAddr,
    bytes: usize,
    finish: Box<dyn FnOnce(bool)>,
) {
    if bytes >= BufferGauge::STEP_BYTES {
        let buffered = &worker.shared.buffered;
        if buffered.is_over_because_of(bytes, worker.shared.clients()) {
            report_discarded(worker, server, bytes, "proxy_max_offheap_size");
            return finish(false);
        }
        buffered.change(0, bytes);
    }
    let run_id =
        worker.shared.in_sync.group_of(server).and_then(|it| it.run_ids.get(server).cloned());
    let mut gates = worker.servers.gates.by_origin.borrow_mut();
    let gate = gates.entry((server.clone(), run_id)).or_insert_with_key(|origin| {
        let gate = Rc::<Gate>::default();
        let keeper = Keeper {
            worker: Rc::clone(worker),
            origin: origin.clone(),
            conns: BTreeMap::new(),
            goal: None,
            awaited: Rc::default(),
        };
        actix_rt::spawn(keeper.run(Rc::clone(&gate)));
        gate
    });
    #[cfg(feature = "sim")]
    if gate.is_full() && crate::sim::SMALL_GATES.get() == Some(crate::sim::SmallGates::Discarding) {
        return finish(false);
    }
    let waiter = Waiter { since: Instant::now(), bytes, finish };
    worker.servers.gates.set_bytes(gate, gate.bytes.get() + waiter.counted_bytes());
    gate.waiters.borrow_mut().push(waiter);
    gate.woken.notify_one();
}

/// A place in a replication stream.
#[derive(Clone, Debug)]
struct Position {
    id: String,
    offset: u64,
}

impl Position {
    /// From the INFO of a primary. One that was just made a replica keeps its position until it has reached its new primary,
    /// unless it accepts writes, which its offset would not count.
    fn of_primary(info: &str) -> Option<Self> {
        let has = |name, value| info_field(info, name) == Some(value);
        let is_unchanged =
            has("master_link_down_since_seconds", "-1") && has("slave_read_only", "1");
        (has("role", "master") || is_unchanged).then_some(())?;
        let offset = info_field(info, "master_repl_offset")?.parse().ok()?;
        Some(Self { id: info_field(info, "master_replid")?.to_owned(), offset })
    }

    /// Whether the server with this INFO has it. After a promotion, the id is its second one.
    fn is_in(&self, info: &str) -> bool {
        let end = |id, offset| {
            info_field(info, id).filter(|id| *id == self.id)?;
            info_field(info, offset)?.parse::<u64>().ok()
        };
        end("master_replid", "master_repl_offset") >= Some(self.offset)
            || end("master_replid2", "second_repl_offset") > Some(self.offset)
    }
}

fn is_linked(info: &str) -> bool {
    info_field(info, "master_link_status") == Some("up")
}

/// Whether the statistics of a server have this count of refused commands.
fn has_refusals(stats: &str, count: u64) -> bool {
    info_field(stats, REFUSALS_FIELD).and_then(|text| text.parse().ok()) == Some(count)
}

/// Opens a connection, and returns it with the run id of its server. The caller sets the time limit.
async fn identify(
    addr: &BackendAddr,
    shared: &Shared,
) -> Result<(RedisClient, String), ClientError> {
    let target = Target { addr: addr.clone(), role: BackendRole::Primary, mode: ConnMode::own(0) };
    let (mut client, _) = connect::open(&target, shared).await?;
    let info = client.info("server").await?;
    Ok((client, info_field(&info, "run_id").unwrap_or_default().to_owned()))
}

/// The task of a gate.
struct Keeper {
    worker: Rc<Worker>,
    origin: Origin,
    /// Each with the run id of its server. One with an open question is not in here, so a confirmation can be dropped.
    conns: BTreeMap<BackendAddr, (RedisClient, String)>,
    /// What the current confirmation needs.
    goal: Option<Position>,
    /// The replica for which it waits.
    awaited: Rc<RefCell<Option<BackendAddr>>>,
}

impl Keeper {
    async fn run(mut self, gate: Rc<Gate>) {
        let worker = Rc::clone(&self.worker);
        let limit = Some(worker.settings.config.backend_recv_timeout)
            .filter(|it| !it.is_zero())
            .unwrap_or(LONG_TIME);
        let (server, awaited) = (self.origin.0.clone(), Rc::clone(&self.awaited));
        while timeout(LONG_TIME, gate.woken.notified()).await.is_ok() || gate.bytes.get() > 0 {
            self.goal = None;
            awaited.take();
            let finish = |waiter: Waiter, result: Option<bool>| {
                if result.is_none()
                    && let Some(replica) = &*awaited.borrow()
                {
                    report_timeout(&worker, &server, replica);
                }
                worker.servers.gates.set_bytes(&gate, gate.bytes.get() - waiter.counted_bytes());
                let Waiter { since, bytes, finish } = waiter;
                if bytes >= BufferGauge::STEP_BYTES {
                    worker.shared.buffered.change(bytes, 0);
                }
                let waited_us = since.elapsed().as_micros().try_into().unwrap_or(u64::MAX);
                worker.counters.confirmations.record(waited_us, 1);
                finish(result == Some(true));
            };
            let busy_gates = &worker.shared.in_sync.busy_gates;
            busy_gates.fetch_add(1, Ordering::Relaxed);
            settle(gate.waiters.take(), limit, self.confirm_with_lease(), finish).await;
            busy_gates.fetch_sub(1, Ordering::Relaxed);
        }
        worker.servers.gates.by_origin.borrow_mut().remove(&self.origin);
    }

    /// Without a lease, the dashboard changes the sets without this proxy. It sends the current ones before the next lease.
    async fn confirm_with_lease(&mut self) -> bool {
        while self.confirm().await {
            self.worker.clock.refresh();
            if !self.worker.shared.lease.is_over(self.worker.clock.now_us()) {
                return true;
            }
            self.awaited.take();
            sleep(PAUSE_MAX).await;
        }
        false
    }

    /// Begins again whenever the sets change.
    async fn confirm(&mut self) -> bool {
        let shared = Arc::clone(&self.worker.shared);
        let mut is_forming = false;
        loop {
            // ORDER: it gets every notification from now on, so no change after the next line is missed.
            let changed = shared.in_sync.changed.notified();
            let Some(group) = shared.in_sync.group_of(&self.origin.0) else {
                return !shared.in_sync.is_on();
            };
            // A recovered product begins without sets. That says nothing about the process which has executed the writes.
            is_forming = (self.origin.1.is_some() && group.run_ids.is_empty())
                || (is_forming && group.refuses_writes);
            tokio::select! {
                biased;
                () = changed => {}
                result = self.confirm_in(&group), if !is_forming => return result.is_some(),
            }
        }
    }

    async fn confirm_in(&mut self, group: &Confirmers) -> Option<()> {
        let (server, run_id) = self.origin.clone();
        let has_successor = self.goal.is_some() && group.run_ids.contains_key(&group.primary);
        let has_restarted = run_id.is_some() && group.run_ids.get(&server) != run_id.as_ref();
        if has_restarted || group.refuses_writes || !(group.primary == server || has_successor) {
            return None;
        }
        // INVARIANT I-1.
        for (replica, id) in group.run_ids.iter().filter(|(addr, _)| **addr != server) {
            let mut goal = self.goal().await?;
            let begun = Instant::now();
            self.awaited.replace(Some(replica.clone()));
            for count in 0.. {
                match self.info(replica, Some(id), "replication").await {
                    Ok(info) if goal.is_in(&info) => break,
                    Ok(_) if count < EAGER_QUESTIONS => {}
                    Ok(info) if !is_linked(&info) && self.is_lost(group, &goal).await => {
                        return None;
                    }
                    Ok(info) if info_field(&info, "master_replid") != Some(&goal.id) => {
                        goal = self.renewed(&goal).await.unwrap_or(goal);
                        sleep(PAUSE_MAX).await;
                    }
                    Ok(_) => {
                        sleep((begun.elapsed() / 4).clamp(Duration::from_millis(1), PAUSE_MAX))
                            .await;
                    }
                    Err(_) => sleep(PAUSE_MAX).await,
                }
            }
            // INVARIANT I-5: after the offset. If the count has grown, the replica leaves the set.
            while let Some(expected) = group.refusals.get(replica)
                && !self
                    .info(replica, Some(id), "stats")
                    .await
                    .is_ok_and(|stats| has_refusals(&stats, *expected))
            {
                sleep(PAUSE_MAX).await;
            }
        }
        Some(())
    }

    async fn goal(&mut self) -> Option<Position> {
        let (server, run_id) = self.origin.clone();
        while self.goal.is_none() {
            let was_open = self.conns.contains_key(&server);
            match self.info(&server, run_id.as_ref(), "replication").await {
                Ok(info) => self.goal = Some(Position::of_primary(&info)?),
                Err(error) if connect::is_script_running(&error) => sleep(PAUSE_MAX).await,
                // A server may be slow, or close idle connections.
                Err(error) if was_open || matches!(error, ClientError::Timeout(_)) => {}
                Err(_) => break,
            }
        }
        self.goal.clone()
    }

    /// Whether the server has ended, and no replica has a goal or can still receive it.
    async fn is_lost(&mut self, group: &Confirmers, goal: &Position) -> bool {
        let (server, run_id) = self.origin.clone();
        match self.info(&server, run_id.as_ref(), "replication").await {
            Err(error) if error.is_connection_refused() => {}
            _ => return false,
        }
        for (replica, id) in group.run_ids.iter().filter(|(addr, _)| **addr != server) {
            let info = self.info(replica, Some(id), "replication").await;
            if !info.is_ok_and(|info| !is_linked(&info) && !goal.is_in(&info)) {
                return false;
            }
        }
        true
    }

    /// The position of the server, if it has continued after a goal with a new id. A replica that has loaded a snapshot since
    /// does not report the old id.
    async fn renewed(&mut self, goal: &Position) -> Option<Position> {
        let (server, run_id) = self.origin.clone();
        let info = self.info(&server, run_id.as_ref(), "replication").await.ok()?;
        Position::of_primary(&info).filter(|current| current.id != goal.id && goal.is_in(&info))
    }

    /// A section of INFO, from a server that must have this run id.
    async fn info(
        &mut self,
        addr: &BackendAddr,
        expected: Option<&Arc<str>>,
        section: &str,
    ) -> Result<String, ClientError> {
        within(self.worker.settings.config.backend_connect_timeout, async {
            let (mut client, run_id) = match self.conns.remove(addr) {
                Some(conn) => conn,
                None => identify(addr, &self.worker.shared).await?,
            };
            if expected.is_some_and(|id| **id != run_id) {
                return Err(ClientError::Restarted);
            }
            let info = client.info(section).await?;
            self.conns.insert(addr.clone(), (client, run_id));
            Ok(info)
        })
        .await
    }
}

/// Finishes each waiter with the result of a confirmation, or with `None` at its own deadline.
///
/// The confirmation continues when a waiter expires. A new one would only have the time until the next deadline, which under
/// load is too short for a healthy replica.
async fn settle(
    waiters: Vec<Waiter>,
    limit: Duration,
    confirmation: impl Future<Output = bool>,
    mut finish: impl FnMut(Waiter, Option<bool>),
) {
    let (mut confirmation, mut result) = (pin!(confirmation), None);
    for waiter in waiters {
        if result.is_none() {
            result = timeout_at(waiter.since + limit, &mut confirmation).await.ok();
        }
        finish(waiter, result);
    }
}

/// The dashboard may reach a replica that this proxy does not reach.
fn report_timeout(worker: &Worker, server: &BackendAddr, replica: &BackendAddr) {
    worker.shared.refusals.note(
        server.to_string(),
        format!("the replica {replica} does not confirm writes to this proxy"),
        worker.clock.now_ms(),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_confirmation_continues_when_its_oldest_waiters_expire() {
        let ms = Duration::from_millis;
        let waiters = [0, 10, 20, 30].map(|it| Waiter {
            since: Instant::now() + ms(it),
            bytes: 0,
            finish: Box::new(drop),
        });
        let recovered = Notify::new();
        let confirmation = async {
            recovered.notified().await;
            true
        };
        let mut results = Vec::new();
        settle(waiters.into(), ms(100), confirmation, |_, result| {
            results.push(result);
            if results.len() == 2 {
                recovered.notify_one();
            }
        })
        .await;
        assert_eq!(results, [None, None, Some(true), Some(true)]);
    }

    #[test]
    fn offsets_only_count_within_one_history() {
        let info = "role:slave\r\nmaster_replid:b\r\nmaster_replid2:a\r\nmaster_repl_offset:90\r\nsecond_repl_offset:51\r\n";
        for (id, offset, is_in) in
            [("b", 90, true), ("b", 91, false), ("a", 50, true), ("a", 51, false), ("c", 0, false)]
        {
            assert_eq!(Position { id: id.into(), offset }.is_in(info), is_in, "{id} {offset}");
        }
        assert!(Position::of_primary(info).is_none());
    }

    #[test]
    fn a_demoted_primary_has_its_position_until_it_follows_or_accepts_writes() {
        for (down_since, is_read_only, has_position) in
            [(-1, 1, true), (0, 1, false), (-1, 0, false)]
        {
            let info = format!(
                "role:slave\r\nmaster_link_down_since_seconds:{down_since}\r\nslave_read_only:{is_read_only}\r\nmaster_replid:a\r\nmaster_repl_offset:90\r\n"
            );
            assert_eq!(Position::of_primary(&info).is_some(), has_position, "{info}");
        }
    }
}
