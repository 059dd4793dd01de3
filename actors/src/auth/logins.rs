//! The clients of a worker that have logged in as ACL users of the servers.
//!
//! A login is valid if at least one server answers ACL GETUSER, and the user has the password on all servers that
//! answer. While there are such clients, a task repeats this check and also checks their subscriptions. The
//! supervisor disconnects the clients that fail it.
//!
//! Bounds: one entry per client. Per [`CHECK_PERIOD`], one request per user and server, and three per subscriber.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;
use command::TopicKind;
use net::migrate::SOURCE_USER_PREFIX;
use routing::BackendAddr;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::auth::users::rules::{PasswordHash, UserRules, UserScope};
use crate::servers::Servers;
use crate::session::record::ClientRecord;
use crate::subscribers::client_topics::ClientTopics;
use crate::worker::{Settings, Worker};

/// The pause between two checks of all logins.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The time limit for the answer of a server about a user.
const USER_TIMEOUT: Duration = Duration::from_secs(2);

/// A client is disconnected if its login cannot be checked for this time.
const UNCHECKED_MAX: Duration = Duration::from_secs(30);

/// The login of one client.
pub(crate) struct Login {
    pub(crate) user: Box<str>,
    pub(crate) password: PasswordHash,
    pub(crate) scope: Cell<UserScope>,
    /// The first server that answered in the last check; `None` before the first check.
    pub(crate) server: RefCell<Option<BackendAddr>>,
    pub(crate) topics: RefCell<Weak<RefCell<ClientTopics>>>,
    record: Weak<ClientRecord>,
    checked: Cell<Instant>,
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoginStatus {
    Valid,
    Invalid,
    /// No server has answered.
    Unknown,
}

/// See the module.
pub(crate) struct Logins {
    worker: Rc<Worker>,
    servers: Servers,
    by_client: RefCell<BTreeMap<u64, Rc<Login>>>,
    has_task: Cell<bool>,
}

/// Whether clients may log in as this user of the servers. The users of Keyway itself are excluded.
pub(crate) fn is_acl_user(settings: &Settings, user: &str) -> bool {
    let (config, own) = (&settings.config, &settings.session_credentials);
    // In the second case, every client may do everything anyway.
    (config.session_acl_users || (config.operator_commands && own.password.is_empty()))
        && !["", "default", &own.user, &settings.product_credentials.user].contains(&user)
        && settings.backend_credentials.iter().all(|(_, backend)| backend.user != user)
        && !user.starts_with(SOURCE_USER_PREFIX)
}

impl Login {
    /// A login that has not been checked yet.
    pub(crate) fn new(user: &str, password: PasswordHash, record: &Rc<ClientRecord>) -> Self {
        Self {
            user: user.into(),
            password,
            scope: Cell::default(),
            server: RefCell::default(),
            topics: RefCell::default(),
            record: Rc::downgrade(record),
            checked: Cell::new(Instant::now()),
        }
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

    fn update(&self, answers: &[(BackendAddr, UserRules)], worker: &Worker) -> LoginStatus {
        let Some((first, _)) = answers.first() else { return LoginStatus::Unknown };
        let requires_password = worker.shared.users.requires_password();
        if !answers.iter().all(|(_, rules)| rules.accepts(&self.password, requires_password)) {
            return LoginStatus::Invalid;
        }
        self.scope.set(answers.iter().map(|(_, rules)| rules.scope).min().unwrap_or_default());
        self.server.replace(Some(first.clone()));
        LoginStatus::Valid
    }
}

impl Logins {
    pub(crate) fn new(worker: &Rc<Worker>, servers: Servers) -> Rc<Self> {
        let worker = Rc::clone(worker);
        Rc::new(Self { worker, servers, by_client: RefCell::default(), has_task: Cell::default() })
    }

    /// The current login of a client.
    pub(crate) fn of(&self, record: &ClientRecord) -> Option<Rc<Login>> {
        self.by_client.borrow().get(&record.id).filter(|_| record.is_acl_user.get()).cloned()
    }

    /// Adds or replaces the login of a client.
    pub(crate) fn add(self: &Rc<Self>, client: u64, login: Login) {
        self.by_client.borrow_mut().insert(client, Rc::new(login));
        if !self.has_task.replace(true) {
            actix_rt::spawn(Rc::clone(self).check_periodically());
        }
    }

    /// Checks the user and the password of a login.
    pub(crate) async fn check(&self, login: &Login) -> LoginStatus {
        login.update(&self.rules_of(&login.user).await, &self.worker)
    }

    /// Whether any server has a user.
    pub(crate) async fn exists(&self, user: &str) -> bool {
        self.rules_of(user).await.iter().any(|(_, rules)| rules.exists)
    }

    /// The rules of a user on all servers that answer.
    async fn rules_of(&self, user: &str) -> Vec<(BackendAddr, UserRules)> {
        let mut request = Vec::new();
        resp::encode::request(&mut request, &[b"ACL", b"GETUSER", user.as_bytes()]);
        let (request, mut running) = (Bytes::from(request), JoinSet::new());
        let addrs = self.worker.servers.with_slots.borrow().clone();
        for (index, addr) in addrs.into_iter().enumerate() {
            let (servers, request) = (self.servers.clone(), request.clone());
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
            self.by_client.borrow_mut().retain(|_, login| {
                login.record.upgrade().is_some_and(|record| record.is_acl_user.get())
            });
            let mut by_user: BTreeMap<Box<str>, Vec<Rc<Login>>> = BTreeMap::new();
            for login in self.by_client.borrow().values() {
                by_user.entry(login.user.clone()).or_default().push(Rc::clone(login));
            }
            let mut running = JoinSet::new();
            for (user, logins) in by_user {
                running.spawn_local(Rc::clone(&self).check_user(user, logins));
            }
            running.join_all().await;
        }
        self.has_task.set(false);
    }

    async fn check_user(self: Rc<Self>, user: Box<str>, logins: Vec<Rc<Login>>) {
        let answers = self.rules_of(&user).await;
        // After a timeout, the remaining subscribers are checked in the next period.
        let mut is_answering = true;
        for login in logins {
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

    fn is_current(&self, login: &Rc<Login>) -> bool {
        let current = login.record.upgrade().and_then(|record| self.of(&record));
        current.is_some_and(|current| Rc::ptr_eq(&current, login))
    }

    /// Checks that the user may still subscribe to the topics of the client.
    async fn check_topics(&self, login: &Login, is_answering: bool) -> LoginStatus {
        for kind in [TopicKind::Channel, TopicKind::Pattern, TopicKind::SlotChannel] {
            let topics = login.topics.borrow().upgrade().map(|all| all.borrow().of_kind(kind));
            let Some(topics) = topics.filter(|topics| !topics.is_empty()) else { continue };
            let server = login.server.borrow().clone().filter(|_| is_answering);
            let Some(server) = server else { return LoginStatus::Unknown };
            let names = topics.iter().map(|topic| &topic.name[..]);
            let request = login.dry_run(std::iter::once(kind.subscribe().as_bytes()).chain(names));
            let reply = timeout(USER_TIMEOUT, self.servers.ask(&server, &request)).await;
            match reply.unwrap_or_default().first() {
                Some(b'+') => {}
                Some(b'$') => return LoginStatus::Invalid,
                _ => return LoginStatus::Unknown,
            }
        }
        LoginStatus::Valid
    }
}
