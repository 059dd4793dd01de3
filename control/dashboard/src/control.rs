//! What a leader can do: change the product, and update the proxies.
//!
//! A change is checked, stored, and then applied. `updates.rs` sends it to the proxies.
//!
//! After a failed write to the coordinator, the leader resigns (`store.rs`). An outdated leader changes nothing
//! (`control/generations.rs`).

pub(crate) mod codis_proxies;
pub(crate) mod fitness;
mod generations;
pub(crate) mod graces;
pub(crate) mod guard;
mod hanging;
pub(crate) mod histories;
mod holds;
mod load;
mod lookups;
pub(crate) mod losses;
pub(crate) mod notes;
pub(crate) mod primaries;
pub(crate) mod replicas;
pub(crate) mod strict;
mod updates;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use admin_api::product::EventReport;
use coordinator::CoordinatorError;
use serde::Serialize;
use slog::{Logger, error, warn};
use tokio::sync::{Mutex, Notify};
use tokio::task::JoinSet;
use transfer::Replicas;

use self::generations::StoreCheck;
pub(crate) use self::generations::{ProxyTable, generation_of};
use self::graces::Graces;
use self::histories::Histories;
use self::losses::Losses;
use self::notes::{Configuration, MaintainedServers};
pub(crate) use self::updates::UpdateError;
use self::updates::Updates;
use crate::clients::proxies::Proxies;
use crate::clients::proxies::leases::Leases;
use crate::clients::servers::Servers;
use crate::clients::store::{Document, NewDocument, Store};
use crate::error::{DashboardError, Result};
use crate::events::{Events, OWN_NAME};

use crate::product::copies::without_lost_leftovers;
use crate::product::{Activity, KEY_SPACE, Operation, Product, ProductChange, Refusal};
use crate::settings::DashboardSettings;

/// The product of a leader, and the ways to change it.
pub(crate) struct Control {
    pub(crate) settings: Rc<DashboardSettings>,
    pub(crate) proxies: Rc<Proxies>,
    pub(crate) servers: Rc<Servers>,
    pub(crate) log: Logger,
    pub(crate) events: Events,
    /// Notified after each change.
    pub(crate) changed: Notify,
    pub(crate) store: Rc<Store>,
    pub(crate) leases: Leases,
    product: RefCell<Product>,
    /// Held while a change is checked and stored.
    turn: Mutex<()>,
    updates: Updates,
    /// Everything that this leader does. BOUND: one task per batch, promotion, proxy and server.
    tasks: RefCell<JoinSet<()>>,
    /// Groups whose promotion a request executes.
    pub(crate) promoting: RefCell<BTreeSet<u16>>,
    /// What failovers have lost.
    pub(crate) losses: Losses,
    /// What is stored about the data of each group.
    pub(crate) histories: Histories,
    /// The replicas that confirm keys, by group.
    replicas: RefCell<BTreeMap<u16, Rc<Replicas>>>,
    /// The primaries for which proxies hold requests during an outage.
    pub(crate) replaceable: RefCell<BTreeSet<String>>,
    /// Servers in maintenance.
    pub(crate) maintained: RefCell<MaintainedServers>,
    /// The server of each group that a request is taking out of use.
    pub(crate) leaving: RefCell<BTreeMap<u16, String>>,
    /// What this leader has configured in the Sentinels.
    pub(crate) sentinels: Configuration,

    store_check: StoreCheck,
    /// The time that primaries get for big keys.
    pub(crate) graces: Rc<Graces>,
    has_resigned: Cell<bool>,
    /// Notified when the leader resigns.
    resigned: Notify,
}

impl Control {
    pub(crate) fn new(
        settings: Rc<DashboardSettings>,
        proxies: Rc<Proxies>,
        store: Rc<Store>,
        leases: Leases,
        product: Product,
        events: Events,
        log: Logger,
    ) -> Self {
        let servers =
            Rc::new(Servers::new(settings.logins.clone(), settings.min_replicas_to_write > 0));
        Self {
            settings,
            proxies,
            servers,
            log,
            events,
            changed: Notify::new(),
            store,
            leases,
            product: RefCell::new(product),
            turn: Mutex::default(),
            updates: Updates::default(),
            tasks: RefCell::default(),
            promoting: RefCell::default(),
            losses: Losses::default(),
            histories: Histories::default(),
            replicas: RefCell::default(),
            replaceable: RefCell::default(),
            maintained: RefCell::default(),
            leaving: RefCell::default(),
            sentinels: Configuration::default(),

            store_check: StoreCheck::default(),
            graces: Rc::default(),
            has_resigned: Cell::new(false),
            resigned: Notify::new(),
        }
    }

    /// Reads the product.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Product) -> T) -> T {
        read(&self.product.borrow())
    }

    /// Whether this leader may change servers and proxies.
    pub(crate) fn may_act(&self) -> bool {
        !self.has_resigned.get()
            && self.store_check.is_current()
            && !self.store_check.is_replaced.get()
    }

    /// Makes the changes that `plan` returns for the current product.
    pub(crate) async fn change(
        &self,
        plan: impl FnOnce(&Product) -> Result<Vec<ProductChange>, Refusal>,
    ) -> Result<Vec<ProductChange>> {
        self.change_with(&[], plan).await
    }

    /// Like [`Self::change`], for a plan with a single change.
    pub(crate) async fn change_one(
        &self,
        plan: impl FnOnce(&Product) -> Result<ProductChange, Refusal>,
    ) -> Result<()> {
        self.change(|product| Ok(vec![plan(product)?])).await.map(drop)
    }

    /// Like [`Self::change`], for a change that may be unnecessary. Returns whether it was made.
    pub(crate) async fn change_if(
        &self,
        plan: impl FnOnce(&Product) -> Option<ProductChange>,
    ) -> Result<bool> {
        Ok(!self.change(|product| Ok(Vec::from_iter(plan(product)))).await?.is_empty())
    }

    /// Like [`Self::change`], but also stores documents that the next leader needs for the changes.
    pub(crate) async fn change_with(
        &self,
        documents: &[NewDocument],
        plan: impl FnOnce(&Product) -> Result<Vec<ProductChange>, Refusal>,
    ) -> Result<Vec<ProductChange>> {
        let _turn = self.turn.lock().await;
        let changes = self.read(plan)?;
        self.read(|product| product.admit_changes(&changes))?;
        let changes =
            self.read(|product| product.keep_durable(without_lost_leftovers(product, changes)))?;
        self.store(&changes, documents).await?;
        self.apply(&changes);
        Ok(changes)
    }

    /// Fails if another dashboard has become the leader: an empty write to the store checks the
    /// term. After a success, every later leader begins after the connections that exist now were
    /// opened, so it finds and closes them.
    pub(crate) async fn confirm_term(&self) -> Result<()> {
        self.confirm_term_after(|| Ok(())).await
    }

    /// Like [`Self::confirm_term`], but first runs `step` while no change is being stored.
    pub(crate) async fn confirm_term_after(
        &self,
        step: impl FnOnce() -> Result<(), Refusal>,
    ) -> Result<()> {
        let _turn = self.turn.lock().await;
        step()?;
        self.store(&[], &[]).await
    }

    /// Refuses an operation that has to wait for another one.
    pub(crate) fn admit(&self, operation: Operation) -> Result<(), Refusal> {
        self.read(|product| product.admit(operation))
    }

    /// Notes what commands do with the keys.
    pub(crate) fn set_reserved(&self, activities: BTreeSet<Activity>) {
        self.product.borrow_mut().reserved = activities;
    }

    /// Sets whether a closed product belongs to a load.
    pub(crate) fn set_load_exclusive(&self, is_exclusive: bool) {
        self.product.borrow_mut().is_load_exclusive = is_exclusive;
    }

    /// The number of this leader.
    pub(crate) fn term_number(&self) -> u64 {
        self.store.term_number()
    }

    /// Runs a task until it ends or the term of this leader does.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let mut tasks = self.tasks.borrow_mut();
        // Removes the tasks that have ended, so that the set does not grow.
        while tasks.try_join_next().is_some() {}
        tasks.spawn_local(net::boxed(task));
    }

    /// Ends all tasks.
    pub(crate) fn end(&self) {
        self.has_resigned.set(true);
        self.tasks.borrow_mut().abort_all();
    }

    /// Ends the term of this leader. It changes nothing any more.
    pub(crate) fn resign(&self) {
        self.has_resigned.set(true);
        self.resigned.notify_waiters();
    }

    /// Whether the leader has resigned.
    pub(crate) fn has_resigned(&self) -> bool {
        self.has_resigned.get()
    }

    /// Returns when the leader has resigned.
    pub(crate) async fn resigned(&self) {
        let resigned = self.resigned.notified();
        if !self.has_resigned.get() {
            resigned.await;
        }
    }

    /// Adds what this dashboard has done by itself to the event log.
    pub(crate) async fn report(&self, action: String) {
        self.report_result(action, None).await;
    }

    /// Like [`Self::report`], for an action that may have failed with `error`.
    pub(crate) async fn report_result(&self, action: String, error: Option<String>) {
        self.note(EventReport {
            user: OWN_NAME.to_owned(),
            action,
            error,
            ..EventReport::default()
        })
        .await;
    }

    /// Adds an event to the log and stores it. A failure only loses events.
    pub(crate) async fn note(&self, event: EventReport) {
        self.events.add(event);
        self.save_document(Document::Events, &self.events.all()).await;
        if self.store_check.is_replaced.get() {
            self.resign();
        }
    }

    /// Stores a document. A failure only loses this version.
    pub(crate) async fn save_document(&self, name: Document, value: &impl Serialize) {
        let data = serde_json::to_vec(value).unwrap_or_default();
        let _turn = self.turn.lock().await;
        if !self.has_resigned.get()
            && let Err(error) = self.store.overwrite_document(name, data).await
        {
            warn!(self.log, "cannot store a document"; "document" => ?name, "error" => %error);
        }
    }

    /// Stores a document that the next leader relies on. After a failure, this leader resigns.
    pub(crate) async fn store_document(
        &self,
        name: Document,
        value: &impl Serialize,
    ) -> Result<()> {
        let data = serde_json::to_vec(value).unwrap_or_default();
        let _turn = self.turn.lock().await;
        self.check_current()?;
        self.write_or_resign(self.store.save_document(name, data)).await
    }

    async fn store(&self, changes: &[ProductChange], documents: &[NewDocument]) -> Result<()> {
        self.check_current()?;
        self.write_or_resign(self.store.write(changes, documents)).await?;
        self.announce();
        Ok(())
    }

    /// Awaits a write to the store. After a failure it is unknown what is stored, so this leader
    /// resigns, and the next term reads the product again.
    async fn write_or_resign(
        &self,
        write: impl Future<Output = Result<(), CoordinatorError>>,
    ) -> Result<()> {
        if self.has_resigned.get() {
            return Err(DashboardError::NoLeader);
        }
        write.await.map_err(|error| {
            if !self.has_resigned.get() {
                error!(self.log, "this dashboard resigns as the leader and reads the product again";
                    "error" => %error);
            }
            self.resign();
            DashboardError::Store(error)
        })
    }

    fn apply(&self, changes: &[ProductChange]) {
        self.product.borrow_mut().apply(changes);
        self.announce();
        self.changed.notify_waiters();
    }
}

/// The numbers of all slots.
pub(crate) fn all_slots() -> Vec<u16> {
    (0..KEY_SPACE.slot_count()).collect()
}

/// The slots in some changes.
pub(crate) fn slots_of(changes: &[ProductChange]) -> Vec<u16> {
    let slot = |change: &ProductChange| match change {
        ProductChange::Slot(slot) => Some(slot.id),
        _ => None,
    };
    changes.iter().filter_map(slot).collect()
}
