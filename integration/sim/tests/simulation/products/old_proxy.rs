//! A proxy of the same version as the dashboard. It only reads the node of a slot after an action.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use coordinator::codis1::{
    Action, ActionEvent, Proxy, ProxyState, SlotStatus, Stored, is_receiver,
};
use coordinator::{Coordinator, Lifetime, Permissions};
use routing::SlotId;

use super::dashboard::Dashboard;
use super::server_addr;
use crate::world::pause;

/// See the module.
pub(super) struct OldProxy {
    dashboard: Rc<Dashboard>,
    session: Arc<dyn Coordinator>,
    me: Proxy,
    /// Returns the group for requests of a slot. `None` if they wait.
    groups: RefCell<BTreeMap<SlotId, Option<i32>>>,
}

impl OldProxy {
    /// Starts the proxy, which is online immediately.
    pub(super) async fn start(
        dashboard: &Rc<Dashboard>,
        session: Arc<dyn Coordinator>,
        slots: &[SlotId],
    ) -> Rc<Self> {
        let me = Proxy {
            id: "old".to_owned(),
            addr: "10.1.1.9:19000".to_owned(),
            state: ProxyState::Online,
            pid: 9,
            start_at: "9".to_owned(),
            ..Proxy::default()
        };
        let paths = &dashboard.paths;
        for directory in [paths.proxies(), paths.fences()] {
            session.create_directory(&directory).await.unwrap();
        }
        let (own, fence) = (paths.proxy(&me.id).unwrap(), paths.fence(&me.addr).unwrap());
        session.create(&own, me.encode(), Lifetime::Session, Permissions::File).await.unwrap();
        session.create(&fence, "", Lifetime::Persistent, Permissions::File).await.unwrap();
        let groups = RefCell::default();
        let proxy = Rc::new(Self { dashboard: Rc::clone(dashboard), session, me, groups });
        for slot in slots {
            proxy.read_slot(*slot).await;
        }
        dashboard.world.spawn(Rc::clone(&proxy).follow_actions());
        proxy
    }

    async fn read_slot(&self, slot: SlotId) {
        let node = self.dashboard.slot(slot).await;
        let is_served = matches!(node.state.status, SlotStatus::Online | SlotStatus::Migrate);
        self.groups.borrow_mut().insert(slot, is_served.then_some(node.group_id));
    }

    async fn follow_actions(self: Rc<Self>) {
        let paths = &self.dashboard.paths;
        let mut known = BTreeSet::new();
        loop {
            let names = self.session.list(&paths.actions()).await.unwrap().unwrap_or_default();
            for name in names {
                if !known.insert(name.clone()) {
                    continue;
                }
                let path = paths.action(&name).unwrap();
                let Some(node) = self.session.read(&path).await.unwrap() else {
                    continue;
                };
                let action = Action::decode(&path, &node.data).unwrap();
                if !is_receiver(&action.receivers, &self.me) {
                    continue;
                }
                let (ActionEvent::SlotChanged(slot)
                | ActionEvent::SlotPreMigrate(slot)
                | ActionEvent::SlotMigrate(slot)) = &action.event
                else {
                    continue;
                };
                let id = SlotId::new(u16::try_from(slot.id).unwrap()).unwrap();
                self.read_slot(id).await;
                let answer = paths.answer(&name, &self.me.id).unwrap();
                let life = Lifetime::Persistent;
                // The dashboard may not wait any longer.
                let _ =
                    self.session.create(&answer, self.me.encode(), life, Permissions::File).await;
            }
            pause(100).await;
        }
    }

    /// Returns the server for requests of a slot. `None` if they wait.
    pub(super) fn server_of(&self, slot: SlotId) -> Option<String> {
        self.groups.borrow().get(&slot).copied().flatten().map(server_addr)
    }
}
