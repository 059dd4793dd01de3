//! Runs an import while this dashboard leads. Each attempt copies all keys, and then follows the sources
//! until an order or a failure ends it.
//!
//! Only requests to servers are interrupted, never a write to the store.
//!
//! Bounds: the delay between two attempts grows up to [`RETRY_DELAY_MAX`]. Each copy forks or scans the
//! sources, so no copy begins automatically after two copies have failed for the same key or the same lasting
//! reason, or after [`CAUSES_MAX`] such causes. Outages do not count.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use admin_api::keys::{ImportCheck, ImportFeed, ImportPhase, KeyComparison};
use admin_api::moves::CopyReport;
use net::Backoff;
use routing::durability::ClientAccess;
use slog::{info, warn};
use tokio::time::{Instant, timeout};
use transfer::{
    AwaitedReplicas, Finish, FollowedSource, ImportSource, ImportTargets, KeyImport, Origins, Side,
    TransferError, TransferObserver,
};

use super::{ImportRecord, Imports, KeyOwner, Task, close, set_access};
use crate::control::Control;
use crate::error::DashboardError;
use crate::operations::keys::{CheckedLayout, facts_of};
use crate::product::Product;

const RETRY_DELAY_MIN: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);
const CAUSES_MAX: usize = 100;

/// An attempt that has followed for this time was a success.
const STABLE_TIME: Duration = Duration::from_secs(30);

/// How often the sources are searched again during an outage.
const SEARCH_PERIOD: Duration = Duration::from_secs(1);

/// Why an attempt has ended.
enum Ended {
    /// An order has stopped the attempt.
    Stopped,
    Failed(TransferError),
}

impl From<DashboardError> for Ended {
    fn from(error: DashboardError) -> Self {
        Self::Failed(TransferError::Failed { text: error.to_string() })
    }
}

/// The observer of one source and one group.
struct Progress {
    attempt: Option<Rc<Imports>>,
    source: usize,
    group: u16,
}

impl TransferObserver for Progress {
    fn moved(&self, keys: u64, _: u64) {
        if let Some(imports) = &self.attempt {
            let before = imports.report.borrow().keys;
            imports.count(before + keys);
        }
    }

    fn replicas(&self, side: Side) -> AwaitedReplicas<'_> {
        let Some(imports) = &self.attempt else { return AwaitedReplicas::default() };
        let awaited = imports.control.awaited_replicas(self.group, side);
        // Until the import is finished, the sources still have all keys, so a failover loses none.
        // Only the finish has to wait for the in-sync set.
        let is_finishing = matches!(imports.wishes.borrow().task, Some((Task::Finish { .. }, _)));
        if is_finishing { awaited } else { AwaitedReplicas { in_sync: None, ..awaited } }
    }

    fn waits(&self, reason: Option<String>) {
        if let Some(imports) = &self.attempt {
            imports.report.borrow_mut().error = reason;
        }
    }

    fn copies(&self, report: CopyReport) {
        if let Some(imports) = &self.attempt
            && let Some(lag_ms) = imports.lags_ms.borrow_mut().get_mut(self.source)
        {
            *lag_ms = report.lag_ms;
        }
    }
}

/// Connects to the sources of an import. Without an attempt, the import is only checked.
pub(super) async fn connect(
    origins: &Origins,
    targets: &mut ImportTargets,
    allows_eviction: bool,
    attempt: Option<Rc<Imports>>,
) -> Result<KeyImport, TransferError> {
    let observer = |source, group| {
        Rc::new(Progress { attempt: attempt.clone(), source, group }) as Rc<dyn TransferObserver>
    };
    Box::pin(KeyImport::connect(origins, targets, &std::env::temp_dir(), allows_eviction, observer))
        .await
}

/// What clients will lack, and what may harm a source.
pub(super) async fn warnings(
    control: &Control,
    origins: &Origins,
    import: &KeyImport,
) -> Vec<String> {
    let mut warnings = import.warnings();
    // Each proxy has database 0, so most imports need no request for this.
    if let Some(database @ 1..) = origins.last_database() {
        warnings.extend(facts_of(control).await.unselectable(database));
    }
    warnings
}

/// The risk of sources without a feed.
pub(super) fn unfollowed(feeds: &[(String, ImportFeed)]) -> Option<String> {
    let (addr, _) = feeds.iter().find(|(_, feed)| *feed == ImportFeed::None)?;
    Some(format!(
        "{addr} has neither PSYNC nor client tracking, so its changes cannot be followed: its \
         writers must stop first"
    ))
}

impl Imports {
    pub(crate) async fn run(self: Rc<Self>) {
        let control = &self.control;
        control.spawn(Rc::clone(&self).remove_late_marks());
        let mut wishes = self.wishes.subscribe();
        let is_open = || control.read(|product| product.access().is_open());
        if is_open() && !self.record.borrow().sources.is_empty() {
            // The last leader has opened the product, and has ended before it could store the
            // finished record.
            let _ = self
                .store(ImportRecord {
                    is_finished: true,
                    has_marks: true,
                    ..ImportRecord::default()
                })
                .await;
        }
        let new_delays = || Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        let mut delays = new_delays();
        let mut causes = BTreeSet::new();
        loop {
            let turn = self.turn.lock().await;
            if is_open() || self.record.borrow().sources.is_empty() {
                drop(turn);
                delays = new_delays();
                causes = BTreeSet::new();
                let _ = wishes.changed().await;
                continue;
            }
            let mut attempt = Attempt {
                imports: &self,
                following_since: None,
                has_begun_copy: false,
                failed_key: None,
            };
            let ended = Box::pin(attempt.run()).await;
            self.enter(ImportPhase::Connecting);
            let delay = match ended {
                Ok(()) | Err(Ended::Stopped) => Duration::ZERO,
                Err(Ended::Failed(mut error)) => {
                    if attempt.following_since.is_some_and(|since| since.elapsed() >= STABLE_TIME) {
                        delays = new_delays();
                    }
                    // `None`: no lasting cause, as in an outage. `Some(true)`: a cause that is seen
                    // for the first time.
                    let delay = match attempt.cause(&error).map(|cause| causes.insert(cause)) {
                        None => delays.next_delay(),
                        Some(true) if causes.len() < CAUSES_MAX => RETRY_DELAY_MAX,
                        Some(_) => {
                            causes.clear();
                            let text = format!(
                                "{error}. That has happened twice, so the import is stopped"
                            );
                            error = TransferError::Unfit { text };
                            Duration::MAX
                        }
                    };
                    self.note_failure(&error, attempt.has_begun_copy);
                    delay
                }
            };
            let refusal = self
                .report
                .borrow()
                .error
                .clone()
                .unwrap_or_else(|| "the import was interrupted".to_owned());
            self.end_task(None, Some(refusal));
            // An order that stops the attempt ends the delay, because it may remove the cause. With
            // `Duration::MAX`, only such an order does.
            let _ = timeout(delay, wishes.wait_for(|wishes| wishes.stops > 0)).await;
            drop(turn);
        }
    }

    fn note_failure(&self, error: &TransferError, has_begun_copy: bool) {
        let mut report = self.report.borrow_mut();
        let text = error.to_string();
        if report.error.as_ref() != Some(&text) {
            warn!(self.control.log, "an import has to copy all keys again"; "error" => &text);
        }
        report.is_stuck = matches!(error, TransferError::Unfit { .. });
        if has_begun_copy {
            report.restart_reason = Some(text.clone());
        }
        report.error = Some(text);
    }

    fn enter(&self, phase: ImportPhase) {
        let mut report = self.report.borrow_mut();
        report.phase = phase;
        report.keys = 0;
        report.is_cut = false;
        self.counting_since.set(None);
    }

    fn count(&self, keys: u64) {
        self.report.borrow_mut().keys = keys;
        self.counting_since.set(self.counting_since.get().or_else(|| Some(Instant::now())));
    }

    fn end_task(&self, comparison: Option<KeyComparison>, refusal: Option<String>) {
        self.wishes.send_if_modified(|wishes| {
            let Some((_, id)) = wishes.task.take() else { return false };
            self.report.borrow_mut().last_check = Some(ImportCheck { id, comparison, refusal });
            true
        });
    }
}

struct Attempt<'a> {
    imports: &'a Rc<Imports>,
    following_since: Option<Instant>,
    /// The attempt has deleted the keys of the product.
    has_begun_copy: bool,
    failed_key: Option<String>,
}

impl Attempt<'_> {
    /// The key or the lasting reason that would also end the next copy, if any.
    fn cause(&self, error: &TransferError) -> Option<String> {
        match error {
            TransferError::Unfit { text } if self.has_begun_copy => Some(text.clone()),
            _ => self.failed_key.clone(),
        }
    }

    /// Runs requests to servers until an order or a failover ends them.
    async fn step<T>(
        &self,
        checked: &CheckedLayout<'_>,
        step: impl Future<Output = Result<T, TransferError>>,
    ) -> Result<T, Ended> {
        let mut wishes = self.imports.wishes.subscribe();
        tokio::select! {
            biased;
            _ = wishes.wait_for(|wishes| wishes.stops > 0) => Err(Ended::Stopped),
            () = checked.primaries.replaced() => {
                let text = "a group has got another primary".to_owned();
                Err(DashboardError::Server(text).into())
            }
            result = Box::pin(step) => result.map_err(Ended::Failed),
        }
    }

    async fn run(&mut self) -> Result<(), Ended> {
        let imports = self.imports;
        let control = &self.imports.control;
        let checked = &CheckedLayout::of(control).await?;
        let context = checked.primaries.context();
        let mut record = imports.record.borrow().clone();
        if record.has_marks && imports.owner.get() != KeyOwner::Import {
            self.step(checked, imports.check_marks(checked)).await?;
        }
        let mut given = record.parsed(control).map_err(DashboardError::from)?;
        let origins = self.step(checked, Origins::find(&given, &context)).await?;

        let prepared = async {
            let mut targets = checked.connect().await?;
            if control.read(|product| product.access() == ClientAccess::ReadOnly) {
                let continued = origins.check_continued(&record.followed(), targets.keys().await?);
                imports.is_ahead.set(continued.is_err());
                continued?;
            }
            let mut import =
                connect(&origins, &mut targets, record.allows_eviction, Some(Rc::clone(imports)))
                    .await?;
            if let Some(risk) = unfollowed(&import.feeds())
                && !record.allows_unfollowed
            {
                return Err(TransferError::Unfit {
                    text: format!("{risk}. Then repeat `import start` with --yes"),
                });
            }
            import.settle_duplicates(record.duplicates).await?;
            import.check_sources().await.map(|()| (import, targets))
        };
        let (mut import, mut targets) = self.step(checked, prepared).await?;
        let warnings = warnings(control, &origins, &import).await;
        // INVARIANT D-14. The copy deletes and writes keys, so the product is closed first.
        close(control, &checked.layout).await?;
        for ((stored, source), notes) in
            record.sources.iter_mut().zip(&mut given).zip(&origins.notes)
        {
            stored.1.clone_from(notes);
            source.notes.clone_from(notes);
        }
        self.step(checked, targets.mark()).await?;
        imports.owner.set(KeyOwner::Import);
        imports.store(ImportRecord { has_marks: true, ..record }).await?;
        self.has_begun_copy = true;
        imports.enter(ImportPhase::Copying);
        imports.lags_ms.replace(vec![0; import.feeds().len()]);
        imports.report.replace_with(|old| admin_api::keys::ImportReport {
            sources: import.feeds(),
            warnings,
            keys_total: origins.keys(),
            copies: old.copies + 1,
            error: None,
            is_stuck: false,
            ..old.clone()
        });
        let ended = self.copy(checked, &mut import, &given).await;
        imports.record.borrow_mut().followed = Some(import.followed());
        self.failed_key = import.failed_key();
        ended
    }

    /// Stores what the keys come from, if that has changed.
    async fn store_followed(&self, import: &KeyImport) -> Result<(), Ended> {
        let followed = import.followed();
        let record = &self.imports.record;
        let is_same = |old: &Vec<FollowedSource>| {
            old.len() == followed.len()
                && old.iter().zip(&followed).all(|(old, new)| old.is_like(new))
        };
        if !record.borrow().followed.as_ref().is_some_and(is_same) {
            let record = ImportRecord { followed: Some(followed), ..record.borrow().clone() };
            self.imports.store(record).await?;
        }
        Ok(())
    }

    /// Copies all keys, and follows the sources.
    async fn copy(
        &mut self,
        checked: &CheckedLayout<'_>,
        import: &mut KeyImport,
        given: &[ImportSource],
    ) -> Result<(), Ended> {
        let imports = self.imports;
        let control = &self.imports.control;
        debug_assert_eq!(control.read(Product::access), ClientAccess::Loading, "D-14");
        self.step(checked, import.copy()).await?;
        self.store_followed(import).await?;
        let frozen = imports.freeze_report();
        let may_be_read = !imports.record.borrow().allows_eviction;
        if may_be_read && let Err(error) = set_access(control, ClientAccess::ReadOnly).await {
            // `Unfinished` means that the access is stored, and only a proxy has missed it. The
            // observer updates that proxy later, so the import continues.
            let DashboardError::Unfinished(_) = error else { return Err(error.into()) };
        }
        drop(frozen);
        info!(control.log, "an import has copied all keys"; "keys" => imports.report.borrow().keys);
        imports.enter(ImportPhase::Following);
        self.following_since = Some(Instant::now());
        self.follow(checked, import, given).await
    }

    /// Follows the sources, and executes the tasks of orders. Returns when the product is open.
    async fn follow(
        &self,
        checked: &CheckedLayout<'_>,
        import: &mut KeyImport,
        given: &[ImportSource],
    ) -> Result<(), Ended> {
        let imports = self.imports;
        let mut searched_at = Instant::now();
        loop {
            let round = async {
                import.changed().await;
                let outage = import.keep_up().await?;
                let mut report = imports.report.borrow_mut();
                report.is_cut = outage.is_some();
                report.error = outage.or_else(|| import.deferral());
                Ok(report.is_cut)
            };
            let is_cut = self.step(checked, round).await?;
            self.store_followed(import).await?;
            let task = imports.wishes.borrow().task.as_ref().map(|(task, _)| *task);
            // A source that was given as a replica may have been promoted while its primary still
            // answers. No outage shows that, so the sources are searched again before a `verify` or
            // an unforced `finish`.
            let is_checked = task.is_some_and(|task| task != Task::Finish { is_forced: true });
            if is_checked || (is_cut && searched_at.elapsed() >= SEARCH_PERIOD) {
                let search = async {
                    match Origins::find(given, &imports.control.context()).await {
                        Ok(found) if import.is_replaced_by(&found) => Err(TransferError::Failed {
                            text:
                                "a source has restarted, or another server has taken over from it"
                                    .to_owned(),
                        }),
                        found => Ok(found.ok().and_then(|found| found.doubt)),
                    }
                };
                let doubt = self.step(checked, search).await?;
                searched_at = Instant::now();
                if is_checked && doubt.is_some() {
                    imports.end_task(None, doubt);
                    continue;
                }
            }
            if let Some(task) = task {
                imports.report.borrow_mut().keys_total = self.step(checked, import.keys()).await?;
                if self.execute(checked, import, task).await? {
                    return Ok(());
                }
                imports.enter(ImportPhase::Following);
            }
        }
    }

    /// Executes a `verify` or a `finish`. Returns true if the product is open afterwards.
    async fn execute(
        &self,
        checked: &CheckedLayout<'_>,
        import: &mut KeyImport,
        task: Task,
    ) -> Result<bool, Ended> {
        let imports = self.imports;
        let control = &self.imports.control;
        let progress = |comparison: &KeyComparison| {
            let KeyComparison { equal, equal_in_type, evicted, changing, differing, .. } =
                comparison;
            imports.count(equal + equal_in_type + evicted + changing + differing);
        };
        let Task::Finish { is_forced } = task else {
            imports.end_task(Some(self.step(checked, import.verify(progress)).await?), None);
            return Ok(false);
        };
        let refusal = match self.step(checked, import.finish(is_forced, progress)).await? {
            Finish::Complete => None,
            Finish::Refused(reason) => Some(reason),
            Finish::Differs(comparison) => {
                let text = "the keys of the product differ from those of the sources";
                imports.end_task(
                    Some(comparison),
                    Some(format!("{text}, so the import copies them again")),
                );
                return Err(DashboardError::Server(text.to_owned()).into());
            }
        };
        if refusal.is_some() {
            imports.end_task(None, refusal);
            return Ok(false);
        }
        self.step(checked, import.check_targets()).await?;
        let opened = imports.open(checked, true).await;
        if control.read(|product| product.access().is_open()) {
            control
                .report_result(
                    "open the product after the import".to_owned(),
                    opened.as_ref().err().map(ToString::to_string),
                )
                .await;
            return Ok(true);
        }
        Ok(opened.map(|()| true)?)
    }
}
