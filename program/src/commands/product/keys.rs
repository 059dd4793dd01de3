//! `keyway admin keys`: saves and loads keys. It talks to the servers itself, under a reservation of the dashboard.
//!
//! | file             | content                                                    |
//! |------------------|------------------------------------------------------------|
//! | `save.rs`        | `keys save`; `moment.rs`: one attempt                      |
//! | `best_effort.rs` | a backup of the groups that answer                         |
//! | `directory.rs`   | the directory of a backup, and the deletion of older ones  |
//! | `load.rs`        | `keys load`                                                |
//! | `check.rs`       | `keys check`                                               |
//! | `trial.rs`       | a trial restore; `temporary_server.rs`: a server for it    |
//! | `usage.rs`       | `keys usage`                                               |
//! | `reservation.rs` | keeps slots and rules as they are                          |
//! | `access.rs`      | the logins for the servers                                 |
//! | `program.rs`     | other programs that a command runs                         |
//! | `report.rs`      | progress and results                                       |

pub(crate) mod access;
mod best_effort;
mod check;
mod directory;
mod load;
mod moment;
mod program;
mod report;
mod reservation;
mod save;
mod temporary_server;
mod trial;
mod usage;

use anyhow::{Result, anyhow};
use dashboard::{Logins, Order};

use super::Client;
use crate::cli::KeysCommand;
use crate::process::output::Failure;
use crate::proxy::Signals;

/// Runs the command, and returns its output.
pub(crate) async fn run(
    dashboard: &Client<'_>,
    command: &KeysCommand,
    logins: &Logins,
    is_json: bool,
) -> Result<String, Failure> {
    Ok(match command {
        KeysCommand::Save(args) => Box::pin(save::run(dashboard, args, logins, is_json)).await?,
        KeysCommand::Load(args) => Box::pin(load::run(dashboard, args, logins, is_json)).await?,
        KeysCommand::Close { .. } => {
            dashboard.order(&Order::CloseKeys { id: None }).await?;
            let text = "clients get LOADING until `keys load --exclusive` has ended";
            if is_json { serde_json::to_string(text)? } else { text.to_owned() }
        }
        KeysCommand::Open { .. } => {
            dashboard.order(&Order::OpenKeys { has_load_ended: false }).await?;
            let text = "the product serves clients";
            if is_json { serde_json::to_string(text)? } else { text.to_owned() }
        }
        KeysCommand::Check(args) => Box::pin(check::run(dashboard, args, is_json)).await?,
        KeysCommand::Usage(args) => usage::run(dashboard, args, is_json).await?,
    })
}

/// Runs `work` until it ends or a signal arrives. A signal drops the work and becomes an error, so that the
/// caller can still clean up.
async fn interruptible<T>(
    signals: &mut Signals,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::select! {
        biased;
        signal = signals.next() => Err(anyhow!("interrupted by {signal}")),
        result = work => result,
    }
}
