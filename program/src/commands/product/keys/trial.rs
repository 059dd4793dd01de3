//! A trial restore: `keys check --load-into`, and `keys save --weekly-restore`.

use std::fmt;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use admin_api::backups::BackupNote;
use anyhow::{Context as _, Result, anyhow, ensure};
use config::BackendUrl;
use dashboard::Logins;
use routing::BackendAddr;
use serde::Serialize;
use tokio::time::Instant;
use transfer::{KeyFiles, KeyLoad, LoadOptions, Manifest, ScratchServer, TransferError, megabytes};

use super::load::lacks;
use super::report::{Progress, note};
use super::temporary_server::TemporaryServer;
use super::{Client, access};
use crate::admin::text::printable;
use crate::commands::slots::{show, warn};

/// The value of `--load-into` for a server of the command itself.
const TEMPORARY: &str = "temporary";

/// The time between weekly restores. It is somewhat less than a week, so that a nightly job keeps its day.
const WEEKLY_PERIOD: Duration = Duration::from_hours(156);

/// Why a restore is not proven.
pub(super) enum TrialError {
    /// The server is not fit for a trial. That says nothing about the backup.
    NotTried(anyhow::Error),
    Failed(anyhow::Error),
}

impl From<TrialError> for anyhow::Error {
    fn from(error: TrialError) -> Self {
        match error {
            TrialError::NotTried(error) => error.context("the restore was not tried"),
            TrialError::Failed(error) => error.context("the restore has failed"),
        }
    }
}

/// A proven restore.
#[derive(Serialize)]
pub(super) struct TrialReport {
    /// The loaded keys.
    keys: u64,
    /// The keys that were compared. The others expire within a minute, or have recorded changes.
    equal: u64,
    load_ms: u128,
}

impl fmt::Display for TrialReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { keys, equal, load_ms } = self;
        write!(
            f,
            "the restore is proven: {keys} keys were loaded in {load_ms} ms, and {equal} are \
             equal to the files"
        )?;
        if equal < keys {
            write!(f, ". The others expire soon or have recorded changes, and were not compared")?;
        }
        Ok(())
    }
}

/// Proves the restore of a new backup, unless that was done this week. Only a fault of the backup is an error.
pub(super) async fn restore_weekly(dashboard: &Client<'_>, directory: &Path) -> Result<()> {
    // Without an answer, the time of the last trial is unknown. It counts as 0, so the trial runs.
    let report = dashboard.product().await.ok();
    let last = report.and_then(|report| report.backups.proven_restore).unwrap_or(0);
    if UNIX_EPOCH.elapsed()?.as_secs().saturating_sub(last) < WEEKLY_PERIOD.as_secs() {
        return Ok(());
    }
    let files = KeyFiles::open(&[directory.to_owned()]).map_err(anyhow::Error::msg)?;
    match restore(dashboard, files, TEMPORARY).await {
        Ok(report) => show(&format!("{report}\n")),
        Err(TrialError::NotTried(error)) => warn(&format!("the restore was not tried: {error:#}")),
        Err(failed) => return Err(failed.into()),
    }
    Ok(())
}

/// Loads the files into a server and compares it. The dashboard of their product records the result.
pub(super) async fn restore(
    dashboard: &Client<'_>,
    files: KeyFiles,
    server: &str,
) -> Result<TrialReport, TrialError> {
    let files = Rc::new(files);
    // The product may be lost, or on another network. The trial does not need it, and then only its
    // result is not recorded.
    let product = dashboard.product().await.ok();
    let (mut load, temporary) = prepare(&files, server).await.map_err(TrialError::NotTried)?;
    let result = try_restore(&mut load, &files, temporary.as_ref()).await;

    let is_recorded = files.manifest.as_ref().zip(product).is_some_and(|(manifest, product)| {
        manifest.product_name == product.product_name && manifest.best_effort.is_none()
    });
    match &result {
        Ok(_) if is_recorded => note(dashboard, BackupNote::Restored).await,
        Err(TrialError::Failed(error)) if is_recorded => {
            note(dashboard, BackupNote::RestoreFailed(format!("{error:#}"))).await;
        }
        _ => {}
    }
    result
}

/// Connects to a server that is fit for the trial. It only gets its own password, never that of the product.
async fn prepare(files: &Rc<KeyFiles>, server: &str) -> Result<(KeyLoad, Option<TemporaryServer>)> {
    let mut temporary = None;
    if server == TEMPORARY {
        let prefers_valkey = files.manifest.as_ref().is_some_and(Manifest::has_valkey);
        temporary = Some(TemporaryServer::start(prefers_valkey).await?);
    }
    let url = temporary.as_ref().map_or_else(|| server.to_owned(), TemporaryServer::addr);
    let url: BackendUrl = url.parse().context("--load-into")?;
    let addr: BackendAddr = url.addr.parse()?;
    let mut logins = Logins::default();
    logins.general.user = url.user.unwrap_or_default();
    logins.general.password = url.password;
    let layout = ScratchServer::layout(&addr);
    let context = access::unchecked_context(&layout, &logins);

    let mut scratch = ScratchServer::connect(&addr, &context).await?;
    scratch.check_unused().await?;
    let missing = scratch.missing_modules(files).await?;
    ensure!(
        temporary.is_none() || missing.is_empty(),
        "a temporary server lacks the modules {}",
        missing.join(", ")
    );
    let options = LoadOptions::default();
    let load = KeyLoad::connect(
        Rc::clone(files),
        options,
        (&layout, &context),
        false,
        std::env::temp_dir(),
    )
    .await?;
    Ok((load, temporary))
}

async fn try_restore(
    load: &mut KeyLoad,
    files: &KeyFiles,
    temporary: Option<&TemporaryServer>,
) -> Result<TrialReport, TrialError> {
    let progress = Progress::new("checked", files.keys());
    let plan = match load.check_for_trial(&|keys| progress.count(keys)).await {
        Ok(plan) => plan,
        Err(error) => return Err(blame(files, error.into()).await),
    };
    let faults = [plan.remarks.refusals.clone(), plan.remarks.losses.clone()].concat();
    if !faults.is_empty() {
        let error = anyhow!("{}", printable(&faults.join(". Also, ")));
        // The new servers of a recovery would refuse an oversized value, too. So it counts against
        // the backup, and not against this server.
        if plan.has_oversized_value {
            return Err(TrialError::Failed(error));
        }
        return Err(blame(files, error).await);
    }
    // The estimate can be too low by a third, so it may only take two thirds of the memory.
    if let Some(server) = temporary
        && plan.bytes > server.memory / 3 * 2
    {
        return Err(TrialError::NotTried(anyhow!(
            "the keys need about {}, and a temporary server may use {}: run `keys check \
             --load-into` with a larger server",
            megabytes(plan.bytes),
            megabytes(server.memory)
        )));
    }
    for text in &plan.remarks.warnings {
        warn(text);
    }
    let compared = load_and_compare(load, plan.keys).await;
    let report = compared.map_err(|error| match error.downcast_ref() {
        // The server has stopped, or has refused its snapshot.
        Some(TransferError::Failed { .. }) => TrialError::NotTried(error),
        _ => TrialError::Failed(error),
    })?;
    if report.equal == 0 && files.keys() > 0 {
        return Err(TrialError::NotTried(anyhow!(
            "no key could be compared: all have expired, expire within a minute, or have recorded \
             changes"
        )));
    }
    Ok(report)
}

/// Decides whether an error counts against the backup. If the files have no fault by themselves, the server
/// is too small, too old or too restricted.
async fn blame(files: &KeyFiles, error: anyhow::Error) -> TrialError {
    match files.check().await {
        Ok((_, remarks)) if remarks.refusals.is_empty() && remarks.losses.is_empty() => {
            TrialError::NotTried(error)
        }
        _ => TrialError::Failed(error),
    }
}

async fn load_and_compare(load: &mut KeyLoad, keys: u64) -> Result<TrialReport> {
    let begun = Instant::now();
    let progress = Progress::new("loaded", keys);
    let loaded = load.write(&|keys| progress.count(keys)).await?;
    let load_ms = begun.elapsed().as_millis();
    let lacks = lacks(&loaded);
    ensure!(lacks.is_empty(), "{}", printable(&lacks.join(". Also, ")));
    let progress = Progress::new("compared", keys);
    let proof = load.prove(&|keys| progress.count(keys)).await?;
    Ok(TrialReport { keys: loaded.keys, equal: proof.equal, load_ms })
}
