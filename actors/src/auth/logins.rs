//! The clients of a worker that have logged in as ACL users.
//!
//! `acl_file` decides about its users. For other users, a login is valid if at least one server answers ACL
//! GETUSER, and the user has the password on all servers that answer. While there are such clients, a task
//! repeats these checks, updates the permissions of the clients and checks their subscriptions. The
//! supervisor disconnects the clients that fail a check.
//!
//! Bounds: one entry per client. Per [`CHECK_PERIOD`], one request per user and server, and three per subscriber.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;
use net::migrate::SOURCE_USER_PREFIX;
use net::script_users::SCRIPT_USER_PREFIX;
use routing::BackendAddr;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::grants::{Grants, Moment, RulesByServer, ServerGrants};
use super::login::{Answers, Login, LoginStatus, TOPIC_KINDS};
use crate::servers::Servers;
use crate::users::rules::UserRules;
use crate::worker::{Settings, Worker};

/// The pause between two checks of all logins.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The time limit for the answer of a server about a user.
const USER_TIMEOUT: Duration = Duration::from_secs(2);

/// A client is disconnected if its login cannot be checked for this time.
pub(super) const UNCHECKED_MAX: Duration = Duration::from_secs(30);

/// The logins of ACL users on one worker.
pub(crate) struct Logins {
    worker: Rc<Worker>,
    servers: Servers,
    /// The login of each client, by its id. The record of the client owns the login.
    by_client: RefCell<BTreeMap<u64, Weak<Login>>>,
    /// Clients of one user of the servers share their permissions.
    grants: RefCell<BTreeMap<Box<str>, Weak<Grants>>>,
    has_task: Cell<bool>,
}

/// Whether clients may log in as this user of the servers. The users of Keyway itself are excluded.
pub(crate) fn is_server_user(settings: &Settings, user: &str) -> bool {
    let config = &settings.config;
    let own = &settings.session_credentials;
    let may_everyone_do_everything =
        config.operator_commands && own.password.is_empty() && settings.default_user().is_none();
    (config.session_acl_users || may_everyone_do_everything)
        && !["", "default", &own.user, &settings.product_credentials.user].contains(&user)
        && settings.backend_credentials.iter().all(|(_, backend)| backend.user != user)
        && ![SOURCE_USER_PREFIX, SCRIPT_USER_PREFIX].iter().any(|prefix| user.starts_with(prefix))
}

/// Whether this may be a user of `acl_file` or of the servers.
pub(crate) fn is_acl_user(settings: &Settings, user: &str) -> bool {
    settings.file_user(user).is_some() || is_server_user(settings, user)
}

impl Logins {
    pub(crate) fn new(worker: &Rc<Worker>, servers: Servers) -> Rc<Self> {
        let worker = Rc::clone(worker);
        Rc::new(Self {
            worker,
            servers,
            by_client: RefCell::default(),
            grants: RefCell::default(),
            has_task: Cell::default(),
        })
    }

    /// Adds or replaces the login of a client.
    pub(crate) fn add(self: &Rc<Self>, client: u64, login: &Rc<Login>) {
        self.by_client.borrow_mut().insert(client, Rc::downgrade(login));
        if !self.has_task.replace(true) {
            net::spawn(Rc::clone(self).check_periodically());
        }
    }

    /// Checks the user and the password of a login on the servers.
    pub(crate) async fn check(&self, login: &Login) -> LoginStatus {
        login.update(&self.answers(&login.user).await, &self.worker)
    }

    /// Whether `acl_file` or any server has a user.
    pub(crate) async fn exists(&self, user: &str) -> bool {
        self.worker.settings.file_user(user).is_some()
            || self.rules_of(user).await.iter().any(|(_, rules)| rules.exists)
    }

    /// Asks all servers about a user. Its permissions are kept if the rules have not changed.
    async fn answers(&self, user: &str) -> Answers {
        let asked = Moment::now(&self.worker);
        let server_count = self.worker.servers.with_slots.borrow().len();
        let mut users = self.rules_of(user).await;
        let rules: RulesByServer = users
            .iter_mut()
            .map(|(addr, user)| (addr.clone(), std::mem::take(&mut user.rules)))
            .collect();
        let mut all = self.grants.borrow_mut();
        let old = all.get(user).and_then(Weak::upgrade);
        // Other clients may still use the old permissions, and must not rely on them any more. If
        // the rules are the same, the time is set again below.
        if let Some(Grants::Servers(old)) = old.as_deref() {
            old.asked.set(None);
        }
        let is_same =
            |old: &Rc<Grants>| matches!(&**old, Grants::Servers(old) if old.rules == rules);
        let grants = old
            .filter(is_same)
            .unwrap_or_else(|| Rc::new(Grants::Servers(ServerGrants::new(rules, &self.worker))));
        if let Grants::Servers(grants) = &*grants {
            let have_all_answered = users.len() == server_count;
            grants.asked.set(have_all_answered.then_some(asked));
        }
        all.retain(|_, grants| grants.strong_count() > 0);
        all.insert(user.into(), Rc::downgrade(&grants));
        Answers { users, grants }
    }

    /// The rules of a user on all servers that answer.
    async fn rules_of(&self, user: &str) -> Vec<(BackendAddr, UserRules)> {
        let mut request = Vec::new();
        resp::encode::request(&mut request, &[b"ACL", b"GETUSER", user.as_bytes()]);
        let request = Bytes::from(request);
        let mut running = JoinSet::new();
        let addrs = self.worker.servers.with_slots.borrow().clone();
        for (index, addr) in addrs.into_iter().enumerate() {
            let servers = self.servers.clone();
            let request = request.clone();
            running.spawn_local(async move {
                let reply = timeout(USER_TIMEOUT, servers.ask(&addr, &request)).await.ok()?;
                Some((index, (addr, UserRules::parse(&reply)?)))
            });
        }
        let answers: BTreeMap<_, _> = running.join_all().await.into_iter().flatten().collect();
        answers.into_values().collect()
    }

    async fn check_periodically(self: Rc<Self>) {
        while !self.by_client.borrow().is_empty() {
            sleep(CHECK_PERIOD).await;
            self.by_client.borrow_mut().retain(|_, login| login.strong_count() > 0);
            let mut by_user: BTreeMap<Box<str>, Vec<Weak<Login>>> = BTreeMap::new();
            for login in self.by_client.borrow().values().filter_map(Weak::upgrade) {
                match login.check_with_file(&self.worker) {
                    Some(LoginStatus::Valid) if login.may_keep_subscriptions() => {}
                    // The file does not have the user, so the servers check it. But a login whose
                    // permissions came from the file is revoked: its user has left the file, and
                    // must not continue with its old permissions.
                    None if !matches!(login.grants().as_deref(), Some(Grants::File(_))) => {
                        by_user.entry(login.user.clone()).or_default().push(Rc::downgrade(&login));
                    }
                    _ => login.revoke(),
                }
            }
            let mut running = JoinSet::new();
            for (user, logins) in by_user {
                running.spawn_local(Rc::clone(&self).check_user(user, logins));
            }
            running.join_all().await;
        }
        self.has_task.set(false);
    }

    async fn check_user(self: Rc<Self>, user: Box<str>, logins: Vec<Weak<Login>>) {
        let answers = self.answers(&user).await;
        // After a timeout, the remaining subscribers are checked in the next period.
        let mut is_answering = true;
        for login in logins.iter().filter_map(Weak::upgrade) {
            let mut status = login.update(&answers, &self.worker);
            if status == LoginStatus::Valid {
                status = self.check_topics(&login, is_answering).await;
                is_answering &= status != LoginStatus::Unknown;
            } else if !self.is_current(&login) {
                continue;
            }
            match status {
                LoginStatus::Valid => login.checked.set(Instant::now()),
                LoginStatus::Unknown if login.checked.get().elapsed() < UNCHECKED_MAX => {}
                LoginStatus::Unknown | LoginStatus::Invalid => login.revoke(),
            }
        }
    }

    /// Whether the client still exists, and has not replaced this login.
    fn is_current(&self, login: &Rc<Login>) -> bool {
        let current = login.record.upgrade().and_then(|record| record.login());
        current.is_some_and(|current| Rc::ptr_eq(&current, login))
    }

    /// Checks that the user may still subscribe to the topics of the client.
    async fn check_topics(&self, login: &Login, is_answering: bool) -> LoginStatus {
        for kind in TOPIC_KINDS {
            let topics = login.topics.borrow().upgrade().map(|all| all.borrow().of_kind(kind));
            let Some(topics) = topics.filter(|topics| !topics.is_empty()) else { continue };
            if !is_answering {
                return LoginStatus::Unknown;
            }
            let Some(server) = login.server.borrow().clone() else { return LoginStatus::Unknown };
            let names = topics.iter().map(|topic| &topic.name[..]);
            let request = login.dry_run(std::iter::once(kind.subscribe().as_bytes()).chain(names));
            let reply = timeout(USER_TIMEOUT, self.servers.ask(&server, &request)).await;
            // ACL DRYRUN answers OK, or gives the reason for a denial as a bulk string.
            match reply.unwrap_or_default().first() {
                Some(b'+') => {}
                Some(b'$') => return LoginStatus::Invalid,
                _ => return LoginStatus::Unknown,
            }
        }
        LoginStatus::Valid
    }
}
