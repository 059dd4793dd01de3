//! The term of a leader: what it reads at the beginning, and the tasks that it runs.

use std::rc::Rc;

use coordinator::CoordinatorError;
use slog::{Logger, info, warn};

use crate::control::Control;
use crate::error::DashboardError;
use crate::events::Events;
use crate::failover::Failover;
use crate::guard::Consent;
use crate::leases::{LeaseSource, Leases};
use crate::migrations::Migrations;
use crate::observer::Observer;
use crate::orders::{self, Order, OrderResult};
use crate::overview::ProductOverview;
use crate::problems::Problem;
use crate::product::Product;
use crate::proxies::Proxies;
use crate::settings::DashboardSettings;
use crate::standby::Standby;
use crate::store::{Document, Found, Store};
use crate::{isolation, maintenance, min_replicas, proxy_orders, replication, sentinels};

/// What a leader runs.
pub(crate) struct Leader {
    pub(crate) control: Rc<Control>,
    migrations: Rc<Migrations>,
    observer: Rc<Observer>,
    failover: Rc<Failover>,
}

impl Leader {
    /// Reads the product, and starts the tasks of a leader.
    pub(crate) async fn begin(
        settings: Rc<DashboardSettings>,
        store: Store,
        proxies: Rc<Proxies>,
        lease_source: Option<LeaseSource>,
        standby: Standby,
        log: &Logger,
    ) -> Result<Rc<Self>, CoordinatorError> {
        match store.complete_plan().await? {
            Found::Nothing => {}
            Found::Completed => info!(log, "a change of the previous leader was completed"),
            Found::Outdated => {
                warn!(
                    log,
                    "a change of a previous leader stays incomplete, because another program has changed \
                    the product since"
                );
            }
        }
        let product = store.load().await?;
        let events = Events::load(&store.load_document(Document::Events).await?);
        let migrations = Migrations::restore(&store.load_document(Document::Migrations).await?);
        let failovers = store.load_document(Document::Failovers).await?;
        let maintained = store.load_document(Document::Maintenance).await?;
        let leased = store.load_document(Document::Leases).await?;
        let store = Rc::new(store);
        let leases = Leases::new(Rc::clone(&store), Rc::clone(&proxies), lease_source, &leased);
        let log = log.clone();
        let control = Control::new(settings, proxies, store, leases, product, events, log);
        control.maintained.replace(serde_json::from_slice(&maintained).unwrap_or_default());
        control.losses.restore(&failovers);
        let control = Rc::new(control);
        let leader = Rc::new(Self {
            migrations: Rc::new(migrations),
            observer: Rc::default(),
            failover: Rc::default(),
            control: Rc::clone(&control),
        });
        leader.failover.inherit(standby.end(&control.losses));
        control.spawn(Rc::clone(&leader.observer).run(Rc::clone(&control)));
        control.spawn(Rc::clone(&leader.migrations).run(Rc::clone(&control)));
        control.spawn(replication::run(Rc::clone(&control)));
        let observer = || Rc::clone(&leader.observer);
        control.spawn(Rc::clone(&leader.failover).run(Rc::clone(&control), observer()));
        control.spawn(isolation::run(Rc::clone(&control), observer()));
        control.spawn(maintenance::run(Rc::clone(&control), observer()));
        control.spawn(sentinels::run(Rc::clone(&control), observer()));
        control.spawn(crate::expectations::run(Rc::clone(&control)));
        control.spawn(min_replicas::run(Rc::clone(&control), observer()));
        Ok(leader)
    }

    /// Executes an order, and adds it to the event log.
    pub(crate) async fn execute(
        &self,
        order: Order,
        user: &str,
        consent: Consent,
    ) -> Result<OrderResult, DashboardError> {
        match order {
            Order::Drill { group } => {
                self.failover.drill(&self.control, &self.observer, group).await
            }
            order => {
                orders::execute_and_note(&self.control, &self.migrations, order, user, consent)
                    .await
            }
        }
    }

    /// What needs attention.
    fn problems(&self) -> Vec<Problem> {
        let control = &self.control;
        let mut problems = Vec::new();
        problems.extend(self.observer.read(|last| proxy_orders::problems(control, last)));
        problems.extend(self.migrations.problems());
        problems.extend(sentinels::problem(control).map(|text| Problem::new("sentinels", text)));
        problems
    }

    pub(crate) fn overview(&self) -> ProductOverview {
        ProductOverview {
            product: self.control.read(Product::clone),
            problems: self.problems(),
            failover: self.control.settings.failover.mode,
            observations: self.observer.observations(&self.control.servers),
            migrations: self.migrations.progress(),
            is_paused: self.migrations.is_paused(),
            keys_per_second: self.migrations.keys_per_second(),
            events: self.control.events(),
            requests: self.control.event_counts(),
            missing_leases: self.control.leases.missing(),
            epoch: self.control.epoch(),
            silent_primaries: self.failover.silent_primaries(&self.control),
            maintained: self.control.maintained.borrow().keys().cloned().collect(),
            failovers: self.control.losses.records(),
        }
    }
}
