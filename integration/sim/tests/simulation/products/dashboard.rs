//! The dashboard of Codis 1.9 or 2.0, and its operator.
//!
//! It writes the node before it publishes the action, and does not restore it if the action fails.
//! An action fails immediately if there are fences of proxies that are not online. If a receiver
//! does not acknowledge it in time, the action fails and the receiver is marked offline.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coordinator::codis1::{
    Action, ActionEvent, MigrateStatus, Paths, Proxy, ProxyState, Slot, SlotState, SlotStatus,
    Stored,
};
use coordinator::{Coordinator, Lifetime, NodePath, Permissions};
use routing::SlotId;
use tokio::time::Instant;

use super::PRODUCT;
use crate::world::{World, pause};

/// The version of the dashboard: how it announces migrations, and its timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flavour {
    /// Announces a migration only with an action.
    Codis192,
    /// Also announces a migration in the node of the slot.
    Codis20,
}

/// Why an operation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// There are fences of proxies that are not online.
    Fenced,
    /// These proxies have not acknowledged the action.
    Silent(Vec<String>),
}

/// See the module.
pub(super) struct Dashboard {
    pub(super) world: Rc<World>,
    pub(super) session: Arc<dyn Coordinator>,
    pub(super) paths: Paths,
    pub(super) flavour: Flavour,
    /// The number of the next action.
    next: Cell<u64>,
}

impl Dashboard {
    pub(super) fn new(
        world: &Rc<World>,
        session: Arc<dyn Coordinator>,
        paths: Paths,
        flavour: Flavour,
    ) -> Rc<Self> {
        let next = Cell::new(100);
        Rc::new(Self { world: Rc::clone(world), session, paths, flavour, next })
    }

    pub(super) async fn put(&self, path: &NodePath, data: Vec<u8>) {
        if self.session.read(path).await.unwrap().is_some() {
            self.session.set(path, data, None).await.unwrap();
        } else {
            let life = Lifetime::Persistent;
            self.session.create(path, data, life, Permissions::File).await.unwrap();
        }
    }

    pub(super) async fn slot(&self, slot: SlotId) -> Slot {
        let path = self.paths.slot(slot);
        let node = self.session.read(&path).await.unwrap().unwrap();
        Slot::decode(&path, &node.data).unwrap()
    }

    async fn write_slot(&self, slot: SlotId, node: &Slot) {
        self.world.event(format_args!("slot {slot}: {:?} {}", node.state.status, node.group_id));
        self.put(&self.paths.slot(slot), node.encode()).await;
    }

    /// Returns the registered proxies.
    pub(super) async fn proxies(&self) -> Vec<Proxy> {
        let mut proxies = Vec::new();
        for id in self.session.list(&self.paths.proxies()).await.unwrap().unwrap_or_default() {
            let path = self.paths.proxy(&id).unwrap();
            if let Some(node) = self.session.read(&path).await.unwrap() {
                proxies.push(Proxy::decode(&path, &node.data).unwrap());
            }
        }
        proxies
    }

    /// Sets the state in the node of a proxy. Returns false if it does not exist.
    pub(super) async fn set_state(&self, id: &str, state: ProxyState) -> bool {
        let Some(proxy) = self.proxies().await.into_iter().find(|proxy| proxy.id == id) else {
            return false;
        };
        self.world.event(format_args!("dashboard: set {id} to {state:?}"));
        let data = Proxy { state, ..proxy }.encode();
        self.session.set(&self.paths.proxy(id).unwrap(), data, None).await.is_ok()
    }

    /// Migrates a slot to another group. Moving the keys takes `bulk_ms`.
    pub(super) async fn move_slot(
        &self,
        slot: SlotId,
        to: i32,
        bulk_ms: u64,
    ) -> Result<(), Failure> {
        let before = self.slot(slot).await;
        if before.state.status != SlotStatus::Migrate {
            self.announce(slot, &before).await?;
        }
        pause(self.world.random.below(2000)).await;
        let from = match before.state.status {
            SlotStatus::Migrate => before.state.migrate_status.from,
            _ => before.group_id,
        };
        let migrating = slot_node(slot, SlotStatus::Migrate, to, from);
        self.write_slot(slot, &migrating).await;
        self.confirm(ActionEvent::SlotMigrate(migrating)).await?;
        pause(bulk_ms).await;
        let online = slot_node(slot, SlotStatus::Online, to, -1);
        self.write_slot(slot, &online).await;
        self.confirm(ActionEvent::SlotChanged(online)).await
    }

    async fn announce(&self, slot: SlotId, before: &Slot) -> Result<(), Failure> {
        if self.flavour == Flavour::Codis192 {
            return self.confirm(ActionEvent::SlotPreMigrate(before.clone())).await;
        }
        let prepared = slot_node(slot, SlotStatus::PreMigrate, before.group_id, -1);
        self.write_slot(slot, &prepared).await;
        let confirmed = self.confirm(ActionEvent::SlotPreMigrate(prepared)).await;
        if confirmed.is_err() {
            self.write_slot(slot, before).await;
        }
        confirmed
    }

    /// Publishes an action and waits until all online proxies have acknowledged it.
    async fn confirm(&self, event: ActionEvent) -> Result<(), Failure> {
        let proxies = self.proxies().await;
        let online: Vec<_> =
            proxies.into_iter().filter(|proxy| proxy.state == ProxyState::Online).collect();
        let fences = self.session.list(&self.paths.fences()).await.unwrap().unwrap_or_default();
        if fences.iter().any(|addr| online.iter().all(|proxy| proxy.addr != *addr)) {
            return Err(Failure::Fenced);
        }
        let number = self.next.replace(self.next.get() + 2);
        let name = format!("{number:010}");
        let response = self.paths.response(&name).unwrap();
        self.session.create_directory(&response).await.unwrap();
        let text = |proxy: &Proxy| String::from_utf8(proxy.encode()).unwrap();
        let receivers = online.iter().map(text).collect();
        let action = Action { event, desc: String::new(), ts: "1".to_owned(), receivers };
        self.put(&self.paths.action(&name).unwrap(), action.encode()).await;
        let mut wanted: Vec<String> = online.into_iter().map(|proxy| proxy.id).collect();
        wanted.sort_unstable();
        self.world.event(format_args!("action {name} for {wanted:?}"));
        let answers = self.answers(&response, &wanted).await;
        if wanted.iter().all(|id| answers.contains(id)) {
            return Ok(());
        }
        let silent: Vec<String> = match self.flavour {
            // Like the real dashboard, it counts the answers, and marks the remaining proxies of
            // its list offline.
            Flavour::Codis192 => wanted.split_off(answers.len().min(wanted.len())),
            Flavour::Codis20 => wanted.into_iter().filter(|id| !answers.contains(id)).collect(),
        };
        for id in &silent {
            self.set_state(id, ProxyState::MarkOffline).await;
        }
        Err(Failure::Silent(silent))
    }

    async fn answers(&self, response: &NodePath, wanted: &[String]) -> Vec<String> {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let answers = self.session.list(response).await.unwrap().unwrap_or_default();
            if wanted.iter().all(|id| answers.contains(id)) || Instant::now() > deadline {
                return answers;
            }
            pause(500).await;
        }
    }
}

/// Returns the content of the node of a slot.
pub(super) fn slot_node(slot: SlotId, status: SlotStatus, group_id: i32, from: i32) -> Slot {
    let to = if status == SlotStatus::Migrate { group_id } else { -1 };
    let migrate_status = MigrateStatus { from, to };
    let state = SlotState { status, migrate_status, last_op_ts: "0".to_owned() };
    Slot { product_name: PRODUCT.to_owned(), id: i32::from(slot.number()), group_id, state }
}
