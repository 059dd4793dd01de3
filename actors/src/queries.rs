//! Questions to all workers, and the state of the whole proxy.
//!
//! ```text
//! session, admin server ─► Workers ─┬─► SupervisorActor or RouterActor of worker 0 ─┬─► answers
//!                                   └─► ...                                         ─┘
//! ```
//!
//! Sessions and the admin server have a copy of [`Workers`]. A question is a function that runs on the
//! thread of each worker. The caller combines the answers.
//!
//! Bounds: one message per worker and question. The answers omit workers that do not respond within
//! [`WORKER_TIMEOUT`], so no caller waits for a busy worker.

mod client_load;
pub mod server_info;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::{Addr, MailboxError};
use hot_keys::{HotKeyRate, Window};
use routing::BackendAddr;
use routing::placement::Dismissal;
use serde::Serialize;
use slog::{Logger, warn};

use crate::backend_conn::BackendStatus;
use crate::queries::server_info::{QueryServerInfo, ServerInfoActor, ServersAnswer};
use crate::router::{QueryBackends, RouterActor};
use crate::stats::readiness::Finding;
use crate::stats::slow_log::SlowRequest;
use crate::stats::usage::Usage;
use crate::stats::{readiness, slow_log};
use crate::supervisor::sweep::MakeRoom;
use crate::supervisor::{Ask, SupervisorActor};
use crate::worker::Shared;

/// The time limit for the answer of a worker.
const WORKER_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of the proxy.
#[derive(Clone, Debug, Serialize)]
pub struct ProxyOverview {
    /// The proxy's version.
    pub version: &'static str,
    /// Identifies this run of the proxy.
    pub run_id: String,
    /// Seconds since the start.
    pub uptime_seconds: u64,
    /// The address for clients.
    pub listen: String,
    /// The number of workers.
    pub workers: usize,
    /// Connected clients.
    pub clients: usize,
    /// The maximum number of connected clients.
    pub clients_max: usize,
    /// Connected clients that are idle and have no session.
    pub clients_idle: u64,
    /// Clients accepted since the start.
    pub clients_total: u64,
    /// Clients closed because of a limit since the start.
    pub clients_closed_by_limits_total: u64,
    /// Values that were compressed since the start.
    pub compressed_values_total: u64,
    /// The bytes that compression has saved since the start.
    pub compression_saved_bytes_total: u64,
    /// Failed authentications since the start.
    pub wrong_passwords_total: u64,
    /// Requests since the start.
    pub requests_total: u64,
    /// Requests that were rejected before they were routed.
    pub requests_rejected_total: u64,
    /// Requests that failed in the proxy, because of an offline slot, a failed backend or a
    /// timeout.
    pub requests_failed_total: u64,
    /// Commands to sources of migrating slots, since the start.
    pub key_moves_total: u64,
    /// Requests that failed because their keys could not be moved, since the start.
    pub key_move_failures_total: u64,
    /// Error replies of backends.
    pub backend_errors_total: u64,
    /// Reads that have shared the reply to an equal one.
    pub reads_merged_total: u64,
    /// Bytes read from clients.
    pub client_bytes_in_total: u64,
    /// Bytes written to clients.
    pub client_bytes_out_total: u64,
    /// Buffered bytes of requests and replies.
    pub buffered_bytes: usize,
    /// Requests that wait for held or locked slots.
    pub requests_parked: u64,
    /// The bytes of the parked requests.
    pub parked_bytes: u64,
    /// Held requests that were not sent because their clients had given up.
    pub abandoned_requests_total: u64,
    /// Reads that were sent again because their primary was lost.
    pub reads_repeated_total: u64,
    /// How often the subscribers of a worker may have missed messages of a server.
    pub subscription_gaps_total: u64,
    /// Memory of the process in bytes.
    pub resident_bytes: u64,
    /// Requests per command since the start.
    pub commands: Vec<CommandCalls>,
    /// Workers that did not answer in time. Their connections are missing in `backends`.
    pub workers_silent: usize,
    /// The backend connections of all workers.
    pub backends: Vec<BackendStatus>,
}

/// The number of calls of a command.
#[derive(Clone, Debug, Serialize)]
pub struct CommandCalls {
    /// The full name of the command, in lower case.
    pub command: String,
    /// Requests since the start.
    pub calls: u64,
}

/// The actors of a worker that answer questions.
struct WorkerActors {
    supervisor: Addr<SupervisorActor>,
    router: Addr<RouterActor>,
    /// Whether a [`MakeRoom`] is on its way to the supervisor.
    needs_room: AtomicBool,
}

/// A handle with which any thread can ask all workers of the proxy.
#[derive(Clone)]
pub struct Workers {
    shared: Arc<Shared>,
    /// Each worker adds itself when it starts.
    actors: Arc<[OnceLock<WorkerActors>]>,
    server_info: Arc<OnceLock<Addr<ServerInfoActor>>>,
}

impl Workers {
    /// The workers of a proxy, before they start.
    #[must_use]
    pub fn new(shared: Arc<Shared>) -> Self {
        let actors = shared.counters.iter().map(|_| OnceLock::new()).collect();
        Self { shared, actors, server_info: Arc::default() }
    }

    /// The number of workers.
    #[must_use]
    pub fn count(&self) -> usize {
        self.actors.len()
    }

    /// What all workers share.
    #[must_use]
    pub fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Adds a worker that has started.
    pub(crate) fn add(
        &self,
        index: usize,
        supervisor: Addr<SupervisorActor>,
        router: Addr<RouterActor>,
    ) {
        if let Some(actors) = self.actors.get(index) {
            actors.get_or_init(|| WorkerActors {
                supervisor,
                router,
                needs_room: AtomicBool::new(false),
            });
        }
    }

    /// Asks all workers to free memory after the limit was exceeded. Any of them may have the client to
    /// close.
    #[expect(clippy::disallowed_methods, reason = "BOUND: one message per worker at a time")]
    pub(crate) fn make_room(&self) {
        for actors in self.actors.iter().filter_map(OnceLock::get) {
            if !actors.needs_room.swap(true, Ordering::Relaxed) {
                actors.supervisor.do_send(MakeRoom);
            }
        }
    }

    /// Notes that a worker has received its [`MakeRoom`].
    pub(crate) fn note_room_made(&self, index: usize) {
        if let Some(actors) = self.actors.get(index).and_then(OnceLock::get) {
            actors.needs_room.store(false, Ordering::Relaxed);
        }
    }

    /// Sets the actor that asks the servers for INFO. Only the first call has an effect.
    pub fn set_server_info(&self, actor: Addr<ServerInfoActor>) {
        let _ = self.server_info.set(actor);
    }

    /// What the primaries report about themselves. Nothing if no actor asks them.
    pub(crate) fn ask_servers(
        &self,
    ) -> impl Future<Output = Result<ServersAnswer, MailboxError>> + 'static {
        let asked = self.server_info.get().map(|actor| actor.send(QueryServerInfo));
        async move {
            match asked {
                Some(asked) => asked.await,
                None => Ok(ServersAnswer::default()),
            }
        }
    }

    /// Runs a function on the thread of each worker and returns the results, in the order of the
    /// workers.
    pub(crate) fn ask<T: Send + 'static>(
        &self,
        question: impl Fn(&SupervisorActor) -> T + Clone + Send + 'static,
    ) -> impl Future<Output = Vec<T>> + 'static {
        self.answers(move |worker| worker.supervisor.send(Ask(question.clone())))
    }

    /// Subscribes to the topics of all clients on servers that are about to get slots. Waits up to
    /// [`WORKER_TIMEOUT`] for these servers: one that is slower must not stop the slot update, and is logged.
    pub async fn subscribe_on(&self, servers: Vec<BackendAddr>, log: &Logger) {
        if servers.is_empty() {
            return;
        }
        let names = format!("{:?}", Vec::from_iter(servers.iter().map(ToString::to_string)));
        let confirmations = self.ask(move |supervisor| {
            supervisor.subscribers().map(|subscribers| subscribers.expect(&servers))
        });
        let confirmed = async {
            for confirmation in confirmations.await.into_iter().flatten().flatten() {
                // An error means that the server is not reachable, so there is nothing to wait for.
                let _ = confirmation.await;
            }
        };
        if tokio::time::timeout(WORKER_TIMEOUT, confirmed).await.is_err() {
            warn!(log,
                "subscribers may miss messages: the next servers of some slots have not \
                 confirmed the subscriptions in time";
                "backends" => names);
        }
    }

    /// The newest slow requests of all workers, the newest first, up to the length of the log.
    pub fn slow_requests(&self, count: usize) -> impl Future<Output = Vec<SlowRequest>> + 'static {
        let count = count.min(self.shared.thresholds.slow_log_len());
        let answers = self.ask(move |worker| worker.slow_log().newest(count));
        async move { slow_log::joined(answers.await, count) }
    }

    /// Removes records of the keys that clients use together, and the findings that rest on them. Returns their number.
    pub fn dismiss(&self, dismissal: Dismissal) -> impl Future<Output = usize> + 'static {
        let count = self.shared.dismiss_records(&dismissal);
        let answers = self.ask(move |supervisor| {
            let worker = supervisor.worker();
            let mut readiness = worker.stats.readiness.borrow_mut();
            readiness.dismiss(&worker.commands, &dismissal);
            readiness.retain_apart(&worker.key_uses().links, &worker.servers.placement.borrow());
        });
        async move {
            answers.await;
            count
        }
    }

    /// The commands that would fail with several servers, the most frequent first.
    pub fn readiness(&self) -> impl Future<Output = Vec<Finding>> + 'static {
        let answers = self.ask(|supervisor| {
            let worker = supervisor.worker();
            worker.stats.readiness.borrow().findings(&worker.commands)
        });
        let scripts = readiness::scripts(self.shared.script_calls());
        async move { readiness::joined(answers.await.into_iter().flatten().chain(scripts)) }
    }

    /// Makes each worker add the requests that it has sampled so far to the shared hot keys.
    pub(crate) fn report_hot_keys(&self) -> impl Future<Output = Vec<()>> + 'static {
        self.ask(SupervisorActor::report_hot_keys)
    }

    /// The keys with the most requests, the hottest first, including the requests until now.
    pub fn hot_keys(
        &self,
        count: usize,
        window: Window,
    ) -> impl Future<Output = Vec<HotKeyRate>> + 'static {
        let reported = self.report_hot_keys();
        let shared = Arc::clone(&self.shared);
        async move {
            reported.await;
            shared.hot_keys.top(count, window)
        }
    }

    /// The state of the proxy.
    pub fn overview(&self) -> impl Future<Output = ProxyOverview> + 'static {
        let answers = self.answers(|worker| worker.router.send(QueryBackends));
        let shared = Arc::clone(&self.shared);
        async move { overview(&shared, answers.await) }
    }

    /// Sends a message to an actor of each worker.
    fn answers<T, Answer>(
        &self,
        send: impl Fn(&WorkerActors) -> Answer,
    ) -> impl Future<Output = Vec<T>> + 'static
    where
        T: 'static,
        Answer: Future<Output = Result<T, MailboxError>> + 'static,
    {
        // All messages are sent, and all time limits begin, before the first answer is awaited.
        let started = self.actors.iter().filter_map(OnceLock::get);
        let sent: Vec<_> =
            started.map(|worker| tokio::time::timeout(WORKER_TIMEOUT, send(worker))).collect();
        async move {
            let mut answers = Vec::with_capacity(sent.len());
            for answer in sent {
                if let Ok(Ok(answer)) = answer.await {
                    answers.push(answer);
                }
            }
            answers
        }
    }
}

/// Returns the state of the proxy, with the connections of the workers that have answered.
fn overview(shared: &Shared, answers: Vec<Vec<BackendStatus>>) -> ProxyOverview {
    ProxyOverview {
        version: env!("CARGO_PKG_VERSION"),
        run_id: shared.run_id.clone(),
        uptime_seconds: shared.started.elapsed().as_secs(),
        listen: shared.listen.to_string(),
        workers: shared.counters.len(),
        clients: shared.clients(),
        clients_max: shared.settings.config.proxy_max_clients,
        clients_idle: shared.sum(|counters| counters.clients_idle.value()),
        clients_total: shared.sum(|counters| counters.clients_total.value()),
        clients_closed_by_limits_total: shared.sum(|counters| counters.limit_closes_total.value()),
        compressed_values_total: shared.sum(|counters| counters.compression.values_total.value()),
        compression_saved_bytes_total: shared
            .sum(|counters| counters.compression.saved_bytes_total.value()),
        wrong_passwords_total: shared.sum(|counters| counters.wrong_passwords_total.value()),
        requests_total: shared.sum(|counters| counters.requests_total.value()),
        requests_rejected_total: shared.sum(|counters| counters.rejected_total.value()),
        requests_failed_total: shared.sum(|counters| counters.failures_total.value()),
        key_moves_total: shared.sum(|counters| counters.key_moves_total.value()),
        key_move_failures_total: shared.sum(|counters| counters.key_move_failures_total.value()),
        reads_merged_total: shared.sum(|counters| counters.reads_merged_total.value()),
        backend_errors_total: shared.sum(|counters| counters.backend_errors_total.value()),
        client_bytes_in_total: shared.sum(|counters| counters.client_bytes_in.value()),
        client_bytes_out_total: shared.sum(|counters| counters.client_bytes_out.value()),
        buffered_bytes: shared.buffered.bytes(),
        abandoned_requests_total: shared.sum(|counters| counters.abandoned_requests_total.value()),
        reads_repeated_total: shared.sum(|counters| counters.reads_repeated_total.value()),
        subscription_gaps_total: shared.sum(|counters| counters.subscription_gaps_total.value()),
        requests_parked: shared.sum(|counters| counters.requests_parked.value()),
        parked_bytes: shared.sum(|counters| counters.parked_bytes.value()),
        resident_bytes: Usage::now().unwrap_or_default().vm_rss,
        commands: shared
            .called_commands()
            .map(|(command, counts)| CommandCalls {
                command: command.to_owned(),
                calls: counts.calls,
            })
            .collect(),
        workers_silent: shared.counters.len().saturating_sub(answers.len()),
        backends: answers.into_iter().flatten().collect(),
    }
}
