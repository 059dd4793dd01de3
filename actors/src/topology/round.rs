//! Runs the two phases of a round on all routers, and saves the table.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use routing::{SlotId, SlotTable};
use slog::{Logger, error};
use tokio::time::Instant;

use super::{FillError, Filled, Round, SaveSlots};
use crate::router::RouterActor;
use crate::router::fill::{AbortFill, CommitFill, CutOff, PrepareFill};

/// How long a router may take to commit a round.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long saving a table may take.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a round on all routers.
pub(super) async fn run_round(
    routers: &[Addr<RouterActor>],
    round: &Round,
    slots: Arc<[SlotId]>,
    timeout: Duration,
) -> Result<Filled, FillError> {
    let epoch = round.epoch;
    let lock = round.plan.lock.unwrap_or_default();
    let started = Instant::now();
    // Only the record of a lock changes, no assignment.
    if slots.is_empty() && round.plan.lock.is_some() {
        return Ok(Filled { epoch, held: Duration::ZERO, lock });
    }
    let mut prepared = pin!(ask_all(routers, PrepareFill { epoch, slots }));
    let mut is_prepared = false;
    if let Some(limit) = round.plan.cut_off_after {
        is_prepared = tokio::time::timeout(limit, prepared.as_mut()).await.is_ok();
        if !is_prepared {
            let cut = ask_all(routers, CutOff { epoch, only: None });
            let _ = tokio::time::timeout(COMMIT_TIMEOUT, cut).await;
        }
    }
    if !is_prepared && tokio::time::timeout(timeout, prepared).await.is_err() {
        let aborted = ask_all(routers, AbortFill { epoch });
        let _ = tokio::time::timeout(COMMIT_TIMEOUT, aborted).await;
        return Err(FillError::Deadline(timeout));
    }
    // If a router is slow, the round does not wait for it: the commit is in its mailbox, and its
    // worker has no requests of these slots in flight.
    let changes = Arc::clone(&round.plan.changes);
    let committed =
        ask_all(routers, CommitFill { epoch, changes, rules: round.plan.rules.clone() });
    let _ = tokio::time::timeout(COMMIT_TIMEOUT, committed).await;
    Ok(Filled { epoch, held: started.elapsed(), lock })
}

/// Saves a table on a thread for blocking operations.
pub(super) async fn save_slots(
    save: Option<&SaveSlots>,
    table: &SlotTable,
    log: &Logger,
) -> Result<(), std::io::ErrorKind> {
    let Some(save) = save.map(Arc::clone) else { return Ok(()) };
    #[cfg(feature = "sim")]
    if net::memory::is_simulated() {
        return save(table).map_err(|error| error.kind());
    }
    let epoch = table.epoch();
    let table = table.clone();
    let saved = tokio::task::spawn_blocking(move || save(&table));
    let result = match tokio::time::timeout(SAVE_TIMEOUT, saved).await {
        Ok(Ok(result)) => result,
        Ok(Err(error)) => Err(std::io::Error::other(error)),
        Err(_) => Err(std::io::ErrorKind::TimedOut.into()),
    };
    result.map_err(|error| {
        error!(log, "slots cannot be saved"; "epoch" => epoch, "error" => %error);
        error.kind()
    })
}

/// Sends a message to all routers and waits for all answers.
pub(super) async fn ask_all<M>(routers: &[Addr<RouterActor>], order: M)
where
    M: Message<Result = ()> + Clone + Send + 'static,
    RouterActor: Handler<M>,
{
    let asked: Vec<_> =
        routers.iter().map(|router| net::spawn(router.send(order.clone()))).collect();
    for answer in asked {
        // An error means that the router has stopped.
        let _ = answer.await;
    }
}
