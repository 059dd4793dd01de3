//! The two tasks of a watch.
//!
//! ```text
//! follow: subscribe to all ── majority subscribed ──► trigger     (renewed after 15 minutes;
//!                          ── event ────────────────► trigger      10 s after the start of a round
//!                          ── majority lost ────────► next round   that failed)
//!
//! query:  trigger ──► query 1 ── 5 s ── query 2 ── ... until two have succeeded or ten have failed
//! ```
//!
//! A query goes to all Sentinels and succeeds when a majority answers. Two successes are required, because
//! the first answers may come before all Sentinels know the new primary. A trigger restarts the queries.
//!
//! Bounds: one round and one query at a time; both tasks end with the watch.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use actors::server_state::primary_losses::PrimaryLosses;
use actors::topology::TopologyActor;
use actors::worker::Settings;
use net::client::within;
use routing::BackendAddr;
use slog::{Logger, debug, info, warn};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::apply::apply;
use super::core::{self, Primaries};
use super::requests::{self, Subscription};
use super::{PrimariesFound, SentinelActor};

/// Subscriptions are renewed after this time, in case a connection was lost without an error.
const RENEWAL_PERIOD: Duration = Duration::from_secs(15 * 60);

/// The time between the starts of two rounds if the first one fails.
pub(super) const RETRY_PERIOD: Duration = Duration::from_secs(10);

/// The limit for a Sentinel to accept a subscription or to answer a query.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a query waits for the other Sentinels after a majority has answered. A Sentinel that hangs must
/// not delay a switch.
const MINORITY_TIMEOUT: Duration = Duration::from_millis(500);

/// The time between two queries.
const QUERY_PERIOD: Duration = Duration::from_secs(5);

/// The time between two queries after a trigger. It limits the queries if there are many events.
const QUERY_PERIOD_MIN: Duration = Duration::from_millis(200);

/// The maximum number of queries after a trigger.
const QUERIES_MAX: u32 = 10;

/// The queries end after this number of successes.
const SUCCESSES_REQUIRED: u32 = 2;

/// What both tasks need.
pub(super) struct WatchContext {
    pub(super) actor: Addr<SentinelActor>,
    /// The number of this watch.
    pub(super) number: u64,
    pub(super) servers: Vec<BackendAddr>,
    pub(super) settings: Arc<Settings>,
    pub(super) losses: Arc<PrimaryLosses>,
    pub(super) topology: Addr<TopologyActor>,
    pub(super) log: Logger,
}

/// A running watch. It ends when it is dropped.
pub(super) struct Watch {
    trigger: Arc<Notify>,
    tasks: [JoinHandle<()>; 2],
}

impl Watch {
    pub(super) fn start(context: Rc<WatchContext>) -> Self {
        let trigger = Arc::new(Notify::new());
        let follow = follow(Rc::clone(&context), Arc::clone(&trigger));
        let query = query(context, Arc::clone(&trigger));
        Self { trigger, tasks: [net::spawn(follow), net::spawn(query)] }
    }

    /// Queries the Sentinels without waiting for an event.
    pub(super) fn query(&self) {
        self.trigger.notify_one();
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// An event of one subscription.
enum SentinelEvent {
    /// The subscription is active.
    Subscribed(BackendAddr),
    /// A group of the product has a new primary.
    Switched(BackendAddr),
    /// The subscription has failed.
    Lost { sentinel: BackendAddr, cause: String },
}

async fn follow(context: Rc<WatchContext>, trigger: Arc<Notify>) {
    loop {
        let started = Instant::now();
        if !follow_round(&context, &trigger).await {
            warn!(context.log, "no majority of the sentinels is reachable, retrying";
                "sentinels" => context.servers.len());
            sleep_until(started + RETRY_PERIOD).await;
        }
    }
}

/// Subscribes to all Sentinels. Returns `true` when the subscriptions must be renewed, and `false` when no
/// majority is left.
async fn follow_round(context: &WatchContext, trigger: &Notify) -> bool {
    let mut remaining = context.servers.len();
    let majority = core::majority(remaining);
    // There is room for two events of each Sentinel. The subscription waits with a third one.
    let (sender, mut events) = mpsc::channel(remaining * 2);
    // The tasks end when the set is dropped.
    let mut subscriptions = JoinSet::new();
    for sentinel in &context.servers {
        subscriptions.spawn(subscribe(
            sentinel.clone(),
            Arc::clone(&context.settings),
            sender.clone(),
        ));
    }
    let renewal = Instant::now() + RENEWAL_PERIOD;
    let mut subscribed = 0;
    while remaining >= majority {
        match timeout_at(renewal, events.recv()).await {
            Ok(Some(SentinelEvent::Subscribed(sentinel))) => {
                debug!(context.log, "sentinel is watched"; "sentinel" => %sentinel);
                subscribed += 1;
                if subscribed == majority {
                    info!(context.log, "a majority of the sentinels is watched";
                        "sentinels" => context.servers.len());
                    trigger.notify_one();
                }
            }
            Ok(Some(SentinelEvent::Switched(sentinel))) => {
                info!(context.log, "a sentinel announces a new primary"; "sentinel" => %sentinel);
                trigger.notify_one();
            }
            Ok(Some(SentinelEvent::Lost { sentinel, cause })) => {
                remaining -= 1;
                warn!(context.log, "sentinel is not reachable"; "sentinel" => %sentinel,
                    "cause" => cause);
            }
            Ok(None) => return false,
            // The time for the renewal has come.
            Err(_) => return true,
        }
    }
    false
}

/// Forwards the events of one Sentinel until the connection is lost or the receiver is dropped.
async fn subscribe(
    sentinel: BackendAddr,
    settings: Arc<Settings>,
    events: mpsc::Sender<SentinelEvent>,
) {
    let error = match within(ANSWER_TIMEOUT, Subscription::open(&sentinel, &settings.config)).await
    {
        Ok(mut subscription) => {
            let mut event = SentinelEvent::Subscribed(sentinel.clone());
            loop {
                if events.send(event).await.is_err() {
                    return;
                }
                match subscription.next_switch(&settings.config.product_name).await {
                    Ok(()) => event = SentinelEvent::Switched(sentinel.clone()),
                    Err(error) => break error,
                }
            }
        }
        Err(error) => error,
    };
    let _ = events.send(SentinelEvent::Lost { sentinel, cause: error.to_string() }).await;
}

async fn query(context: Rc<WatchContext>, trigger: Arc<Notify>) {
    loop {
        trigger.notified().await;
        let mut queries = 0;
        let mut successes = 0;
        while queries < QUERIES_MAX && successes < SUCCESSES_REQUIRED {
            let started = Instant::now();
            queries += 1;
            if query_all(&context).await {
                successes += 1;
            }
            tokio::select! {
                () = sleep_until(started + QUERY_PERIOD) => {}
                () = trigger.notified() => {
                    (queries, successes) = (0, 0);
                    sleep_until(started + QUERY_PERIOD_MIN).await;
                }
            }
        }
    }
}

/// Queries all Sentinels for the primaries and applies the result. Returns whether a majority has answered
/// and the slots have the primaries that it names.
async fn query_all(context: &WatchContext) -> bool {
    let mut queries = JoinSet::new();
    for sentinel in &context.servers {
        let sentinel = sentinel.clone();
        let settings = Arc::clone(&context.settings);
        queries.spawn(async move {
            let query = requests::descriptions(&sentinel, &settings.config);
            within(ANSWER_TIMEOUT, query).await
        });
    }
    let majority = core::majority(context.servers.len());
    let mut answers = Vec::new();
    let mut deadline = Instant::now() + ANSWER_TIMEOUT;
    while let Ok(Some(answered)) = timeout_at(deadline, queries.join_next()).await {
        match answered {
            Ok(Ok(answer)) => answers.push(answer),
            Ok(Err(error)) => {
                debug!(context.log, "sentinel did not answer"; "cause" => %error);
            }
            Err(_) => {}
        }
        if answers.len() == majority {
            deadline = deadline.min(Instant::now() + MINORITY_TIMEOUT);
        }
    }
    if answers.len() < majority {
        warn!(context.log, "no majority of the sentinels answers"; "answers" => answers.len(),
            "sentinels" => context.servers.len());
        return false;
    }
    let primaries: Primaries = core::choose(answers.into_iter().flatten());
    let found = PrimariesFound { watch: context.number, primaries: primaries.clone() };
    // An error means that the proxy is stopping.
    context.actor.send(found).await.is_ok() && apply(context, &primaries).await
}
