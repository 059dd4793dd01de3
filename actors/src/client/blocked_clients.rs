//! The clients whose blocking commands are running, for CLIENT UNBLOCK and INFO.
//!
//! All workers share the list, because a client may unblock a client of another worker. Only blocking
//! commands, CLIENT UNBLOCK and INFO use it.
//!
//! Bounds: one entry per client.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

/// How a command ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unblock {
    /// As if its time limit had passed.
    Timeout,
    /// With the error `UNBLOCKED`.
    Error,
}

impl Unblock {
    /// The argument of CLIENT UNBLOCK for the server.
    pub(crate) const fn word(self) -> &'static [u8] {
        match self {
            Self::Timeout => b"TIMEOUT",
            Self::Error => b"ERROR",
        }
    }
}

#[derive(Debug)]
struct Entry {
    sender: oneshot::Sender<Unblock>,
    /// Whether the client counts as blocked: its command has been sent to the server, or is paused.
    is_blocked: bool,
}

type Entries = BTreeMap<u64, Entry>;

/// The clients of all workers whose blocking commands are running.
#[derive(Clone, Debug, Default)]
pub(crate) struct BlockedClients(Arc<Mutex<Entries>>);

/// A running blocking command. Dropping it removes the entry.
pub(crate) struct Blocked {
    clients: BlockedClients,
    client: u64,
    unblocked: oneshot::Receiver<Unblock>,
    /// What `unblocked` has received.
    how: Option<Unblock>,
}

impl BlockedClients {
    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a client by its id.
    pub(crate) fn add(&self, client: u64) -> Blocked {
        let (sender, unblocked) = oneshot::channel();
        self.entries().insert(client, Entry { sender, is_blocked: false });
        Blocked { clients: self.clone(), client, unblocked, how: None }
    }

    /// Unblocks a client. Returns false if it runs no blocking command.
    pub(crate) fn unblock(&self, client: u64, how: Unblock) -> bool {
        let entry = self.entries().remove(&client);
        entry.is_some_and(|entry| entry.sender.send(how).is_ok())
    }

    /// Whether no blocking command is running.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries().is_empty()
    }

    /// The number of blocked clients.
    pub(crate) fn count(&self) -> usize {
        self.entries().values().filter(|entry| entry.is_blocked).count()
    }
}

impl Blocked {
    /// Counts the client as blocked.
    pub(crate) fn record_blocked(&self) {
        if let Some(entry) = self.clients.entries().get_mut(&self.client) {
            entry.is_blocked = true;
        }
    }

    /// Waits until another client unblocks this one. Returns at once if the client has already been
    /// unblocked.
    pub(crate) async fn unblocked(&mut self) -> Unblock {
        if !self.unblocked.is_terminated() {
            self.how = (&mut self.unblocked).await.ok();
        }
        match self.how {
            Some(how) => how,
            None => std::future::pending().await,
        }
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        self.clients.entries().remove(&self.client);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_blocked_clients_can_be_unblocked() {
        let clients = BlockedClients::default();
        let mut blocked = clients.add(7);
        assert!(!clients.unblock(8, Unblock::Timeout));
        assert!(clients.unblock(7, Unblock::Error));
        assert!(!clients.unblock(7, Unblock::Error));
        assert_eq!(blocked.unblocked.try_recv(), Ok(Unblock::Error));
        drop(blocked);
        let blocked = clients.add(7);
        assert_eq!(clients.count(), 0);
        blocked.record_blocked();
        assert_eq!(clients.count(), 1);
        drop(blocked);
        assert_eq!(clients.count(), 0);
        drop(clients.add(7));
        assert!(!clients.unblock(7, Unblock::Error));
    }
}
