//! The servers that must confirm writes, and what clients may do, as the dashboard has last sent them.
//!
//! With the mode `off`, requests only read one flag.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard};

use routing::durability::{ClientAccess, DurabilityForm, DurabilityMode};
use routing::{BackendAddr, RoutingError};
use tokio::sync::{Notify, mpsc, oneshot};

use super::probes::Probes;

/// The servers that must confirm writes, as the dashboard has last sent them.
#[derive(Debug, Default)]
pub struct InSyncSets {
    is_on: AtomicBool,
    /// An import restricts what clients may do.
    is_closed: AtomicBool,
    table: RwLock<InSyncTable>,
    /// Notified after each change. A `watch` would wake in a random order, which the simulation cannot repeat.
    pub(crate) changed: Notify,
    /// What the servers have last answered.
    pub probes: Probes,
    /// The number of gates that hold replies.
    pub(crate) busy_gates: AtomicUsize,
    /// Passes the current sets to the process that this one replaces, and answers when it uses them.
    predecessor: OnceLock<mpsc::Sender<oneshot::Sender<()>>>,
}

#[derive(Debug, Default)]
struct InSyncTable {
    form: DurabilityForm,
    /// The groups, by the address of each awaited server and of the primary.
    groups: BTreeMap<BackendAddr, Arc<Confirmers>>,
    /// Another process of this proxy may still use an earlier form.
    is_new: bool,
    /// The form is from the process that replaces this one. A late update of the dashboard is older.
    is_from_successor: bool,
}

/// The servers of one group.
#[derive(Debug)]
pub(crate) struct Confirmers {
    pub(crate) primary: BackendAddr,
    pub(crate) run_ids: BTreeMap<BackendAddr, Arc<str>>,
    /// The counts of refused commands that have to be checked.
    pub(crate) refusals: BTreeMap<BackendAddr, u64>,
    /// The mode is `strict`, and no replica is in sync.
    pub(crate) refuses_writes: bool,
}

impl InSyncSets {
    /// Whether writes need a confirmation.
    #[inline]
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::SeqCst)
    }

    /// Waits until writes need a confirmation.
    pub async fn until_on(&self) {
        loop {
            let changed = self.changed.notified();
            if self.is_on() {
                return;
            }
            changed.await;
        }
    }

    /// The number of groups whose writes this proxy is not known to be able to confirm. `None` with the mode `off`.
    #[must_use]
    pub fn unconfirmed_groups(&self) -> Option<usize> {
        let table = self.table();
        self.is_on()
            .then(|| table.form.groups.iter().filter(|group| !self.probes.confirms(group)).count())
    }

    /// Whether an import refuses some requests.
    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    /// What clients may do.
    #[must_use]
    pub fn access(&self) -> ClientAccess {
        self.table().form.access
    }

    /// The current sets.
    #[must_use]
    pub fn form(&self) -> DurabilityForm {
        self.table().form.clone()
    }

    /// Uses these sets for all replies from now on. Returns whether another process of this proxy
    /// may still use earlier sets, which is so until [`Self::settle`] is called for these.
    ///
    /// # Errors
    /// An address is invalid.
    pub fn set(&self, form: &DurabilityForm) -> Result<bool, RoutingError> {
        if self.table().form == *form {
            return Ok(self.table().is_new);
        }
        self.replace(form, false).map(|()| true)
    }

    /// Uses the sets of the process that replaces this one.
    ///
    /// # Errors
    /// An address is invalid.
    pub fn set_from_successor(&self, form: &DurabilityForm) -> Result<(), RoutingError> {
        self.replace(form, true)
    }

    /// Returns the requests of [`Self::update_predecessor`].
    pub fn connect_predecessor(&self) -> mpsc::Receiver<oneshot::Sender<()>> {
        let (sender, requests) = mpsc::channel(1);
        self.predecessor.get_or_init(|| sender);
        requests
    }

    /// Passes the current sets to the process that this one replaces. Returns whether it has confirmed them.
    pub async fn update_predecessor(&self) -> bool {
        let Some(predecessor) = self.predecessor.get() else { return false };
        let (confirm, confirmed) = oneshot::channel();
        predecessor.send(confirm).await.is_ok() && confirmed.await.is_ok()
    }

    /// Whether any reply waits for replicas.
    #[must_use]
    pub fn has_held_replies(&self) -> bool {
        self.busy_gates.load(Ordering::Relaxed) > 0
    }

    fn replace(&self, form: &DurabilityForm, is_from_successor: bool) -> Result<(), RoutingError> {
        let mut groups = BTreeMap::new();
        for group in &form.groups {
            let run_ids =
                group.awaited.iter().map(|(addr, id)| Ok((addr.parse()?, id.as_str().into())));
            let refusals = group.refusals.iter().map(|(addr, count)| Ok((addr.parse()?, *count)));
            let group = Arc::new(Confirmers {
                primary: group.primary.parse()?,
                run_ids: run_ids.collect::<Result<_, RoutingError>>()?,
                refusals: refusals.collect::<Result<_, RoutingError>>()?,
                refuses_writes: form.mode == DurabilityMode::Strict && !group.is_protected,
            });
            groups.extend(
                group
                    .run_ids
                    .keys()
                    .chain([&group.primary])
                    .map(|addr| (addr.clone(), Arc::clone(&group))),
            );
        }
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        if table.is_from_successor && !is_from_successor {
            return Ok(());
        }
        *table = InSyncTable { form: form.clone(), groups, is_new: true, is_from_successor };
        self.is_closed.store(!form.access.is_open(), Ordering::SeqCst);
        self.is_on.store(!form.mode.is_off(), Ordering::SeqCst);
        drop(table);
        self.changed.notify_waiters();
        Ok(())
    }

    /// Notes that no process of this proxy uses earlier sets than these.
    pub fn settle(&self, form: &DurabilityForm) {
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        table.is_new &= table.form != *form;
    }

    fn table(&self) -> RwLockReadGuard<'_, InSyncTable> {
        self.table.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn group_of(&self, server: &BackendAddr) -> Option<Arc<Confirmers>> {
        self.table().groups.get(server).cloned()
    }

    /// Whether writes must not be sent to a server.
    pub(crate) fn refuses_writes(&self, server: &BackendAddr) -> bool {
        self.is_on() && self.group_of(server).is_some_and(|group| group.refuses_writes)
    }
}
