//! What a leader can do: change the product, and update the proxies.
//!
//! ```text
//! change           check ─► store ─► apply
//! fill             the current slots ─► all proxies
//! lock             apply ─► all proxies ─► store         (a refusal restores the previous slots)
//! ```
//!
//! A proxy always receives the current state of a slot, and one update at a time. Updates are numbered, and proxies
//! refuse those that arrive late, also from an earlier leader. If a proxy does not accept one, it is marked, and [`crate::observer`] updates it as soon
//! as it answers.
//!
//! After a failed write to the coordinator, the leader resigns (`store.rs`). An outdated leader changes nothing
//! (`control/generations.rs`).

mod generations;
pub(crate) mod graces;
pub(crate) mod hanging;
mod holds;
pub(crate) mod notes;
mod slot_requests;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coordinator::CoordinatorError;
use coordinator::codis3::Proxy;
use slog::{Logger, error, warn};
use tokio::sync::{Mutex, Notify};
use tokio::task::JoinSet;
use tokio::time::timeout;
use transfer::Replicas;

use self::generations::Standing;
pub(crate) use self::generations::{ProxyTable, generation_of};
use self::graces::Graces;
use self::notes::{Configuration, DepartedProxies, MaintainedServers, RefusedProxies};
use crate::error::DashboardError;
use crate::events::{Events, ProductEvent, RequestCounts};
use crate::failover::losses::Losses;
use crate::keys::backups::Reservations;
use crate::product::copies::without_lost_leftovers;
use crate::product::{KEY_SPACE, Product, ProductChange, Refusal};
use crate::proxies::leases::Leases;
use crate::proxies::{Patience, Proxies};
use crate::roles::histories::Histories;
use crate::servers::Servers;
use crate::settings::DashboardSettings;
use crate::store::{Document, NewDocument, Store};

/// The timeout for locking slots. Clients of the other proxies wait for so long if one proxy hangs.
const LOCK: Patience = Patience { limit: Duration::from_secs(3), cut_off_after: None };

/// The same if the server of the slots does not answer.
const LOCK_OF_LOST_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for other updates. A proxy waits for the requests in flight, up to its `fill_timeout`.
const FILL: Patience = Patience { limit: Duration::from_secs(15), cut_off_after: None };

/// See the module.
pub(crate) struct Control {
    pub(crate) settings: Rc<DashboardSettings>,
    pub(crate) proxies: Rc<Proxies>,
    pub(crate) servers: Rc<Servers>,
    pub(crate) log: Logger,
    events: Events,
    /// Notified after each change.
    pub(crate) changed: Notify,
    pub(crate) store: Rc<Store>,
    pub(crate) leases: Rc<Leases>,
    product: Rc<RefCell<Product>>,
    /// Held while a change is checked and stored.
    turn: Mutex<()>,
    /// Held while the placement rules are changed.
    pub(crate) placing: Mutex<()>,
    /// Held while a proxy is updated, by token. So one that does not answer delays no other.
    filling: RefCell<BTreeMap<String, Arc<Mutex<()>>>>,
    /// The updates that this leader has sent.
    updates: Rc<Cell<u64>>,
    /// The tokens of proxies that may have an older version of the slots.
    outdated: RefCell<BTreeSet<String>>,
    /// Everything that this leader does. BOUND: one task per batch, promotion, proxy and server.
    tasks: RefCell<JoinSet<()>>,
    /// Groups whose promotion a request executes.
    pub(crate) promoting: RefCell<BTreeSet<u16>>,
    /// What failovers have lost.
    pub(crate) losses: Losses,
    /// What is stored about the data of each group.
    pub(crate) histories: Histories,
    /// The replicas that confirm keys, by group.
    pub(crate) replicas: RefCell<BTreeMap<u16, Rc<Replicas>>>,
    /// Servers in maintenance.
    pub(crate) maintained: RefCell<MaintainedServers>,
    /// What the Sentinels have.
    pub(crate) sentinels: Configuration,
    /// Proxies that do not belong to the product.
    pub(crate) departed: DepartedProxies,
    pub(crate) refused_proxies: RefusedProxies,
    pub(crate) reservations: Reservations,
    standing: Standing,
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
            leases: Rc::new(leases),
            product: Rc::new(RefCell::new(product)),
            turn: Mutex::default(),
            placing: Mutex::default(),
            filling: RefCell::default(),
            updates: Rc::default(),
            outdated: RefCell::default(),
            tasks: RefCell::default(),
            promoting: RefCell::default(),
            losses: Losses::default(),
            histories: Histories::default(),
            replicas: RefCell::default(),
            maintained: RefCell::default(),
            sentinels: Configuration::default(),
            departed: DepartedProxies::default(),
            refused_proxies: RefusedProxies::default(),
            reservations: Reservations::default(),
            standing: Standing::default(),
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
        !self.has_resigned.get() && self.standing.is_current() && !self.standing.is_replaced.get()
    }

    /// Makes the changes that `plan` returns for the current product.
    pub(crate) async fn change(
        &self,
        plan: impl FnOnce(&Product) -> Result<Vec<ProductChange>, Refusal>,
    ) -> Result<Vec<ProductChange>, DashboardError> {
        self.change_with(&[], plan).await
    }

    /// The same, together with documents that the next leader needs for these changes.
    pub(crate) async fn change_with(
        &self,
        documents: &[NewDocument],
        plan: impl FnOnce(&Product) -> Result<Vec<ProductChange>, Refusal>,
    ) -> Result<Vec<ProductChange>, DashboardError> {
        let _turn = self.turn.lock().await;
        let changes = self.read(plan)?;
        self.read(|product| self.reservations.check(product, &changes))?;
        let changes =
            self.read(|product| product.keep_durable(without_lost_leftovers(product, changes)))?;
        self.store(&changes, documents).await?;
        self.apply(&changes);
        Ok(changes)
    }

    /// Updates all proxies before the change is stored. If one does not accept it, all get the old slots again.
    /// The caller owns the slots: they migrate, or their group promotes a replica. If the server of the slots does not
    /// answer, proxies wait for its replies until `cut_off_after`.
    pub(crate) async fn lock(
        &self,
        slots: &[u16],
        new: &[ProductChange],
        old: &[ProductChange],
        cut_off_after: Option<Duration>,
    ) -> Result<(), DashboardError> {
        self.check_current()?;
        self.apply(new);
        let (patience, lease_limit) = match cut_off_after {
            Some(_) => {
                let patience = Patience { limit: LOCK_OF_LOST_TIMEOUT, cut_off_after };
                (patience, self.leases.time_to_end())
            }
            None => (LOCK, Duration::ZERO),
        };
        if let Err(error) = self.fill_within(slots, patience, lease_limit).await {
            self.apply(old);
            if let Err(second) = self.fill(slots).await {
                warn!(self.log, "slots stay locked on a proxy until it answers"; "error" => %second);
            }
            return Err(error);
        }
        let _turn = self.turn.lock().await;
        self.store(new, &[]).await
    }

    /// Sends the current state of some slots to all proxies.
    pub(crate) async fn fill(&self, slots: &[u16]) -> Result<(), DashboardError> {
        self.fill_within(slots, FILL, Duration::ZERO).await
    }

    /// Proxies that do not answer and have no lease count as updated: they send no requests before they have the current
    /// slots. Waits up to `lease_limit` for the end of a lease.
    async fn fill_within(
        &self,
        slots: &[u16],
        patience: Patience,
        lease_limit: Duration,
    ) -> Result<(), DashboardError> {
        if !self.standing.is_current() {
            return self.check_current();
        }
        let proxies: Vec<Proxy> =
            self.read(|product| product.proxies().into_iter().cloned().collect());
        let mut updates = JoinSet::new();
        for proxy in proxies {
            let (client, leases) = (Rc::clone(&self.proxies), Rc::clone(&self.leases));
            let (product, sent) = (Rc::clone(&self.product), Rc::clone(&self.updates));
            let (slots, epoch, failover) = (slots.to_vec(), self.epoch(), self.settings.failover);
            let filling = self.filling(&proxy.token);
            let graces = Rc::clone(&self.graces);
            updates.spawn_local(async move {
                // ORDER: the slots are read, and leases revoked, while no other update of the proxy is in progress.
                let turn = if lease_limit.is_zero() {
                    timeout(patience.limit, filling.lock_owned()).await.ok()
                } else {
                    Some(filling.lock_owned().await)
                };
                if turn.is_none() {
                    return (proxy, turn, Err("no response to the last update".to_owned()));
                }
                if leases.is_revoked(&proxy.token) {
                    return (proxy, turn, Ok(()));
                }
                let forms = product.borrow().forms(&slots, &proxy);
                let next_number = || (epoch, next(&sent));
                let filled = tokio::select! {
                    biased;
                    filled = hanging::fill(&client, &proxy, &forms, next_number, patience, failover, &graces) => filled,
                    true = leases.revoke_later(&proxy.token, patience, lease_limit) => {
                        Err("no response".to_owned())
                    }
                };
                (proxy, turn, filled)
            });
        }
        let mut errors = Vec::new();
        while let Some(update) = updates.join_next().await {
            let Ok((proxy, turn, Err(error))) = update else { continue };
            self.outdated.borrow_mut().insert(proxy.token.clone());
            // INVARIANT F-7.
            if turn.is_some() && self.leases.revoke(&proxy.token, lease_limit).await {
                warn!(self.log, "a proxy that does not answer has no lease: it sends no requests until its slots are \
                    updated"; "proxy" => &proxy.admin_addr, "error" => error);
            } else {
                let addr = proxy.admin_addr;
                errors.push(format!("the proxy {addr} has not updated its slots: {error}"));
            }
        }
        if errors.is_empty() {
            return Ok(());
        }
        errors.push("remove a proxy that does not run any more".to_owned());
        Err(DashboardError::Unfinished(errors.join("; ")))
    }

    /// Sends all slots to one proxy.
    pub(crate) async fn fill_proxy(&self, proxy: &Proxy) -> Result<(), String> {
        let _turn = self.filling(&proxy.token).lock_owned().await;
        self.check_current().map_err(|error| error.to_string())?;
        if self.read(|product| product.proxy(&proxy.token).is_none()) {
            // It would never receive later updates.
            return Err("it was removed from the product".to_owned());
        }
        let forms = self.read(|product| product.all_forms(proxy));
        self.proxies.fill(proxy, &forms, || self.next_update(), FILL).await?;
        self.outdated.borrow_mut().remove(&proxy.token);
        // INVARIANT F-7.
        self.leases.allow(&proxy.token).await.map_err(|error| error.to_string())
    }

    /// Sends a proxy the order whether it needs a lease. `is_new`: its process has not been started yet.
    pub(crate) async fn enroll(&self, proxy: &Proxy, is_new: bool) -> Result<(), String> {
        let enrolled = self.leases.enroll(proxy, is_new, || self.next_update()).await;
        enrolled.map_err(|error| {
            // It is not known what is stored.
            self.resign();
            error.to_string()
        })
    }

    /// The number of this leader.
    pub(crate) fn epoch(&self) -> u64 {
        self.store.epoch()
    }

    /// The number of the next update.
    pub(crate) fn next_update(&self) -> (u64, u64) {
        (self.epoch(), next(&self.updates))
    }

    /// Held while a proxy is updated.
    pub(crate) fn filling(&self, token: &str) -> Arc<Mutex<()>> {
        Arc::clone(self.filling.borrow_mut().entry(token.to_owned()).or_default())
    }

    /// Whether a proxy has not accepted an update.
    pub(crate) fn is_outdated(&self, token: &str) -> bool {
        self.outdated.borrow().contains(token)
    }

    /// Compares the slots of a proxy, unless an update is in progress. Updates it if they differ.
    pub(crate) async fn compare_proxy(&self, proxy: &Proxy) -> Result<(), String> {
        let is_open = self.leases.is_open(&proxy.token);
        let differs = {
            let Ok(_turn) = self.filling(&proxy.token).try_lock_owned() else { return Ok(()) };
            let slots = self.proxies.slots(proxy).await?;
            let expected = self.read(|product| product.all_forms(proxy));
            let key = |form: &admin_api::SlotForm| {
                let source = form.migrate_from.clone();
                (form.id, form.locked, form.backend_addr.clone(), source)
            };
            let differs = !slots.iter().map(key).eq(expected.iter().map(key));
            if !differs && (is_open || self.leases.may_be_revoked(&proxy.token)) {
                self.send_sets(proxy).await?;
                self.leases.allow(&proxy.token).await.map_err(|error| error.to_string())?;
            }
            differs || self.is_outdated(&proxy.token)
        };
        if differs {
            if self.is_outdated(&proxy.token) {
                warn!(self.log, "updating a proxy whose slots are out of date"; "proxy" => &proxy.admin_addr);
            } else {
                // Also for an ordinary change that is stored, and whose update has not begun yet.
                slog::info!(self.log, "updating a proxy whose slots are out of date"; "proxy" => &proxy.admin_addr);
            }
            self.fill_proxy(proxy).await?;
        }
        if is_open { self.enroll(proxy, false).await } else { Ok(()) }
    }

    /// Runs a task until it ends or the term of this leader does.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let mut tasks = self.tasks.borrow_mut();
        while tasks.try_join_next().is_some() {}
        tasks.spawn_local(task);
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

    /// The last changes, the oldest first.
    pub(crate) fn events(&self) -> Vec<ProductEvent> {
        self.events.all()
    }

    /// The numbers of requests in the event log's term.
    pub(crate) fn event_counts(&self) -> RequestCounts {
        self.events.counts()
    }

    /// Adds a change to the event log and stores it. A failure only loses events.
    pub(crate) async fn note(&self, user: &str, action: String, error: Option<String>) {
        self.events.add(user, action, error);
        self.save_document(Document::Events, self.events.encode()).await;
        if self.standing.is_replaced.get() {
            self.resign();
        }
    }

    /// The same for a request that is executed later.
    pub(crate) async fn note_queued(&self, user: &str, action: String) {
        self.events.add_queued(user, action);
        self.save_document(Document::Events, self.events.encode()).await;
    }

    /// Stores a document. A failure only loses this version.
    pub(crate) async fn save_document(&self, name: Document, data: Vec<u8>) {
        let _turn = self.turn.lock().await;
        if !self.has_resigned.get()
            && let Err(error) = self.store.overwrite_document(name, data).await
        {
            warn!(self.log, "cannot store a document"; "document" => ?name, "error" => %error);
        }
    }

    /// Stores a document that the next leader relies on. After a failure, this one resigns.
    pub(crate) async fn store_document(
        &self,
        name: Document,
        data: Vec<u8>,
    ) -> Result<(), DashboardError> {
        let _turn = self.turn.lock().await;
        self.check_current()?;
        self.write_or_resign(self.store.save_document(name, data)).await
    }

    async fn store(
        &self,
        changes: &[ProductChange],
        documents: &[NewDocument],
    ) -> Result<(), DashboardError> {
        self.check_current()?;
        self.write_or_resign(self.store.write(changes, documents)).await?;
        self.announce();
        Ok(())
    }

    async fn write_or_resign(
        &self,
        write: impl Future<Output = Result<(), CoordinatorError>>,
    ) -> Result<(), DashboardError> {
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

/// Counts an update.
fn next(updates: &Cell<u64>) -> u64 {
    updates.set(updates.get() + 1);
    updates.get()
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
