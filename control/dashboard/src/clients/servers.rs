//! Requests to the Redis servers of the groups, and their last answers.
//!
//! Connections are kept. `servers/role.rs` changes roles.
//!
//! Bounds: [`ANSWER_TIMEOUT`] for connecting and a reply, [`REPLY_BYTES_MAX`] per reply, [`IDLE_MAX`] idle connections per
//! server.

pub(crate) mod certificates;
mod errors;
mod named_connections;
pub(crate) mod other_dashboards;
mod presence;
mod role;
mod settings;
mod stored_keys;
pub(crate) mod sync_delay;
mod writes;

use std::cell::{Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use net::Connector;
use net::client::within;
use net::liveness::silent_servers;
use net::migrate::ServerMemory;
use net::tls::Validity;
use net::{ClientError, RedisClient};
use routing::{BackendAddr, RoutingError};
use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;

pub(crate) use self::errors::{PortError, RoleError, StateError};
pub(crate) use self::role::NewRole;
pub(crate) use self::writes::{WriteRefusal, high_memory_use};
use crate::clients::proxies::Unanswered;
use crate::events::{now, now_ms};
pub use crate::product::ServerInfo;
use crate::product::growth::Growth;
use crate::product::profile::{CERTIFICATE_FIELD, CLOCK_FIELD};
use crate::product::{
    MODULES_FIELD, Observation, ROLE_REFUSAL_FIELD, Recents, SCHEME_FIELD, ServerState, followed,
};
use crate::settings::Logins;

/// The timeout for connecting together with the requests of one question.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// INFO of a server with many clients has some kilobytes.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The idle connections that are kept for each server: one for INFO, and one for PING.
const IDLE_MAX: usize = 2;

/// How often the settings of a server are read.
const SETTINGS_PERIOD: Duration = Duration::from_secs(10);

/// An older answer says nothing about a server. This process may have been suspended.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(4);

/// The last answer of a proxy or a server.
#[derive(Clone, Debug)]
pub struct Observed<T> {
    /// The answer.
    pub answer: Result<T, Unanswered>,
    /// When the answer arrived, in seconds since 1970.
    pub at: u64,
    /// When the question was sent, by the clock of this process, which never jumps. The answer is not older
    /// than this time.
    pub seen: Instant,
}

/// The role of a server, and the addresses of the servers that belong to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerRole {
    /// The primary, if the server is a replica.
    pub(crate) primary: Option<String>,
    /// Its replicas.
    pub(crate) replicas: Vec<String>,
}

/// The last answer of a server.
#[derive(Clone)]
pub(crate) struct LastAnswer {
    pub(crate) observed: Observed<ServerInfo>,
    pub(crate) state: Option<ServerState>,
    /// When the first question since the last answer was sent.
    silent_since: Instant,
}

impl LastAnswer {
    /// Whether the question has timed out.
    pub(crate) fn is_late(&self) -> bool {
        matches!(self.observed.answer, Err(Unanswered::Late))
    }

    /// Whether the server has closed a new connection before its TLS handshake.
    pub(crate) fn may_be_full(&self) -> bool {
        matches!(self.observed.answer, Err(Unanswered::MayBeFull(_)))
    }

    /// For how long a server without an answer has been silent at a time.
    pub(crate) fn silent_for(&self, at: Instant) -> Duration {
        at.saturating_duration_since(self.silent_since)
    }

    /// This answer as the rules of failover see it.
    pub(crate) fn observation(&self) -> Observation<'_> {
        match &self.state {
            None => Observation::Silent(self.silent_for(self.observed.seen)),
            Some(_) if self.observed.seen.elapsed() > ANSWER_AGE_MAX => Observation::Unasked,
            Some(state) => Observation::Answer(state),
        }
    }
}

/// The fields that are no part of INFO, for one process.
#[derive(Clone)]
struct ServerSettings {
    run_id: String,
    /// When the fields were read. `None`: they are read again with the next answer.
    read: Option<Instant>,
    fields: ServerInfo,
}

/// What is kept for a server.
#[derive(Default)]
struct Contact {
    idle: Vec<RedisClient>,
    settings: Option<ServerSettings>,
    write_refusal: Option<WriteRefusal>,
    certificate: certificates::Presented,
    growth: Growth,
    /// Held while the role of the server changes, or a backup changes its settings.
    changing: Arc<Mutex<()>>,
}

/// The connections to the Redis servers of the groups, and their last answers.
pub(crate) struct Servers {
    logins: Logins,
    /// Whether this dashboard sets `min-replicas-to-write`.
    limits_writes: bool,
    /// BOUND: [`Servers::retain`] removes the entries of other servers from `contacts`, `last` and `recents`.
    contacts: RefCell<BTreeMap<String, Contact>>,
    last: RefCell<BTreeMap<String, LastAnswer>>,
    recents: RefCell<Recents>,
    /// Notified after each answer to INFO, and each failure.
    pub(crate) answered: Notify,
    /// The seconds of `repl-diskless-sync-delay` that each server had before a backup. An entry stays until
    /// the server is known to have that delay again.
    pub(crate) owed_delays: RefCell<BTreeMap<String, u64>>,
}

impl Servers {
    pub(crate) fn new(logins: Logins, limits_writes: bool) -> Self {
        Self {
            logins,
            limits_writes,
            contacts: RefCell::default(),
            last: RefCell::default(),
            recents: RefCell::default(),
            answered: Notify::new(),
            owed_delays: RefCell::default(),
        }
    }

    /// The last answers, by address.
    pub(crate) fn last(&self) -> Ref<'_, BTreeMap<String, LastAnswer>> {
        self.last.borrow()
    }

    /// The earlier answers of primaries.
    pub(crate) fn recents(&self) -> Ref<'_, Recents> {
        self.recents.borrow()
    }

    /// Continues with what this dashboard has seen in its previous role.
    pub(crate) fn inherit(&self, earlier: &Self) {
        self.recents.replace(earlier.recents().clone());
        // INVARIANT F-23. The silence of servers keeps counting. The next question may still be running, so
        // its timeout is added to the permitted age.
        let mut silent = earlier.last().clone();
        silent.retain(|_, last| {
            last.state.is_none() && last.observed.seen.elapsed() <= ANSWER_AGE_MAX + ANSWER_TIMEOUT
        });
        self.last.replace(silent);
    }

    /// Forgets all servers except `addrs`, and closes their connections.
    pub(crate) fn retain(&self, addrs: &[String]) {
        let addrs: BTreeSet<&String> = addrs.iter().collect();
        self.contacts.borrow_mut().retain(|addr, _| addrs.contains(addr));
        self.last.borrow_mut().retain(|addr, _| addrs.contains(addr));
        self.recents.borrow_mut().retain(|addr| addrs.contains(addr));
    }

    /// Reads INFO, with `maxmemory` and `master_addr` as Codis adds them, and notes the answer.
    pub(crate) async fn info(&self, addr: &str) -> Result<ServerInfo, Unanswered> {
        let seen = Instant::now();
        let read = self.talk(addr, async |client| self.read_info(addr, client).await);
        let answer = within(ANSWER_TIMEOUT, read).await.map_err(|error| match error {
            ClientError::Timeout(_) => Unanswered::Late,
            error if error.may_be_server_full() => Unanswered::MayBeFull(error.to_string()),
            error => Unanswered::Error(error.to_string()),
        });
        self.note(addr, seen, answer.clone());
        answer
    }

    /// Like [`Self::info`], but returns the fields that the rules use. The error names the server.
    pub(crate) async fn state(&self, addr: &str) -> Result<ServerState, StateError> {
        self.info(addr)
            .await
            .map(|info| ServerState::of(&info))
            .map_err(|cause| StateError { addr: addr.to_owned(), cause })
    }

    /// The state in the last answer of a server, if it had one.
    pub(crate) fn last_state(&self, addr: &str) -> Option<ServerState> {
        self.last().get(addr)?.state.clone()
    }

    /// Asks several servers at the same time.
    pub(crate) async fn refresh(&self, addrs: Vec<String>) {
        join_all(addrs.iter().map(|addr| self.info(addr))).await;
    }

    /// Adds the memory in an answer to the growth of a server. `is_passing` tells whether the current growth
    /// is temporary, in which case the measurement begins again. So it does while the server loads its file.
    pub(crate) fn note_memory(
        &self,
        addr: &str,
        info: &ServerInfo,
        is_passing: impl FnOnce() -> bool,
    ) {
        let now = Instant::now();
        let used = ServerMemory::of(|name| info.get(name).map(String::as_str)).used;
        let is_loading = info.get("loading").is_some_and(|value| value == "1");
        if self.contact(addr, |contact| contact.growth.is_due(now)) {
            let note = if is_loading || is_passing() { Growth::restart } else { Growth::note };
            self.contact(addr, |contact| note(&mut contact.growth, now, used));
        }
    }

    /// The bytes by which the memory of a primary grows in a second.
    pub(crate) fn growth(&self, addr: &str) -> Option<u64> {
        self.contacts.borrow().get(addr)?.growth.bytes_per_second()
    }

    /// Makes the next answer of a server contain its current settings.
    pub(crate) fn forget_settings(&self, addr: &str) {
        self.contact(addr, |contact| contact.settings = None);
    }

    /// Like [`Self::forget_settings`], but the permissions on the server are not checked again.
    pub(crate) fn expire_settings(&self, addr: &str) {
        self.contact(addr, |contact| {
            if let Some(known) = &mut contact.settings {
                known.read = None;
            }
        });
    }

    /// Fails if a server could not follow the address that the product has for a primary.
    pub(crate) async fn check_port(&self, addr: &str) -> Result<(), PortError> {
        let mismatch = || self.last().get(addr)?.state.as_ref()?.port_mismatch.clone();
        if mismatch().is_some() {
            // The port may just have been corrected, so the settings are read again before the
            // refusal.
            self.forget_settings(addr);
            self.state(addr).await?;
        }
        mismatch().map_or(Ok(()), |text| Err(PortError::Mismatch(text)))
    }

    /// The servers that do not answer a new connection of this dashboard, with the reason.
    pub(crate) async fn silent(
        &self,
        addrs: &[String],
        limit: Duration,
    ) -> BTreeMap<String, String> {
        silent_servers(addrs, limit).await
    }

    /// The servers that do not answer a PING on a kept connection. Every reply is an answer.
    pub(crate) async fn suspects(&self, addrs: Vec<String>, limit: Duration) -> Vec<String> {
        let ask = async |addr: String| {
            let ping = self.talk(&addr, async |client| client.request(&[b"PING"]).await);
            let answer = within(limit, ping).await;
            matches!(
                answer,
                Err(ClientError::Timeout(_) | ClientError::Io(_) | ClientError::Closed)
            )
            .then_some(addr)
        };
        join_all(addrs.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Reads the role of a server.
    pub(crate) async fn role(&self, addr: &str) -> Result<ServerRole, StateError> {
        let state = self.state(addr).await?;
        Ok(ServerRole {
            primary: state.link.map(|link| link.primary),
            replicas: state.replicas.into_iter().map(|(addr, _)| addr).collect(),
        })
    }

    /// Whether a server lists this function library. `None` if the server gives no list, although it may have
    /// functions.
    pub(crate) async fn has_library(&self, addr: &str, name: &str) -> Option<bool> {
        let request: &[&[u8]] = &[b"FUNCTION", b"LIST", b"LIBRARYNAME", name.as_bytes()];
        let reply =
            within(ANSWER_TIMEOUT, self.talk(addr, async |client| client.request(request).await));
        let reply = reply.await.ok()?;
        let is_impossible = reply.as_error().is_some_and(role::is_unavailable);
        reply.as_array().map(|all| !all.is_empty()).or(is_impossible.then_some(false))
    }

    /// Deletes a function library. True if the server is known not to have it, or permits no functions.
    pub(crate) async fn delete_library(&self, addr: &str, name: &str) -> bool {
        let request: &[&[u8]] = &[b"FUNCTION", b"DELETE", name.as_bytes()];
        let reply =
            within(ANSWER_TIMEOUT, self.talk(addr, async |client| client.request(request).await))
                .await;
        let is_final =
            |error: &str| error == "ERR Library not found" || role::is_unavailable(error);
        reply.is_ok_and(|reply| reply.as_error().is_none_or(is_final))
    }

    /// Sets how many connected replicas a primary needs to accept writes.
    pub(crate) async fn set_min_replicas(
        &self,
        addr: &str,
        replicas: usize,
        max_lag: Duration,
    ) -> Result<(), ClientError> {
        let changed = self.talk(addr, async |client| {
            for (name, value) in [
                ("min-slaves-max-lag", max_lag.as_secs().max(1).to_string()),
                ("min-slaves-to-write", replicas.to_string()),
            ] {
                client.execute(&[b"CONFIG", b"SET", name.as_bytes(), value.as_bytes()]).await?;
            }
            Ok(())
        });
        within(ANSWER_TIMEOUT, changed).await
    }

    /// The replication offsets of a primary and a replica. `None` if the replica is not connected to this
    /// primary: it may still replicate the server from which it came.
    pub(crate) async fn offsets(
        &self,
        primary: &str,
        replica: &str,
    ) -> Result<Option<(u64, u64)>, StateError> {
        // ORDER: the replica is asked last. Otherwise writes between both answers would make it
        // seem behind, although it has caught up.
        let of_primary = self.state(primary).await?;
        let of_replica = self.state(replica).await?;
        Ok(of_replica
            .replicates(primary, &of_primary)
            .then_some((of_primary.offset, of_replica.offset)))
    }

    fn note(&self, addr: &str, seen: Instant, answer: Result<ServerInfo, Unanswered>) {
        let mut last = self.last.borrow_mut();
        let before = last.get(addr);
        // Questions run at the same time. A late answer must not replace that to a newer question.
        if before.is_some_and(|later| later.observed.seen > seen) {
            return;
        }
        let silent_since = before
            .filter(|answer| answer.state.is_none())
            .map_or(seen, |answer| answer.silent_since);
        let state = answer.as_ref().ok().map(ServerState::of);
        if let Some(state) = &state {
            self.recents.borrow_mut().note(addr, seen, state);
            if let Some(resolved) = net::names::last_addr(addr) {
                net::names::vouch(addr, resolved);
            }
        }
        let observed = Observed { answer, at: now(), seen };
        last.insert(addr.to_owned(), LastAnswer { observed, state, silent_since });
        self.answered.notify_waiters();
    }

    async fn read_info(
        &self,
        addr: &str,
        client: &mut RedisClient,
    ) -> Result<ServerInfo, ClientError> {
        let asked_ms = now_ms();
        let mut info = fields(&client.info("all").await?);
        if let Some(lead) = clock_lead(&info, asked_ms) {
            info.insert(CLOCK_FIELD.to_owned(), lead);
        }
        if addr.starts_with(routing::TLS_SCHEME) {
            info.insert(SCHEME_FIELD.to_owned(), routing::TLS_SCHEME.to_owned());
        }
        if let Some(Validity { start, end }) =
            self.contact(addr, |contact| contact.certificate.validity)
        {
            info.insert(CERTIFICATE_FIELD.to_owned(), format!("[{start},{end}]"));
        }
        let run_id = info.get("run_id").cloned().unwrap_or_default();
        let known = self
            .contact(addr, |contact| contact.settings.clone())
            .filter(|known| known.run_id == run_id);
        let is_ready = info.get("loading").is_none_or(|value| value == "0")
            && !info.contains_key(net::client::PROXY_FIELD);
        let mut settings = known.clone().map(|known| known.fields).unwrap_or_default();
        if is_ready
            && known
                .as_ref()
                .is_none_or(|known| known.read.is_none_or(|read| read.elapsed() >= SETTINGS_PERIOD))
        {
            // The check is a request that fails on purpose, and so counts as an error in the
            // statistics of the server. So it is not repeated once a process has permitted it.
            let is_permitted = known.is_some() && !settings.contains_key(ROLE_REFUSAL_FIELD);
            settings = settings::read_settings(client, addr, &info).await?;
            if !is_permitted && let Some(refusal) = role::refusal(client).await? {
                settings.insert(ROLE_REFUSAL_FIELD.to_owned(), refusal);
            }
            let read =
                ServerSettings { run_id, read: Some(Instant::now()), fields: settings.clone() };
            self.contact(addr, |contact| contact.settings = Some(read));
            // A replica that is seen for the first time may have users that proxies created for
            // scripts. Proxies only remove those on the servers that they use, so it is done here.
            if known.is_none() && followed(&info).is_some() {
                role::remove_script_users(client).await?;
            }
        }
        for (name, value) in
            settings.into_iter().chain(followed(&info).map(|addr| ("master_addr".to_owned(), addr)))
        {
            info.entry(name).or_insert(value);
        }
        Ok(info)
    }

    /// Has a conversation on a kept connection. If the server has closed that connection, the conversation is
    /// repeated on another one.
    async fn talk<T>(
        &self,
        addr: &str,
        conversation: impl AsyncFn(&mut RedisClient) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        loop {
            let kept = self.contact(addr, |contact| contact.idle.pop());
            let is_kept = kept.is_some();
            let mut client = match kept {
                Some(client) => client,
                None => self.connect(addr).await?,
            };
            match conversation(&mut client).await {
                Err(ClientError::Io(_) | ClientError::Closed) if is_kept => {}
                Err(error) => return Err(error),
                Ok(result) => {
                    if !is_kept && !name(&mut client).await {
                        return Ok(result);
                    }
                    self.contact(addr, |contact| {
                        contact.idle.truncate(IDLE_MAX - 1);
                        contact.idle.push(client);
                    });
                    return Ok(result);
                }
            }
        }
    }

    fn contact<T>(&self, addr: &str, access: impl FnOnce(&mut Contact) -> T) -> T {
        access(self.contacts.borrow_mut().entry(addr.to_owned()).or_default())
    }

    async fn connect(&self, addr: &str) -> Result<RedisClient, ClientError> {
        let addr: BackendAddr = addr.parse().map_err(|error| invalid_addr(&error))?;
        Connector::new(&addr)
            .with_credentials(&self.logins.of(addr.as_str()))
            .connect(REPLY_BYTES_MAX)
            .await
    }
}

/// Names a connection, because a move would otherwise take it for the connection of an idle application.
/// Returns false if the connection must not be kept: a script blocks the server, which would accept the name
/// later.
async fn name(client: &mut RedisClient) -> bool {
    let answer = client.request(&[b"CLIENT", b"SETNAME", b"keyway-dashboard"]).await;
    answer.is_ok_and(|answer| !answer.as_error().is_some_and(|error| error.starts_with("BUSY ")))
}

/// The value of [`CLOCK_FIELD`]. The server has read its clock between the question and now.
fn clock_lead(info: &ServerInfo, asked_ms: u64) -> Option<String> {
    let server_ms = info.get("server_time_usec")?.parse::<u64>().ok()? / 1000;
    let [least, most] = [now_ms(), asked_ms].map(|own| i128::from(server_ms) - i128::from(own));
    Some(format!("[{least},{most}]"))
}

pub(crate) fn invalid_addr(error: &RoutingError) -> ClientError {
    ClientError::Io(std::io::Error::other(error.to_string()))
}

/// The fields in the text of INFO.
pub(crate) fn fields(info: &str) -> ServerInfo {
    let field = |line: &str| {
        let (name, value) = line.trim_end().split_once(':')?;
        Some((name.to_owned(), value.to_owned()))
    };
    let modules = Vec::from_iter(info.lines().filter_map(|line| line.strip_prefix("module:")));
    let modules = (!modules.is_empty()).then(|| (MODULES_FIELD.to_owned(), modules.join(";")));
    info.lines().filter_map(field).chain(modules).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_loading_of_a_file_is_no_growth() {
        for (loading, expected) in [(0, Some(100)), (1, None)] {
            let servers = Servers::new(Logins::default(), false);
            for kilobytes in 0..10 {
                let info = format!("loading:{loading}\r\nused_memory:{}", kilobytes * 1000);
                servers.note_memory("a:1", &fields(&info), || false);
                tokio::time::advance(Duration::from_secs(10)).await;
            }
            assert_eq!(servers.growth("a:1"), expected);
        }
    }
}
