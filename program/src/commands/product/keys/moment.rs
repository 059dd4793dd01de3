//! How a backup gets its *moment*: the one point in time whose keys it has for all groups.
//!
//! All primaries fork during a *hold*, a short time in which the dashboard lets clients wait. If
//! that is not possible, the backup also records the changes that follow each snapshot.
//!
//! Bounds: [`MISSES_MAX`] holds, and [`WAIT_MAX`] for other snapshots.

use std::path::Path;
use std::time::Duration;

use admin_api::backups::SavedBackup;
use admin_api::keys::{KeyHold, KeyLayout, KeyMoment};
use tokio::time::{Instant, sleep};
use transfer::{KeySave, Manifest, ProductSize, SaveMethod, TransferContext, TransferError};

use super::report::{Progress, Waiting};
use super::reservation::Reservation;
use crate::admin::error::RequestError;
use crate::commands::slots::{show, warn};

const MISSES_MAX: u32 = 2;
const WAIT_MAX: Duration = Duration::from_mins(5);
const PAUSE: Duration = Duration::from_millis(500);

/// One attempt to write a backup. `last` is the previous one.
pub(super) async fn save(
    reservation: &Reservation<'_>,
    (layout, context): (&KeyLayout, &TransferContext),
    directory: &Path,
    last: Option<SavedBackup>,
) -> Result<Manifest, TransferError> {
    let facts = reservation.facts().await;
    let size = ProductSize::of(layout, context).await?;
    size.check_room(directory, last)?;
    let shown = Progress::new("saved", size.keys);
    let progress = &|keys| shown.count(keys);
    match fork(reservation, layout, context).await? {
        Fork::Done(save, moment) => {
            save.write(directory, facts, async { Ok(moment) }, progress).await
        }
        Fork::Impossible { reason } => {
            warn(&format!(
                "the backup records changes, which a load has to repeat, because {reason}"
            ));
            let save = KeySave::connect(layout, context, SaveMethod::Changes).await?;
            show("the command waits until all primaries begin their snapshots\n");
            save.write(directory, facts, reservation.mark(layout), progress).await
        }
    }
}

/// Whether all primaries have forked at one moment.
enum Fork {
    Done(KeySave, KeyMoment),
    Impossible { reason: String },
}

/// Tries to let all primaries fork at one moment, during a hold of the dashboard.
async fn fork(
    reservation: &Reservation<'_>,
    layout: &KeyLayout,
    context: &TransferContext,
) -> Result<Fork, TransferError> {
    let end = Instant::now() + WAIT_MAX;
    let mut misses = 0;
    let mut waiting = Waiting::default();
    loop {
        let mut save = KeySave::connect(layout, context, SaveMethod::Forks).await?;
        // A miss is a hold that has failed. One that has only been postponed does not count.
        let miss = match reservation.hold().await {
            Ok(KeyHold::Held(positions)) => {
                // The hold is ended even if the forks have failed, because clients are waiting.
                match (save.fork(&positions).await, reservation.resume().await) {
                    (Ok(()), Ok(moment)) => return Ok(Fork::Done(save, moment)),
                    (Err(error @ TransferError::Unfit { .. }), _) => return Err(error),
                    (Err(error), _) => Some(error.to_string()),
                    (_, Err(error)) => Some(format!("{error:#}")),
                }
            }
            Ok(KeyHold::Later(reason)) if Instant::now() < end => {
                waiting.because(&reason);
                None
            }
            Ok(KeyHold::Later(reason) | KeyHold::Impossible(reason)) => {
                return Ok(Fork::Impossible { reason });
            }
            Ok(KeyHold::Refused(text)) => return Err(TransferError::Failed { text }),
            Err(error) if RequestError::is_unknown_order(&error) => {
                let reason = "the leading dashboard is older than 0.4.0".to_owned();
                return Ok(Fork::Impossible { reason });
            }
            Err(error) => Some(format!("{error:#}")),
        };
        drop(save);
        misses += u32::from(miss.is_some());
        if misses >= MISSES_MAX
            && let Some(reason) = miss
        {
            let reason = format!("{misses} holds have failed ({reason})");
            return Ok(Fork::Impossible { reason });
        }
        sleep(PAUSE).await;
    }
}
