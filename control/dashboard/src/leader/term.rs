//! The term of a leader: what it reads at the beginning, and the tasks that it runs.

use std::collections::BTreeMap;
use std::rc::Rc;

use admin_api::problems::ProblemKind;
use admin_api::product::SilentPrimaryReport;
use coordinator::CoordinatorError;
use slog::{Logger, info, warn};

use crate::clients::observer::Observer;
use crate::clients::proxies::Proxies;
use crate::clients::proxies::leases::{LeaseSource, Leases};
use crate::clients::store::{Document, Found, Store};
use crate::control::guard::Consent;
use crate::control::{Control, histories};
use crate::error::Result;
use crate::events::Events;
use crate::leader::health::Health;
use crate::leader::overview::ProductOverview;
use crate::leader::polling::Polling;
use crate::leader::problems::{open_ports, product as problems};
use crate::leader::standby::Standby;
use crate::leader::{isolation, orders, reachability};
use crate::operations::failover::Failover;
use crate::operations::keys::backups::Backups;
use crate::operations::keys::imports::Imports;
use crate::operations::keys::usage::Usage;
use crate::operations::migrations::Migrations;
use crate::operations::registry::panels::follow_dashboards;
use crate::operations::registry::{self, ProxyRegistry, expectations};
use crate::operations::roles::{Roles, min_replicas};
use crate::operations::{Operations, in_sync, maintenance, placement, promotions, sentinels};
use crate::order::{Order, OrderResult};
use crate::problem::Problem;
use crate::product::{Comparison, Product};
use crate::settings::DashboardSettings;

/// What a leader runs.
pub(crate) struct Leader {
    pub(crate) control: Rc<Control>,
    pub(crate) operations: Operations,
    pub(super) observer: Rc<Observer>,
    pub(super) failover: Rc<Failover>,
    roles: Rc<Roles>,
    pub(super) health: Rc<Health>,
}

impl Leader {
    /// Reads the product, and starts the tasks of a leader.
    pub(crate) async fn begin(
        settings: Rc<DashboardSettings>,
        store: Store,
        proxies: Rc<Proxies>,
        lease_source: Option<LeaseSource>,
        standby: &Standby,
        log: &Logger,
    ) -> Result<Rc<Self>, CoordinatorError> {
        match store.complete_plan().await? {
            Found::Nothing => {}
            Found::Completed => info!(log, "a change of the previous leader was completed"),
            Found::Outdated => {
                warn!(
                    log,
                    "a change of a previous leader stays incomplete, because another program has \
                     changed the product since"
                );
            }
        }
        let product = store.load().await?;
        let migrations = store.load_required(Document::Migrations, "the state of moves").await?;
        let import = store.load_required(Document::Import, "the state of an import").await?;
        let events = Events::load(store.load_optional(Document::Events).await?);
        let failovers = store.load_optional(Document::Failovers).await?;
        let maintained = store.load_optional(Document::Maintenance).await?;
        let backup = store.load_optional(Document::Backup).await?;
        let backup_status = store.load_optional(Document::BackupStatus).await?;
        let delays = store.load_optional(Document::SyncDelays).await?;
        // The content is not needed here. But a write needs the version of the node, so only a
        // document that was read can be replaced.
        store.load_document(Document::ConfirmedRules).await?;
        let store = Rc::new(store);
        let leases = Leases::load(Rc::clone(&store), Rc::clone(&proxies), lease_source).await?;
        let control = Control::new(settings, proxies, store, leases, product, events, log.clone());
        control.maintained.replace(maintained);
        control.losses.restore(failovers);
        control.servers.owed_delays.replace(delays);
        let control = Rc::new(control);
        histories::load(&control).await?;
        let shared = || Rc::clone(&control);
        let observer = Rc::<Observer>::default();
        let registry = ProxyRegistry::begin(shared(), &observer).await?;
        let failover =
            Rc::new(Failover::new(shared(), standby.pause(&control), Rc::clone(&observer)));
        let polling = Rc::new(Polling::new(shared(), Rc::clone(&observer), Rc::clone(&registry)));
        let leader = Rc::new(Self {
            control: shared(),
            operations: Operations {
                migrations: Rc::new(Migrations::restore(shared(), migrations)),
                imports: Rc::new(Imports::restore(shared(), import)),
                backups: Rc::new(Backups::restore(shared(), backup, backup_status)),
                usage: Usage::new(shared(), Rc::clone(&observer)),
                registry,
                rule_turn: Rc::default(),
                records: Rc::default(),
                crowding: Rc::default(),
            },
            observer,
            roles: Rc::new(Roles::new(shared(), Rc::clone(&failover))),
            failover,
            health: standby.health(),
        });
        control.spawn(standby.health().run(Rc::clone(&control)));
        control.spawn(polling.run());
        if !control.may_act() {
            // INVARIANT G-2: an outdated leader only observes.
            return Ok(leader);
        }
        placement::begin(&control).await;
        leader.start_acting();
        Ok(leader)
    }

    /// Starts the tasks that change servers and proxies.
    fn start_acting(&self) {
        let control = &self.control;
        let shared = || Rc::clone(&self.control);
        let observer = || Rc::clone(&self.observer);
        for activity in control.read(Product::activities) {
            info!(
                control.log,
                "an operation of an earlier leader is open";
                "operation" => %activity,
                "next" => activity.succession()
            );
        }
        control.spawn(Rc::clone(&self.operations.migrations).run());
        control.spawn(Rc::clone(&self.operations.imports).run());
        control.spawn(Rc::clone(&self.operations.backups).run());
        control.spawn(promotions::run(shared()));
        control.spawn(Rc::clone(&self.failover).run());
        control.spawn(Rc::clone(&self.roles).run());
        control.spawn(isolation::run(shared(), observer()));
        control.spawn(reachability::run(shared(), Rc::clone(&self.failover)));
        control.spawn(maintenance::run(shared()));
        control.spawn(sentinels::run(shared(), observer()));
        control.spawn(expectations::run(shared(), Rc::clone(&self.failover)));
        control.spawn(min_replicas::run(shared()));
        control.spawn(placement::run(shared(), Rc::clone(&self.operations.rule_turn)));
        control.spawn(Rc::clone(&self.operations.records).run(shared()));
        control.spawn(Rc::clone(&self.operations.crowding).run(shared()));
        control.spawn(follow_dashboards(shared()));
        control.spawn(in_sync::watch(shared(), observer(), Rc::clone(&self.failover)));
        control.spawn(in_sync::deliver(shared()));
    }

    /// Executes an order, and adds it to the event log.
    pub(crate) async fn execute(
        &self,
        order: Order,
        user: &str,
        consent: Consent,
    ) -> Result<OrderResult> {
        match order {
            Order::Drill { group } => {
                self.health.refresh(&self.control).await;
                self.failover.drill(group, || self.overview().problems).await
            }
            order => {
                orders::execute_and_note(&self.control, &self.operations, order, user, consent)
                    .await
            }
        }
    }

    /// What needs attention.
    fn problems(
        &self,
        all: &BTreeMap<u16, Comparison>,
        silent: &[SilentPrimaryReport],
    ) -> Vec<Problem> {
        let control = &self.control;
        if let Some(outdated) = control.outdated_problem() {
            // All other problems would be derived from the wrong product, so only this one is
            // shown.
            return vec![outdated];
        }
        let mut problems = self.observer.read(|last| {
            problems::of_groups(control, &self.roles, &self.failover, all, silent, last)
        });
        problems
            .extend(self.observer.read(|last| registry::problems(&self.operations.registry, last)));
        problems.extend(in_sync::problems(control, all));
        problems.extend(self.health.problems(control));
        problems.extend(problems::of_documents(control));
        problems.extend(self.operations.migrations.problems());
        problems.extend(self.operations.imports.problem());
        problems.extend(self.operations.backups.problems());
        problems.extend(self.operations.crowding.problems());
        problems.extend(
            sentinels::problem(control).map(|text| Problem::new(ProblemKind::Sentinels, text)),
        );
        problems.extend(self.observer.read(problems::of_sentinels));
        problems.extend(control.read(|product| problems::of_slots(control, product)));
        let own = control.settings.files.problems().into_iter();
        problems.extend(
            own.map(|text| Problem::new(ProblemKind::File, format!("the dashboard: {text}"))),
        );
        let dashboards = self.health.models(&control.settings.model);
        problems.extend(problems::of_tokens(&dashboards));
        problems.extend(
            self.observer.read(|last| {
                control.read(|product| open_ports::warnings(product, &dashboards, last))
            }),
        );
        problems
    }

    pub(crate) fn overview(&self) -> ProductOverview {
        let all = self.failover.compare(None);
        let silent_primaries = self.failover.silent_primaries(&all);
        ProductOverview {
            wrong_roles: all.values().flat_map(Comparison::wrong_roles).cloned().collect(),
            first_rewrites: all
                .values()
                .flat_map(|one| one.lineage.first_rewrites.clone())
                .collect(),
            restart_losses: all
                .iter()
                .filter_map(|(id, one)| Some((*id, one.lineage.loss.clone()?)))
                .collect(),
            product: self.control.read(Product::clone),
            growth: all
                .values()
                .map(|one| &one.lineage.primary)
                .filter_map(|addr| Some((addr.clone(), self.control.servers.growth(addr)?)))
                .collect(),
            problems: self.problems(&all, &silent_primaries),
            failover: self.control.settings.failover.mode,
            observations: self.observer.observations(&self.control.servers),
            migrations: self.operations.migrations.progress(),
            draining: self.operations.migrations.draining(),
            is_paused: self.operations.migrations.is_paused(),
            keys_per_second: self.operations.migrations.rates().0,
            events: self.control.events.all(),
            requests: self.control.events.counts(),
            missing_leases: self.control.leases.missing(),
            dashboards: self.health.dashboards(),
            epoch: self.control.term_number(),
            silent_primaries,
            maintained: self.control.maintained.borrow().keys().cloned().collect(),
            import: self.operations.imports.shown(),
            is_import_finished: self.operations.imports.is_finished(),
            last_backup_ms: self.operations.backups.last_backup.get(),
            backups: self.operations.backups.status.borrow().clone(),
            vouched_scripts: self.operations.records.vouched_scripts(),
            failovers: self.control.losses.records(),
        }
    }
}
