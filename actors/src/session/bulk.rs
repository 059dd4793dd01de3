//! Keeps the backlog of a deep pipeline away from the light requests of other clients (INVARIANT N-1).
//!
//! A server answers the requests of one connection in order, but turns to its other connections after every 16 KB. So a session
//! only has a small window on the shared connection. If it fills that window, it changes to the bulk connection:
//!
//! ```text
//! shared ── fills its window ──► changing ── no request in flight ──► bulk ── 8 shallow bursts ──► shared
//!    └───── fills it with requests that are not sent yet ──────────────┘
//! ```
//!
//! A *burst* lasts until the window is empty again. The connection only changes between bursts, so the requests keep their order
//! (X-1). While other clients are active, [`Pace`] limits a session whose commands are slow.
//!
//! A session with large requests uses the connection for large replies instead. After a large value, a server reads as much at once from
//! that connection, which would be thousands of small requests.
//!
//! Bounds: these limits hold a session back for at most two periods of [`PATIENCE`] without a reply. It then gets its whole
//! window, so that it reads up to the end of its input, and notices a client that has given up (R-8).

mod pace;

use std::pin::Pin;
use std::rc::Rc;
use std::task::Context;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

use super::SessionActor;
use super::entry::batch::Batch;
use crate::client::window::{ReplyWindow, WindowLimits};
use crate::message::expected_reply::ReplyClass;
use crate::message::reply::Ticket;
use crate::worker::{Settings, Worker};
use pace::Pace;

/// The window on the shared connection. With small values, a server reads as many requests of one client at once.
const SHARED_LIMITS: WindowLimits = WindowLimits { requests_max: 256, bytes_max: 256 * 1024 };

/// After this many bursts that would have fit into [`SHARED_LIMITS`], a session returns to the shared connection.
const SHALLOW_BURSTS_MAX: u8 = 8;

/// From this size on, a server enlarges its buffer for a value.
const LARGE_VALUE_BYTES: usize = 32 * 1024;

const PATIENCE: Duration = Duration::from_millis(200);

/// The state of a session that uses the bulk connection, or changes to it.
pub(super) struct Bulk {
    /// Its requests in flight still use the shared connection.
    is_changing: bool,
    /// That of its next burst.
    class: ReplyClass,
    /// The bursts that have begun since the last deep one.
    shallow_bursts: u8,
    pace: Pace,
    /// The request whose latency is measured.
    probe: Option<Probe>,
    patience: Pin<Box<Sleep>>,
    /// The oldest request in flight when `patience` began.
    awaited: Option<Ticket>,
    /// Each such session of the worker has a clone.
    counted: Rc<()>,
}

struct Probe {
    ticket: Ticket,
    sent_us: u64,
    /// The requests of the session that were in flight, with this one.
    depth: usize,
}

impl Bulk {
    fn new(class: ReplyClass, worker: &Worker) -> Self {
        Self {
            is_changing: true,
            class,
            shallow_bursts: 0,
            pace: Pace::default(),
            probe: None,
            patience: Box::pin(sleep(PATIENCE)),
            awaited: None,
            counted: Rc::clone(&worker.io.bulk_sessions),
        }
    }

    /// Whether the same request has been the oldest one for a whole period. Otherwise the task is woken to ask again.
    fn is_stuck(&mut self, oldest: Ticket, cx: &mut Context<'_>) -> bool {
        if self.patience.as_mut().poll(cx).is_pending() {
            return false;
        }
        if self.awaited.replace(oldest) == Some(oldest) {
            return true;
        }
        self.patience.as_mut().reset(Instant::now() + PATIENCE);
        self.patience.as_mut().poll(cx).is_ready()
    }
}

/// The window of a session on the shared connection.
pub(super) fn shared_limits(settings: &Settings) -> WindowLimits {
    let configured = settings.window_limits();
    WindowLimits {
        requests_max: configured.requests_max.min(SHARED_LIMITS.requests_max),
        bytes_max: configured.bytes_max.min(SHARED_LIMITS.bytes_max),
    }
}

/// Called after requests have entered the window, before their batch is sent.
#[inline(always)]
pub(super) fn classify(session: &mut SessionActor, batch: &mut Batch) {
    if session.bulk.is_some() || !session.window.has_room() {
        classify_deep(session, batch);
    } else if !session.window.is_empty() {
        session.worker.note_light_request();
    }
}

#[inline(never)]
fn classify_deep(session: &mut SessionActor, batch: &mut Batch) {
    let is_deep = !session.window.is_below(SHARED_LIMITS);
    if is_deep && session.bulk.is_none() {
        begin_change(session, batch);
    }
    let Some(bulk) = &mut session.bulk else { return };
    if is_deep {
        bulk.shallow_bursts = 0;
        bulk.class = class_of(&session.window);
    }
    if bulk.probe.is_none()
        && let Some(last) = batch.requests.last()
    {
        let sent_us = session.worker.clock.now_us();
        bulk.probe = Some(Probe { ticket: last.ticket, sent_us, depth: session.window.len() });
    }
}

/// The class for a session whose window is deep.
fn class_of(window: &ReplyWindow) -> ReplyClass {
    let has_large_requests = window.request_bytes() >= window.len() * LARGE_VALUE_BYTES;
    if has_large_requests { ReplyClass::Large } else { ReplyClass::Bulk }
}

/// Changes the connection at once if all requests in the window are still in this batch. Otherwise their replies come first.
fn begin_change(session: &mut SessionActor, batch: &mut Batch) {
    let class = class_of(&session.window);
    session.bulk = Some(Box::new(Bulk::new(class, &session.worker)));
    if batch.requests.len() == session.window.len() {
        for request in &mut batch.requests {
            request.reply = request.reply.moved_to(class);
        }
        begin_burst(session);
    } else {
        update_limits(session);
    }
}

/// Chooses the connection for the next burst of a session that has a [`Bulk`]. No request may have been sent without a reply.
#[inline(never)]
pub(super) fn begin_burst(session: &mut SessionActor) {
    let Some(bulk) = &mut session.bulk else { return };
    if bulk.shallow_bursts == SHALLOW_BURSTS_MAX {
        session.bulk = None;
    } else {
        bulk.is_changing = false;
        bulk.shallow_bursts += 1;
    }
    session.reply_sizes.set_bulk_class(session.bulk.as_ref().map(|bulk| bulk.class));
    update_limits(session);
}

/// Adapts the window of a session that has a [`Bulk`] to its last replies. Called at the end of each turn.
#[inline(never)]
pub(super) fn adapt(session: &mut SessionActor, cx: &mut Context<'_>) {
    let Some(bulk) = &mut session.bulk else { return };
    let was_full = !session.window.has_room();
    if let Some(probe) = bulk.probe.take_if(|probe| session.window.is_sent(probe.ticket)) {
        let latency_us = session.worker.clock.now_us().saturating_sub(probe.sent_us);
        let sessions = Rc::strong_count(&bulk.counted) - 1;
        bulk.pace.update(probe.depth, latency_us, sessions);
    }
    update_limits(session);
    if !session.window.has_room()
        && let Some(bulk) = &mut session.bulk
        && bulk.is_stuck(session.window.oldest_ticket(), cx)
    {
        session.window.set_limits(session.worker.settings.window_limits());
    }
    if was_full && session.window.has_room() {
        cx.waker().wake_by_ref();
    }
}

fn update_limits(session: &mut SessionActor) {
    let worker = &session.worker;
    let mut limits = worker.settings.window_limits();
    match &session.bulk {
        None => limits = shared_limits(&worker.settings),
        // An empty window always has room.
        Some(bulk) if bulk.is_changing => limits.requests_max = 0,
        Some(bulk) if worker.has_light_clients() => {
            limits.requests_max = limits.requests_max.min(bulk.pace.requests_max());
        }
        Some(_) => {}
    }
    session.window.set_limits(limits);
}
