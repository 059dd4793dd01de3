//! The process that replaces another one: takes over its sockets, its slots and its clients.

use std::collections::HashMap;
use std::fs::File;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream as StdUnixStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use actors::client::handed_client::{HandedClient, HandedSubscriber};
use actors::listener::ListenerActor;
use actors::topology::Predecessor;
use actors::worker::Shared;
use anyhow::{Context as _, bail, ensure};
use config::Config;
use discovery::lease::LeaseTerms;
use routing::{KeySpace, SlotTable};
use serde::de::DeserializeOwned;
use slog::{Logger, info, warn};
use tokio::net::{UnixStream, lookup_host};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::link::{Link, Received};
use super::{Answer, Begin, Offer, Progress, Request, TakenSlots, socket_addr};
use crate::proxy::backends::{Probed, check_password_again};
use crate::proxy::wiring::{Launch, Online};
use crate::start::primaries;
use crate::start::slots::{KEY_SPACE, Source};

/// How long the new process waits for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the old process may take to end after it was asked to. Then it is killed.
const END_TIMEOUT: Duration = Duration::from_secs(8);

/// How many client ids the new process skips. They are left for the clients that the old process still
/// accepts, so that no two clients get the same id.
pub(crate) const CLIENT_ID_GAP: u64 = 1 << 20;

/// The running proxy that this process replaces.
pub(crate) struct OldProcess {
    link: Link,
    offer: Offer,
    pub(crate) clients: TcpListener,
    pub(crate) admin: TcpListener,
    pub(crate) requests: UnixListener,
    /// The further sockets for clients: those of `tls_listen` and `unix_socket`.
    pub(crate) others: Vec<OwnedFd>,
    state_lock: Option<File>,
}

impl OldProcess {
    /// Finds the proxy that listens on `proxy_addr`, and asks for its sockets. `None` if there is none.
    pub(crate) async fn find(config: &Config, log: &Logger) -> anyhow::Result<Option<Self>> {
        let Some(stream) = connect(config.listen_addr()).await? else {
            info!(log, "there is no running proxy to replace"; "listen" => config.listen_addr());
            return Ok(None);
        };
        let mut link = Link(stream);
        link.check_peer()?;
        link.send(&Request::Begin(Begin::new()), b"", &[]).await?;
        let Received { message: Answer::Offer(offer), mut descriptors, .. } =
            answer(&mut link).await?
        else {
            bail!("unexpected answer of the running proxy");
        };
        let others = descriptors.split_off(descriptors.len().saturating_sub(offer.other_sockets));
        let mut descriptors = descriptors.into_iter();
        let mut next = || descriptors.next();
        let (Some(clients), Some(admin), Some(requests)) = (next(), next(), next()) else {
            bail!("the running proxy has sent no sockets");
        };
        let state_lock = descriptors.next().map(File::from);
        ensure!(
            offer.clients <= config.proxy_max_clients,
            "the running proxy has {} clients, but this process can only have {}: raise \
             `proxy_max_clients` and the limit of open files",
            offer.clients,
            config.proxy_max_clients
        );
        let admin = TcpListener::from(admin);
        check_admin_addr(&config.admin_addr, admin.local_addr()?).await?;
        info!(log, "replacing the running proxy"; "pid" => offer.pid, "version" => &offer.version);
        Ok(Some(Self {
            link,
            offer,
            clients: clients.into(),
            admin,
            requests: requests.into(),
            others,
            state_lock,
        }))
    }

    /// The lock of the `state_dir`, if the running proxy has one. It must be the directory of this process.
    pub(crate) fn take_state_lock(&mut self, path: &Path) -> anyhow::Result<Option<File>> {
        let Some(used) = &self.offer.state_dir else { return Ok(None) };
        ensure!(
            std::path::absolute(path)? == *used,
            "`state_dir` is `{}`, but the running proxy uses `{}`: restart it instead",
            path.display(),
            used.display()
        );
        Ok(self.state_lock.take())
    }

    /// Takes over the slots. The running proxy does not update them any more. From now on, this process
    /// must either serve clients or end.
    pub(crate) async fn take_slots(
        &mut self,
        source: Source,
        probed: &[Probed],
        launch: &mut Launch,
        shared: &Arc<Shared>,
    ) -> anyhow::Result<Signals> {
        let asked = Instant::now();
        self.link.send(&Request::Take, b"", &[]).await?;
        let Received { message: Answer::Slots(taken), data, .. } = answer(&mut self.link).await?
        else {
            bail!("unexpected answer of the running proxy");
        };
        let taken = *taken;
        let TakenSlots {
            is_cluster, epoch, slots, next_client_id, sentinels, lease, password, ..
        } = taken;
        shared.earlier_script_calls.get_or_init(|| taken.script_calls);
        if let Some(usage) = taken.key_usage {
            shared.inherit_key_usage(usage);
        }
        let sets = taken.durability.unwrap_or_default();
        shared.in_sync.set(&sets).context("read the in-sync replicas")?;
        shared.in_sync.settle(&sets);
        if !self.offer.shares_sets {
            super::sets::check_settled(shared).await?;
        }
        shared.scripts.inherit(&data);
        shared.users.inherit(password.as_ref());
        if let Some(form) = taken.primaries {
            let expectation = web::primaries::expectation_of(form);
            shared.expected_primaries.set(expectation.context("read the expected primaries")?);
        }
        let key_space = if is_cluster { KeySpace::Cluster } else { KEY_SPACE };
        let table = slots.table(key_space, epoch.max(1));
        let table = table.context("read the slots of the running proxy")?;
        check_slots(source, &launch.table, &table)?;
        check_password_again(&shared.settings, probed, &table).await?;
        launch.table = table;
        launch.registration.inherit(taken.joined);
        launch.sentinels = sentinels.iter().filter_map(|addr| addr.parse().ok()).collect();
        let lease = lease.as_ref().map(LeaseTerms::of_form).transpose();
        launch.lease =
            lease.map_err(anyhow::Error::msg).context("read the lease of the running proxy")?;
        if let Some(terms) = &mut launch.lease {
            // The old process has measured the remaining time after `asked`, so this end is not too late.
            terms.granted_until = taken.granted_ms.map(|ms| asked + Duration::from_millis(ms));
        }
        launch.online = if self.offer.is_online { Online::Now } else { Online::Later };
        shared.set_next_client_id(next_client_id + CLIENT_ID_GAP);
        let (predecessor, signals) = signals(shared)?;
        // The nodes of a cluster decide about its slots, so both processes can follow them.
        launch.predecessor = (!is_cluster).then_some(predecessor);
        Ok(signals)
    }

    /// Continues the sessions of the running proxy, until it has ended.
    pub(crate) async fn continue_sessions(
        self,
        listener: Addr<ListenerActor>,
        signals: Signals,
        progress: Progress,
        log: Logger,
    ) {
        let Self { mut link, offer, .. } = self;
        let Signals { must_end, ended, sets, end_timeout } = signals;
        if let Err(error) = link.send(&Request::Serving, b"", &[sets.as_fd()]).await {
            warn!(log, "the old process does not answer"; "error" => format!("{error:#}"));
        }
        // The old process has its own descriptor now. With this one closed, its end closes the
        // socket.
        drop(sets);
        // `receiving` borrows the link, so `End` is sent through a second descriptor.
        let end_link = link.duplicate();
        let clients = {
            // This future is never dropped early, because it must not be interrupted within a message.
            let mut receiving = std::pin::pin!(receive_clients(&mut link, || listener.clone()));
            tokio::select! {
                received = &mut receiving => received,
                Ok(()) = must_end => {
                    ask_for_end(end_link, &offer, &log).await;
                    match timeout(end_timeout, &mut receiving).await {
                        Ok(received) => received,
                        Err(_) => {
                            kill(&offer, &log);
                            receiving.await
                        }
                    }
                }
            }
        };
        match clients {
            Ok(clients) => info!(log, "the old process has ended"; "clients" => clients),
            Err(error) => {
                warn!(log, "some clients of the old process have to connect again";
                    "error" => format!("{error:#}"));
                // ORDER: the old process may still serve clients, so it must end before slots change.
                // Otherwise two processes would use different slots.
                kill(&offer, &log);
                link.closed().await;
            }
        }
        let _ = ended.send(());
        progress.set_alone();
    }
}

/// Connects the topology with the old process: see [`Predecessor`].
pub(crate) struct Signals {
    must_end: oneshot::Receiver<()>,
    ended: oneshot::Sender<()>,
    /// The socket on which the old process gets in-sync sets.
    sets: OwnedFd,
    end_timeout: Duration,
}

/// Creates the channels between the topology, which gets the [`Predecessor`], and the task that continues the
/// sessions.
fn signals(shared: &Arc<Shared>) -> std::io::Result<(Predecessor, Signals)> {
    let (end, must_end) = oneshot::channel();
    let (ended, has_ended) = oneshot::channel();
    let sets = super::sets::start_sender(Arc::clone(shared))?;
    // With durable writes, replies of the old process may still wait for replicas, so it gets more
    // time before it is killed.
    let for_held_replies =
        shared.in_sync.is_on().then_some(shared.settings.config.shutdown_timeout);
    let end_timeout = END_TIMEOUT.saturating_add(for_held_replies.unwrap_or_default());
    Ok((Predecessor { end, ended: has_ended }, Signals { must_end, ended, sets, end_timeout }))
}

async fn ask_for_end(link: std::io::Result<Link>, offer: &Offer, log: &Logger) {
    info!(log, "slots change: the old process has to end"; "pid" => offer.pid);
    if let Ok(mut link) = link {
        // An error means that the old process has ended. The clients that it has handed over can still be
        // received.
        let _ = link.send(&Request::End, b"", &[]).await;
    }
}

fn kill(offer: &Offer, log: &Logger) {
    warn!(
        log,
        "the old process is killed, so that two processes never use different slots";
        "pid" => offer.pid
    );
    let pid = i32::try_from(offer.pid).ok().and_then(rustix::process::Pid::from_raw);
    let killed = pid.map(|pid| rustix::process::kill_process(pid, rustix::process::Signal::KILL));
    // The old process may have ended already.
    if let Some(Err(error)) = killed.filter(|killed| *killed != Err(rustix::io::Errno::SRCH)) {
        warn!(log, "it cannot be killed"; "error" => %error);
    }
}

/// The slots of the running proxy must fit the settings of this process.
fn check_slots(source: Source, own: &SlotTable, taken: &SlotTable) -> anyhow::Result<()> {
    ensure!(
        own.key_space() == taken.key_space(),
        "only one of the old and the new settings has a Redis Cluster: restart the proxy instead"
    );
    let servers = primaries(own);
    let missing = primaries(taken).into_iter().filter(|addr| !servers.contains(addr));
    let missing: Vec<String> = missing.map(|addr| addr.to_string()).collect();
    match source {
        Source::Servers => ensure!(
            missing.is_empty(),
            "servers with slots are missing on the command line or in the settings: {}",
            missing.join(", ")
        ),
        Source::File => ensure!(
            own.assignments().eq(taken.assignments()),
            "the slot file has other slots than the running proxy: restart the proxy, or update \
             its slots with `keyway admin fill`"
        ),
        Source::Cluster | Source::Dashboard => {}
    }
    Ok(())
}

/// Starts a session for each client, until the other process has ended. Returns their number.
pub(super) async fn receive_clients(
    link: &mut Link,
    listener: impl Fn() -> Addr<ListenerActor>,
) -> anyhow::Result<usize> {
    // BOUND: one per client of the old process.
    let mut clients = 0;
    let mut releases = HashMap::<u64, oneshot::Sender<()>>::new();
    while let Some(received) = link.receive::<Answer>().await? {
        let (state, subscriber) = match received.message {
            Answer::Client(state) => (state, None),
            Answer::Subscriber { state, subscriptions } => {
                let (release, released) = oneshot::channel();
                releases.insert(state.id(), release);
                (state, Some(HandedSubscriber { subscriptions, released }))
            }
            Answer::Released { id, is_released } => {
                let release = releases.remove(&id);
                if is_released
                    && let Some(release) = release
                    && release.send(()).is_ok()
                {
                    clients += 1;
                }
                continue;
            }
            _ => bail!("unexpected message"),
        };
        let socket =
            received.descriptors.into_iter().next().context("a client without a socket")?;
        // A subscriber is only counted when `Released` arrives.
        clients += usize::from(subscriber.is_none());
        listener().send(HandedClient { socket, state, unread: received.data, subscriber }).await?;
    }
    Ok(clients)
}

async fn connect(addr: &str) -> anyhow::Result<Option<UnixStream>> {
    let addrs = lookup_host(addr).await.with_context(|| format!("resolve `{addr}`"))?;
    for addr in addrs {
        if let Ok(stream) = StdUnixStream::connect_addr(&socket_addr(addr)?) {
            stream.set_nonblocking(true)?;
            return Ok(Some(UnixStream::from_std(stream)?));
        }
    }
    Ok(None)
}

/// The socket of the admin API is taken over, so its address cannot change.
async fn check_admin_addr(configured: &str, used: SocketAddr) -> anyhow::Result<()> {
    let mut addrs =
        lookup_host(configured).await.with_context(|| format!("resolve `{configured}`"))?;
    ensure!(
        addrs.any(|addr| addr == used || addr.port() == 0),
        "`admin_addr` is `{configured}`, but the running proxy uses `{used}`: restart it instead"
    );
    Ok(())
}

/// The next message of the old process.
pub(super) async fn next<M: DeserializeOwned>(link: &mut Link) -> anyhow::Result<Received<M>> {
    let received = timeout(ANSWER_TIMEOUT, link.receive()).await;
    let silent = "the running proxy does not answer: another new process may be replacing it";
    let received = received.context(silent)??;
    received.context("the running proxy has closed the connection: see its log")
}

async fn answer(link: &mut Link) -> anyhow::Result<Received<Answer>> {
    let received = next(link).await?;
    if let Answer::Refused(reason) = received.message {
        bail!("the running proxy cannot be replaced: {reason}");
    }
    Ok(received)
}
