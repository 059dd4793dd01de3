//! Client-side caching (CLIENT TRACKING): the clients of a worker that are notified when keys change.
//!
//! A server remembers which keys a *connection* has read, and reports their changes on that connection. So
//! such a client has backend connections of its own, and the servers do the work:
//!
//! ```text
//! SessionActor ── requests with a TrackingId ──► RouterActor ──► BackendConnActor ──► server
//!      ▲                                                               │
//!      └──────── Reply::Invalidate, between the replies ◄──────────────┘
//! ```
//!
//! With REDIRECT, another client of the proxy receives the messages.
//!
//! The proxy itself invalidates everything when a connection is lost and when slots get other servers. It
//! also invalidates the keys of transactions and blocking commands, which run on other connections.
//!
//! Bounds: per client one connection to each server, database and protocol version in use; two with RESP2,
//! because its messages need a connection that has selected RESP3.

mod options;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;

use crate::message::conn_mode::{ConnMode, TrackingId};
use crate::message::reply::{Invalidation, Reply, ReplyTo};
pub(crate) use options::{NO_SUCH_CLIENT, Selection, TrackingOptions};

/// The start of the message of a server about changed keys. The keys follow: an array, or null for all.
const INVALIDATE: &[u8] = b">2\r\n$10\r\ninvalidate\r\n";

/// In place of the keys: all of them.
const ALL_KEYS: &[u8] = b"_\r\n";

/// A client that has enabled tracking.
pub(crate) struct TrackingClient {
    pub(crate) id: TrackingId,
    client: ReplyTo,
    /// The recipient of redirected messages.
    redirect: RefCell<Option<ReplyTo>>,
    options: RefCell<TrackingOptions>,
    /// What the client had selected when it enabled tracking.
    mode: ConnMode,
    /// Whether the client has disabled tracking or has disconnected.
    is_ended: Cell<bool>,
}

impl TrackingClient {
    pub(crate) fn options(&self) -> TrackingOptions {
        self.options.borrow().clone()
    }

    /// Changes the options, which the servers have accepted or will accept.
    pub(crate) fn change(&self, options: TrackingOptions, redirect: Option<ReplyTo>) {
        *self.options.borrow_mut() = options;
        *self.redirect.borrow_mut() = redirect;
    }

    /// The mode of the client's connections to the servers.
    pub(crate) fn mode(&self) -> ConnMode {
        self.mode
    }

    /// Passes on a message of a server.
    pub(crate) fn take_message(&self, message: &Bytes) {
        if message.starts_with(INVALIDATE) {
            self.invalidate(message.slice(INVALIDATE.len()..));
        }
    }

    /// Tells the client that everything it has cached may be outdated.
    pub(crate) fn invalidate_all(&self) {
        self.invalidate(Bytes::from_static(ALL_KEYS));
    }

    /// Invalidates keys that were read on a connection without tracking.
    pub(crate) fn invalidate_keys(&self, keys: &[Box<[u8]>]) {
        // With BCAST, the servers report all changes anyway. A further message only helps if it
        // follows the reply, which a redirected one may not: its recipient ignores keys that the
        // client has not cached yet.
        let is_reported = self.redirect.borrow().is_some() && self.options.borrow().is_broadcast;
        if keys.is_empty() || is_reported {
            return;
        }
        let mut encoded = Vec::new();
        resp::encode::array_header(&mut encoded, keys.len());
        for key in keys {
            resp::encode::bulk(&mut encoded, key);
        }
        self.invalidate(Bytes::from(encoded));
    }

    fn invalidate(&self, keys: Bytes) {
        match &*self.redirect.borrow() {
            _ if self.is_ended.get() => {}
            None => self.client.send(Reply::Invalidate(Invalidation { keys, redirected_by: None })),
            Some(redirect) if redirect.is_connected() => {
                let redirected_by = Some(self.client.clone());
                redirect.send(Reply::Invalidate(Invalidation { keys, redirected_by }));
            }
            Some(_) => self.client.send(Reply::RedirectBroken),
        }
    }
}

/// The clients of a worker that have enabled tracking.
#[derive(Default)]
pub(crate) struct TrackingClients {
    clients: RefCell<BTreeMap<TrackingId, Rc<TrackingClient>>>,
    last_id: Cell<u32>,
}

impl TrackingClients {
    pub(crate) fn add(
        &self,
        client: ReplyTo,
        options: TrackingOptions,
        redirect: Option<ReplyTo>,
        mode: ConnMode,
    ) -> Rc<TrackingClient> {
        let mut clients = self.clients.borrow_mut();
        // The ids of a worker wrap around after four billion clients, so those that are still in
        // use are skipped.
        let mut id = TrackingId::MIN;
        for _ in 0..=clients.len() {
            self.last_id.set(self.last_id.get().wrapping_add(1));
            id = TrackingId::new(self.last_id.get()).unwrap_or(id);
            if !clients.contains_key(&id) {
                break;
            }
        }
        let client = Rc::new(TrackingClient {
            id,
            client,
            redirect: RefCell::new(redirect),
            options: RefCell::new(options),
            mode: ConnMode { tracking: Some(id), ..mode },
            is_ended: Cell::default(),
        });
        clients.insert(id, Rc::clone(&client));
        client
    }

    pub(crate) fn get(&self, id: TrackingId) -> Option<Rc<TrackingClient>> {
        self.clients.borrow().get(&id).cloned()
    }

    pub(crate) fn remove(&self, id: TrackingId) {
        if let Some(client) = self.clients.borrow_mut().remove(&id) {
            client.is_ended.set(true);
        }
    }

    /// Invalidates the caches of all clients. Called when slots get other servers, which do not know what the
    /// clients have read.
    pub(crate) fn invalidate_all(&self) {
        for client in self.clients.borrow().values() {
            client.invalidate_all();
        }
    }

    /// The connections that must exist even if the client sends no request, because their servers report all
    /// changes.
    pub(crate) fn broadcast_modes(&self) -> Vec<ConnMode> {
        let clients = self.clients.borrow();
        let broadcasting = clients.values().filter(|client| client.options.borrow().is_broadcast);
        broadcasting.map(|client| client.mode).collect()
    }
}
