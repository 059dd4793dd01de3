//! Keeps the backlog of a deep pipeline away from the light requests of other clients (INVARIANT Z-1).
//!
//! A server answers the requests of one connection in order, but turns to its other connections after every 16 KB. So a session
//! that exceeds a small window on the shared connection changes to the bulk connection:
//!
//! ```text
//! shared ── exceeds the window ──► changing ── no request in flight ──► bulk ── 8 shallow bursts ──► shared
//!    └───── exceeds it with requests that are not sent yet ──────────────┘
//! ```
//!
//! A *burst* lasts until the window is empty again. The connection only changes between bursts, so the
//! requests keep their order (X-1). A session with large requests uses the connection for large replies
//! instead of the bulk connection. The reason is that after a large value, a server reads as many bytes at
//! once from that connection, which would be thousands of small requests.
//!
//! Bounds: a changing session stops reading for at most [`PATIENCE`], and then finishes its burst on the
//! shared connection. While a session has unread requests, a shutdown would cut its pipeline, and the session
//! would not notice that its client has given up (R-8). Only a session that has filled its whole window waits
//! for all replies, because it has unread requests anyway.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use tokio::time::{Sleep, sleep};

use super::SessionActor;
use super::entry::batch::Batch;
use crate::client::window::{ReplyWindow, WindowLimits};
use crate::message::expected_reply::ReplyClass;
use crate::worker::Settings;

/// The window on the shared connection. With small values, a server reads this many requests of one client at
/// once.
const SHARED_LIMITS: WindowLimits = WindowLimits { requests_max: 256, bytes_max: 256 * 1024 };

/// The limits of a session that waits for all its replies. An empty window always has room.
const NO_ROOM: WindowLimits = WindowLimits { requests_max: 0, bytes_max: 0 };

/// After this many bursts that would have fit into [`SHARED_LIMITS`], a session returns to the shared connection.
const SHALLOW_BURSTS_MAX: u8 = 8;

/// From this size on, a server enlarges its buffer for a value.
const LARGE_VALUE_BYTES: usize = 32 * 1024;

/// How long a changing session stops reading. This is enough for the replies to a shared window of ordinary
/// commands, also from another zone.
const PATIENCE: Duration = Duration::from_millis(4);

/// The state of a session that has exceeded the window of the shared connection.
pub(super) struct Bulk {
    /// The class of the next burst.
    class: ReplyClass,
    /// Whether the current burst still uses the shared connection.
    is_changing: bool,
    /// Set while the session waits for the end of its burst on the shared connection.
    patience: Option<Pin<Box<Sleep>>>,
    /// The bursts that have begun since the last deep one.
    shallow_bursts: u8,
}

/// The window of a session on the shared connection.
pub(super) fn shared_limits(settings: &Settings) -> WindowLimits {
    let configured = settings.window_limits();
    WindowLimits {
        requests_max: configured.requests_max.min(SHARED_LIMITS.requests_max),
        bytes_max: configured.bytes_max.min(SHARED_LIMITS.bytes_max),
    }
}

/// Decides whether the session needs the bulk connection. Called after requests have entered the window,
/// before their batch is sent.
#[inline(always)]
pub(super) fn classify(session: &mut SessionActor, batch: &mut Batch) {
    if session.bulk.is_some() || !session.window.has_room() {
        classify_deep(session, batch);
    } else if !session.window.is_empty() {
        session.worker.note_light_request();
    }
}

/// Handles a session whose window is full, or that has exceeded the shared window before.
#[inline(never)]
fn classify_deep(session: &mut SessionActor, batch: &mut Batch) {
    if session.window.is_below(SHARED_LIMITS) {
        return;
    }
    let class = class_of(&session.window);
    let conns = &session.worker.servers.bulk_conns;
    conns.request(class);
    let Some(bulk) = &mut session.bulk else { return begin_change(session, batch, class) };
    bulk.class = class;
    bulk.shallow_bursts = 0;
    let is_full = !session.window.is_below(session.worker.settings.window_limits());
    if bulk.is_changing && is_full && conns.are_ready(class) {
        session.window.set_limits(NO_ROOM);
    }
}

/// The class for a session whose window is deep.
fn class_of(window: &ReplyWindow) -> ReplyClass {
    let has_large_requests = window.request_bytes() >= window.len() * LARGE_VALUE_BYTES;
    if has_large_requests { ReplyClass::Large } else { ReplyClass::Bulk }
}

/// Changes the connection at once if all requests in the window are still in this batch. Otherwise the
/// session first waits for their replies.
fn begin_change(session: &mut SessionActor, batch: &mut Batch, class: ReplyClass) {
    let mut bulk = Bulk { class, is_changing: true, patience: None, shallow_bursts: 0 };
    let mut limits = session.worker.settings.window_limits();
    if session.worker.servers.bulk_conns.are_ready(class) {
        // The proxy tracks loaded scripts per connection. A script of this batch was checked for
        // the shared connection, so the batch must stay there.
        let has_script = batch.requests.iter().any(|request| request.is_script);
        if batch.requests.len() == session.window.len() && !has_script {
            for request in &mut batch.requests {
                request.reply = request.reply.moved_to(class);
            }
            session.reply_sizes.set_bulk_class(Some(class));
            bulk.is_changing = false;
        } else {
            bulk.patience = Some(Box::pin(sleep(PATIENCE)));
            limits = NO_ROOM;
        }
    }
    session.window.set_limits(limits);
    session.bulk = Some(Box::new(bulk));
}

/// Chooses the connection for the next burst of a session that has a [`Bulk`]. No request may be in flight.
#[inline(never)]
pub(super) fn begin_burst(session: &mut SessionActor) {
    debug_assert!(session.window.is_empty(), "X-1: a request in flight could be overtaken");
    let Some(bulk) = &mut session.bulk else { return };
    if bulk.shallow_bursts == SHALLOW_BURSTS_MAX {
        session.bulk = None;
        session.reply_sizes.set_bulk_class(None);
        session.window.set_limits(shared_limits(&session.worker.settings));
        return;
    }
    let is_ready = session.worker.servers.bulk_conns.are_ready(bulk.class);
    bulk.is_changing = !is_ready;
    bulk.patience = None;
    bulk.shallow_bursts += 1;
    session.reply_sizes.set_bulk_class(is_ready.then_some(bulk.class));
    session.window.set_limits(session.worker.settings.window_limits());
}

/// Lets a session read again if it has waited too long for the end of its burst. Called at the end of each turn.
#[inline(never)]
pub(super) fn check_patience(session: &mut SessionActor, cx: &mut Context<'_>) {
    let Some(bulk) = &mut session.bulk else { return };
    if bulk.patience.take_if(|patience| patience.as_mut().poll(cx).is_ready()).is_some() {
        session.window.set_limits(session.worker.settings.window_limits());
        cx.waker().wake_by_ref();
    }
}
