//! The login of one client as an ACL user. `logins.rs` keeps it up to date.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

use acl::{PasswordHash, Passwords, UserScope};
use bytes::Bytes;
use command::TopicKind;
use routing::BackendAddr;
use tokio::time::Instant;

use super::grants::Grants;
use crate::client::record::ClientRecord;
use crate::subscribers::client_topics::ClientTopics;
use crate::users::accounts::{Account, UserConnection};
use crate::users::rules::UserRules;
use crate::worker::Worker;

pub(super) const TOPIC_KINDS: [TopicKind; 3] =
    [TopicKind::Channel, TopicKind::Pattern, TopicKind::SlotChannel];

/// The login of one client.
pub(crate) struct Login {
    pub(crate) user: Box<str>,
    /// The password of the login. `None` if the certificate of the client names the user.
    pub(crate) password: Option<PasswordHash>,
    pub(crate) scope: Cell<UserScope>,
    /// The permissions of the user; `None` before the first check.
    pub(super) grants: RefCell<Option<Rc<Grants>>>,
    /// Set when the client uses this login.
    pub(crate) connection: Option<UserConnection>,
    /// The first server that answered in the last check; `None` before the first check.
    pub(crate) server: RefCell<Option<BackendAddr>>,
    pub(crate) topics: RefCell<Weak<RefCell<ClientTopics>>>,
    pub(super) record: Weak<ClientRecord>,
    pub(super) checked: Cell<Instant>,
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoginStatus {
    Valid,
    Invalid,
    /// No server has answered.
    Unknown,
}

/// What the servers have answered about a user.
pub(super) struct Answers {
    pub(super) users: Vec<(BackendAddr, UserRules)>,
    pub(super) grants: Rc<Grants>,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.user)
    }
}

impl Login {
    /// A login that has not been checked yet.
    pub(crate) fn new(
        user: &str,
        password: Option<PasswordHash>,
        record: &Rc<ClientRecord>,
    ) -> Self {
        Self {
            user: user.into(),
            password,
            scope: Cell::default(),
            grants: RefCell::default(),
            connection: None,
            server: RefCell::default(),
            topics: RefCell::default(),
            record: Rc::downgrade(record),
            checked: Cell::new(Instant::now()),
        }
    }

    #[inline]
    pub(crate) fn grants(&self) -> Option<Rc<Grants>> {
        self.grants.borrow().clone()
    }

    #[inline]
    pub(crate) fn account(&self) -> Option<&Account> {
        self.connection.as_ref().map(|connection| &*connection.0)
    }

    /// Checks the login, and updates its permissions. `None` if `acl_file` does not have the user.
    pub(crate) fn check_with_file(&self, worker: &Worker) -> Option<LoginStatus> {
        let user = worker.settings.file_user(&self.user)?;
        let has_proxy_password = worker.shared.users.requires_password();
        if !self.is_accepted(&user.passwords, has_proxy_password) {
            return Some(LoginStatus::Invalid);
        }
        self.scope.set(user.permissions.scope());
        self.grants.replace(Some(Rc::new(Grants::File(user))));
        Some(LoginStatus::Valid)
    }

    /// Whether `acl_file` still allows the subscriptions of the client.
    pub(super) fn may_keep_subscriptions(&self) -> bool {
        let grants = self.grants();
        let topics = self.topics.borrow().upgrade();
        let (Some(Grants::File(user)), Some(topics)) = (grants.as_deref(), topics) else {
            return true;
        };
        TOPIC_KINDS.into_iter().all(|kind| {
            let is_pattern = kind == TopicKind::Pattern;
            topics
                .borrow()
                .of_kind(kind)
                .iter()
                .all(|topic| user.permissions.allows_channel(&topic.name, is_pattern))
        })
    }

    fn is_accepted(&self, passwords: &Passwords, has_proxy_password: bool) -> bool {
        self.password.as_ref().map_or(passwords.is_enabled, |password| {
            passwords.accepts(password, has_proxy_password)
        })
    }

    /// The encoded ACL DRYRUN for a request of this user.
    pub(crate) fn dry_run<'a>(&self, request: impl Iterator<Item = &'a [u8]>) -> Bytes {
        let request: Vec<&[u8]> = request.collect();
        let mut encoded = Vec::new();
        let start: [&[u8]; 3] = [b"ACL", b"DRYRUN", self.user.as_bytes()];
        resp::encode::request(&mut encoded, &[&start[..], &request].concat());
        Bytes::from(encoded)
    }

    /// Denies all further requests of the client. The supervisor disconnects it.
    pub(crate) fn revoke(&self) {
        if let Some(record) = self.record.upgrade() {
            record.is_revoked.set(true);
        }
    }

    /// Whether the servers have not confirmed this login for so long that it is revoked. Never true
    /// for a user of `acl_file`, which needs no server.
    pub(crate) fn is_unchecked(&self) -> bool {
        !matches!(self.grants().as_deref(), Some(Grants::File(_)))
            && self.checked.get().elapsed() >= super::logins::UNCHECKED_MAX
    }

    pub(super) fn update(
        &self,
        Answers { users, grants }: &Answers,
        worker: &Worker,
    ) -> LoginStatus {
        let Some((first, _)) = users.first() else { return LoginStatus::Unknown };
        let requires_login = worker.requires_login();
        if !users.iter().all(|(_, user)| self.is_accepted(&user.passwords, requires_login)) {
            return LoginStatus::Invalid;
        }
        self.scope.set(users.iter().map(|(_, user)| user.scope).min().unwrap_or_default());
        self.server.replace(Some(first.clone()));
        self.grants.replace(Some(Rc::clone(grants)));
        LoginStatus::Valid
    }
}
