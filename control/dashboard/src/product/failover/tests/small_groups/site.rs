//! A group of modelled servers, with a dashboard that executes each decision.

use routing::durability::DurabilityMode;

use super::servers::{Role, Server, WRITE_BYTES, Write};
use crate::product::Cause;
use crate::product::failover::tests::{DEAD_FOR, P, R, S, World};
use crate::product::failover::{Comparison, PrimaryState, RoleStep, Succession};

/// What a file lacks of a write whose stream also has a message.
const MESSAGE_BYTES: u64 = 30;

pub(super) struct Site {
    pub(super) world: World,
    pub(super) servers: Vec<Server>,
    pub(super) acknowledged: Vec<Write>,
    /// The files of replicas grow less than that of the primary.
    pub(super) has_uneven_files: bool,
    /// The keys with deadlines have expired.
    pub(super) is_late: bool,
    pub(super) failovers: usize,
    mode: DurabilityMode,
    writes: usize,
}

impl Site {
    /// All replicas are connected, and in sync.
    pub(super) fn new(size: usize, mode: DurabilityMode, syncs_each_write: bool) -> Self {
        let mut world = World::unknown();
        world.group.servers.truncate(size);
        world.is_strict = mode == DurabilityMode::Strict;
        let addrs = [P, R, S].into_iter().take(size);
        let mut site = Self {
            world,
            servers: addrs.map(|addr| Server::new(addr, syncs_each_write)).collect(),
            acknowledged: Vec::new(),
            has_uneven_files: false,
            is_late: false,
            failovers: 0,
            mode,
            writes: 0,
        };
        for server in &mut site.servers {
            server.start(if server.addr == P { Role::Primary } else { Role::Waiting(P) }, 0);
        }
        site.connect_replicas();
        site.end_rewrites();
        site.ask_servers();
        site.let_replicas_join();
        site.look();
        site
    }

    pub(super) fn primary(&self) -> &'static str {
        let addr = &self.world.group.servers[0].addr;
        self.servers.iter().find(|server| server.addr == addr).unwrap().addr
    }

    pub(super) fn server(&mut self, addr: &str) -> &mut Server {
        self.servers.iter_mut().find(|server| server.addr == addr).unwrap()
    }

    pub(super) fn replicas(&self, primary: &'static str) -> Vec<&'static str> {
        let connected =
            self.servers.iter().filter(|one| one.role() == Some(Role::Connected(primary)));
        connected.map(|server| server.addr).collect()
    }

    /// A write that no replica has received yet.
    pub(super) fn write_to_primary(&mut self, keys: i64) -> Write {
        self.writes += 1;
        let write = Write { number: self.writes, keys };
        self.server(self.primary()).execute(write, WRITE_BYTES);
        if self.world.members.as_ref().is_none_or(|members| members.len() == 1) {
            self.acknowledge(write);
        }
        write
    }

    pub(super) fn replicate(&mut self, write: Write) {
        let bytes = WRITE_BYTES - if self.has_uneven_files { MESSAGE_BYTES } else { 0 };
        for addr in self.replicas(self.primary()) {
            self.server(addr).execute(write, bytes);
        }
        let members = self.world.members.iter().flatten();
        let addrs = Vec::from_iter(members.map(|(addr, _)| addr.clone()));
        if addrs.iter().all(|addr| self.server(addr).has(&write)) {
            self.acknowledge(write);
        }
    }

    fn acknowledge(&mut self, write: Write) {
        if !self.acknowledged.contains(&write) {
            self.acknowledged.push(write);
        }
    }

    /// Each of these writes changes the number of keys by so much.
    pub(super) fn write(&mut self, count: usize, keys: i64) {
        for _ in 0..count {
            let write = self.write_to_primary(keys);
            self.replicate(write);
        }
    }

    pub(super) fn stop(&mut self, addr: &'static str) {
        self.server(addr).process = None;
        for replica in self.replicas(addr) {
            self.server(replica).running().role = Role::Waiting(addr);
        }
    }

    /// All replicas that wait for a running primary get its data.
    pub(super) fn connect_replicas(&mut self) {
        for source in self.servers.clone() {
            let Some(primary) = source.process.filter(|one| one.role == Role::Primary) else {
                continue;
            };
            for server in &mut self.servers {
                if server.role() == Some(Role::Waiting(source.addr)) {
                    server.connect(source.addr, &primary);
                }
            }
        }
    }

    pub(super) fn end_rewrites(&mut self) {
        for server in &mut self.servers {
            if server.process.as_ref().is_some_and(|process| process.has_old_file) {
                server.rewrite_file();
            }
        }
    }

    /// The in-sync set has the primary and its connected replicas.
    pub(super) fn let_replicas_join(&mut self) {
        let addrs = self.replicas(self.primary()).into_iter().chain([self.primary()]);
        let ids = addrs.map(|addr| (addr.to_owned(), self.server(addr).running().run_id.clone()));
        let members = ids.collect();
        if !self.mode.is_off() {
            self.world.members = Some(members);
        }
    }

    fn ask_servers(&mut self) {
        for server in self.servers.clone() {
            if let Some(state) = server.answer(&self.replicas(server.addr), self.world.now) {
                self.world.set(server.addr, state);
            } else {
                self.world.states.remove(server.addr);
            }
        }
    }

    /// The dashboard asks all servers, and stores what it finds.
    pub(super) fn look(&mut self) -> Comparison {
        self.world.wait(1);
        if self.is_late {
            self.servers.iter_mut().for_each(Server::delete_expired_keys);
        }
        self.ask_servers();
        self.world.look()
    }

    /// The dashboard also takes its steps. `is_patient`: it does not find a silent primary dead yet.
    pub(super) fn repair(&mut self, is_patient: bool) -> Comparison {
        let is_dead = !is_patient && self.server(self.primary()).process.is_none();
        self.world.policy.dead_for = is_dead.then_some(DEAD_FOR);
        let compared = self.look();
        for step in &compared.steps {
            self.take(step, &compared);
        }
        if compared.primary == PrimaryState::Serving {
            self.let_replicas_join();
        }
        compared
    }

    fn take(&mut self, step: &RoleStep, compared: &Comparison) {
        let primary = self.primary();
        match step {
            RoleStep::Park(addr) => self.server(addr).running().role = Role::Parked,
            RoleStep::Follow(permit) => {
                self.server(permit.addr()).running().role = Role::Waiting(primary);
            }
            RoleStep::Lead => self.server(primary).lead(),
            RoleStep::Mark(addr, state) => {
                let mut servers = self.world.group.servers.iter_mut();
                servers.find(|server| server.addr == *addr).unwrap().action.state = *state;
            }
            RoleStep::TakeOver(addr) => self.promote(addr, compared, Cause::Dead),
            RoleStep::Refill(_) | RoleStep::Adopt(_) => panic!("the model causes no {step:?}"),
        }
    }

    pub(super) fn promote(&mut self, addr: &str, compared: &Comparison, cause: Cause) {
        let world = &mut self.world;
        let state = &world.states[addr];
        let is_member = world.members.as_ref().map(|all| all.get(addr) == Some(&state.run_id));
        let recents = &world.recents;
        let succession = Succession { compared, recents, addr, state, cause, is_member };
        world.lineage.heir = Some(succession.heir().unwrap());
        let place = world.group.servers.iter().position(|server| server.addr == addr).unwrap();
        world.group.servers.swap(0, place);
        world.policy.dead_for = None;
        if self.server(addr).role() != Some(Role::Primary) {
            self.server(addr).lead();
        }
        self.failovers += usize::from(cause != Cause::Planned);
    }
}
