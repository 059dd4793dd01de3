//! Runs the confirmations of a gate, one after the other. A gate can have several confirmers.
//!
//! The *goal* of a confirmation is the replication position of the server that has executed the
//! writes, read after their replies have arrived. A replica at this position has all these writes.
//!
//! Bounds: one question to each server of the group at a time. A confirmer ends when it has had no work for [`LONG_TIME`].

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{join_all, try_join};
use net::ClientError;
use net::client::{info_field, within};
use routing::BackendAddr;
use routing::durability::REFUSALS_FIELD;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::backend_conn::{BackendRole, ConnMode, Target, connect};
use crate::server_state::gates::position::Position;
use crate::server_state::gates::{Conn, Gate, Origin, Unconfirmed, Waiter};
use crate::server_state::in_sync::Confirmers;
use crate::worker::{BufferGauge, Shared, Worker};

/// The time limit if `backend_recv_timeout` is off, and the time after which an unused gate closes its connections.
const LONG_TIME: Duration = Duration::from_secs(30);

/// A replica that is behind is asked this many times without a pause, and then after pauses that grow up to
/// [`PAUSE_MAX`].
const EAGER_QUESTIONS: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// A server that closes so many new connections in a row before their TLS handshake is full. One
/// that has crashed would refuse the next connection instead.
const EARLY_CLOSES_MAX: u32 = 5;

/// How long a replaced primary may take to tell its position. After a failover, it does not answer.
const OLD_PRIMARY_TIME: Duration = Duration::from_millis(500);

fn is_linked(info: &str) -> bool {
    info_field(info, "master_link_status") == Some("up")
}

/// Whether the statistics of a server have this count of refused commands.
pub(super) fn has_refusals(stats: &str, count: u64) -> bool {
    info_field(stats, REFUSALS_FIELD).and_then(|text| text.parse().ok()) == Some(count)
}

/// Opens a connection, and returns it with the run id of its server. The caller sets the time limit.
pub(super) async fn identify(addr: &BackendAddr, shared: &Shared) -> Result<Conn, ClientError> {
    let target = Target { addr: addr.clone(), role: BackendRole::Primary, mode: ConnMode::own(0) };
    let (mut client, _) = connect::open(&target, shared).await?;
    let info = client.info("server").await?;
    Ok((client, info_field(&info, "run_id").unwrap_or_default().to_owned()))
}

/// A task of a gate.
pub(super) struct Confirmer {
    worker: Rc<Worker>,
    origin: Origin,
    gate: Rc<Gate>,
    /// The position that the replicas must reach for the current confirmation.
    goal: RefCell<Option<Position>>,
    /// The replicas for which the current confirmation waits.
    awaited: RefCell<Vec<BackendAddr>>,
    /// The current confirmation has found that the server has ended, or has been replaced.
    is_primary_lost: Cell<bool>,
}

impl Confirmer {
    pub(super) fn new(worker: Rc<Worker>, origin: Origin, gate: Rc<Gate>) -> Self {
        Self {
            worker,
            origin,
            gate,
            goal: RefCell::default(),
            awaited: RefCell::default(),
            is_primary_lost: Cell::default(),
        }
    }

    pub(super) async fn run(self) {
        let Self { worker, gate, .. } = &self;
        let limit = Some(worker.settings.config.backend_recv_timeout)
            .filter(|limit| !limit.is_zero())
            .unwrap_or(LONG_TIME);
        let has_waiters = || !gate.waiters.borrow().is_empty();
        while timeout(LONG_TIME, gate.woken.notified()).await.is_ok() || has_waiters() {
            // If as many confirmations run as the gate allows, this confirmer leaves the waiters. A
            // running one finds them in this loop when it ends.
            while has_waiters() && gate.has_turn() {
                // INVARIANT I-1: the goal is read after the replies have arrived.
                self.goal.take();
                self.is_primary_lost.set(false);
                self.awaited.borrow_mut().clear();
                let busy_gates = &worker.shared.in_sync.busy_gates;
                busy_gates.fetch_add(1, Ordering::Relaxed);
                gate.busy.update(|count| count + 1);
                settle(gate.waiters.take(), limit, self.confirm_with_lease(), |waiter, result| {
                    self.finish(waiter, result);
                })
                .await;
                gate.busy.update(|count| count - 1);
                busy_gates.fetch_sub(1, Ordering::Relaxed);
            }
        }
        gate.confirmers.update(|count| count - 1);
        if gate.confirmers.get() == 0 {
            worker.servers.gates.by_origin.borrow_mut().remove(&self.origin);
        }
    }

    /// Passes the result of a confirmation to a waiter. The result is `None` if the waiter's time limit has
    /// passed.
    fn finish(&self, waiter: Waiter, result: Option<bool>) {
        let Self { worker, gate, .. } = self;
        if result.is_none()
            && self.goal.borrow().is_some()
            && let Some(replica) = self.awaited.borrow().first()
        {
            let cause = format!("the replica {replica} does not confirm writes to this proxy");
            report(worker, &self.origin.0, cause);
        }
        worker.servers.gates.set_bytes(gate, gate.bytes.get() - waiter.counted_bytes());
        let Waiter { since, bytes, finish } = waiter;
        if bytes >= BufferGauge::STEP_BYTES {
            worker.shared.buffered.change(bytes, 0);
        }
        let waited_us = since.elapsed().as_micros().try_into().unwrap_or(u64::MAX);
        worker.counters.confirmations.record(waited_us, 1);
        finish(match result {
            Some(true) => Ok(()),
            _ if self.is_primary_lost.get() => Err(Unconfirmed::PrimaryLost),
            _ => Err(Unconfirmed::Other),
        });
    }

    /// Repeats the confirmation until one ends while the proxy has its lease. Without a lease, the
    /// dashboard changes the in-sync sets without this proxy. It sends the current sets before the
    /// next lease.
    async fn confirm_with_lease(&self) -> bool {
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

    /// Waits until the awaited replicas have the writes, and returns whether they do. Begins again whenever
    /// the in-sync sets change.
    async fn confirm(&self) -> bool {
        let shared = Arc::clone(&self.worker.shared);
        let mut is_forming = false;
        loop {
            // ORDER: `changed` gets every notification from now on, so no change after the next line is
            // missed.
            let changed = shared.in_sync.changed.notified();
            let Some(group) = shared.in_sync.group_of(&self.origin.0) else {
                return !shared.in_sync.is_on();
            };
            // A recovered product begins without in-sync sets. An empty set must not confirm writes
            // that were executed under an earlier one, so the loop waits until the group has a set
            // and accepts writes.
            is_forming = (self.origin.1.is_some() && group.run_ids.is_empty())
                || (is_forming && group.refuses_writes);
            tokio::select! {
                biased;
                () = changed => {}
                result = self.confirm_in(&group), if !is_forming => return result.is_some(),
            }
        }
    }

    /// Waits until the awaited servers of `group` have the writes. `None` if they cannot be
    /// confirmed.
    async fn confirm_in(&self, group: &Confirmers) -> Option<()> {
        let (server, run_id) = self.origin.clone();
        let has_successor = group.run_ids.contains_key(&group.primary);
        let has_restarted = run_id.is_some() && group.run_ids.get(&server) != run_id.as_ref();
        self.is_primary_lost.set(has_restarted || group.primary != server);
        if has_restarted || group.refuses_writes || !(group.primary == server || has_successor) {
            return None;
        }
        if group.primary != server {
            timeout(OLD_PRIMARY_TIME, self.goal()).await.ok()??;
        }
        let replicas = Vec::from_iter(group.run_ids.iter().filter(|(addr, _)| **addr != server));
        if replicas.is_empty() {
            return Some(());
        }
        let have_goal = self.ask_all(&replicas).await?;
        debug_assert_eq!(have_goal.len(), replicas.len(), "no awaited replica is skipped");
        // INVARIANT I-1: the writes are confirmed only when every awaited replica has reached the goal.
        for ((replica, id), has_goal) in replicas.into_iter().zip(have_goal) {
            self.awaited.replace(vec![replica.clone()]);
            if !has_goal {
                self.wait_for(group, replica, id).await?;
            }
            // INVARIANT I-5: a replica's count of refused commands is checked after its offset. If the count
            // has grown, the replica leaves the in-sync set.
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

    /// Asks all replicas at the same time whether they have the goal. Returns `None` if there is no goal.
    async fn ask_all(&self, replicas: &[(&BackendAddr, &Arc<str>)]) -> Option<Vec<bool>> {
        let pace = &self.gate.pace;
        let is_early = pace.asks_early();
        if !is_early {
            self.goal().await?;
        }
        self.awaited.replace(replicas.iter().map(|(addr, _)| (*addr).clone()).collect());
        let ask = async |(replica, id): &(&BackendAddr, &Arc<str>)| {
            let begun = Instant::now();
            let info = self.info(replica, Some(id), "replication").await.ok()?;
            self.awaited.borrow_mut().retain(|other| other != *replica);
            Some((info, begun.elapsed()))
        };
        let goal = async { self.goal().await.ok_or(()) };
        let (goal, answers) =
            try_join(goal, join_all(replicas.iter().map(ask)).map(Ok)).await.ok()?;
        let have_goal = Vec::from_iter(
            answers.iter().map(|answer| answer.as_ref().is_some_and(|(info, _)| goal.is_in(info))),
        );
        pace.note(
            answers.iter().flatten().map(|(_, time)| *time).max(),
            is_early && have_goal.contains(&false),
        );
        Some(have_goal)
    }

    /// Asks a replica until it has the goal. Returns `None` if the replica will never reach the goal.
    async fn wait_for(
        &self,
        group: &Confirmers,
        replica: &BackendAddr,
        id: &Arc<str>,
    ) -> Option<()> {
        let mut goal = self.goal().await?;
        let begun = Instant::now();
        for count in 1.. {
            match self.info(replica, Some(id), "replication").await {
                Ok(info) if goal.is_in(&info) => break,
                Ok(_) if count < EAGER_QUESTIONS => {}
                Ok(info) if !is_linked(&info) && self.is_lost(group, &goal).await => {
                    self.is_primary_lost.set(true);
                    return None;
                }
                Ok(info) if info_field(&info, "master_replid") != Some(&goal.id) => {
                    goal = self.renewed(group, &goal).await.unwrap_or(goal);
                    sleep(PAUSE_MAX).await;
                }
                Ok(_) => {
                    sleep((begun.elapsed() / 4).clamp(Duration::from_millis(1), PAUSE_MAX)).await;
                }
                Err(_) => sleep(PAUSE_MAX).await,
            }
        }
        Some(())
    }

    /// The goal of the current confirmation. The first call asks the server that has executed the writes.
    async fn goal(&self) -> Option<Position> {
        let (server, run_id) = self.origin.clone();
        let mut early_closes = 0;
        while self.goal.borrow().is_none() {
            let was_open = self.gate.pool(&server).is_open();
            match self.info(&server, run_id.as_ref(), "replication").await {
                Ok(info) => {
                    let mut last = self.gate.last_goal.borrow_mut();
                    let goal =
                        Position::of_primary(&info).or_else(|| last.as_ref()?.continued(&info))?;
                    self.goal.replace(Some(last.insert(goal).clone()));
                }
                Err(error) if connect::is_script_running(&error) => sleep(PAUSE_MAX).await,
                // A timeout, or the failure of an old connection, does not prove that the server
                // has ended: it may be slow, or close idle connections. So it is asked again.
                Err(error) if was_open || matches!(error, ClientError::Timeout(_)) => {}
                Err(ClientError::Refused { reply, .. }) => {
                    report(&self.worker, &server, format!("it does not confirm writes: {reply}"));
                    break;
                }
                // A full server has not ended, and must not count as lost: its clients would be
                // disconnected, and each request that they send again would be executed again.
                Err(error) if error.may_be_server_full() => {
                    early_closes += 1;
                    if early_closes == EARLY_CLOSES_MAX {
                        let cause = format!("it does not confirm writes: {error}");
                        report(&self.worker, &server, cause);
                        break;
                    }
                    sleep(PAUSE_MAX).await;
                }
                Err(_) => {
                    self.is_primary_lost.set(true);
                    break;
                }
            }
        }
        self.goal.borrow().clone()
    }

    /// Whether the server has ended, and no replica has a goal or can still receive it.
    async fn is_lost(&self, group: &Confirmers, goal: &Position) -> bool {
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

    /// The position of the current primary, if it has continued after a goal with a new id. A replica that has got the goal from it,
    /// by a snapshot or under that id, does not report it under the old id.
    async fn renewed(&self, group: &Confirmers, goal: &Position) -> Option<Position> {
        let run_id = group.run_ids.get(&group.primary);
        let info = self.info(&group.primary, run_id, "replication").await.ok()?;
        Position::of_primary(&info).filter(|current| current.id != goal.id && goal.is_in(&info))
    }

    /// A section of INFO, from a server that must have this run id.
    async fn info(
        &self,
        addr: &BackendAddr,
        expected: Option<&Arc<str>>,
        section: &str,
    ) -> Result<String, ClientError> {
        let limit = self.worker.settings.config.backend_connect_timeout;
        let open = || {
            let addr = addr.clone();
            let shared = Arc::clone(&self.worker.shared);
            within(limit, async move { identify(&addr, &shared).await })
        };
        let question = async |(client, run_id): &mut Conn| {
            if expected.is_some_and(|id| **id != **run_id) {
                return Err(ClientError::Restarted);
            }
            client.info(section).await
        };
        within(limit, self.gate.pool(addr).ask(open, question)).await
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
    // The waiters are in the order of their arrival, so their deadlines come in this order, too.
    let mut confirmation = pin!(confirmation);
    let mut result = None;
    for waiter in waiters {
        if result.is_none() {
            result = timeout_at(waiter.since + limit, &mut confirmation).await.ok();
        }
        finish(waiter, result);
    }
}

/// Reports the cause of failed writes as a problem. The dashboard may reach a server that this proxy does not
/// reach.
fn report(worker: &Worker, server: &BackendAddr, cause: String) {
    worker.shared.refusals.note(server.to_string(), cause, worker.clock.now_ms());
}

#[cfg(test)]
mod tests {
    use tokio::sync::Notify;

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
}
