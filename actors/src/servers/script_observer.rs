//! Watches a server with MONITOR while it runs a call of a script, and records the undeclared keys of all scripts meanwhile.
//!
//! ```text
//! a call is due ─► it waits ─► MONITOR ─► the call is sent ─► its commands ─► PING ─► the connection is closed
//! ```
//!
//! Bounds: one connection per worker and server. After the last call that it waits for, it lasts for
//! [`LINGER`], or for [`WAIT_MAX`] if that call does not arrive. A call is delayed by [`DELAY_MAX`] at most.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use command::monitor::{MonitorLine, ScriptCall, ScriptName, may_concern_script, parse};
use net::client::within;
use net::{ClientError, Connector, RedisClient};
use routing::BackendAddr;
use routing::placement::KeyPair;
use slog::debug;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::scripts::ScriptDigest;
use crate::server_state::script_observers::WatchRequests;
use crate::server_state::slot_owners::Layout;
use crate::worker::Worker;

const DELAY_MAX: Duration = Duration::from_secs(1);
const LINGER: Duration = Duration::from_millis(10);
const WAIT_MAX: Duration = Duration::from_secs(2);

/// How long a server is not watched after an error. A server that refuses MONITOR logs each attempt, so the
/// pause after a refusal is longer.
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(5);
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(600);

const LINE_BYTES_MAX: usize = 16 << 20;

/// The most lines that one connection reads.
const LINES_MAX: usize = 200_000;

/// The most calls that an observer waits for.
const AWAITED_MAX: usize = 256;

const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

/// Requests that a call of a script is observed. If a future is returned, the call must not be sent before
/// the future is ready.
#[cold]
pub(crate) fn observe(
    worker: &Rc<Worker>,
    server: &BackendAddr,
    name: ScriptName,
    key: &[u8],
) -> Option<impl Future<Output = ()> + use<>> {
    let mut all = worker.servers.observers.0.borrow_mut();
    let watch_requests = all.entry(server.clone()).or_insert_with(|| {
        let watch_requests = Rc::new(WatchRequests {
            has_begun: watch::Sender::new(false),
            awaited: RefCell::default(),
            last: Cell::new(Instant::now()),
        });
        let table = (worker.servers.rule_changes.get(), worker.servers.slot_owners.layout());
        let observer = ScriptObserver {
            worker: Rc::clone(worker),
            server: server.clone(),
            watch_requests: Rc::clone(&watch_requests),
            call: None,
            table,
        };
        net::spawn(observer.run());
        watch_requests
    });
    watch_requests.last.set(Instant::now());
    if watch_requests.awaited.borrow().len() < AWAITED_MAX {
        watch_requests.awaited.borrow_mut().push((name, key.to_vec()));
    }
    let mut has_begun = watch_requests.has_begun.subscribe();
    if *watch_requests.has_begun.borrow() {
        return None;
    }
    Some(async move {
        drop(timeout(DELAY_MAX, has_begun.wait_for(|begun| *begun)).await);
    })
}

struct ScriptObserver {
    worker: Rc<Worker>,
    server: BackendAddr,
    watch_requests: Rc<WatchRequests>,
    /// The call whose commands arrive.
    call: Option<ScriptCall>,
    /// The version of the rules and the slots at the start.
    table: (u64, Layout),
}

impl ScriptObserver {
    async fn run(mut self) {
        let conn = within(DELAY_MAX, self.connect()).await;
        self.watch_requests.has_begun.send_replace(true);
        match conn {
            // A call that the observer has missed stays unobserved.
            Ok(conn) => drop(self.read(conn).await),
            Err(error) => {
                debug!(self.worker.log, "cannot watch the keys of scripts";
                    "backend" => %self.server, "error" => %error);
                let is_lasting = matches!(&error, ClientError::Refused { reply, .. }
                    if reply.starts_with("NOPERM") || reply.starts_with("ERR unknown"));
                sleep(if is_lasting { PAUSE_AFTER_REFUSAL } else { PAUSE_AFTER_ERROR }).await;
            }
        }
        self.worker.servers.observers.0.borrow_mut().remove(&self.server);
    }

    async fn connect(&self) -> Result<RedisClient, ClientError> {
        let connector = Connector::new(&self.server)
            .with_credentials(self.worker.settings.credentials_of(&self.server));
        let mut conn = self
            .worker
            .shared
            .connection_name
            .open(&self.server, || connector.connect(LINE_BYTES_MAX))
            .await?;
        self.fetch_texts(&mut conn).await?;
        conn.execute(&[b"MONITOR"]).await.map(|_| conn)
    }

    /// Asks once for each awaited script whose text no client has sent. Valkey 8 and later show the text, and
    /// other servers refuse.
    async fn fetch_texts(&self, conn: &mut RedisClient) -> Result<(), ClientError> {
        let awaited = self.watch_requests.awaited.borrow().clone();
        for (name, _) in awaited {
            let is_wanted = self.worker.key_uses().known_script(&name).is_some_and(|script| {
                script.lacks_text() && !std::mem::replace(&mut script.is_server_asked, true)
            });
            if is_wanted
                && let Some(digest) = ScriptDigest::parse(&name)
                && let Some(text) = conn.request(&[b"SCRIPT", b"SHOW", &name]).await?.as_bytes()
                && ScriptDigest::of(text) == digest
            {
                self.worker.shared.scripts.insert(digest, text);
            }
        }
        Ok(())
    }

    async fn read(&mut self, mut conn: RedisClient) -> Result<(), ClientError> {
        let mut awaits_pong = false;
        for _ in 0..LINES_MAX {
            let is_awaiting = !self.watch_requests.awaited.borrow().is_empty();
            let end = self.watch_requests.last.get() + if is_awaiting { WAIT_MAX } else { LINGER };
            if Instant::now() >= end {
                break;
            }
            let Ok(line) = timeout_at(end, conn.read_encoded()).await else { continue };
            let line = line?;
            // A line of MONITOR begins with `+` and a time. Anything else is the reply to PING.
            awaits_pong &= line.get(1).is_some_and(u8::is_ascii_digit);
            // A server answers PING with BUSY in the middle of a script. That reply must not count
            // as the end of the call.
            if line.starts_with(b"-") {
                break;
            }
            if !may_concern_script(&line) {
                self.end_call();
            } else if parse(&line, |line| self.take(line)).is_none() {
                self.call = None;
            }
            // MONITOR does not show the end of a call. The reply to a PING does, because it follows
            // the last command of the call.
            if self.call.is_some() && !std::mem::replace(&mut awaits_pong, true) {
                conn.send(PING).await?;
            }
        }
        Ok(())
    }

    fn take(&mut self, line: &MonitorLine<'_>) {
        if line.client != "lua" {
            self.end_call();
            self.call = ScriptCall::of(&self.worker.commands, line);
        } else if let Some(call) = &self.call {
            call.undeclared_keys(&self.worker.commands, line, |pair, is_write| {
                let mut uses = self.worker.key_uses();
                uses.links.note(pair);
                if let Some(script) = uses.known_script(&call.name) {
                    script.known.has_strayed |= !pair.is_together();
                }
                drop(uses);
                if is_write {
                    self.check_place(pair);
                }
            });
        }
    }

    fn end_call(&mut self) {
        let Some(ScriptCall { name, first_key, .. }) = self.call.take() else { return };
        if let Some(script) = self.worker.key_uses().known_script(&name) {
            script.known.is_observed = true;
        }
        let mut awaited = self.watch_requests.awaited.borrow_mut();
        if let Some(place) = awaited.iter().position(|one| one.0 == name && one.1 == first_key) {
            awaited.swap_remove(place);
            self.watch_requests.last.set(Instant::now());
        }
    }

    /// Raises a problem if a script may have written a key on a server that does not have its slot.
    fn check_place(&self, KeyPair { databases: [_, database], keys: [_, key], .. }: &KeyPair<'_>) {
        let Worker { servers, shared, .. } = &*self.worker;
        let slot = servers.placement.borrow().of(*database).current_slot_of(key);
        if servers.slot_owners.may_serve(&self.server, slot)
            || servers.rules_wait_end_ms.get().is_some()
            || self.table != (servers.rule_changes.get(), servers.slot_owners.layout())
        {
            return;
        }
        let key = shared.key_in_problem(key);
        shared.placement.set_misplaced(Some(format!(
            "a script writes {key} on a server that does not have its slot, so other commands do \
             not find it and a migration leaves it behind: see `keyway admin placement suggest`"
        )));
    }
}
