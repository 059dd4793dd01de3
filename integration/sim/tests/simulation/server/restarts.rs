//! The machine of a server: its disk and its configuration file, which survive a restart.

use std::rc::Rc;

use tokio::task::JoinHandle;

use super::lineage::{Lineage, WRITE_BYTES};
use super::{Sender, Server, State};
use crate::store::{Store, Writes};
use crate::world::pause;

/// The size of a key in an append-only file that was rewritten.
const KEY_BYTES: u64 = 20;

/// The longest time for loading a file.
const LOAD_MS_MAX: u64 = 1500;

/// For how long the servers have been running when a run begins.
const UPTIME_MS: u64 = 3_600_000;

/// What is on the disk after a server has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disk {
    Empty,
    /// The snapshot or the append-only file at the last [`Server::save`] or full synchronization.
    Old,
    /// All data.
    Current,
}

/// The role with which a server starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// That at the last `CONFIG REWRITE`.
    Rewritten,
    Primary,
    ReplicaOf(usize),
}

/// A snapshot or an append-only file.
#[derive(Clone)]
struct File {
    store: Store,
    /// Only in the snapshot of a server that takes part in replication.
    lineage: Option<Lineage>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Life {
    #[default]
    Running,
    Loading,
    Stopped,
}

/// See the module.
#[derive(Default)]
pub(super) struct Machine {
    life: Life,
    run_id: u64,
    /// `None`: before the run.
    started_ms: Option<u64>,
    /// The number of ids that it has generated.
    ids: u64,
    file: Option<File>,
    /// The size of the append-only file after its last rewrite, and the number of changes at that time.
    rewritten: (u64, u64),
    /// `replicaof` in the configuration file.
    primary: Option<(String, u16)>,
    executor: Option<JoinHandle<()>>,
    /// The least time for loading a file.
    load_ms: u64,
    /// It has a module that the other servers lack.
    has_module: bool,
    /// As a replica, it advances its offset without executing the writes.
    pub(super) refuses_writes: bool,
    pub(super) refusals: u64,
}

/// The server that has generated an id.
pub(super) fn origin_of(id: u64) -> usize {
    usize::try_from(id >> 32).unwrap() - 1
}

impl Server {
    /// A number that is unique in the run.
    pub(super) fn new_id(&self) -> u64 {
        let mut machine = self.machine.borrow_mut();
        machine.ids += 1;
        (self.index as u64 + 1) << 32 | machine.ids
    }

    /// Begins a process without data.
    pub(super) fn boot(self: &Rc<Self>) {
        let id = self.new_id();
        let mut state = self.state.borrow_mut();
        state.lineage = Lineage::new(id);
        state.store.begin_branch(id);
        let mut machine = self.machine.borrow_mut();
        machine.run_id = id;
        machine.executor = Some(self.world.spawn(Rc::clone(self).run()));
    }

    /// Writes the snapshot, or the append-only file, to the disk.
    pub(crate) fn save(&self) {
        if self.machine.borrow().life != Life::Running {
            return;
        }
        let State { store, lineage, replication, .. } = &*self.state.borrow();
        let is_known = match replication.primary {
            Some(_) => lineage.is_resumable,
            None => lineage.backlog.is_some(),
        };
        let has_id = is_known && !self.is_append_only.get();
        let lineage = has_id.then(|| lineage.copy(store.changes()));
        self.machine.borrow_mut().file = Some(File { store: store.clone(), lineage });
    }

    /// A full synchronization replaces the files.
    pub(super) fn rewrite_files(&self) {
        let rewritten = self.look(|store| (KEY_BYTES * store.keys() as u64, store.changes()));
        self.machine.borrow_mut().rewritten = rewritten;
        self.save();
    }

    pub(super) fn rewrite_configuration(&self) {
        self.machine.borrow_mut().primary.clone_from(&self.state.borrow().replication.primary);
    }

    /// Ends the process, which closes all connections.
    pub(crate) fn stop(&self, disk: Disk) {
        self.world.event(format_args!("server {} stops, disk: {disk:?}", self.index));
        if disk == Disk::Current {
            self.save();
        }
        let mut machine = self.machine.borrow_mut();
        if disk == Disk::Empty {
            machine.file = None;
        }
        if machine.file.is_none() {
            machine.rewritten = (0, 0);
        }
        machine.life = Life::Stopped;
        let (executor, old) = (machine.executor.take(), self.state.take());
        drop(machine);
        self.state.borrow_mut().last_conn = old.last_conn;
        let writes = old.store.writes().clone();
        let tasks = old.conns.into_values().flat_map(|conn| conn.tasks);
        tasks.chain(executor).for_each(|task| task.abort());
        self.is_frozen.set(false);
        self.note_stop(writes);
    }

    /// Starts a stopped server, and returns when it has loaded its data.
    pub(crate) async fn start_again(self: &Rc<Self>, start: Start) {
        self.world.event(format_args!("server {} starts: {start:?}", self.index));
        self.boot();
        self.end_stream();
        let primary = match start {
            Start::Rewritten => self.machine.borrow().primary.clone(),
            Start::Primary => None,
            Start::ReplicaOf(index) => {
                let addr = self.network().servers[index].addr.clone();
                Some((addr.host().to_owned(), addr.port()))
            }
        };
        self.state.borrow_mut().replication.primary.clone_from(&primary);
        let file = self.machine.borrow().file.clone();
        self.machine.borrow_mut().started_ms = Some(self.world.elapsed_ms());
        if let Some(file) = file {
            self.machine.borrow_mut().life = Life::Loading;
            let load_ms = self.machine.borrow().load_ms;
            pause(load_ms + self.world.random.below(LOAD_MS_MAX)).await;
            self.load(file);
        }
        self.machine.borrow_mut().life = Life::Running;
        if let Some((host, port)) = primary {
            self.connect_to(&host, port, Sender::Fault);
        }
    }

    /// A primary continues the history of a snapshot with a new id. A replica offers it to its primary.
    fn load(&self, file: File) {
        let mut state = self.state.borrow_mut();
        let (id, changes) = (state.lineage.id, file.store.changes());
        state.store = file.store;
        state.store.begin_branch(id);
        if let Some(mut lineage) = file.lineage {
            match state.replication.primary {
                Some(_) => lineage.backlog = None,
                None => lineage.shift(id, changes),
            }
            state.lineage = lineage;
        }
    }

    /// Dashboards then see the size of its file while it loads.
    pub(crate) fn load_slowly(&self) {
        self.machine.borrow_mut().load_ms = 2 * LOAD_MS_MAX;
    }

    pub(crate) fn load_module(&self) {
        self.machine.borrow_mut().has_module = true;
    }

    pub(crate) fn refuse_replicated_writes(&self, refuses: bool) {
        self.machine.borrow_mut().refuses_writes = refuses;
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.machine.borrow().life == Life::Stopped
    }

    pub(crate) fn is_loading(&self) -> bool {
        self.machine.borrow().life == Life::Loading
    }

    /// The writes in its memory, or on its disk if it has not loaded them.
    pub(crate) fn writes(&self) -> Writes {
        let machine = self.machine.borrow();
        match &machine.file {
            Some(file) if machine.life != Life::Running => file.store.writes().clone(),
            _ => self.state.borrow().store.writes().clone(),
        }
    }

    /// The fields of INFO about the process and its files.
    pub(super) fn machine_info(&self) -> String {
        let (machine, now) = (self.machine.borrow(), self.world.elapsed_ms());
        let uptime_ms = machine.started_ms.map_or(UPTIME_MS + now, |started| now - started);
        let (size, before) = machine.rewritten;
        let bytes = |store: &Store| {
            store.changes().checked_sub(before).map_or(0, |writes| size + WRITE_BYTES * writes)
        };
        let file = match &machine.file {
            _ if !self.is_append_only.get() => "0".to_owned(),
            Some(file) if machine.life == Life::Loading => {
                format!("0\r\nloading_total_bytes:{}", bytes(&file.store))
            }
            _ => format!(
                "1\r\naof_base_size:{size}\r\naof_current_size:{}",
                self.look(|store| bytes(store))
            ),
        };
        format!(
            "run_id:{:040x}\r\nuptime_in_seconds:{}\r\n# Persistence\r\nloading:{}\r\naof_enabled:{file}\r\n\
             unexpected_error_replies:{}\r\n{}",
            machine.run_id,
            uptime_ms / 1000,
            u8::from(machine.life == Life::Loading),
            machine.refusals,
            if machine.has_module { "module:name=search,ver=1\r\n" } else { "" },
        )
    }
}
