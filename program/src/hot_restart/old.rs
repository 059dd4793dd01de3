//! The process that is replaced: offers its sockets and its slots, and hands over its clients.

use std::net::TcpListener;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{SocketAddr as UnixAddr, UnixListener as StdUnixListener};
use std::sync::Arc;
use std::time::Duration;

use actix::{Addr, MailboxError};
use actors::client::handed_client::{HandedClient, HandedSubscriber};
use actors::listener::ListenerActor;
use actors::topology::{Freeze, QuerySlots, Thaw, TopologyActor};
use actors::worker::Shared;
use anyhow::{Context as _, bail};
use config::Config;
use discovery::lease::{LeaseTerms, ProxyLease};
use discovery::sentinel::{QuerySentinels, SentinelActor};
use mover::{MoverActor, ResumeMoves, SuspendMoves};
use routing::{KeySpace, SlotTable};
use serde::de::DeserializeOwned;
use slog::{Logger, info, warn};
use tokio::net::UnixListener;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::format::{Format, NewerFormat};
use super::link::{Link, Received};
use super::new::OldProcess;
use super::{Answer, Begin, Offer, Progress, Request, TakenSlots, socket_addr};
use crate::process::notify::notify;
use crate::proxy::sockets::Listeners;
use crate::state::{SavedState, State};

/// How long the old process waits for the next message while the new one prepares.
pub(super) const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long an update of slots may delay the replacement.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(20);

/// How long locked slots may delay the replacement, and how often they are checked.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_CHECK_PERIOD: Duration = Duration::from_millis(50);

/// How long the new process may take to serve clients without a warning.
const SERVING_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the process that this one has replaced may delay the next replacement.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(5);

/// How long clients are handed over after the new process has asked for the end.
const LAST_CLIENTS_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the last subscribers may take to report that they are released.
const LAST_RELEASE_TIMEOUT: Duration = Duration::from_millis(200);

/// Why process 1 cannot be replaced.
pub(super) const FIRST_PROCESS: &str = "the proxy is the first process of a container, which ends \
    with it: start a new container instead";

/// Why a hot restart is refused now.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotReplaceable {
    #[error(
        "a coordinator assigns the slots, and the proxy has to leave its product first: restart it \
         instead"
    )]
    InCoordinator,
    #[error(
        "replies wait for the replica {addr} or its primary, and a hot restart with version 0.3.0 \
         would discard them: try again when that replica has caught up or is not in sync any more"
    )]
    StalledReplica { addr: String },
    #[error("{FIRST_PROCESS}")]
    FirstProcess,
    #[error(
        "it is still taking over clients of an earlier process: try again when that process has \
         ended, within `shutdown_timeout`"
    )]
    StillTakingOver,
}

/// What the new process gets.
pub(crate) struct Handed {
    /// `None` if the port is closed until the proxy is online. Such a proxy cannot be replaced.
    pub(crate) clients: Option<TcpListener>,
    pub(crate) admin: TcpListener,
    /// Accepts connections of new processes. `None` if its address is taken.
    pub(crate) requests: Option<StdUnixListener>,
    pub(crate) state_lock: Option<std::fs::File>,
    others: Vec<OwnedFd>,
}

/// The parts of the proxy that decide whether it can be replaced.
pub(crate) struct Replaceable {
    pub(crate) handed: Handed,
    pub(crate) state_dir: Option<std::path::PathBuf>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) topology: Addr<TopologyActor>,
    pub(crate) mover: Option<Addr<MoverActor>>,
    pub(crate) sentinels: Addr<SentinelActor>,
    pub(crate) lease: ProxyLease,
    pub(crate) registration: Arc<web::Registration>,
    pub(crate) progress: Progress,
    pub(crate) log: Logger,
}

impl Handed {
    /// Second descriptors of the sockets and of the lock. `old`: the process that this one replaces.
    pub(crate) fn duplicate(
        Listeners { clients, admin, others }: &Listeners,
        config: &Config,
        state: Option<&State>,
        old: Option<&OldProcess>,
        log: &Logger,
    ) -> anyhow::Result<Self> {
        let requests = match old {
            Some(old) => Some(old.requests.try_clone()?),
            None => bind_requests(&socket_addr(clients.local_addr()?)?, log),
        };
        if let Some(requests) = &requests {
            requests.set_nonblocking(true)?;
        }
        let is_port_open = !config.topology.is_in_coordinator();
        let others = others.tls.iter().map(AsFd::as_fd).chain(others.unix.iter().map(AsFd::as_fd));
        Ok(Self {
            requests,
            others: others.map(|socket| socket.try_clone_to_owned()).collect::<Result<_, _>>()?,
            clients: is_port_open
                .then(|| clients.as_fd().try_clone_to_owned())
                .transpose()?
                .map(Into::into),
            admin: admin.as_fd().try_clone_to_owned()?.into(),
            state_lock: state.map(State::duplicate_lock).transpose()?,
        })
    }
}

impl Replaceable {
    /// Waits until a new process serves clients. Returns the connection to it.
    pub(crate) async fn replaced(self) -> Successor {
        let requests = self.handed.requests.as_ref().and_then(|requests| requests.try_clone().ok());
        let Some(Ok(listener)) = requests.map(UnixListener::from_std) else {
            return std::future::pending().await;
        };
        loop {
            let Ok((stream, _)) = listener.accept().await else { continue };
            let mut link = Link(stream);
            let _offering = self.progress.offering();
            match self.offer(&mut link).await {
                Ok(Some((pid, format))) => {
                    self.shared.expected_primaries.end_holds();
                    announce_successor(pid, &self.progress, &self.log);
                    return Successor::Process(link, format);
                }
                Ok(None) => {}
                Err(error) => {
                    warn!(self.log, "the proxy was not replaced and continues";
                        "error" => format!("{error:#}"));
                }
            }
        }
    }

    /// Talks to a new process until it serves clients. Returns its id and the format; `None` if it was refused.
    async fn offer(&self, link: &mut Link) -> anyhow::Result<Option<(i32, Format)>> {
        link.check_peer()?;
        let pid = link.peer_pid()?;
        let Request::Begin(Begin { version, format_max, takes_other_sockets, shares_sets, .. }) =
            first(link).await?
        else {
            bail!("unexpected message");
        };
        let format = format_max.common();
        info!(
            self.log,
            "a new process prepares to replace this one";
            "pid" => pid,
            "version" => version
        );
        if let Err(refusal) = self.check(shares_sets).await {
            let reason = refusal.to_string();
            link.send(&Answer::Refused(reason), b"", &[]).await?;
            return Ok(None);
        }
        let others = if takes_other_sockets { &self.handed.others[..] } else { &[] };
        let offer = Offer {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            format,
            pid: std::process::id(),
            state_dir: self.state_dir.as_deref().map(std::path::absolute).transpose()?,
            is_online: self.shared.lifecycle.has_started(),
            clients: self.shared.clients(),
            other_sockets: others.len(),
            shares_sets: true,
        };
        let clients = self.handed.clients.as_ref().context("the port for clients is closed")?;
        let mut descriptors = vec![clients.as_fd(), self.handed.admin.as_fd()];
        descriptors.extend(self.handed.requests.as_ref().map(|requests| requests.as_fd()));
        descriptors.extend(self.handed.state_lock.as_ref().map(|lock| lock.as_fd()));
        descriptors.extend(others.iter().map(AsFd::as_fd));
        link.send(&Answer::Offer(offer), b"", &descriptors).await?;
        let Received { message: Request::Take, .. } = next(link).await? else {
            bail!("unexpected message");
        };
        let taken = self.freeze_and_wait(link, pid, format).await;
        if !matches!(taken, Ok(true)) {
            self.thaw().await;
        } else if !self.shared.settings.config.cluster.is_empty() {
            // With a Redis Cluster, this process goes on updating its slots for its remaining
            // clients. Both processes may do so, because the nodes decide about the slots.
            let _ = self.topology.send(Thaw).await;
        }
        Ok(taken?.then_some((pid, format)))
    }

    /// Fails if the proxy cannot be replaced now.
    async fn check(&self, shares_sets: bool) -> Result<(), NotReplaceable> {
        if self.shared.settings.config.topology.is_in_coordinator() {
            return Err(NotReplaceable::InCoordinator);
        }
        if !shares_sets {
            super::sets::check_settled(&self.shared).await?;
        }
        check_process(&self.progress).await
    }

    /// Ends the updates of slots and sends the table. Returns true when the new process serves clients, and
    /// false if it was refused.
    async fn freeze_and_wait(
        &self,
        link: &mut Link,
        pid: i32,
        format: Format,
    ) -> anyhow::Result<bool> {
        if let Some(mover) = &self.mover
            && let Err(error) = mover.send(SuspendMoves).await?
        {
            link.send(&Answer::Refused(error.to_string()), b"", &[]).await?;
            return Ok(false);
        }
        let table = timeout(FREEZE_TIMEOUT, self.freeze()).await;
        let table = table.context("slots are still being updated: try again")??;
        if let Some(text) = self.refusal(&table, format) {
            link.send(&Answer::Refused(text.to_owned()), b"", &[]).await?;
            return Ok(false);
        }
        let sentinels = self.sentinels.send(QuerySentinels).await?;
        let lease = self.lease.terms();
        let granted_until = lease.as_ref().and_then(|terms| terms.granted_until);
        let granted_for = granted_until.and_then(|end| end.checked_duration_since(Instant::now()));
        let taken = TakenSlots {
            is_cluster: table.key_space() == KeySpace::Cluster,
            epoch: table.epoch(),
            slots: SavedState::of(&table),
            next_client_id: self.shared.next_client_id(),
            sentinels: sentinels.servers.iter().map(ToString::to_string).collect(),
            lease: lease.as_ref().map(LeaseTerms::form),
            granted_ms: granted_for.and_then(|time| u64::try_from(time.as_millis()).ok()),
            primaries: self.shared.expected_primaries.current().map(web::primaries::form_of),
            password: self.shared.users.freeze_password(),
            script_calls: self.shared.script_calls(),
            durability: Some(self.shared.in_sync.form()).filter(|form| !form.is_optional()),
            key_usage: Some(self.shared.key_usage()),
            joined: self.registration.joined(),
        };
        link.send(&Answer::Slots(taken.into()), &self.shared.scripts.encode(), &[]).await?;
        // The timeout only warns. The new process may begin to serve clients with this table at any
        // time, so this one must not give up and update its slots again.
        let mut received = std::pin::pin!(link.receive());
        let answer = match timeout(SERVING_TIMEOUT, &mut received).await {
            Ok(received) => received,
            Err(_) => {
                warn!(
                    self.log,
                    "slots cannot be updated, because the new process hangs: end it if it does \
                     not continue";
                    "pid" => pid
                );
                received.await
            }
        };
        match answer? {
            Some(Received { message: Request::Serving, mut descriptors, .. }) => {
                if let Some(socket) = descriptors.pop() {
                    net::spawn(super::sets::receive(socket, Arc::clone(&self.shared)));
                }
                Ok(true)
            }
            Some(_) => bail!("unexpected message"),
            None => bail!("the new process has ended"),
        }
    }

    /// Why a process with this format cannot take over now.
    fn refusal(&self, table: &SlotTable, format: Format) -> Option<&'static str> {
        let refusals = [
            (
                self.shared.in_sync.is_on() && !format.has_durability(),
                "the product has durable writes, which the new version does not know: run \
                 `durability off` first",
            ),
            (
                !self.shared.in_sync.access().is_open() && !format.has_durability(),
                "an import runs, which the new version does not know: finish it first",
            ),
            (
                table.locks().iter().any(routing::SlotLock::is_open),
                "a slot migration has locked slots: try again in a few seconds",
            ),
            (
                table.rules().wait_ms.is_some(),
                "the placement rules are changing: try again when `placement list` shows no \
                 pending rules",
            ),
            (
                !table.rules().is_empty() && !format.has_rules(),
                "the proxy has placement rules, which the new version does not know: remove them \
                 first",
            ),
            (
                table.rules().has_joins() && !format.has_joins(),
                "the proxy has placement rules with `@join:`, which the new version does not \
                 know: remove them first",
            ),
        ];
        refusals.into_iter().find_map(|(applies, text)| applies.then_some(text))
    }

    /// Ends the updates of slots. It first waits, up to [`LOCK_TIMEOUT`], until no dashboard has locked slots
    /// and no change of rules or failover is pending. Clients that wait for one of these could not be handed
    /// over, and the update that lets them continue would end this process.
    async fn freeze(&self) -> Result<SlotTable, MailboxError> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        let must_wait = |table: &SlotTable| {
            Instant::now() < deadline
                && (table.rules().wait_ms.is_some()
                    || self.shared.awaits_failover()
                    || table.assignments().any(|(_, slot)| slot.is_locked && !slot.has_lease))
        };
        loop {
            while must_wait(&self.topology.send(QuerySlots).await?) {
                sleep(LOCK_CHECK_PERIOD).await;
            }
            let table = self.topology.send(Freeze).await?;
            if !must_wait(&table) {
                return Ok(table);
            }
            // An update has arrived between the query and the freeze, so the wait begins again.
            self.topology.send(Thaw).await?;
        }
    }

    async fn thaw(&self) {
        self.shared.users.thaw_password();
        let _ = self.topology.send(Thaw).await;
        if let Some(mover) = &self.mover {
            let _ = mover.send(ResumeMoves).await;
        }
    }
}

/// Opens the socket for new processes. `None` if its address is taken.
pub(super) fn bind_requests(addr: &UnixAddr, log: &Logger) -> Option<StdUnixListener> {
    StdUnixListener::bind_addr(addr)
        .inspect_err(|error| {
            warn!(log, "clients will be disconnected when a new process replaces this one: another \
                process uses the socket for that"; "error" => %error);
        })
        .ok()
}

/// Fails if the process cannot be replaced now, whatever its settings are.
pub(super) async fn check_process(progress: &Progress) -> Result<(), NotReplaceable> {
    if std::process::id() == 1 {
        return Err(NotReplaceable::FirstProcess);
    }
    if timeout(PREDECESSOR_TIMEOUT, progress.alone()).await.is_err() {
        return Err(NotReplaceable::StillTakingOver);
    }
    Ok(())
}

/// Reports the new process to the service manager and in the log.
pub(super) fn announce_successor(pid: i32, progress: &Progress, log: &Logger) {
    progress.set_replaced(pid);
    // systemd only accepts this from the process that it knows.
    notify(&format!("MAINPID={pid}"), log);
    info!(log, "a new process replaces this one"; "pid" => pid);
}

/// The first message of a new process. If its format is newer, the process receives the reason.
pub(super) async fn first<M: DeserializeOwned>(link: &mut Link) -> anyhow::Result<M> {
    let received = next(link).await;
    if let Some(newer) =
        received.as_ref().err().and_then(|error| error.downcast_ref::<NewerFormat>())
    {
        link.send(&Answer::Refused(newer.to_string()), b"", &[]).await?;
    }
    Ok(received?.message)
}

/// The next message of the new process.
pub(super) async fn next<M: DeserializeOwned>(link: &mut Link) -> anyhow::Result<Received<M>> {
    let received = timeout(PREPARE_TIMEOUT, link.receive()).await;
    let received = received.context("the new process does not continue")??;
    received.context("the new process has ended")
}

/// The proxy that replaces this one, while clients are handed over.
pub(crate) enum Successor {
    /// In a new process.
    Process(Link, Format),
    /// In the same process.
    Proxy(Addr<ListenerActor>),
}

/// Why no more clients are handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Passed {
    /// No clients are left, or the deadline is reached.
    Done,
    /// The new process updates slots, or has ended.
    MustEnd,
}

/// Tasks that each return the id of a subscriber, and whether it is released. BOUND: one task per client.
type Releases = JoinSet<(u64, bool)>;

impl Successor {
    /// Whether the successor can continue subscriptions.
    pub(crate) fn accepts_subscribers(&self) -> bool {
        match self {
            Self::Process(_, format) => format.has_subscribers(),
            Self::Proxy(_) => true,
        }
    }

    /// Sends clients to the new process until `done` is ready, or until that process asks for the end.
    pub(crate) async fn pass_on(
        &mut self,
        mut clients: UnboundedReceiver<HandedClient>,
        done: impl Future<Output = ()>,
    ) -> anyhow::Result<Passed> {
        let mut done = std::pin::pin!(done);
        // This timer never fires until the new process asks for the end. Then it is reset.
        let mut last_clients_end = std::pin::pin!(sleep(Duration::MAX));
        let mut passed = Passed::Done;
        let mut releases = Releases::new();
        loop {
            tokio::select! {
                biased;
                Some(client) = clients.recv() => self.pass(client, &mut releases).await?,
                Some(released) = releases.join_next() => self.release(released?).await?,
                () = &mut done => break,
                () = &mut last_clients_end => break,
                () = self.must_end(), if passed == Passed::Done => {
                    passed = Passed::MustEnd;
                    last_clients_end.as_mut().reset(Instant::now() + LAST_CLIENTS_TIMEOUT);
                }
            }
        }
        clients.close();
        while let Ok(client) = clients.try_recv() {
            self.pass(client, &mut releases).await?;
        }
        while let Ok(Some(released)) = timeout(LAST_RELEASE_TIMEOUT, releases.join_next()).await {
            self.release(released?).await?;
        }
        Ok(passed)
    }

    async fn pass(&mut self, client: HandedClient, releases: &mut Releases) -> anyhow::Result<()> {
        let link = match self {
            Self::Process(link, _) => link,
            Self::Proxy(listener) => return Ok(listener.send(client).await?),
        };
        let HandedClient { socket, state, unread, subscriber } = client;
        let message = match subscriber {
            None => Answer::Client(state),
            Some(HandedSubscriber { subscriptions, released }) => {
                let id = state.id();
                releases.spawn(async move { (id, released.await.is_ok()) });
                Answer::Subscriber { state, subscriptions }
            }
        };
        link.send(&message, &unread, &[socket.as_fd()]).await
    }

    async fn release(&mut self, (id, is_released): (u64, bool)) -> anyhow::Result<()> {
        match self {
            Self::Process(link, _) => {
                link.send(&Answer::Released { id, is_released }, b"", &[]).await
            }
            Self::Proxy(_) => Ok(()),
        }
    }

    /// Returns when the new process asks for the end, or has ended.
    async fn must_end(&self) {
        match self {
            // After `Serving`, the only message is `End`, so it need not be read.
            Self::Process(link, _) => link.ready().await,
            Self::Proxy(_) => std::future::pending().await,
        }
    }
}
