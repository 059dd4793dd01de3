//! The state that a client sets on its connection: authentication, database, protocol, reply mode.
//!
//! Commands change this state. It stays in the session, because backend connections are shared
//! between clients. Features that add state to a connection, such as queued transactions and
//! subscriptions, keep it here.

use std::cell::RefCell;
use std::rc::Rc;

use acl::{PasswordHash, UserScope};
use command::{Access, Protocol};
use config::ReplicaReads;

use super::interruption::Interruption;
use super::refused_transaction::RefusedTransaction;
use super::replica_link::NewLink;
use super::reply_writer::ReplyFormat;
use super::transaction::{Transaction, Watched, WatchedKeys};
use crate::auth::grants::ScriptUser;
use crate::auth::login::{Login, LoginStatus};
use crate::auth::logins::{Logins, is_server_user};
use crate::auth::verdict::{PendingVerdict, Verdict};
use crate::backend_conn::ConnMode;
use crate::client::handed_client::HandedReplies;
use crate::client::record::ClientRecord;
use crate::message::reply::ReplyReceiver;
use crate::subscribers::Subscribers;
use crate::subscribers::client_topics::ClientTopics;
use crate::worker::{Settings, Worker};

/// Which replies a client receives, as set by CLIENT REPLY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplyMode {
    /// All replies.
    On,
    /// No replies.
    Off,
    /// All replies but the one to the current request.
    SkipCurrent,
    /// No reply to the current and to the next request.
    SkipNext,
}

/// As whom a client has authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AuthState {
    Missing,
    /// The user of the proxy, which may do everything.
    ProxyUser,
    /// An ACL user, whose requests are checked: see `permissions.rs`.
    AclUser,
}

/// What a client has set on its connection.
pub(super) struct ClientState {
    /// Identity, name, user, database and protocol version, which CLIENT LIST shows.
    pub(super) record: Rc<ClientRecord>,
    pub(super) transaction: Transaction,
    pub(super) watched: WatchedKeys,
    /// The subscriptions of the client. `None` before the first one.
    topics: Option<Rc<RefCell<ClientTopics>>>,
    /// Receives the replies and messages for the client.
    pub(super) replies: ReplyReceiver,
    /// Interrupts the last blocking command of the client.
    pub(super) blocking: Option<Rc<Interruption>>,
    /// Set by SYNC: see `replica_link.rs`.
    pub(super) new_link: Option<NewLink>,
    /// The state after a refused MULTI, for dialects without transactions.
    pub(super) refused: RefusedTransaction,
    /// Until this time, reads go to primaries: the client watches or caches keys, or has written on its
    /// own connection. 0 for all other clients.
    primary_reads_until_ms: u64,
    auth: AuthState,
    /// Receives the verdict for the request that is held back.
    pub(super) check: Option<PendingVerdict>,
    /// The verdict for the current request.
    pub(super) verdict: Option<Box<Verdict>>,
    reply_mode: ReplyMode,
    /// Whether CLIENT CACHING concerns the next request.
    pub(super) is_marked: bool,
}

impl ClientState {
    /// The state of a new connection.
    pub(super) fn new(
        record: Rc<ClientRecord>,
        settings: &Settings,
        requires_password: bool,
    ) -> Self {
        let is_authenticated = !requires_password;
        record.database.set(settings.database_initial);
        record.unauthenticated_since_ms.set((!is_authenticated).then_some(record.connected_ms));
        Self::of(record, is_authenticated)
    }

    /// The state of a client that has set nothing except what its record contains.
    pub(super) fn of(record: Rc<ClientRecord>, is_authenticated: bool) -> Self {
        let auth = if !is_authenticated {
            AuthState::Missing
        } else if record.login().is_some() {
            AuthState::AclUser
        } else {
            AuthState::ProxyUser
        };
        Self {
            record,
            transaction: Transaction::default(),
            watched: WatchedKeys::default(),
            topics: None,
            replies: ReplyReceiver::new(),
            blocking: None,
            new_link: None,
            refused: RefusedTransaction::default(),
            primary_reads_until_ms: 0,
            auth,
            check: None,
            verdict: None,
            reply_mode: ReplyMode::On,
            is_marked: false,
        }
    }

    /// Restores the state of a new connection, for RESET.
    pub(super) fn reset(&mut self, worker: &Worker, logins: &Rc<Logins>) {
        self.set_authenticated(!worker.requires_login(), worker.clock.now_ms());
        *self.record.user.borrow_mut() = "default".into();
        self.record.database.set(worker.settings.database_initial);
        *self.record.name.borrow_mut() = "".into();
        self.record.protocol.set(Protocol::default());
        self.transaction = Transaction::default();
        self.topics = None;
        *self.watched.borrow_mut() = Watched::Nothing;
        self.primary_reads_until_ms = 0;
        self.refused = RefusedTransaction::default();
        // CLIENT REPLY SKIP also applies to the reply of RESET.
        if self.reply_mode != ReplyMode::SkipCurrent {
            self.reply_mode = ReplyMode::On;
        }
        self.is_marked = false;
        self.log_in_without_password(None, worker, logins);
    }

    /// The client's subscriptions, to change them.
    pub(super) fn topics(&mut self, subscribers: &Rc<Subscribers>) -> &Rc<RefCell<ClientTopics>> {
        let reply_to = self.replies.reply_to();
        let new = || Rc::new(RefCell::new(ClientTopics::new(subscribers, &self.record, reply_to)));
        self.topics.get_or_insert_with(new)
    }

    /// The client's subscriptions, if it has ever had any.
    pub(super) fn open_topics(&self) -> Option<&Rc<RefCell<ClientTopics>>> {
        self.topics.as_ref()
    }

    /// The database of the next request. An open transaction may have selected another one.
    #[inline]
    pub(super) fn next_database(&self) -> u16 {
        let selected =
            self.transaction.queued().and_then(|queue| queue.database_at(queue.requests_len));
        selected.unwrap_or(self.record.database.get())
    }

    /// The mode of the backend connections for this client.
    #[inline]
    pub(super) fn mode(&self) -> ConnMode {
        ConnMode {
            database: self.record.database.get(),
            protocol: self.record.protocol.get(),
            tracking: self.record.tracking.get(),
            is_marked: self.is_marked,
        }
    }

    /// How the replies of the proxy to this client are encoded.
    pub(super) fn reply_format(&self, worker: &Worker) -> ReplyFormat {
        ReplyFormat {
            protocol: self.record.protocol.get(),
            dialect: worker.commands.dialect(),
            databases: worker.settings.databases(),
        }
    }

    pub(super) fn is_authenticated(&self) -> bool {
        self.auth != AuthState::Missing
    }

    pub(super) fn is_acl_user(&self) -> bool {
        self.auth == AuthState::AclUser
    }

    /// Whether the servers have not allowed the current request.
    pub(super) fn is_denied(&self) -> bool {
        matches!(self.verdict.as_deref(), Some(Verdict::Denied(_)))
    }

    /// Whether the client may send the current request.
    pub(super) fn is_allowed(&self) -> bool {
        self.is_authenticated() && !self.is_denied()
    }

    /// Authenticates the client as the user of the proxy, or ends its authentication.
    pub(super) fn set_authenticated(&mut self, is_authenticated: bool, now_ms: u64) {
        if self.is_authenticated() != is_authenticated {
            self.record.unauthenticated_since_ms.set((!is_authenticated).then_some(now_ms));
        }
        self.auth = if is_authenticated { AuthState::ProxyUser } else { AuthState::Missing };
        self.record.login.take();
    }

    /// Authenticates the client as an ACL user. Returns false if `is_limited` and the user has too many connections.
    pub(super) fn log_in(
        &mut self,
        mut login: Login,
        is_limited: bool,
        worker: &Worker,
        logins: &Rc<Logins>,
    ) -> bool {
        // A client that logs in again as the same user adds no connection for that user.
        let is_limited = is_limited && self.record.login().is_none_or(|old| old.user != login.user);
        login.connection =
            worker.shared.users.accounts.connect(&login.user, &worker.settings.config, is_limited);
        if login.connection.is_none() {
            return false;
        }
        self.auth = AuthState::AclUser;
        self.record.unauthenticated_since_ms.set(None);
        self.record.user.replace(login.user.clone());
        login.topics.replace(self.topics.as_ref().map(Rc::downgrade).unwrap_or_default());
        let login = Rc::new(login);
        logins.add(self.record.id, &login);
        self.record.login.replace(Some(login));
        true
    }

    /// Logs a new client in as the user that its certificate names, or else as the user `default` of
    /// `acl_file` if `default` has no password. Returns false if the user has too many connections.
    pub(super) fn log_in_without_password(
        &mut self,
        certified: Option<&str>,
        worker: &Worker,
        logins: &Rc<Logins>,
    ) -> bool {
        let checked = |user, password| {
            let login = Login::new(user, password, &self.record);
            // A user of the servers is checked by the servers with its first request.
            let is_valid = login.check_with_file(worker).map_or_else(
                || is_server_user(&worker.settings, user),
                |status| status == LoginStatus::Valid,
            );
            is_valid.then_some(login)
        };
        let default = || {
            worker
                .settings
                .default_user()
                .and_then(|_| checked("default", Some(PasswordHash::of(b""))))
        };
        let login = certified.and_then(|user| checked(user, None)).or_else(default);
        login.is_none_or(|login| self.log_in(login, true, worker, logins))
    }

    /// The user for the scripts of the client, if they must not run as the user of the proxy.
    pub(super) fn script_user(&self) -> Option<ScriptUser> {
        let login =
            self.record.login().filter(|login| login.scope.get() != UserScope::Everything)?;
        Some(ScriptUser { name: login.user.clone(), grants: login.grants() })
    }

    /// Decides how long the reads of the client go to primaries. Called after a command that has run alone.
    pub(super) fn update_primary_reads(&mut self, settings: &Settings, now_ms: u64) {
        let config = &settings.config;
        let is_watching = !matches!(*self.watched.borrow(), Watched::Nothing);
        self.replies.set_watching(is_watching);
        self.primary_reads_until_ms = if is_watching || self.record.tracking.get().is_some() {
            // A stale value of a watched key would cause a lost update. A stale value of a tracked key would
            // stay in the cache of the client.
            u64::MAX
        } else if config.replica_reads == ReplicaReads::OwnWrites {
            let lag_ms = u64::try_from(config.replica_lag_max.as_millis()).unwrap_or(u64::MAX);
            now_ms.saturating_add(lag_ms)
        } else {
            0
        };
    }

    /// Whether the client must not read from replicas at the moment.
    #[inline]
    pub(super) fn reads_from_primaries(&self, now_ms: u64) -> bool {
        self.primary_reads_until_ms > now_ms
    }

    /// Which servers may execute a request.
    #[inline]
    pub(super) fn access(&self, access: Access, now_ms: u64) -> Access {
        if self.reads_from_primaries(now_ms) { Access::Write } else { access }
    }

    /// Makes the next request the current one. A skipped reply affects one request.
    #[inline]
    pub(super) fn begin_request(&mut self) {
        if self.reply_mode != ReplyMode::On {
            self.reply_mode = match self.reply_mode {
                ReplyMode::Off => ReplyMode::Off,
                ReplyMode::SkipNext => ReplyMode::SkipCurrent,
                ReplyMode::On | ReplyMode::SkipCurrent => ReplyMode::On,
            };
        }
    }

    /// Whether the client receives no reply to the current request.
    #[inline]
    pub(super) fn is_muted(&self) -> bool {
        self.reply_mode != ReplyMode::On
    }

    /// Undoes [`Self::begin_request`] for a request that will be processed again, so that its reply
    /// is still skipped then.
    pub(super) fn repeat_request(&mut self) {
        if self.reply_mode == ReplyMode::SkipCurrent {
            self.reply_mode = ReplyMode::SkipNext;
        }
    }

    /// The reply mode for the next request.
    pub(super) fn handed_replies(&self) -> HandedReplies {
        match self.reply_mode {
            ReplyMode::On | ReplyMode::SkipCurrent => HandedReplies::All,
            ReplyMode::Off => HandedReplies::None,
            ReplyMode::SkipNext => HandedReplies::SkipNext,
        }
    }

    pub(super) fn restore_replies(&mut self, replies: HandedReplies) {
        self.reply_mode = match replies {
            HandedReplies::All => ReplyMode::On,
            HandedReplies::None => ReplyMode::Off,
            HandedReplies::SkipNext => ReplyMode::SkipNext,
        };
    }

    /// Receives all replies, from the one to the current request on.
    pub(super) fn enable_replies(&mut self) {
        self.reply_mode = ReplyMode::On;
    }

    /// Receives no replies, from the one to the current request on.
    pub(super) fn disable_replies(&mut self) {
        self.reply_mode = ReplyMode::Off;
    }

    /// Receives no reply to the current and to the next request. Has no effect while replies are
    /// disabled.
    pub(super) fn skip_next_reply(&mut self) {
        if self.reply_mode != ReplyMode::Off {
            self.reply_mode = ReplyMode::SkipNext;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> ClientState {
        let addr = "127.0.0.1:1".parse().unwrap();
        let record = Rc::new(ClientRecord::new(7, addr, addr, 0));
        ClientState::new(record, &Settings::default(), false)
    }

    /// Runs CLIENT REPLY in the first request and returns which of three requests are muted.
    fn muted(command: fn(&mut ClientState)) -> [bool; 3] {
        let mut state = state();
        state.begin_request();
        command(&mut state);
        let first = state.is_muted();
        let mut next = || {
            state.begin_request();
            state.is_muted()
        };
        [first, next(), next()]
    }

    #[test]
    fn a_skipped_reply_affects_one_request() {
        assert_eq!(muted(|_| {}), [false, false, false]);
        assert_eq!(muted(ClientState::disable_replies), [true, true, true]);
        assert_eq!(muted(ClientState::skip_next_reply), [true, true, false]);
    }

    #[test]
    fn a_skip_does_not_enable_disabled_replies() {
        let disabled_then_skipped = |state: &mut ClientState| {
            state.disable_replies();
            state.skip_next_reply();
        };
        assert_eq!(muted(disabled_then_skipped), [true, true, true]);
    }

    #[test]
    fn a_client_without_authentication_is_recorded_with_the_time() {
        let mut state = state();
        assert!(state.is_authenticated());
        state.set_authenticated(false, 5);
        state.set_authenticated(false, 9);
        assert_eq!(state.record.unauthenticated_since_ms.get(), Some(5));
        state.set_authenticated(true, 10);
        assert_eq!(state.record.unauthenticated_since_ms.get(), None);
    }
}
