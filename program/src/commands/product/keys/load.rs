//! `keyway admin keys load`.
//!
//! Bounds: [`REPLICA_TIME_MAX`] for replicas.

use std::cell::Cell;
use std::os::unix::ffi::OsStrExt as _;
use std::rc::Rc;
use std::time::Duration;

use admin_api::keys::KeyLayout;
use admin_api::problems::ProblemKind;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use dashboard::{KeysResult, Logins, Order};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use transfer::{Existing, KeyFiles, KeyLoad, LoadOptions, LoadPlan, Loaded};

use super::report::{Progress, Waiting, introduce, outcome};
use super::reservation::Reservation;
use super::{Client, access, interruptible};
use crate::cli::LoadArgs;
use crate::commands::slots::warn;
use crate::proxy::Signals;

const REPLICA_TIME_MAX: Duration = Duration::from_mins(5);

/// A shorter wait for replicas is not shown.
const REPLICA_TIME_USUAL: Duration = Duration::from_secs(1);

const NO_KEYS: &str = "the files have no keys to load, so clients would get an empty product. A \
                       new site saves such a backup at once: look for an earlier one";

const STAYS_CLOSED: &str = "clients get LOADING until a load of all keys with `--exclusive` \
                            succeeds, or until `keys open --yes`";

/// One run of the command.
struct LoadCommand<'a> {
    dashboard: &'a Client<'a>,
    reservation: Reservation<'a>,
    args: &'a LoadArgs,
    logins: &'a Logins,
    files: Rc<KeyFiles>,
    /// The command has begun to write keys, and has not written all of them.
    is_writing: Cell<bool>,
    /// The command has closed a product that was open.
    has_closed: Cell<bool>,
}

/// Runs the command, and returns its output.
pub(super) async fn run(
    dashboard: &Client<'_>,
    args: &LoadArgs,
    logins: &Logins,
    is_json: bool,
) -> Result<String> {
    let command = LoadCommand {
        dashboard,
        reservation: Reservation::new(dashboard, !args.check),
        args,
        logins,
        files: Rc::new(KeyFiles::open(&args.paths).map_err(anyhow::Error::msg)?),
        is_writing: Cell::new(false),
        has_closed: Cell::new(false),
    };
    let mut signals = Signals::new()?;
    let loading = async {
        tokio::select! {
            biased;
            // By default, SIGHUP ends the process at once. A lost terminal would then leave the
            // product closed, even if no key was written yet. As an error, it leads to the cleanup
            // below.
            error = hangup(), if args.exclusive => Err(error),
            loaded = Box::pin(command.load(is_json)) => loaded,
        }
    };
    let mut error = match interruptible(&mut signals, loading).await {
        Ok(text) => return Ok(text),
        Err(error) => error,
    };
    if command.is_writing.get() {
        let rest = match interruptible(&mut signals, Box::pin(command.clean_up())).await {
            Ok(()) => "",
            Err(_) => {
                ", which also deletes the keys `keyway:trial-key:10ad*` that this one has left"
            }
        };
        error = anyhow!(
            "{error:#}. Some keys may be loaded: repeat the command with `--replace` or \
             `--keep-existing`{rest}"
        );
    }
    command.reservation.abandon().await;
    // Only a product with all its keys or with none of the files is opened again.
    let stays_closed = if command.is_writing.get() {
        args.exclusive
    } else {
        command.has_closed.get() && command.open_product().await.is_err()
    };
    if stays_closed {
        bail!("{error:#}. Also, {STAYS_CLOSED}");
    }
    Err(error)
}

impl LoadCommand<'_> {
    async fn load(&self, is_json: bool) -> Result<String> {
        let layout = self.reservation.begin().await?;
        if let Some(manifest) = &self.files.manifest {
            introduce(manifest);
            if manifest.rules != layout.rules {
                warn(&format!(
                    "the keys are placed by the rules of this product. The saved one had others: \
                     `{}`",
                    manifest.rules_text()
                ));
            }
        }
        if self.args.exclusive {
            // ORDER: before the check, so that no client creates a key after it.
            self.close_product().await?;
        }
        let mut load = self.connect(&layout).await?;
        let plan = self.plan(&mut load, &layout).await?;
        if self.args.check {
            self.reservation.abandon().await;
            let text = if is_json { serde_json::to_string(&plan)? } else { plan_text(&plan) };
            return outcome(text, &plan.remarks.losses);
        }

        self.is_writing.set(true);
        let loaded =
            self.reservation.keeping(&layout, Box::pin(write(&mut load, plan.keys))).await??;
        self.reservation.check(&layout).await?;
        self.reservation.release(Some(KeysResult::Loaded(loaded.keys))).await?;
        // Fails if a primary may have lost the keys since they were confirmed, for example by a restart.
        load.unconfirmed().await?;
        let mut lacks = [lacks(&loaded), plan.remarks.losses].concat();
        if self.args.exclusive {
            // If the product was closed before this command, an earlier load may have failed. Then
            // only a load of all keys may open it.
            let may_open = self.has_closed.take() || self.args.takes_all();
            if may_open && lacks.is_empty() {
                self.open_product().await?;
            } else {
                lacks.push(STAYS_CLOSED.to_owned());
            }
        }
        self.is_writing.set(false);

        let text = if is_json { serde_json::to_string(&loaded)? } else { loaded_text(&loaded) };
        outcome(text, &lacks)
    }

    async fn close_product(&self) -> Result<()> {
        let report = self.dashboard.product().await?;
        let was_closed =
            report.details.iter().any(|finding| finding.kind == ProblemKind::ExclusiveLoad);
        self.has_closed.set(!was_closed);
        self.reservation.close_product().await
    }

    async fn open_product(&self) -> Result<()> {
        debug_assert!(self.args.exclusive, "only an exclusive load may open a closed product");
        self.dashboard
            .order(&Order::OpenKeys { has_load_ended: true })
            .await
            .context("open the product")?;
        self.has_closed.set(false);
        Ok(())
    }

    async fn connect(&self, layout: &KeyLayout) -> Result<KeyLoad> {
        let args = self.args;
        let existing = if args.replace {
            Existing::Replace
        } else if args.keep_existing {
            Existing::Keep
        } else {
            Existing::Refuse
        };
        let options = LoadOptions {
            patterns: args.patterns.iter().map(|pattern| pattern.as_bytes().to_vec()).collect(),
            databases: args.databases.clone(),
            allows_eviction: args.allow_eviction,
            existing,
        };
        let narrowed = args.slots.as_ref().map(|slots| layout.narrowed_to(slots));
        let layout = narrowed.as_ref().unwrap_or(layout);
        let context = access::context(layout, self.logins).await?;
        let files = Rc::clone(&self.files);
        Ok(KeyLoad::connect(files, options, (layout, &context), !args.check, std::env::temp_dir())
            .await?)
    }

    /// Reads all files, and fails unless the groups can take their keys.
    async fn plan(&self, load: &mut KeyLoad, layout: &KeyLayout) -> Result<LoadPlan> {
        let facts = self.reservation.facts().await;
        let progress = Progress::new("checked", self.files.keys());
        let count = |keys| progress.count(keys);
        let mut plan = self
            .reservation
            .keeping(layout, Box::pin(load.check(facts.as_ref(), &count)))
            .await??;
        if self.args.exclusive && plan.keys == 0 {
            plan.remarks.refusals.push(NO_KEYS.to_owned());
        }
        if self.args.yes {
            plan.remarks.accept();
        }
        for text in &plan.remarks.warnings {
            warn(text);
        }
        if !plan.remarks.refusals.is_empty() {
            let refusals = plan.remarks.refusals.join("; ");
            bail!("{refusals}. Nothing was loaded. To accept this, repeat the command with --yes");
        }
        Ok(plan)
    }

    /// Deletes the temporary keys that a failed load has left on the servers.
    async fn clean_up(&self) -> Result<()> {
        let layout = self.reservation.extend().await?;
        let mut load = self.connect(&layout).await?;
        Ok(self.reservation.keeping(&layout, load.clean_up()).await??)
    }
}

/// Returns an error at SIGHUP, unless the process ignores that signal, as under `nohup`.
async fn hangup() -> anyhow::Error {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // The mask has one bit per ignored signal, and SIGHUP is signal 1. Without a mask, no handler
    // is installed, because it would defeat `nohup`.
    if ignored.is_none_or(|mask| mask & 1 == 1) {
        return std::future::pending().await;
    }
    match signal(SignalKind::hangup()) {
        Ok(mut hangups) => {
            hangups.recv().await;
            anyhow!("interrupted by SIGHUP")
        }
        Err(error) => error.into(),
    }
}

/// Writes the keys, and waits until a replica of each group has them.
async fn write(load: &mut KeyLoad, keys: u64) -> Result<Loaded> {
    let progress = Progress::new("loaded", keys);
    let loaded = load.write(&|keys| progress.count(keys)).await?;
    let begun = Instant::now();
    let mut waiting = Waiting::default();
    while let Some(reason) = load.unconfirmed().await? {
        ensure!(begun.elapsed() < REPLICA_TIME_MAX, "a failover could lose the keys: {reason}");
        if begun.elapsed() >= REPLICA_TIME_USUAL {
            waiting.because(&reason);
        }
    }
    Ok(loaded)
}

/// Names the keys that do not have their saved values.
pub(super) fn lacks(loaded: &Loaded) -> Vec<String> {
    let mut lacks = Vec::new();
    if loaded.failed.count > 0 {
        lacks.push(format!("these keys were not loaded: {}", loaded.failed));
    }
    if loaded.overtaken.count > 0 {
        lacks.push(format!(
            "clients have created these keys during the load, so they lack their saved values: {}. \
             `--match KEY --replace` loads one of them instead, and `--exclusive` prevents this",
            loaded.overtaken
        ));
    }
    lacks
}

fn plan_text(LoadPlan { keys, bytes, existing, expired, .. }: &LoadPlan) -> String {
    format!(
        "the files are intact, and fit: about {keys} keys with {} MB, of which the product has \
         {existing}; {expired} more have expired. Nothing was loaded",
        bytes.div_ceil(1 << 20)
    )
}

fn loaded_text(&Loaded { keys, kept, expired, libraries, evicted, .. }: &Loaded) -> String {
    let parts = [
        (libraries, "function libraries were loaded"),
        (kept, "existing keys were kept"),
        (expired, "keys have expired since they were saved"),
        (evicted, "keys were evicted"),
    ];
    let parts = parts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, text)| format!("; {count} {text}"));
    format!("{keys} keys were loaded{}", parts.collect::<String>())
}
