//! Faults of a running server and of its connections.

use super::takeovers::number_of;
use super::{Conn, Cut, Queue, Server};

impl Server {
    pub(crate) fn become_frozen(&self, is_frozen: bool) {
        self.world.event(format_args!("server {} frozen: {is_frozen}", self.index));
        self.is_frozen.set(is_frozen);
        self.woken.notify_one();
    }

    /// Whether the server answers those that reach it.
    pub(crate) fn answers(&self) -> bool {
        !self.is_frozen.get() && self.listens()
    }

    /// Whether it accepts connections.
    pub(super) fn listens(&self) -> bool {
        !self.is_unreachable.get() && !self.is_stopped()
    }

    pub(crate) fn become_slow(&self, is_slow: bool) {
        self.world.event(format_args!("server {} slow: {is_slow}", self.index));
        self.is_slow.set(is_slow);
    }

    /// Refuses new connections. With `true`, also closes the existing ones.
    pub(crate) fn become_unreachable(&self, is_unreachable: bool) {
        self.world.event(format_args!("server {} unreachable: {is_unreachable}", self.index));
        self.is_unreachable.set(is_unreachable);
        let conns: Vec<_> = self.state.borrow().conns.keys().copied().collect();
        for conn in conns.into_iter().filter(|_| is_unreachable) {
            self.cut(conn, Cut::AfterExecution);
        }
    }

    /// Cuts a random connection.
    pub(crate) fn cut_some(&self, cut: Cut) {
        let conns: Vec<_> = self.state.borrow().conns.keys().copied().collect();
        if !conns.is_empty() {
            self.cut(*self.world.random.choose(&conns), cut);
        }
    }

    /// Cuts the connections of all processes that do not reach the server any more.
    pub(crate) fn cut_unreachable(&self, is_connected: impl Fn(usize) -> bool) {
        let is_lost =
            |conn: &Conn| number_of(&conn.peer).is_some_and(|process| !is_connected(process));
        let conns: Vec<u64> = {
            let state = self.state.borrow();
            state.conns.iter().filter(|(_, conn)| is_lost(conn)).map(|(id, _)| *id).collect()
        };
        conns.into_iter().for_each(|conn| self.cut(conn, Cut::AfterExecution));
    }

    /// Whether the process at the other end of a connection still reaches the server.
    pub(super) fn is_reached_by(&self, conn: u64) -> bool {
        let process = self.state.borrow().conns.get(&conn).and_then(|conn| number_of(&conn.peer));
        process.is_none_or(|process| self.network().reaches(process, self.index))
    }

    /// Cuts the next copy of a key that this server sends to another.
    pub(crate) fn cut_next_copy(&self, cut: Cut) {
        self.state.borrow_mut().next_cut = Some(cut);
    }

    pub(super) fn cut(&self, conn: u64, cut: Cut) {
        let mut state = self.state.borrow_mut();
        let Some(entry) = state.conns.get_mut(&conn) else {
            return;
        };
        self.world.event(format_args!(
            "server {} conn {conn} of {} is closed: {cut:?}",
            self.index, entry.peer
        ));
        // Stopping its tasks closes the pipe.
        for task in entry.tasks.drain(..) {
            task.abort();
        }
        entry.is_closing = true;
        if cut == Cut::BeforeExecution {
            entry.work = Queue::default();
        }
        self.woken.notify_one();
    }
}
