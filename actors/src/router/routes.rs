//! The slot table compiled for the hot path: two array reads lead from a slot to its backends.
//!
//! Slots with the same backends share a route. So comparing two numbers shows whether two keys can be
//! sent together. A held slot has no route; its requests are parked. Requests of a migrating slot go
//! to the migrator.
//!
//! Pure. Compiled whenever the table changes; held slots are marked in place.

use std::collections::BTreeSet;
use std::sync::Arc;

use config::MigrationMethod;
use routing::{BackendAddr, SlotAssignment, SlotId, SlotTable};

use crate::backend_conn::BackendRole;
use crate::migrator::Migration;

/// The index of a backend in the router.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct BackendIndex(pub(super) usize);

/// The index of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RouteIndex(u16);

/// What the router does with the requests of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SlotRoute {
    /// Send the requests to the backends of this route.
    Backends(RouteIndex),
    /// Send the requests to the migrator, which moves their keys to the primary of this route
    /// first.
    Migrating(RouteIndex),
    /// Park the requests.
    Held,
    /// Fail the requests: no backend is assigned.
    Offline,
}

/// The entry of `Routes::by_slot` for a slot without a primary.
const OFFLINE: u16 = u16::MAX;
/// The entry of `Routes::by_slot` for a held slot.
const HELD: u16 = u16::MAX - 1;

/// A bit that is set in the entry of a migrating slot.
const MIGRATING: u16 = 1 << 15;

/// Route indices are below this number: no key space has more slots.
pub(super) const ROUTES_MAX: usize = 1 << 14;

/// The primary of a slot, its replica groups, and its migration.
type Backends<'t> = (&'t BackendAddr, &'t [Vec<BackendAddr>], Option<Migration>);

/// The settings that concern routes.
#[derive(Clone, Copy, Debug)]
pub(super) struct RoutePolicy {
    /// Reads use no replicas.
    pub(super) is_primary_only: bool,
    pub(super) migration_method: MigrationMethod,
}

#[derive(Debug)]
struct Route {
    primary: BackendIndex,
    replica_groups: Vec<Vec<BackendIndex>>,
    migration: Option<(BackendIndex, Arc<Migration>)>,
}

#[derive(Debug)]
pub(super) struct Routes {
    /// For each slot: `OFFLINE`, `HELD`, or an index into `routes`, with the bit `MIGRATING` if the
    /// slot migrates.
    by_slot: Box<[u16]>,
    routes: Vec<Route>,
}

impl RouteIndex {
    pub(super) fn index(self) -> usize {
        usize::from(self.0)
    }

    /// The inverse of `index`.
    pub(super) fn from_index(index: usize) -> Self {
        Self(u16::try_from(index).unwrap_or(OFFLINE))
    }
}

impl Routes {
    /// Compiles a table. `index_of` returns the index of a backend. Locked slots are held.
    pub(super) fn compile(
        table: &SlotTable,
        policy: RoutePolicy,
        mut index_of: impl FnMut(&BackendAddr, BackendRole) -> BackendIndex,
    ) -> Self {
        let mut seen: Vec<Backends<'_>> = Vec::new();
        let mut routes = Vec::new();
        let mut by_slot =
            vec![OFFLINE; usize::from(table.key_space().slot_count())].into_boxed_slice();
        for ((_, assignment), entry) in table.assignments().zip(by_slot.iter_mut()) {
            let Some(primary) = &assignment.primary else {
                continue;
            };
            let method = if table.rules().is_empty() {
                policy.migration_method
            } else {
                MigrationMethod::Migrate
            };
            let migration = Migration::of(assignment, method);
            let mark = if migration.is_some() { MIGRATING } else { 0 };
            let backends = (primary, replica_groups(assignment, policy.is_primary_only), migration);
            let index = seen.iter().rposition(|known| *known == backends).unwrap_or_else(|| {
                routes.push(Route::compile(&backends, &mut index_of));
                seen.push(backends);
                seen.len() - 1
            });
            let route = RouteIndex::from_index(index).0 | mark;
            *entry = if assignment.is_locked { HELD } else { route };
        }
        Self { by_slot, routes }
    }

    /// Marks a slot as held, until the next `compile`.
    pub(super) fn hold(&mut self, slot: SlotId) {
        if let Some(entry) = self.by_slot.get_mut(slot.index()) {
            *entry = HELD;
        }
    }

    /// The route of a slot.
    #[inline]
    pub(super) fn of_slot(&self, slot: SlotId) -> SlotRoute {
        match self.by_slot.get(slot.index()) {
            Some(&HELD) => SlotRoute::Held,
            Some(&OFFLINE) | None => SlotRoute::Offline,
            Some(&route) if route & MIGRATING != 0 => {
                SlotRoute::Migrating(RouteIndex(route & !MIGRATING))
            }
            Some(&route) => SlotRoute::Backends(RouteIndex(route)),
        }
    }

    /// Whether none of these slots is held, offline or migrating.
    pub(super) fn have_backends(&self, slots: impl Iterator<Item = SlotId>) -> bool {
        let route = |slot: SlotId| self.by_slot.get(slot.index()).copied().unwrap_or(OFFLINE);
        const { assert!(HELD & OFFLINE & MIGRATING != 0, "held and offline slots have this bit") };
        // All three kinds of entries have the bit `MIGRATING`, so one test of the combined entries
        // finds any of them, without a branch per slot.
        slots.fold(0, |all, slot| all | route(slot)) & MIGRATING == 0
    }

    /// Whether all these slots have the same route.
    pub(super) fn are_same(
        &self,
        mut slots: impl Iterator<Item = SlotId>,
        route: SlotRoute,
    ) -> bool {
        slots.all(|slot| self.of_slot(slot) == route)
    }

    /// The backends that may have requests of some slots in flight.
    pub(super) fn backends_of(&self, slots: &[SlotId]) -> BTreeSet<BackendIndex> {
        let mut backends = BTreeSet::new();
        for slot in slots {
            if let SlotRoute::Backends(route) | SlotRoute::Migrating(route) = self.of_slot(*slot) {
                backends.extend(self.primary_and_source(route));
                backends.extend(self.replica_groups(route).iter().flatten().copied());
            }
        }
        backends
    }

    /// The primary of a route.
    pub(super) fn primary(&self, route: RouteIndex) -> BackendIndex {
        self.routes.get(route.index()).map_or(BackendIndex(usize::MAX), |route| route.primary)
    }

    /// The migration of a route; `None` if its slots do not migrate.
    pub(super) fn migration(&self, route: RouteIndex) -> Option<&Arc<Migration>> {
        let (_, migration) = self.routes.get(route.index())?.migration.as_ref()?;
        Some(migration)
    }

    /// Whether the migrator needs one request per key.
    pub(super) fn is_split_by_key(&self, route: RouteIndex) -> bool {
        self.migration(route).is_some_and(|migration| migration.is_semi_async)
    }

    /// The primary of a route and, if it migrates, the source.
    pub(super) fn primary_and_source(
        &self,
        route: RouteIndex,
    ) -> impl Iterator<Item = BackendIndex> + '_ {
        let route = self.routes.get(route.index());
        route.into_iter().flat_map(|route| {
            let source = route.migration.as_ref().map(|(source, _)| *source);
            std::iter::once(route.primary).chain(source)
        })
    }

    /// Whether reads of a route may use replicas.
    pub(super) fn has_replicas(&self, route: RouteIndex) -> bool {
        !self.replica_groups(route).is_empty()
    }

    /// Whether reads of any slot may use replicas.
    pub(super) fn has_any_replicas(&self) -> bool {
        self.routes.iter().any(|route| !route.replica_groups.is_empty())
    }

    /// The replica groups of a route, in the order of preference.
    pub(super) fn replica_groups(&self, route: RouteIndex) -> &[Vec<BackendIndex>] {
        self.routes.get(route.index()).map_or(&[], |route| &route.replica_groups)
    }

    /// One replica of a route.
    pub(super) fn replica(
        &self,
        route: RouteIndex,
        group: usize,
        place: usize,
    ) -> Option<BackendIndex> {
        self.replica_groups(route).get(group)?.get(place).copied()
    }

    /// The backends of all routes, with duplicates.
    pub(super) fn backends(&self) -> impl Iterator<Item = BackendIndex> {
        self.routes.iter().flat_map(|route| {
            let source = route.migration.as_ref().map(|(source, _)| *source);
            let replicas = route.replica_groups.iter().flatten().copied();
            std::iter::once(route.primary).chain(source).chain(replicas)
        })
    }
}

impl Route {
    fn compile(
        (primary, groups, migration): &Backends<'_>,
        index_of: &mut impl FnMut(&BackendAddr, BackendRole) -> BackendIndex,
    ) -> Self {
        let mut reader = |addr: &BackendAddr| {
            // Codis may list the primary among the replicas. Reads then use its connection as a
            // primary.
            index_of(
                addr,
                if addr == *primary { BackendRole::Primary } else { BackendRole::Replica },
            )
        };
        let replica_groups =
            groups.iter().map(|group| group.iter().map(&mut reader).collect()).collect();
        let migration = migration.as_ref().map(|migration| {
            (index_of(&migration.source, BackendRole::Source), Arc::new(migration.clone()))
        });
        Self { primary: index_of(primary, BackendRole::Primary), replica_groups, migration }
    }
}

/// The replica groups that reads of a slot may use: none while it migrates, because the replicas may
/// lack keys that have just arrived at their primary.
pub(super) fn replica_groups(
    assignment: &SlotAssignment,
    is_primary_only: bool,
) -> &[Vec<BackendAddr>] {
    if is_primary_only || assignment.is_migrating() { &[] } else { &assignment.replica_groups }
}
