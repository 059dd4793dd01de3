//! The record of a client, for CLIENT LIST and for the client's time limits.
//!
//! The session writes it, and the worker's supervisor reads it on the same thread. So thousands of
//! idle clients need one periodic check instead of a timer each.

use std::cell::{Cell, RefCell};
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::rc::Rc;
use std::time::Duration;

use command::{Command, CommandId, CommandTable, Effect, Policy, Protocol, TopicKind};
use config::Config;

use crate::audit::AuditEntry;
use crate::auth::login::Login;
use crate::client::memory_rank::MemoryRank;
use crate::message::client_error::CloseReason;
use crate::message::conn_mode::TrackingId;
use crate::server_state::primary_losses::PrimaryLosses;
use crate::stats::client_load::Labelled;

/// A client that has sent nothing for this long is idle, and its session may be suspended. Its next
/// request then needs a new session, which is cheap if it happens at most this often.
const IDLE_MS: u64 = 10_000;

/// How long the session discards the input of a client after the last reply. If it closed the socket
/// at once, a reset could destroy the reply.
const LINGER_MS: u64 = 1000;

/// A session that has waited for a server for this long watches for the end of its input, also if it takes no further requests.
pub(crate) const WATCHED_AFTER_MS: u64 = 100;

/// The types of clients that CLIENT LIST and CLIENT KILL distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientType {
    Normal,
    Subscriber,
    /// A replica: see `session/replica_link.rs`.
    Server,
}

/// Selects clients. An empty filter selects all.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientFilter {
    /// The client has one of these ids. An empty list selects all ids.
    pub(crate) ids: Vec<u64>,
    /// The address of the client.
    pub(crate) peer: Option<String>,
    /// The address to which the client has connected.
    pub(crate) local: Option<String>,
    /// The user as which the client has authenticated.
    pub(crate) user: Option<String>,
    /// The type of the client: normal, subscriber or replica.
    pub(crate) client_type: Option<ClientType>,
    /// Selects clients that connected at this time or before, in milliseconds of the worker's
    /// clock.
    pub(crate) connected_until_ms: Option<i64>,
    /// Excludes this client.
    pub(crate) spared_id: Option<u64>,
}

impl ClientFilter {
    pub(crate) fn matches(&self, client: &ClientRecord) -> bool {
        let is_text = |wanted: &Option<String>, text: &str| {
            wanted.as_ref().is_none_or(|wanted| wanted == text)
        };
        (self.ids.is_empty() || self.ids.contains(&client.id))
            && !client.is_closing.get()
            && self.spared_id != Some(client.id)
            && self.client_type.is_none_or(|wanted| wanted == client.client_type())
            && self.connected_until_ms.is_none_or(|until_ms| {
                i64::try_from(client.connected_ms)
                    .is_ok_and(|connected_ms| connected_ms <= until_ms)
            })
            && is_text(&self.peer, &client.peer.to_string())
            && is_text(&self.local, &client.local.to_string())
            && is_text(&self.user, &client.user.borrow())
    }
}

/// The number of subscriptions of a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TopicCounts {
    pub(crate) channels: u32,
    pub(crate) patterns: u32,
    pub(crate) slot_channels: u32,
}

impl TopicCounts {
    #[inline]
    pub(crate) fn is_any(self) -> bool {
        self.channels | self.patterns | self.slot_channels != 0
    }

    /// The number in the confirmation of a subscription: shard channels are counted separately.
    pub(crate) fn confirmed(self, kind: TopicKind) -> u32 {
        match kind {
            TopicKind::Channel | TopicKind::Pattern => self.channels + self.patterns,
            TopicKind::SlotChannel => self.slot_channels,
        }
    }
}

/// The client library.
#[derive(Clone, Debug, Default)]
pub(crate) struct Library {
    pub(crate) name: Box<str>,
    pub(crate) version: Box<str>,
}

/// The properties and the activity of a client.
#[derive(Debug)]
pub(crate) struct ClientRecord {
    pub(crate) id: u64,
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
    pub(crate) connected_ms: u64,
    pub(crate) name: RefCell<Box<str>>,
    /// Set by CLIENT SETINFO. Boxed to keep the record small: few clients have it, and each idle
    /// client needs a record.
    pub(crate) library: RefCell<Option<Box<Library>>>,
    pub(crate) user: RefCell<Box<str>>,
    /// Set for an ACL user: see `logins.rs`.
    pub(crate) login: RefCell<Option<Rc<Login>>>,
    /// Whether the login of the client as an ACL user is no longer valid.
    pub(crate) is_revoked: Cell<bool>,
    pub(crate) database: Cell<u16>,
    pub(crate) protocol: Cell<Protocol>,
    pub(crate) last_command: Cell<Option<CommandId>>,
    /// The mark of [`PrimaryLosses`] at the client's first write that no WAIT has confirmed.
    pub(crate) unconfirmed_since: Cell<Option<NonZeroU64>>,
    pub(crate) topics: Cell<TopicCounts>,
    /// Whether the client receives the requests of all clients.
    pub(crate) is_monitor: Cell<bool>,
    /// Set if the client has enabled tracking.
    pub(crate) tracking: Cell<Option<TrackingId>>,
    /// The id of the client that receives the messages about changed keys. 0 means this client, and -1 that
    /// tracking is off.
    pub(crate) redirected_to: Cell<i64>,
    /// Whether the client that receives the redirected messages has disconnected.
    pub(crate) is_redirect_broken: Cell<bool>,
    /// Since when the client has not been authenticated; `None` while it is authenticated.
    pub(crate) unauthenticated_since_ms: Cell<Option<u64>>,
    /// When the client last sent bytes.
    pub(crate) read_ms: Cell<u64>,
    /// Whether a request has arrived in part.
    pub(crate) is_partial: Cell<bool>,
    /// The number of requests without a reply.
    pub(crate) in_flight: Cell<usize>,
    /// The number of requests in the open transaction; `None` outside a transaction.
    pub(crate) queued: Cell<Option<usize>>,
    /// Whether the client reads the replication stream of a server.
    pub(crate) is_replica: Cell<bool>,
    /// The bytes of the requests in flight, and of the requests that wait for room.
    pub(crate) request_bytes: Cell<usize>,
    /// When the last reply arrived, or the first request after a pause.
    pub(crate) progress_ms: Cell<u64>,
    /// Whether a command runs alone: no other request of the client is in flight beside it. Such a
    /// command has time limits of its own, so the general limit for replies does not apply.
    pub(crate) runs_alone: Cell<bool>,
    /// Whether the command that runs alone is a blocking command that has got its connection to a server.
    pub(crate) is_blocked: Cell<bool>,
    /// The bytes of replies that wait for the client to read.
    pub(crate) unsent_bytes: Cell<usize>,
    /// The bytes of the client's requests and replies in the proxy, as last reported to the buffer gauge.
    pub(crate) held_bytes: Cell<usize>,
    /// The rank that was reported together with `held_bytes`.
    pub(crate) memory_rank: Cell<Option<MemoryRank>>,
    /// When bytes were last written to the client, or began to wait.
    pub(crate) write_ms: Cell<u64>,
    /// When the last reply was written to a client that is being closed.
    pub(crate) lingering_ms: Cell<Option<u64>>,
    /// Whether others may send messages to the session of this client at any time.
    pub(crate) is_addressed: Cell<bool>,
    /// Whether the supervisor has requested the session to close the client.
    pub(crate) is_closing: Cell<bool>,
    /// Whether the client has closed its connection, or its sending side.
    pub(crate) has_left: Cell<bool>,
}

impl ClientRecord {
    pub(crate) fn new(id: u64, peer: SocketAddr, local: SocketAddr, now_ms: u64) -> Self {
        Self {
            id,
            peer,
            local,
            connected_ms: now_ms,
            name: RefCell::default(),
            library: RefCell::default(),
            user: RefCell::new("default".into()),
            login: RefCell::default(),
            is_revoked: Cell::default(),
            database: Cell::default(),
            protocol: Cell::default(),
            last_command: Cell::default(),
            unconfirmed_since: Cell::default(),
            topics: Cell::default(),
            is_monitor: Cell::default(),
            tracking: Cell::default(),
            redirected_to: Cell::new(-1),
            is_redirect_broken: Cell::default(),
            unauthenticated_since_ms: Cell::default(),
            read_ms: Cell::new(now_ms),
            is_partial: Cell::default(),
            in_flight: Cell::default(),
            queued: Cell::default(),
            is_replica: Cell::default(),
            request_bytes: Cell::default(),
            progress_ms: Cell::new(now_ms),
            runs_alone: Cell::default(),
            is_blocked: Cell::default(),
            unsent_bytes: Cell::default(),
            held_bytes: Cell::default(),
            memory_rank: Cell::default(),
            write_ms: Cell::new(now_ms),
            lingering_ms: Cell::default(),
            is_addressed: Cell::default(),
            is_closing: Cell::default(),
            has_left: Cell::default(),
        }
    }

    /// Notes a request. An unknown command may write.
    #[inline]
    pub(crate) fn note_command(&self, command: Option<&Command>, losses: &PrimaryLosses) {
        if let Some(command) = command {
            self.last_command.set(Some(command.id()));
        }
        let may_write =
            |command: &Command| !command.is_readonly() && command.effect() == Effect::Write;
        if self.unconfirmed_since.get().is_none() && command.is_none_or(may_write) {
            self.unconfirmed_since.set(Some(losses.mark()));
        }
    }

    /// The login of the client, if it is an ACL user.
    #[inline]
    pub(crate) fn login(&self) -> Option<Rc<Login>> {
        self.login.borrow().clone()
    }

    /// Whether the client is authenticated as the user of the proxy, which may do everything.
    pub(crate) fn is_proxy_user(&self) -> bool {
        self.unauthenticated_since_ms.get().is_none() && self.login.borrow().is_none()
    }

    /// An entry of the audit log for a request of this client.
    pub(crate) fn audited(&self, action: &str) -> AuditEntry {
        let user = self.user.borrow().to_string();
        let from = self.peer.to_string();
        AuditEntry { user, from, action: action.to_owned(), ..AuditEntry::default() }
    }

    /// The client library, as far as it is known.
    pub(crate) fn library(&self) -> Library {
        self.library.borrow().as_deref().cloned().unwrap_or_default()
    }

    fn client_type(&self) -> ClientType {
        if self.topics.get().is_any() {
            ClientType::Subscriber
        } else if self.is_replica.get() {
            ClientType::Server
        } else {
            ClientType::Normal
        }
    }

    /// The flags of CLIENT LIST: `S` a replica, `O` a monitor, `P` a subscriber, `x` in a transaction, `b`
    /// blocked, `t` with tracking, `R` whose recipient of redirected messages has disconnected.
    fn flags(&self, command: Option<&Command>) -> String {
        let may_block = |command: &Command| {
            matches!(command.policy(), Policy::Blocking | Policy::KeyedUnlessBlocking)
        };
        let flags = [
            ('S', self.is_replica.get()),
            ('O', self.is_monitor.get()),
            ('P', self.topics.get().is_any()),
            ('x', self.queued.get().is_some()),
            ('b', self.runs_alone.get() && command.is_some_and(may_block)),
            ('t', self.tracking.get().is_some()),
            ('R', self.tracking.get().is_some() && self.is_redirect_broken.get()),
        ];
        let flags: String =
            flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).collect();
        if flags.is_empty() { "N".to_owned() } else { flags }
    }

    /// Returns the reason to close the client if it has exceeded a time limit or lost its login.
    pub(crate) fn overdue(&self, now_ms: u64, config: &Config) -> Option<CloseReason> {
        let is_over = |since_ms: u64, limit: Duration| {
            !limit.is_zero() && u128::from(now_ms.saturating_sub(since_ms)) > limit.as_millis()
        };
        let is_waiting = self.in_flight.get() > 0;
        let is_unsent = self.unsent_bytes.get() > 0;
        if let Some(since_ms) = self.lingering_ms.get() {
            let is_done = now_ms.saturating_sub(since_ms) > LINGER_MS;
            return is_done.then_some(CloseReason::AfterReply);
        }
        if self.is_revoked.get() {
            return Some(CloseReason::Killed);
        }
        // No activity of the client extends this time.
        let is_late = |since_ms| is_over(since_ms, config.session_auth_timeout);
        if self.unauthenticated_since_ms.get().is_some_and(is_late) {
            return Some(CloseReason::NoPassword);
        }
        if is_unsent && is_over(self.write_ms.get(), config.session_send_timeout) {
            return Some(CloseReason::SlowReader);
        }
        let may_wait = self.runs_alone.get();
        if is_waiting && !may_wait && is_over(self.progress_ms.get(), reply_limit(config)) {
            return Some(CloseReason::NoReply);
        }
        if is_waiting || is_unsent || self.topics.get().is_any() || self.is_monitor.get() {
            return None;
        }
        if self.is_partial.get() && is_over(self.read_ms.get(), config.session_partial_timeout) {
            return Some(CloseReason::PartialRequest);
        }
        is_over(self.read_ms.get(), config.session_recv_timeout).then_some(CloseReason::Idle)
    }

    /// Whether a request is still without a reply `time_ms` after the last bytes of the client, while the
    /// client has no other replies to read.
    pub(crate) fn has_waited(&self, time_ms: u64, now_ms: u64) -> bool {
        self.in_flight.get() > 0
            && self.unsent_bytes.get() == 0
            && now_ms >= self.read_ms.get() + time_ms
    }

    /// Whether the client has sent nothing for [`IDLE_MS`] and waits for nothing.
    pub(crate) fn is_idle(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.read_ms.get()) > IDLE_MS
            && self.in_flight.get() == 0
            && self.unsent_bytes.get() == 0
            && !self.is_partial.get()
            && !self.topics.get().is_any()
            && !self.is_monitor.get()
            && !self.is_replica.get()
            && !self.is_addressed.get()
            && self.tracking.get().is_none()
            && self.queued.get().is_none()
            && self.unauthenticated_since_ms.get().is_none()
            && self.lingering_ms.get().is_none()
    }

    /// The line of CLIENT LIST and CLIENT INFO, in the format of Redis 7.0.
    pub(crate) fn line(&self, now_ms: u64, commands: &CommandTable) -> String {
        let seconds = |since_ms: u64| now_ms.saturating_sub(since_ms) / 1000;
        let command = self.last_command.get().and_then(|id| commands.get(id));
        let topics = self.topics.get();
        let library = self.library();
        let mut line = String::with_capacity(400);
        let _ = write!(
            line,
            "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={} db={} sub={} psub={} \
             ssub={} multi={} qbuf={} qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 \
             omem={} tot-mem={} events=r cmd={} user={} redir={} resp={} lib-name={} lib-ver={}",
            self.id,
            self.peer,
            self.local,
            self.name.borrow(),
            seconds(self.connected_ms),
            seconds(self.read_ms.get()),
            self.flags(command),
            self.database.get(),
            topics.channels,
            topics.patterns,
            topics.slot_channels,
            self.queued.get().map_or(-1, |queued| i64::try_from(queued).unwrap_or(i64::MAX)),
            self.request_bytes.get(),
            self.unsent_bytes.get(),
            self.unsent_bytes.get(),
            command.map_or("NULL", |command| command.name()),
            self.user.borrow(),
            self.redirected_to.get(),
            self.protocol.get().version(),
            library.name,
            library.version,
        );
        line
    }
}

impl Labelled for ClientRecord {
    fn id(&self) -> u64 {
        self.id
    }

    /// The labels in parentheses stand for a missing user or name. They contain spaces, which names
    /// must not, so no client can choose them.
    fn with_labels(&self, use_labels: impl FnOnce(&str, &str)) {
        let user = self.user.borrow();
        let is_logged_in = self.unauthenticated_since_ms.get().is_none();
        let user = if is_logged_in { &user } else { "(not logged in)" };
        let name = self.name.borrow();
        if name.is_empty() {
            use_labels(user, &format!("(no name, from {})", self.peer.ip()));
        } else {
            use_labels(user, &name);
        }
    }
}

/// The time limit for a reply. It is longer than all deadlines of a request at a backend together
/// (for a connection, then for the reply), so a client exceeds it only if a reply was lost.
fn reply_limit(config: &Config) -> Duration {
    if config.backend_recv_timeout.is_zero() {
        return Duration::ZERO;
    }
    (config.backend_recv_timeout + config.backend_connect_timeout) * 2 + Duration::from_secs(1)
}

#[cfg(test)]
mod tests;
