//! Replaces dead primaries of a product that has an old dashboard: `keyway ha`, instead of `codis-ha`.
//!
//! ```text
//! old dashboard ──► groups, proxies
//! primaries     ◄── PING ── this process: one is silent
//! observers     ◄── "do they answer you?" ── other processes of `keyway ha`, and proxies of Keyway
//! old dashboard ◄── promote the best replica; the other replicas follow it, and later the old primary
//! ```
//!
//! The rules are those of `failover.rs`, except for the leases, which old proxies do not have.
//! `product/failover/silence.rs` and `ha/choice.rs` apply the rules.
//!
//! The processes of `keyway ha` have no leader. So they act in the order of their addresses, [`TURN`] after
//! each other, and each process reads the groups before it acts.
//!
//! Each activity has its own loop, so that a slow dashboard does not interrupt the checks of the primaries.
//!
//! Bounds: one question at a time for each observer, with a timeout; one promotion at a time.

mod api;
mod choice;
mod fences;
mod followers;
mod receivers;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use config::Secret;
use coordinator::codis3::{Group, PromotingState, Proxy};
use futures_util::future::join_all;
use net::Credentials;
use slog::{Logger, error, info, warn};
use tokio::time::{Instant, sleep};

pub use self::api::OldDashboardClient;

use self::api::{Api, ChangeError, Reported};
use self::choice::{Choice, NotReplaced};
use self::followers::Followers;
use self::receivers::Receivers;
use crate::clients::detector::{ALARMED_PAUSE, Detector};
use crate::clients::observers::Observers;
use crate::clients::proxies::Proxies;
use crate::clients::servers::{ServerInfo, Servers};

/// How often the dashboard and the servers are asked for their state.
const READ_PERIOD: Duration = Duration::from_secs(2);

/// How long a process waits for each process that comes before it in the order.
const TURN: Duration = Duration::from_secs(5);

/// The delay after a failed attempt.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// How the process is configured.
#[derive(Clone, Debug)]
pub struct HaSettings {
    /// The dashboard.
    pub dashboard: OldDashboardClient,
    /// The product.
    pub product_name: String,
    /// The ZooKeeper that has the fences of the product.
    pub zookeeper: Option<String>,
    /// The credentials of the servers.
    pub credentials: Credentials,
    /// The password of the other processes and of the proxies.
    pub password: Secret,
    /// The address of this process, as the others know it.
    pub own: String,
    /// The addresses of the other processes of `keyway ha`.
    pub others: Vec<String>,
    /// The time without an answer after which a primary is dead.
    pub after: Duration,
    /// The minimum time between two failovers of a group.
    pub pause: Duration,
    /// Dead primaries are only reported, and nothing is changed.
    pub is_passive: bool,
}

struct Ha {
    settings: HaSettings,
    api: Api,
    servers: Rc<Servers>,
    proxies: Rc<Proxies>,
    log: Logger,
    choice: Choice,
    receivers: Receivers,
    /// The last reported primaries, by group.
    primaries: RefCell<BTreeMap<u16, String>>,
    /// When the silent primary of a group was last replaced, by any process.
    replaced: RefCell<BTreeMap<u16, Instant>>,
    /// Proxies with the admin API of Codis 3, by address.
    observers: RefCell<BTreeMap<String, Proxy>>,
    detector: Detector,
    /// Promotions that have failed, perhaps after they were stored: the replicas, by group.
    unconfirmed: RefCell<BTreeMap<u16, String>>,
    last_error: RefCell<Option<String>>,
}

/// Asks a dashboard for the name of its product until it answers.
pub async fn read_product_name(dashboard: &OldDashboardClient, log: &Logger) -> String {
    let api = Api::new(dashboard, "");
    loop {
        match api.read_product_name().await {
            Ok(name) => return name,
            Err(error) => warn!(log, "cannot read the name of the product"; "error" => %error),
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Watches the primaries and replaces dead ones.
pub async fn replace_dead_primaries(settings: HaSettings, log: Logger) -> ! {
    let servers = Rc::new(Servers::new(
        crate::Logins { general: settings.credentials.clone(), listed: Vec::new() },
        false,
    ));
    let proxies = Rc::new(Proxies::new(&settings.product_name, settings.password.clone()));
    let ha = Ha {
        detector: Detector::new(Rc::clone(&servers), Rc::clone(&proxies)),
        api: Api::new(&settings.dashboard, &settings.product_name),
        servers,
        proxies,
        settings,
        log,
        choice: Choice::default(),
        receivers: Receivers::default(),
        primaries: RefCell::default(),
        replaced: RefCell::default(),
        observers: RefCell::default(),
        unconfirmed: RefCell::default(),
        last_error: RefCell::default(),
    };
    tokio::select! {
        biased;
        never = ha.follow_product() => never,
        never = ha.watch() => never,
        never = ha.replace_dead() => never,
        never = fences::watch(&ha.api, ha.settings.zookeeper.as_deref(), &ha.log) => never,
    }
}

impl Ha {
    /// Reads groups, servers and proxies, and adds replicas.
    async fn follow_product(&self) -> ! {
        let mut followers = Followers::default();
        loop {
            if let Some(reported) = self.read().await {
                let servers = reported.servers();
                let (info, ()) = tokio::join!(
                    self.read_servers(servers),
                    self.find_observers(&reported.proxies)
                );
                self.choice.observe(&reported.groups, &info);
                for (group, addr) in followers.find(&reported, &info) {
                    if !self.settings.is_passive && self.add_replica(&reported, group, &addr).await
                    {
                        followers.note_added(&addr);
                    }
                }
            }
            sleep(READ_PERIOD).await;
        }
    }

    /// Reads the groups. `None`: the dashboard does not answer.
    async fn read(&self) -> Option<Reported> {
        let reported = self.api.read().await;
        let error = reported.as_ref().err().map(ToString::to_string);
        if self.last_error.replace(error.clone()) != error {
            match error {
                Some(error) => warn!(self.log, "the dashboard does not answer"; "error" => error),
                None => info!(self.log, "the dashboard answers"),
            }
        }
        let reported = reported.ok()?;
        let primaries = reported.primaries();
        for (group, old) in self.primaries.replace(primaries.clone()) {
            if primaries.get(&group) != Some(&old) && self.detector.silence(&old).is_some() {
                self.replaced.borrow_mut().insert(group, Instant::now());
            }
        }
        Some(reported)
    }

    /// The state of the servers that answer.
    async fn read_servers(&self, addrs: Vec<String>) -> BTreeMap<String, ServerInfo> {
        let ask = async |addr: String| self.servers.info(&addr).await.map(|info| (addr, info));
        join_all(addrs.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Updates the proxies that serve as observers. A proxy that does not answer stays an observer, and a
    /// proxy that has restarted may have a new token.
    async fn find_observers(&self, addrs: &[String]) {
        let ask =
            async |addr: &String| self.proxies.find(addr).await.map(|proxy| (addr.clone(), proxy));
        let found = join_all(addrs.iter().map(ask)).await;
        let mut observers = self.observers.borrow_mut();
        observers.retain(|addr, _| addrs.contains(addr));
        observers.extend(found.into_iter().flatten());
    }

    /// Makes a server a replica, unless a primary has changed since `before`. Returns whether the server was
    /// added.
    async fn add_replica(&self, before: &Reported, group: u16, addr: &str) -> bool {
        // The server may have been promoted in the meantime, and must then not become a replica.
        if self.read().await.is_none_or(|now| now.primaries() != before.primaries()) {
            return false;
        }
        let added = self.api.add_replica(group, addr).await;
        match &added {
            Ok(()) => {
                info!(self.log, "a server follows its primary"; "group" => group, "server" => addr);
            }
            Err(error) => {
                warn!(self.log, "a server does not follow its primary yet"; "group" => group,
                    "server" => addr, "error" => %error);
            }
        }
        added.is_ok()
    }

    async fn watch(&self) -> ! {
        loop {
            let primaries: Vec<String> = self.primaries.borrow().values().cloned().collect();
            let observers = Observers {
                own: self.settings.own.clone(),
                dashboards: self.settings.others.clone(),
                proxies: self.observers.borrow().values().cloned().collect(),
            };
            sleep(self.detector.round(&primaries, observers).await).await;
        }
    }

    /// For how long the primary of a group has been silent, if it is dead and the processes before this one had their turn.
    fn dead_for(&self, group: u16) -> Option<Duration> {
        let before = self.settings.others.iter().filter(|other| **other < self.settings.own);
        let after = self.settings.after + TURN * u32::try_from(before.count()).unwrap_or(u32::MAX);
        let silence = self.detector.silence(self.primaries.borrow().get(&group)?)?;
        silence.is_dead(after).then(|| silence.time())
    }

    async fn replace_dead(&self) -> ! {
        let mut attempts: BTreeMap<u16, Instant> = BTreeMap::new();
        loop {
            attempts.retain(|_, last| last.elapsed() < RETRY_DELAY);
            let mut due: Vec<u16> = self.primaries.borrow().keys().copied().collect();
            due.retain(|group| self.dead_for(*group).is_some());
            due.extend(self.unconfirmed.borrow().keys());
            due.retain(|group| !attempts.contains_key(group));
            for group in due {
                self.attempt(group).await;
                attempts.insert(group, Instant::now());
            }
            sleep(ALARMED_PAUSE).await;
        }
    }

    /// Replaces the primary of a group if it is still dead, or repeats a promotion that is incomplete.
    async fn attempt(&self, id: u16) {
        let Some(reported) = self.read().await else { return };
        if !self.settings.is_passive
            && let Some(proxy) = self.receivers.awaited(&self.api, &reported.online).await
        {
            warn!(self.log, "a promotion waits for a registered proxy that does not answer, \
                             because Codis 1.9 would stop healthy proxies";
                "group" => id, "proxy" => proxy);
            return;
        }
        let unconfirmed = self.unconfirmed.borrow_mut().remove(&id);
        let Some(group) = reported.groups.iter().find(|group| group.id == id) else { return };
        let primary = group.servers.first().map(|server| &server.addr);
        let is_promoting = group.promoting.state != PromotingState::Nothing;
        // In Codis 2, a failed promotion may have been stored without reaching the proxies. The
        // group then has the replica as its primary, or none. It is repeated, unless that primary
        // is dead.
        let is_stored = |replica: &String| {
            matches!(self.settings.dashboard, OldDashboardClient::Codis2(_))
                && primary.is_none_or(|primary| primary == replica)
                && self.dead_for(id).is_none()
        };
        if let Some(replica) = unconfirmed.filter(|replica| is_promoting || is_stored(replica)) {
            self.promote(id, replica).await;
        } else if let (Some(old), Some(silent_for)) = (primary, self.dead_for(id))
            && let Err(error) = self.replace(&reported, group, old, silent_for).await
        {
            warn!(self.log, "a primary is dead, but was not replaced"; "group" => id,
                "primary" => old, "error" => %error);
        }
    }

    /// Promotes the best replica. An error is the reason why none may take over.
    async fn replace(
        &self,
        reported: &Reported,
        group: &Group,
        old: &str,
        silent_for: Duration,
    ) -> Result<(), NotReplaced> {
        if reported.has_sentinels {
            return Err(NotReplaced::HasSentinels);
        }
        let last = self.replaced.borrow().get(&group.id).copied();
        if last.is_some_and(|last| last.elapsed() < self.settings.pause) {
            return Err(NotReplaced::TooSoon);
        }
        let replicas = group.servers.iter().skip(1).map(|server| server.addr.clone());
        let info = self.read_servers(replicas.collect()).await;
        let (replica, loss) = self.choice.replica(group, &info, silent_for)?;
        if self.settings.is_passive {
            return Err(NotReplaced::Passive { replica: replica.addr });
        }
        warn!(self.log, "replacing a dead primary"; "group" => group.id, "old" => old,
            "new" => &replica.addr, "loss" => loss);
        self.promote(group.id, replica.addr).await;
        Ok(())
    }

    /// Promotes a replica, and notes a failed promotion so that it is repeated. After an error, the dashboard
    /// may report the new primary although the proxies use the old one.
    async fn promote(&self, group: u16, replica: String) {
        let mut done = self.api.promote(group, &replica).await;
        if let Err(ChangeError::Fenced(addrs)) = &done {
            done = match fences::remove_all(&self.api, addrs, &self.log).await {
                Ok(()) => self.api.promote(group, &replica).await,
                Err(reason) => Err(ChangeError::Other(format!(
                    "stale fences: {}; {reason}; see \
                     docs/switching/codis1-2-reborn.md#stale-fences",
                    addrs.join(" ")
                ))),
            };
        }
        match done {
            Ok(()) => {
                warn!(self.log, "a dead primary was replaced"; "group" => group, "new" => replica);
                self.replaced.borrow_mut().insert(group, Instant::now());
            }
            Err(error) => {
                error!(self.log, "a promotion is incomplete, trying again"; "group" => group,
                    "new" => &replica, "error" => %error);
                self.unconfirmed.borrow_mut().insert(group, replica);
            }
        }
    }
}
