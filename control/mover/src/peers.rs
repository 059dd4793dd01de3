//! The proxies that have shared a slot lock with this one, and the sequence of the newest lock.
//!
//! Every lock has a higher sequence than all locks that its participants have seen before. So a
//! restarted proxy can detect that slots migrated without it (`rejoin.rs`).

/// The proxies that have shared a slot lock with this one, and the sequence of the newest lock.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peers {
    /// The admin address by which the other proxies reach this proxy.
    pub(crate) own_addr: String,
    /// The admin addresses of the other proxies.
    pub(crate) addrs: Vec<String>,
    sequence: u64,
}

impl Peers {
    pub(crate) fn new(own_addr: String, addrs: Vec<String>) -> Self {
        Self { own_addr, addrs, sequence: 0 }
    }

    /// Remembers the participants of a lock, unless a newer one is known.
    pub(crate) fn note_lock(&mut self, all: &[String], own_index: usize, sequence: u64) {
        if sequence < self.sequence {
            return;
        }
        let others = all.iter().enumerate().filter(|(index, _)| *index != own_index);
        self.addrs = others.map(|(_, addr)| addr.clone()).collect();
        self.own_addr = all.get(own_index).cloned().unwrap_or_default();
        self.sequence = sequence;
    }

    /// The sequence of the newest lock that this proxy has had, or that another proxy has reported; 0 if there was none.
    pub(crate) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Raises the sequence to that of a lock that another proxy has seen.
    pub(crate) fn raise_sequence(&mut self, seen: u64) {
        self.sequence = self.sequence.max(seen);
    }

    /// Whether a lock is newer than all locks that this proxy has had. False if it has had none, because the
    /// answer is unknown then.
    pub(crate) fn is_newer(&self, sequence: u64) -> bool {
        self.sequence > 0 && sequence > self.sequence
    }
}
