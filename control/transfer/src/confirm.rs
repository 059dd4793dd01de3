//! Whether the replicas of a primary have its changes: the keys that a target has received, or a source has deleted.
//!
//! Without this confirmation, a failover of the target would lose the keys that it has received last, however
//! old they are: the source has deleted them already. And the replica of a source would take over with keys
//! of slots that have left.
//!
//! WAIT is not sufficient, because it also counts replicas that cannot take over, such as one for backups. So the offset of a
//! candidate is compared, too.
//!
//! A transfer does not continue without a candidate that is missing, because that candidate may return and
//! take over at any time. The transfer waits, without a lock, until the driver stops it or removes the
//! candidate, and reports why it waits.
//!
//! Invariants: O-3 keys that have moved are only deleted with a [`Replicated`], which only [`AwaitedReplicas::confirm`] creates.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use net::client::{check_replica, info_field};
use net::probe::listed_replicas;
use routing::BackendAddr;
use slog::warn;
use tokio::time::{Instant, sleep, timeout};

use crate::checks::prepare::Method;
use crate::error::TransferError;
use crate::key_transfer::KeyTransfer;
use crate::request::TransferContext;
use crate::server::{ServerConn, ServerError};

/// How long one `WAIT` may last, in milliseconds. Then the transfer checks whether it must stop.
const WAIT_MS: &[u8] = b"200";

/// The time limit for the answer of a replica.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(1);

/// A wait for replicas is reported after this time.
const REPORTED_AFTER: Duration = Duration::from_secs(1);

/// The longest pause between two comparisons.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Ends when all in-sync replicas of a primary have what it has now, or with the reason why they do not.
pub type Confirmation<'d> = Pin<Box<dyn Future<Output = Result<(), String>> + 'd>>;

/// The proof that a failover keeps the changes of a primary so far.
pub struct Replicated(());

/// Why there is no [`Replicated`] proof yet.
pub(crate) struct Unconfirmed {
    pub(crate) reason: String,
    state: State,
}

/// The replicas of a primary that the driver knows. If the driver names none, one connected replica has to
/// confirm, if there is any.
#[derive(Default)]
pub struct AwaitedReplicas<'d> {
    /// The replicas that may take over. One of them needs the changes.
    pub candidates: Option<Rc<Replicas>>,
    /// With durable writes, the whole in-sync set needs the changes. This future does nothing until it is
    /// awaited.
    pub in_sync: Option<Confirmation<'d>>,
    /// The replicas from which proxies read. `None` if they may read from all.
    pub readers: Option<Vec<BackendAddr>>,
}

/// One of the two servers of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The server that deletes the keys.
    Source,
    /// The server that receives the keys.
    Target,
}

/// The replicas of a group. The driver keeps this for all transfers from and to the group.
#[derive(Default)]
pub struct Replicas {
    /// The replicas that the driver may promote.
    candidates: RefCell<Vec<BackendAddr>>,
    /// The connection to the replica that has confirmed the last changes.
    last: Cell<Option<ServerConn>>,
}

/// The state of a candidate. The best one of a group counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    /// The candidate has the priority 0, or is not a replica.
    Excluded,
    /// The candidate does not answer, or is not connected to the primary.
    Missing,
    Behind,
    Complete,
}

impl AwaitedReplicas<'_> {
    pub(crate) fn are_named(&self) -> bool {
        self.candidates.is_some() || self.in_sync.is_some()
    }

    /// Asks once whether the replicas have everything that the primary had when it returned the
    /// INFO `goal`. A primary without a replica that could take over is confirmed at once, unless
    /// an in-sync set has to confirm.
    pub(crate) async fn confirm(
        self,
        primary: &mut ServerConn,
        goal: &str,
        context: &TransferContext,
    ) -> Result<Result<Replicated, Unconfirmed>, ServerError> {
        let state = match &self.candidates {
            Some(candidates) => candidates.best_state(context, goal).await,
            None if self.in_sync.is_none()
                && listed_replicas(goal).any(|replica| replica.is_online) =>
            {
                let count = primary.expect(&[b"WAIT", b"1", WAIT_MS]).await?.as_integer();
                if count == Some(0) { State::Behind } else { State::Complete }
            }
            None => State::Excluded,
        };
        if matches!(state, State::Missing | State::Behind) {
            return Ok(Err(Unconfirmed { reason: reason(primary.addr(), state), state }));
        }
        let Some(in_sync) = self.in_sync else { return Ok(Ok(Replicated(()))) };
        Ok(in_sync.await.map(|()| Replicated(())).map_err(|reason| Unconfirmed { reason, state }))
    }
}

/// Asks repeatedly until the replicas have everything that a primary has now, or until `keeps_waiting`
/// returns false. That function receives the time so far and the reason for the wait.
pub(crate) async fn await_replicas<'d>(
    primary: &mut ServerConn,
    context: &TransferContext,
    awaited: impl Fn() -> AwaitedReplicas<'d>,
    mut keeps_waiting: impl FnMut(Duration, &str) -> bool,
) -> Result<Result<Replicated, Unconfirmed>, ServerError> {
    let begun = Instant::now();
    let mut goal = primary.info("replication").await?;
    let were_named = awaited().are_named();
    if info_field(&goal, "connected_slaves") != Some("0") {
        // WAIT refers to the last replicated command of its connection. PUBLISH is replicated, and changes
        // nothing.
        primary.expect(&[b"PUBLISH", b"keyway:moved", b""]).await?;
        primary.expect(&[b"WAIT", b"1", WAIT_MS]).await?;
    }
    loop {
        let mut now = awaited();
        // An operator may have removed the last candidate, which stays connected. Without a list,
        // `confirm` would fall back to WAIT and still wait for it. So it gets an empty list.
        now.candidates = now.candidates.or_else(|| were_named.then(Rc::default));
        let unconfirmed = match now.confirm(primary, &goal, context).await? {
            Err(unconfirmed) if keeps_waiting(begun.elapsed(), &unconfirmed.reason) => unconfirmed,
            result => return Ok(result),
        };
        sleep(begun.elapsed().min(PAUSE_MAX)).await;
        if unconfirmed.state == State::Missing {
            // A primary begins a new history for its first replica, which then never matches the
            // old goal. So the goal is read again.
            goal = primary.info("replication").await?;
        }
    }
}

impl Replicated {
    /// A proof without a confirmation, for a defect that the simulation must find.
    #[cfg(feature = "sim")]
    pub(crate) fn forged() -> Self {
        Self(())
    }

    /// Deletes keys that the confirmed primary has, on their old server.
    pub(crate) async fn delete(
        self,
        source: &mut ServerConn,
        keys: &[Vec<u8>],
    ) -> Result<(), ServerError> {
        source.delete(keys).await
    }
}

impl Replicas {
    /// Sets the replicas that may take over.
    pub fn set_candidates(&self, candidates: Vec<BackendAddr>) {
        self.candidates.replace(candidates);
    }

    /// Compares the candidates with the INFO of their primary.
    async fn best_state(&self, context: &TransferContext, primary: &str) -> State {
        let mut last = self.last.take();
        let mut candidates = self.candidates.borrow().clone();
        // The replica that has confirmed last is asked first, because its connection is still open.
        candidates.sort_by_key(|addr| last.as_ref().is_none_or(|last| last.addr() != addr));
        let mut best = State::Excluded;
        for addr in candidates {
            let asked = timeout(REPLICA_TIMEOUT, async {
                let mut conn = match last.take().filter(|last| *last.addr() == addr) {
                    Some(conn) => conn,
                    None => context.connect_unfenced(&addr).await.ok()?,
                };
                Some((state_of(&conn.info("replication").await.ok()?, primary), conn))
            });
            match asked.await.ok().flatten() {
                Some((State::Complete, conn)) => {
                    self.last.set(Some(conn));
                    return State::Complete;
                }
                answer => best = best.max(answer.map_or(State::Missing, |(state, _)| state)),
            }
        }
        best
    }
}

/// The replicas of a target that serve reads. Each needs the copy before the switch, or it would tell clients
/// that existing keys are missing.
#[derive(Default)]
pub(crate) struct ReadReplicas {
    /// The INFO of the target when it had caught up.
    goal: String,
}

impl ReadReplicas {
    /// Why the switch has to wait for a replica that serves reads, if it has to.
    pub(crate) async fn awaited(
        &mut self,
        primary: &mut ServerConn,
        named: Option<Vec<BackendAddr>>,
        context: &TransferContext,
    ) -> Result<Option<String>, ServerError> {
        let info = primary.info("replication").await?;
        if self.goal.is_empty()
            || info_field(&self.goal, "master_replid") != info_field(&info, "master_replid")
        {
            self.goal.clone_from(&info);
        }

        let listed =
            listed_replicas(&info).filter_map(|replica| replica.addr.parse::<BackendAddr>().ok());
        let listed = listed.map(|addr| addr.with_tls(primary.addr().is_tls()));
        for addr in named.clone().unwrap_or_else(|| listed.collect()) {
            let asked = async { context.connect_unfenced(&addr).await?.info("replication").await };
            let state = match timeout(REPLICA_TIMEOUT, asked).await {
                Ok(Ok(own)) if check_replica(&own).is_ok() => progress_of(&own, &self.goal),
                // Proxies do not read from this replica before its next synchronization.
                Ok(_) => State::Excluded,
                Err(_) => State::Missing,
            };
            // A replica that does not answer only delays the switch if the driver has named it. An
            // address from INFO need not be reachable from here.
            if state == State::Behind || (state == State::Missing && named.is_some()) {
                return Ok(Some(format!(
                    "it waits until the replica {addr} has the copy, because clients may read \
                     from it: repair or remove it"
                )));
            }
        }
        Ok(None)
    }
}

impl KeyTransfer {
    pub(crate) fn is_durable(&self) -> bool {
        self.observer.replicas(Side::Target).in_sync.is_some()
    }

    /// Refuses a method that deletes keys before the in-sync replicas of the target have them.
    pub(crate) fn check_durable(&self, method: Method) -> Result<(), ServerError> {
        if method != Method::Migrate && self.is_durable() {
            return Err(ServerError::Unfit(
                "the methods of Codis servers do not wait for replicas: they need `durability off`"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    /// Waits until the replicas of the source that the driver names have deleted the keys that have moved. False if the transfer
    /// must stop before.
    ///
    /// # Errors
    /// The source does not answer or refuses a request.
    pub async fn confirm_deletions(&self) -> Result<bool, TransferError> {
        if !self.observer.replicas(Side::Source).are_named() {
            return Ok(true);
        }
        let mut source = self.connect(&self.request.source).await?;
        Ok(self.await_replicas(&mut source, Side::Source).await?.is_some())
    }

    /// Waits for the replicas of the source or the target, and reports a long wait. Returns `None` if the
    /// transfer must stop before they confirm.
    pub(crate) async fn await_replicas(
        &self,
        primary: &mut ServerConn,
        side: Side,
    ) -> Result<Option<Replicated>, ServerError> {
        let mut is_reported = false;
        let keeps_waiting = |time, reason: &str| {
            if time >= REPORTED_AFTER {
                if !std::mem::replace(&mut is_reported, true) {
                    warn!(self.context.log, "a migration waits for a replica"; "reason" => reason);
                }
                self.observer.waits(Some(reason.to_owned()));
            }
            !self.must_stop()
        };
        let confirmed =
            await_replicas(primary, &self.context, || self.observer.replicas(side), keeps_waiting)
                .await?;
        if is_reported {
            self.observer.waits(None);
        }
        Ok(confirmed.ok())
    }
}

/// The state of a replica, from its INFO and an earlier one of the primary.
fn state_of(replica: &str, primary: &str) -> State {
    let field = |name| info_field(replica, name);
    if field("slave_priority") == Some("0") || field("role") != Some("slave") {
        State::Excluded
    } else {
        progress_of(replica, primary)
    }
}

/// How far a replica has followed its primary, by the INFO of both. It does not matter here
/// whether the replica can take over.
fn progress_of(replica: &str, primary: &str) -> State {
    let offset = |info, name| info_field(info, name).and_then(|text| text.parse::<u64>().ok());
    let field = |name| info_field(replica, name);
    if field("master_link_status") != Some("up")
        || field("master_replid") != info_field(primary, "master_replid")
    {
        return State::Missing;
    }
    match (offset(replica, "slave_repl_offset"), offset(primary, "master_repl_offset")) {
        (Some(own), Some(goal)) if own >= goal => State::Complete,
        // A missing offset confirms nothing.
        _ => State::Behind,
    }
}

/// Why a transfer waits, for an operator.
fn reason(primary: &BackendAddr, state: State) -> String {
    if state == State::Behind {
        return format!("it waits until a replica of {primary} has caught up");
    }
    format!(
        "it waits for a replica of {primary}: start one, or remove those that are down from \
         their group"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replica_that_can_take_over_confirms_changes() {
        let primary = "master_replid:a\r\nmaster_repl_offset:10\r\n";
        let replica = "role:slave\r\nmaster_link_status:up\r\nslave_priority:100\r\nslave_repl_offset:10\r\nmaster_replid:a\r\n";
        let changed = |old, new| state_of(&replica.replace(old, new), primary);
        assert_eq!(state_of(replica, primary), State::Complete);
        assert_eq!(changed("offset:10", "offset:9"), State::Behind);
        assert_eq!(changed("up", "down"), State::Missing);
        assert_eq!(changed("replid:a", "replid:b"), State::Missing);
        assert_eq!(changed("role:slave", "role:master"), State::Excluded);
        assert_eq!(changed("priority:100", "priority:0"), State::Excluded);
    }
}
