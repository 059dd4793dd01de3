//! The errors that clients receive from the actors.
//!
//! The texts have the format of Redis: a known prefix, then a sentence. They never contain the address of
//! another machine. They say whether the request may have been executed, because clients need this to decide
//! whether they retry. (`command::Rejection` has the errors about invalid requests.)

use std::fmt;

use command::Dialect;

/// Why a request got an error of the proxy instead of a backend's reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestFailure {
    /// No backend is assigned to the slot.
    SlotOffline,
    /// The slot is locked, and the maximum number of requests waits for it.
    SlotHeld,
    /// The slot was locked for longer than a request may wait.
    HeldTooLong,
    /// The proxy may not use its slots without contact with the coordinator, and had none for too long.
    CoordinatorLost,
    /// The nodes of a Redis Cluster refused the slot for too long.
    ClusterDown,
    /// A node of a Redis Cluster refused the request, and then executed a later one with the same key.
    Overtaken,
    /// It is unknown whether a redirection is that of a node of a Redis Cluster, or the reply of a script.
    ScriptAsked,
    /// The slots of a read were assigned to different backends before it was retried.
    SlotsParted,
    /// A key of the request could not be migrated from its source.
    MoveFailed,
    /// The source did not release the key in time.
    KeyMoving,
    /// The request cannot be split, and its keys are on different backends.
    KeysApart,
    /// The request cannot be split, its keys are in several slots, and some of these migrate.
    KeysMigrate,
    /// Pending placement rules would give a key another server.
    RulesChange,
    /// Slots of the request migrate in a way that requires one request per key, and it has too many.
    TooManyKeys,
    /// The backend is unreachable; the request was not sent.
    BackendDown,
    /// The backend has too many requests in flight; the request was not sent.
    BackendBusy,
    /// The backend runs a script or a function that blocks it; the request was not sent.
    ScriptRunning,
    /// The connection was lost after the request was sent.
    BackendLost,
    /// The in-sync replicas have not confirmed a write.
    Unconfirmed,
    /// The durability is `strict`, and no replica is in sync.
    NoReplicas,
    /// An import follows its sources, so only reads are allowed.
    ReadOnly,
    /// An import has not copied all keys yet.
    Loading,
    /// The backend did not reply within its deadline.
    BackendTimeout,
    /// The backend sent a malformed reply.
    BackendGarbled,
    /// The client selected a database that does not exist.
    NoSuchDatabase,
    /// The proxy lost the request because of a defect.
    NoReply,
    /// The workers of the proxy did not answer a query in time.
    ProxyTimeout,
}

impl RequestFailure {
    /// Every failure, in the order of the variants.
    pub const ALL: [Self; 27] = [
        Self::SlotOffline,
        Self::SlotHeld,
        Self::HeldTooLong,
        Self::CoordinatorLost,
        Self::ClusterDown,
        Self::Overtaken,
        Self::ScriptAsked,
        Self::SlotsParted,
        Self::MoveFailed,
        Self::KeyMoving,
        Self::KeysApart,
        Self::KeysMigrate,
        Self::RulesChange,
        Self::TooManyKeys,
        Self::BackendDown,
        Self::BackendBusy,
        Self::ScriptRunning,
        Self::BackendLost,
        Self::Unconfirmed,
        Self::NoReplicas,
        Self::ReadOnly,
        Self::Loading,
        Self::BackendTimeout,
        Self::BackendGarbled,
        Self::NoSuchDatabase,
        Self::NoReply,
        Self::ProxyTimeout,
    ];

    /// A stable label for metrics.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::SlotOffline => "slot_offline",
            Self::SlotHeld => "slot_held",
            Self::HeldTooLong => "held_too_long",
            Self::CoordinatorLost => "coordinator_lost",
            Self::ClusterDown => "cluster_down",
            Self::Overtaken => "overtaken",
            Self::ScriptAsked => "script_asked",
            Self::SlotsParted => "slots_parted",
            Self::MoveFailed => "move_failed",
            Self::KeyMoving => "key_moving",
            Self::KeysApart => "keys_apart",
            Self::KeysMigrate => "keys_migrate",
            Self::RulesChange => "rules_change",
            Self::TooManyKeys => "too_many_keys",
            Self::BackendDown => "backend_down",
            Self::BackendBusy => "backend_busy",
            Self::ScriptRunning => "script_running",
            Self::BackendLost => "backend_lost",
            Self::Unconfirmed => "unconfirmed",
            Self::NoReplicas => "no_replicas",
            Self::ReadOnly => "read_only",
            Self::Loading => "loading",
            Self::BackendTimeout => "backend_timeout",
            Self::BackendGarbled => "backend_garbled",
            Self::NoSuchDatabase => "no_such_database",
            Self::NoReply => "no_reply",
            Self::ProxyTimeout => "proxy_timeout",
        }
    }

    /// Whether the request is known to have had no effect. This is derived from the end of the
    /// error text, so that it agrees with what the client is told. `SlotHeld` is added by name: it
    /// has no effect either, but its text does not say so.
    pub(crate) fn is_unexecuted(self) -> bool {
        let text = self.to_redis_client();
        text.ends_with("was not sent")
            || text.ends_with("was not executed")
            || self == Self::SlotHeld
    }

    /// Whether a server or the coordinator is unavailable, so that the same request may succeed later.
    pub(crate) fn is_outage(self) -> bool {
        matches!(
            self,
            Self::SlotHeld
                | Self::HeldTooLong
                | Self::CoordinatorLost
                | Self::MoveFailed
                | Self::BackendDown
                | Self::BackendBusy
                | Self::ScriptRunning
                | Self::BackendLost
                | Self::Unconfirmed
                | Self::NoReplicas
                | Self::BackendTimeout
                | Self::BackendGarbled
        )
    }

    /// Recognizes a failure in an encoded error reply, in the dialect of Redis. This is for
    /// commands that send several requests: they return an encoded reply, not a `RequestFailure`.
    pub(crate) fn of_reply(reply: &[u8]) -> Option<Self> {
        let error = str::from_utf8(reply.strip_prefix(b"-")?).ok()?.strip_suffix("\r\n")?;
        let error = error.strip_prefix(text::EXEC_REFUSED).unwrap_or(error);
        Self::ALL.into_iter().find(|failure| failure.to_redis_client() == error)
    }

    /// The error text with `LOADING` in place of its own prefix. A Redis that has just restarted
    /// answers with this prefix.
    pub(crate) fn to_loading(self) -> String {
        let (_, sentence) = self.to_redis_client().split_once(' ').unwrap_or_default();
        format!("LOADING {sentence}")
    }

    /// The error text for the client, with its prefix.
    #[must_use]
    pub fn to_client(self, dialect: Dialect) -> &'static str {
        match dialect {
            Dialect::Codis3 => self.to_codis_client(),
            Dialect::Samaritan => self.to_samaritan_client(),
            // Codis 1, Codis 2 and RebornDB have no text to imitate: they close the connection
            // without an error.
            Dialect::Redis | Dialect::Codis1 | Dialect::Codis2 | Dialect::Reborn => {
                self.to_redis_client()
            }
        }
    }

    /// The text of a Codis 3.2 proxy, or our own if it has none. Codis appends the error of the socket
    /// to `failure`; the two most common errors are kept.
    fn to_codis_client(self) -> &'static str {
        match self {
            Self::SlotOffline => "ERR handle request, slot is not ready, may be offline",
            Self::BackendDown | Self::BackendBusy => "ERR handle response, backend conn reset",
            Self::MoveFailed => "ERR handle request, backend conn reset",
            Self::BackendLost => "ERR handle response, backend conn failure, EOF",
            Self::BackendTimeout => "ERR handle response, backend conn failure, i/o timeout",
            Self::BackendGarbled => "ERR handle response, backend conn failure, bad resp",
            Self::SlotHeld
            | Self::HeldTooLong
            | Self::CoordinatorLost
            | Self::ClusterDown
            | Self::Overtaken
            | Self::ScriptAsked
            | Self::SlotsParted
            | Self::KeyMoving
            | Self::KeysApart
            | Self::KeysMigrate
            | Self::RulesChange
            | Self::TooManyKeys
            | Self::ScriptRunning
            | Self::NoSuchDatabase
            | Self::NoReply
            | Self::Unconfirmed
            | Self::NoReplicas
            | Self::ReadOnly
            | Self::Loading
            | Self::ProxyTimeout => self.to_redis_client(),
        }
    }

    /// The text of Samaritan, or our own if it has none.
    fn to_samaritan_client(self) -> &'static str {
        match self {
            Self::SlotOffline => "no available host",
            Self::BackendDown | Self::BackendLost => "backend exited",
            _ => self.to_redis_client(),
        }
    }

    fn to_redis_client(self) -> &'static str {
        match self {
            Self::SlotOffline => "ERR slot is offline, no backend is assigned to it",
            Self::SlotHeld => "TRYAGAIN slot is being changed and too many requests wait for it",
            Self::HeldTooLong => {
                "TRYAGAIN slot is being changed for too long, the request was not executed"
            }
            Self::CoordinatorLost => {
                "TRYAGAIN proxy has no contact with its coordinator, the request was not executed"
            }
            Self::ClusterDown => {
                "CLUSTERDOWN The cluster does not serve the slot, the request was not executed"
            }
            Self::Overtaken => {
                "TRYAGAIN cluster has refused the request but not a later one with the same key, \
                 the request was not executed"
            }
            Self::ScriptAsked => {
                "ERR the slot has just changed or the script has returned a redirection, the \
                 request may have been executed"
            }
            Self::SlotsParted => "TRYAGAIN slots of the request were changed while it was served",
            Self::MoveFailed => {
                "TRYAGAIN key could not be moved from its source, the request was not executed"
            }
            Self::KeyMoving => "TRYAGAIN key is being moved, the request was not executed",
            Self::KeysApart => {
                "CROSSSLOT Keys in request don't hash to the same slot, and they are on different \
                 servers: see `keyway admin placement suggest`"
            }
            Self::KeysMigrate => {
                "TRYAGAIN Keys in request don't hash to the same slot, and some of their slots \
                 migrate"
            }
            Self::RulesChange => {
                "TRYAGAIN placement rules for the key are being changed, the request was not \
                 executed"
            }
            Self::TooManyKeys => {
                "TRYAGAIN slots of the request migrate, and it has too many keys for that"
            }
            Self::BackendDown => "ERR backend is down, the request was not sent",
            Self::BackendBusy => {
                "ERR backend has too many requests in flight, the request was not sent"
            }
            Self::ScriptRunning => {
                "BUSY a script or function blocks the backend, the request was not sent"
            }
            Self::Unconfirmed => {
                "ERR the replicas did not confirm the write, the request may have been executed"
            }
            Self::NoReplicas => "NOREPLICAS no replica is in sync, the request was not sent",
            Self::ReadOnly => "READONLY an import is not finished, the request was not sent",
            Self::Loading => "LOADING an import copies the keys, the request was not sent",
            Self::BackendLost => {
                "ERR backend connection was lost, the request may have been executed"
            }
            Self::BackendTimeout => {
                "ERR backend did not reply in time, the request may have been executed"
            }
            Self::BackendGarbled => {
                "ERR backend sent a malformed reply, the request may have been executed"
            }
            Self::NoSuchDatabase => "ERR DB index is out of range",
            Self::NoReply => "ERR no reply came for the request, it may have been executed",
            Self::ProxyTimeout => "ERR the proxy could not answer in time",
        }
    }
}

impl fmt::Display for RequestFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_redis_client())
    }
}

/// Why a connection to a client was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The client closed or reset its side.
    ByClient,
    /// The client sent QUIT or a malformed request.
    AfterReply,
    /// The client sent nothing for `session_recv_timeout`.
    Idle,
    /// The client did not authenticate within `session_auth_timeout`.
    NoPassword,
    /// The client sent a part of a request, and then nothing for `session_partial_timeout`.
    PartialRequest,
    /// The client read none of its replies for `session_send_timeout`.
    SlowReader,
    /// The waiting replies exceeded `session_output_bytes_max`.
    OutputLimit,
    /// All clients together exceeded `proxy_max_offheap_size`.
    BufferLimit,
    /// The client has waited for a slow server, and a new client needs its place: see
    /// `supervisor/places.rs`.
    Displaced,
    /// The client sent an HTTP request, or another foreign protocol.
    Http,
    /// CLIENT KILL, or the login of an ACL user is no longer valid.
    Killed,
    /// A reply remained incomplete after its beginning had been sent to the client.
    BrokenReply,
    /// A request got no reply within all deadlines.
    NoReply,
    /// The proxy is shutting down.
    Shutdown,
    /// The client continues in the process that replaces this one.
    HandedOver,
    /// Only the session ends: the client is idle and stays connected.
    Suspended,
    /// `session_break_on_failure` is set and a request failed in the proxy.
    BreakOnFailure,
    /// A server was lost with a request of the client: see `session/failures.rs`.
    ServerLost,
    /// A subscriber may have missed a message: see `subscribers/gap.rs`.
    MessagesMissed,
}

impl CloseReason {
    /// A stable label for logs and metrics.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::ByClient => "by_client",
            Self::AfterReply => "after_reply",
            Self::Idle => "idle",
            Self::NoPassword => "no_password",
            Self::PartialRequest => "partial_request",
            Self::SlowReader => "slow_reader",
            Self::OutputLimit => "output_limit",
            Self::BufferLimit => "buffer_limit",
            Self::Displaced => "displaced",
            Self::Http => "http",
            Self::Killed => "killed",
            Self::BrokenReply => "broken_reply",
            Self::NoReply => "no_reply",
            Self::Shutdown => "shutdown",
            Self::HandedOver => "handed_over",
            Self::Suspended => "suspended",
            Self::BreakOnFailure => "break_on_failure",
            Self::ServerLost => "server_lost",
            Self::MessagesMissed => "messages_missed",
        }
    }

    /// The setting whose limit the client has exceeded, if operators may have to change it.
    #[must_use]
    pub fn limit(self) -> Option<&'static str> {
        match self {
            Self::SlowReader => Some("session_send_timeout"),
            Self::OutputLimit => Some("session_output_bytes_max"),
            Self::BufferLimit => Some("proxy_max_offheap_size"),
            _ => None,
        }
    }
}

/// Error texts for requests that the session answers itself.
pub(crate) mod text {
    use std::borrow::Cow;

    use command::Dialect;

    pub(crate) const NO_AUTH: &str = "NOAUTH Authentication required.";
    pub(crate) const WRONG_PASS: &str =
        "WRONGPASS invalid username-password pair or user is disabled.";
    pub(crate) const NO_PASSWORD_SET: &str = "ERR AUTH <password> called without any password \
         configured for the default user. Are you sure your configuration is correct?";
    pub(crate) const NO_PROTO: &str = "NOPROTO unsupported protocol version";
    pub(crate) const PROTO_NOT_INTEGER: &str =
        "ERR Protocol version is not an integer or out of range";
    pub(crate) const HELLO_NO_AUTH: &str = "NOAUTH HELLO must be called with the client already \
         authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to \
         authenticate the client and select the RESP protocol version at the same time";
    pub(crate) const EXEC_ABORT: &str =
        "EXECABORT Transaction discarded because of previous errors.";
    /// The prefix with which Redis refuses EXEC. The error that other commands would get follows it.
    pub(crate) const EXEC_REFUSED: &str = "EXECABORT Transaction discarded because of: ";
    pub(crate) const AFTER_MULTI: &str = "ERR the request was not executed: it follows MULTI, \
         which is not allowed";
    pub(crate) const SYNTAX: &str = "ERR syntax error";
    pub(crate) const NOT_INTEGER: &str = "ERR value is not an integer or out of range";
    pub(crate) const NOT_INTEGER_32: &str =
        "ERR value is out of range, value must between -2147483648 and 2147483647";
    pub(crate) const DB_OUT_OF_RANGE: &str = "ERR DB index is out of range";
    pub(crate) const CLIENT_NAME: &str =
        "ERR Client names cannot contain spaces, newlines or special characters.";
    /// For dialects without user names.
    pub(crate) const AUTH_ARITY: &str = "ERR wrong number of arguments for 'AUTH' command";
    pub(crate) const PING_ARITY: &str = "ERR wrong number of arguments for 'ping' command";
    pub(crate) const NO_SUCH_CLIENT: &str = "ERR No such client";
    pub(crate) const MAXAGE: &str = "ERR maxage is not an integer or out of range";
    pub(crate) const CLIENT_ID: &str = "ERR client-id should be greater than 0";
    pub(crate) const INVALID_CURSOR: &str = "ERR invalid cursor";
    pub(crate) const NOT_ONLINE: &str = "ERR router is not online";
    pub(crate) const LOADING_NOT_ONLINE: &str = "LOADING router is not online";
    pub(crate) const MAX_CLIENTS: &str = "ERR max number of clients reached";
    pub(crate) const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot: \
        see `keyway admin placement suggest`";
    pub(crate) const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";
    pub(crate) const ACL_UNCHECKED: &str = "ERR the servers could not check the user with ACL \
         GETUSER and ACL DRYRUN, the request was not executed";
    pub(crate) const CERTIFIED_USER_DISABLED: &str =
        "WRONGPASS the user of this certificate is disabled";
    pub(crate) const MAX_USER_CLIENTS: &str = "ERR max number of clients reached for this user";
    pub(crate) const TLS_REQUIRED: &str = "ERR this port requires TLS";
    pub(crate) const ACL_REVOKED: &str = "NOPERM the login of this client is no longer valid";

    /// The text of Redis 7.0 for a denied `command`, `key` or `channel`, and that of Valkey for a `database`.
    pub(crate) fn no_permission(reason: &str, object: &str) -> String {
        let start = "NOPERM this user has no permissions to";
        match reason {
            "database" => "NOPERM No permissions to access database".to_owned(),
            "command" => format!("{start} run the '{object}' command"),
            _ => format!("{start} access one of the {reason}s used as arguments"),
        }
    }

    /// For requests that only users with these ACL rules may send.
    pub(crate) fn needs_rules(command: &str, rules: &str) -> String {
        format!(
            "NOPERM the proxy cannot check what this '{command}' command accesses, so it requires \
             a user with {rules}"
        )
    }

    /// The text of Codis for an unknown backend. Only commands of Codis have a backend as an argument.
    pub(crate) fn no_such_backend(addr: &str) -> String {
        const SHOWN_LETTERS_MAX: usize = 128;
        let shown: String = addr.chars().take(SHOWN_LETTERS_MAX).collect();
        format!("ERR backend server '{shown}' not found")
    }

    /// Replaces a text with that of a dialect, if it has another one.
    pub(crate) fn in_dialect(text: &str, dialect: Dialect, databases: usize) -> Cow<'_, str> {
        use Dialect::{Codis1, Codis2, Codis3, Reborn, Samaritan};
        match (dialect, text) {
            (Codis3, NO_AUTH) => "NOAUTH Authentication required".into(),
            (Reborn, NO_AUTH) => "ERR NOAUTH Authentication required".into(),
            (Reborn, WRONG_PASS | NO_PASSWORD_SET | AUTH_ARITY) => "ERR invalid auth".into(),
            (Codis1 | Codis2 | Codis3, WRONG_PASS) => "ERR invalid password".into(),
            (Codis1 | Codis2 | Codis3, NO_PASSWORD_SET) => {
                "ERR Client sent AUTH, but no password is set".into()
            }
            (Codis2, PING_ARITY) => "ERR wrong number of arguments for 'PING' command".into(),
            (Codis1 | Codis2 | Codis3 | Reborn, NOT_INTEGER | NOT_INTEGER_32) => {
                "ERR invalid DB index".into()
            }
            (Codis3, DB_OUT_OF_RANGE) => {
                format!("ERR invalid DB index, only accept DB [0,{databases})").into()
            }
            (Codis1 | Codis2 | Reborn, DB_OUT_OF_RANGE) => {
                "ERR invalid DB index, only accept DB 0".into()
            }
            (Samaritan, INVALID_CURSOR) => "invalid cursor".into(),
            (_, other) => other.into(),
        }
    }
}

#[cfg(test)]
mod tests;
