//! The state of an import, and its orders.
//!
//! ```text
//! open ── start ──► loading ── all keys are copied ──► read only ── finish ──► open
//!   ▲                 │  ▲────── they are copied again ─────┘│
//!   └───── cancel ────┴──────────────────────────────────────┘
//! ```
//!
//! The access belongs to the product, and the sources are a document. A new leader copies all keys again.
//!
//! Invariants: D-14 an import only deletes and writes keys while the stored access is not open, on connections that it has
//! opened before a write to the store. Whoever opens the product closes such connections first.
//!
//! Bounds: [`SOURCES_MAX`] addresses, and one `verify` or `finish` at a time.

mod attempt;
mod exclusive_load;
mod marks;

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

use admin_api::keys::{DuplicateRule, ImportFeed, ImportPhase, ImportReport, KeyLayout};
use admin_api::problems::ProblemKind;
use admin_api::stats::Stats;
use coordinator::codis3::Proxy;
use net::Credentials;
use routing::durability::ClientAccess;
use serde::{Deserialize, Serialize, Serializer};
use tokio::sync::{Mutex, MutexGuard, watch};
use tokio::time::{Instant, timeout};
use transfer::{
    FollowedSource, ImportSource, ImportTargets, Origins, Side, SourceNotes, TransferError,
};

use self::marks::KeyOwner;
use super::{CheckedLayout, check_layout};
use crate::clients::store::Document;
use crate::control::Control;
use crate::control::guard::{self, Consent};
use crate::error::{DashboardError, Result};
use crate::order::OrderResult;
use crate::order::source_url::SourceUrl;
use crate::problem::Problem;
use crate::product::{Operation, Product, ProductChange, Refusal};

const SOURCES_MAX: usize = 256;

/// How long a forced end waits for the last changes.
const FORCE_TIME: Duration = Duration::from_secs(20);

/// The state of an import, as it is stored.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ImportRecord {
    #[serde(serialize_with = "with_passwords")]
    sources: Vec<(SourceUrl, SourceNotes)>,
    /// The operator has stopped the writers of sources without a feed.
    allows_unfollowed: bool,
    duplicates: Option<DuplicateRule>,
    /// Caches may evict keys. A change can then give a key a wrong value until the last comparison, so clients cannot read.
    allows_eviction: bool,
    /// A load has closed the product, not an import.
    is_load: bool,
    /// The last import has ended with its keys.
    is_finished: bool,
    /// Whether the import marks the groups. Earlier versions set no marks.
    has_marks: bool,
    /// What the last complete copy comes from. Empty if the operator gives that copy up. `None` in the
    /// records of earlier versions.
    followed: Option<Vec<FollowedSource>>,
}

/// Serializes the sources with their passwords, because the next leader has to log in to them.
fn with_passwords<S: Serializer>(
    sources: &[(SourceUrl, SourceNotes)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(sources.iter().map(|(url, notes)| (url.expose(), notes)))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Task {
    Verify,
    Finish { is_forced: bool },
}

/// What orders want from the running attempt.
#[derive(Default)]
struct Wishes {
    /// The task that an order has requested, with the id of its result.
    task: Option<(Task, String)>,
    /// How many orders wait for the end of the attempt.
    stops: usize,
}

/// The import of a leader, if any.
pub(crate) struct Imports {
    control: Rc<Control>,
    record: RefCell<ImportRecord>,
    owner: Cell<KeyOwner>,
    /// The last attempt has found that the sources may lack changes of the product.
    is_ahead: Cell<bool>,
    report: RefCell<ImportReport>,
    /// The report that operators see while a wider access is being sent to the proxies.
    frozen_report: RefCell<Weak<Option<ImportReport>>>,
    /// When the keys of the current phase began to count.
    counting_since: Cell<Option<Instant>>,
    /// The lag of each source.
    lags_ms: RefCell<Vec<u64>>,
    wishes: watch::Sender<Wishes>,
    /// Held by an attempt, and by the orders that begin or end an import.
    turn: Mutex<()>,
}

/// Refuses a proxy that would accept writes.
pub(crate) fn check_proxy(proxy: &Proxy, stats: &Stats) -> Result<(), Refusal> {
    if stats.registration.as_ref().is_some_and(|registration| registration.access.is_some()) {
        Ok(())
    } else {
        Err(Refusal::new(format!(
            "the proxy {} is a codis-proxy or an earlier version of Keyway, which cannot refuse \
             writes: an import needs its upgrade",
            proxy.admin_addr
        )))
    }
}

/// Refuses unless all proxies answer, and can refuse writes.
async fn check_proxies(control: &Control) -> Result<(), Refusal> {
    for proxy in control.all_proxies() {
        let stats = control.proxies.stats(&proxy).await;
        let stats = stats
            .map_err(|error| Refusal::new(format!("the proxy {}: {error}", proxy.admin_addr)))?;
        check_proxy(&proxy, &stats)?;
    }
    Ok(())
}

fn of_server(error: TransferError) -> DashboardError {
    match error {
        TransferError::Unfit { text } => Refusal::new(text).into(),
        TransferError::Failed { text } => DashboardError::Server(text),
    }
}

impl ImportRecord {
    /// The sources with their logins. A source without a password uses its entry in `server_logins`, if any.
    /// It never gets the password of the product.
    fn parsed(&self, control: &Control) -> Result<Vec<ImportSource>, Refusal> {
        let source = |(url, notes): &(SourceUrl, SourceNotes)| {
            let url = url.parse()?;
            if url.database != 0 {
                return Err(Refusal::new(format!(
                    "an import copies all databases: give {} without one",
                    url.addr
                )));
            }
            let listed = control.settings.logins.listed.iter().find(|login| login.addr == url.addr);
            let login = if url.password.is_empty() { listed.unwrap_or(&url) } else { &url };
            Ok(ImportSource {
                addr: url
                    .addr
                    .parse()
                    .map_err(|error: routing::RoutingError| Refusal::new(error.to_string()))?,
                credentials: Credentials {
                    user: login.user.clone().unwrap_or_default(),
                    password: login.password.clone(),
                },
                notes: notes.clone(),
            })
        };
        self.sources.iter().map(source).collect()
    }

    fn followed(&self) -> Vec<FollowedSource> {
        let noted = || self.sources.iter().flat_map(|(_, notes)| notes.primaries()).collect();
        self.followed.clone().unwrap_or_else(noted)
    }

    fn addrs(&self) -> Vec<String> {
        self.sources.iter().map(|(url, _)| url.to_string()).collect()
    }
}

impl Imports {
    pub(crate) fn restore(control: Rc<Control>, stored: ImportRecord) -> Self {
        control.set_load_exclusive(stored.is_load);
        let record = RefCell::new(stored);
        Self {
            control,
            record,
            owner: Default::default(),
            is_ahead: Cell::new(false),
            report: Default::default(),
            frozen_report: Default::default(),
            counting_since: Default::default(),
            lags_ms: Default::default(),
            wishes: Default::default(),
            turn: Default::default(),
        }
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.record.borrow().is_finished
    }

    /// The report that operators see. It never shows more access than the proxies grant.
    pub(crate) fn shown(&self) -> Option<ImportReport> {
        self.frozen_report.borrow().upgrade().map_or_else(|| self.report(), Rc::unwrap_or_clone)
    }

    /// Operators see the current report until the result is dropped. `frozen_report` is a weak
    /// reference to that result, so dropping it ends the freeze.
    fn freeze_report(&self) -> Rc<Option<ImportReport>> {
        let report = Rc::new(self.report());
        self.frozen_report.replace(Rc::downgrade(&report));
        report
    }

    fn running(&self) -> Result<ImportReport, Refusal> {
        self.report().ok_or_else(|| Refusal::new("no import runs"))
    }

    /// The current report, or `None` if no import runs.
    fn report(&self) -> Option<ImportReport> {
        let access = self.control.read(Product::access);
        if access.is_open() || self.record.borrow().is_load {
            return None;
        }
        let mut report = self.report.borrow().clone();
        report.given = self.record.borrow().addrs();
        report.serves_reads = access == ClientAccess::ReadOnly;
        if report.given.is_empty() && self.turn.try_lock().is_ok() {
            report.error = Some(
                "its sources are not known any more: start it again, cancel it, or open a \
                 complete copy with `import finish --force`"
                    .to_owned(),
            );
            report.is_stuck = true;
        }
        match self.wishes.borrow().task {
            Some((Task::Verify, _)) => report.phase = ImportPhase::Verifying,
            Some(_) => report.phase = ImportPhase::Finishing,
            None => {}
        }
        report.keys_total = report.keys_total.max(report.keys);
        let elapsed = self.counting_since.get().map(|since| since.elapsed().as_secs());
        report.seconds_left = elapsed.and_then(|elapsed| {
            (report.keys_total - report.keys).saturating_mul(elapsed).checked_div(report.keys)
        });
        let is_followed = report.sources.iter().all(|(_, feed)| *feed != ImportFeed::None);
        let is_following =
            !matches!(report.phase, ImportPhase::Connecting | ImportPhase::Copying) && is_followed;
        report.lag_ms = if is_following && !report.is_cut {
            self.lags_ms.borrow().iter().copied().max()
        } else {
            None
        };
        Some(report)
    }

    pub(crate) fn problem(&self) -> Option<Problem> {
        let Some(report) = self.report() else { return self.problem_of_load() };
        let effect =
            if report.serves_reads { "clients can only read" } else { "clients cannot use keys" };
        Some(match report.error {
            Some(error) => Problem::new(
                ProblemKind::StalledImport,
                format!("the import is behind, and {effect}: {error}"),
            ),
            None => {
                Problem::new(ProblemKind::Import, format!("an import is not finished, so {effect}"))
                    .warning()
            }
        })
    }

    async fn store(&self, record: ImportRecord) -> Result<()> {
        self.control.store_document(Document::Import, &record).await?;
        self.control.set_load_exclusive(record.is_load);
        self.record.replace(record);
        Ok(())
    }

    /// Ends the running attempt, and keeps the next one from beginning.
    async fn stop(&self) -> MutexGuard<'_, ()> {
        self.wishes.send_modify(|wishes| wishes.stops += 1);
        let turn = self.turn.lock().await;
        self.wishes.send_modify(|wishes| wishes.stops -= 1);
        turn
    }

    pub(super) async fn start(
        &self,
        urls: &[SourceUrl],
        duplicates: Option<DuplicateRule>,
        allows_eviction: bool,
        consent: Consent,
    ) -> Result<OrderResult> {
        let control = &self.control;
        if urls.is_empty() || urls.len() > SOURCES_MAX {
            return Err(Refusal::new(format!("an import has 1 to {SOURCES_MAX} sources")).into());
        }
        let sources = urls.iter().map(|url| (url.clone(), SourceNotes::default())).collect();
        let mut record = ImportRecord {
            sources,
            allows_unfollowed: consent == Consent::Given,
            duplicates,
            allows_eviction,
            has_marks: true,
            ..ImportRecord::default()
        };
        let given = record.parsed(control)?;
        control.check_current()?;
        // An import without sources is left when a leader has ended while the import began or was
        // cancelled. It cannot be retried, so it is started anew below.
        if let Some(report) = self.report().filter(|report| !report.given.is_empty()) {
            return self.retry(record, &report, consent).await;
        }
        let _turn =
            self.turn.try_lock().map_err(|_| Refusal::new("another import begins or ends"))?;
        let access = control.read(Product::access);
        let is_new = access.is_open() || self.record.borrow().is_load;
        control.admit(if is_new { Operation::Import } else { Operation::KeyStep })?;
        let checked = CheckedLayout::of(control).await?;
        let context = checked.primaries.context();
        check_proxies(control).await?;
        let mut targets = checked.connect().await.map_err(of_server)?;
        check_empty(&mut targets).await?;
        let origins = Origins::find(&given, &context).await.map_err(of_server)?;
        let mut import = attempt::connect(&origins, &mut targets, allows_eviction, None)
            .await
            .map_err(of_server)?;
        let feeds = import.feeds();
        let libraries = import.extra_libraries().await.map_err(of_server)?;
        let warnings = attempt::warnings(control, &origins, &import).await;
        drop(import);
        let deletion = |name| {
            format!("the function library `{name}` would be deleted, because no source has it")
        };
        let risks = attempt::unfollowed(&feeds).into_iter().chain(libraries.first().map(deletion));
        guard::check(consent, risks.reduce(|first, second| format!("{first}; {second}")))?;
        // ORDER: a leader that finds the sources deletes all keys. So the sources are only stored after the
        // last client has written.
        self.store(ImportRecord::default()).await?;
        let closed = async {
            close(control, &checked.layout).await?;
            check_empty(&mut targets).await
        };
        if let Err(error) = closed.await {
            set_access(control, access).await?;
            return Err(error);
        }
        record.sources.iter_mut().zip(origins.notes).for_each(|(source, notes)| source.1 = notes);
        self.owner.set(KeyOwner::Import);
        self.report.replace(ImportReport { sources: feeds, warnings, ..ImportReport::default() });
        self.store(record).await?;
        // The empty change wakes `run`, which begins the first attempt.
        self.wishes.send_modify(|_| {});
        Ok(OrderResult::Done)
    }

    /// Begins the next attempt at once, for a request that repeats the sources of the running
    /// import, perhaps with other passwords.
    async fn retry(
        &self,
        mut record: ImportRecord,
        report: &ImportReport,
        consent: Consent,
    ) -> Result<OrderResult> {
        if record.addrs() != report.given {
            return Err(Refusal::new("another import runs: finish or cancel it first").into());
        }
        if report.error.is_some() && (report.phase == ImportPhase::Connecting || report.is_cut) {
            let is_ahead = self.is_ahead.get() && report.serves_reads;
            let is_unmarked = self.owner.get() == KeyOwner::Clients;
            let risk = if is_unmarked {
                Some("the keys of the product would be deleted, and clients may have written them")
            } else if is_ahead {
                Some("a source may lack changes, and its keys would replace those of the product")
            } else {
                None
            };
            guard::check(consent, risk.map(str::to_owned))?;
            let _turn = self.stop().await;
            if is_unmarked {
                self.owner.set(KeyOwner::Import);
            }
            let old = self.record.borrow().clone();
            self.running()?;
            record.followed = if is_ahead { Some(Vec::new()) } else { old.followed };
            record.allows_unfollowed |= old.allows_unfollowed;
            record.allows_eviction |= old.allows_eviction;
            record.has_marks = old.has_marks;
            record.duplicates = record.duplicates.or(old.duplicates);
            record.sources.iter_mut().zip(old.sources).for_each(|(new, old)| new.1 = old.1);
            self.store(record).await?;
            let mut report = self.report.borrow_mut();
            report.error = None;
            report.is_stuck = false;
        }
        Ok(OrderResult::Done)
    }

    pub(super) fn verify(&self) -> Result<OrderResult> {
        Ok(OrderResult::Text(self.request(Task::Verify)?))
    }

    pub(super) fn finish(&self) -> Result<OrderResult> {
        Ok(OrderResult::Text(self.request(Task::Finish { is_forced: false })?))
    }

    /// Asks the running attempt to execute a task. Returns the id of the result.
    fn request(&self, task: Task) -> Result<String, Refusal> {
        let control = &self.control;
        let report = self.running()?;
        let obstacle = match (report.phase, report.error) {
            (ImportPhase::Verifying | ImportPhase::Finishing, _) => {
                "another `verify` or `finish` runs".to_owned()
            }
            (ImportPhase::Following, _) if !report.is_cut => {
                let id = format!("{}-{}", control.term_number(), control.next_update().1);
                self.wishes.send_modify(|wishes| wishes.task = Some((task, id.clone())));
                return Ok(id);
            }
            (_, Some(error)) => format!("the import does not follow its sources: {error}"),
            (_, None) => "the import has not copied all keys yet".to_owned(),
        };
        Err(Refusal::new(obstacle))
    }

    pub(super) async fn force(&self) -> Result<OrderResult> {
        let control = &self.control;
        if self.request(Task::Finish { is_forced: true }).is_ok() {
            let mut wishes = self.wishes.subscribe();
            // The result of the wait is ignored: if the attempt has not opened the product in time,
            // the code below does.
            let _ = timeout(FORCE_TIME, wishes.wait_for(|wishes| wishes.task.is_none())).await;
            if control.read(|product| product.access().is_open()) {
                return Ok(OrderResult::Text(
                    "the product is open for writes. It lacks what the sources execute from now on"
                        .to_owned(),
                ));
            }
        }
        let lack = || {
            if self.running()?.serves_reads {
                Ok("without the last changes of the sources")
            } else if self.owner.get() == KeyOwner::Clients {
                Ok("with the keys that it had. Unless this import had ended before, they are \
                     only a part of those of the sources")
            } else if self.record.borrow().allows_eviction {
                Err(Refusal::new(
                    "keys may be wrong after evictions: stop the writers and finish without \
                     --force, or cancel the import",
                ))
            } else {
                Err(Refusal::new(
                    "the product has only a part of the keys: wait for the copy, or cancel the \
                     import",
                ))
            }
        };
        // The check runs twice: first so that a refused order does not stop the attempt, and again
        // because the attempt may have gone on until it has stopped.
        lack()?;
        let _turn = self.stop().await;
        let lack = lack()?;
        self.open(&CheckedLayout::of(control).await?, true).await?;
        Ok(OrderResult::Text(format!("the product is open for writes, {lack}")))
    }

    pub(super) async fn cancel(&self, consent: Consent) -> Result<OrderResult> {
        let control = &self.control;
        let rest = match self.running()?.error {
            Some(error) => format!("They may be the only copy: {error}"),
            None => "The sources keep theirs".to_owned(),
        };
        let risk = format!("all keys and functions of the product would be deleted. {rest}");
        guard::check(consent, Some(risk))?;
        let _turn = self.stop().await;
        self.running()?;
        let checked = CheckedLayout::of(control).await?;
        let context = checked.primaries.context();
        let mut targets = checked.connect().await.map_err(of_server)?;
        // INVARIANT D-14. Keys are only deleted while the stored access is closed. The connections
        // were opened before this write, so a later leader finds and closes them.
        close(control, &checked.layout).await?;
        self.store(ImportRecord::default()).await?;
        targets.clear(&context).await.map_err(of_server)?;
        self.open(&checked, false).await.map(|()| OrderResult::Done)
    }

    /// Opens the product for clients. Also removes the passwords of the sources from the store.
    async fn open(&self, checked: &CheckedLayout<'_>, is_finished: bool) -> Result<()> {
        let control = &self.control;
        // INVARIANT D-14, D-16. Connecting closes the connections of earlier attempts, and the
        // marks are removed, both before clients may write.
        let mut targets = checked.connect().await.map_err(of_server)?;
        control.confirm_term().await?;
        let replicas = |group| control.awaited_replicas(group, Side::Target);
        targets.unmark(&checked.primaries.context(), replicas).await.map_err(of_server)?;
        check_layout(control, &checked.layout)?;
        let _frozen = self.freeze_report();
        control.change(|_| Ok(vec![ProductChange::Access(ClientAccess::Open)])).await?;
        let record = ImportRecord { is_finished, has_marks: true, ..ImportRecord::default() };
        self.record.replace(record.clone());
        self.report.take();
        self.store(record).await?;
        control.send_settings().await
    }
}

async fn check_empty(targets: &mut ImportTargets) -> Result<()> {
    match targets.keys().await.map_err(of_server)? {
        0 => Ok(()),
        keys => Err(Refusal::new(format!(
            "the product has {keys} keys, and an import needs an empty one. `keys load` adds the \
             keys of RDB files"
        ))
        .into()),
    }
}

async fn set_access(control: &Control, access: ClientAccess) -> Result<()> {
    let change = ProductChange::Access(access);
    control.change_if(|product| (product.access() != access).then_some(change)).await?;
    control.send_settings().await
}

/// Closes the product, and returns when no client uses keys any more. The write to the store also checks the
/// term.
async fn close(control: &Control, layout: &KeyLayout) -> Result<()> {
    set_access(control, ClientAccess::Loading).await?;
    check_layout(control, layout)?;
    // A hold only begins when the requests in flight have ended, so an empty one waits for them.
    control.holding_all(async {}).await
}
