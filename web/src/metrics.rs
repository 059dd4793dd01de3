//! `/metrics`: metrics for Prometheus.
//!
//! | file            | contents                                                |
//! |-----------------|---------------------------------------------------------|
//! | `table.rs`      | all metrics: name, kind, labels, description            |
//! | `exposition.rs` | the text format                                         |
//! | `security.rs`   | the metrics that both proxies and dashboards have       |
//! | `product.rs`    | the metrics of a dashboard                              |
//!
//! Each request reads the current counters; no state is kept in between.
//!
//! Bounds: the response has one group of samples per used command, backend and ACL user.

pub(crate) mod exposition;
pub(crate) mod product;
pub(crate) mod security;
mod table;

use std::time::{SystemTime, UNIX_EPOCH};

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, HttpResponse, web};
use actors::users::accounts::UserCounts;
use config::KeyNames;
use discovery::coordination::{CoordinatorReport, MembershipState};

use self::exposition::{Exposition, seconds};
use self::table::Metric;
pub use self::table::describe;
use crate::proxy::admin::Admin;
use crate::proxy::backends;
use crate::proxy::backends::Backend;
use crate::proxy::coordinator::{is_connected, session_age_seconds};
use crate::proxy::key_names::HIDDEN;
use crate::proxy::queries::current_stats;
use crate::proxy::stats::Flags;
use crate::proxy::view::{SLOT_STATES, View};
use crate::shared::reply::Response;
use crate::shared::security::{may_read, may_see_keys, unauthorized};

/// All states of the registration in the coordinator.
const MEMBERSHIPS: [MembershipState; 4] = [
    MembershipState::Unregistered,
    MembershipState::Waiting,
    MembershipState::Online,
    MembershipState::Leaving,
];

/// Each hot key becomes a series that Prometheus keeps. So a key is only reported if it has at least this
/// many requests per second, and at least one in `HOT_KEY_DIVISOR` of all requests.
const HOT_KEY_RATE_MIN: u32 = 10;
const HOT_KEY_DIVISOR: u64 = 200;

pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// `/metrics`.
pub(crate) async fn page(request: HttpRequest, admin: web::Data<Admin>) -> Response {
    if !may_read(&request, &admin) {
        return Ok(unauthorized());
    }
    let mut view = View::now(&admin).await?;
    let total = current_stats(&admin, Flags::default()).await?.ops.qps;
    let rate_min = u32::try_from(total / HOT_KEY_DIVISOR).unwrap_or(u32::MAX).max(HOT_KEY_RATE_MIN);
    view.hot_keys.retain(|hot| hot.requests_per_second >= f64::from(rate_min));
    // A reader that may not see keys gets aliases. With `hide`, the names are replaced already.
    if admin.shared.settings.config.key_names != KeyNames::Hide && !may_see_keys(&request, &admin) {
        for hot in &mut view.hot_keys {
            hot.key = admin.identity.aliases.of(&hot.key);
        }
    }
    let text = render(&view);
    Ok(HttpResponse::build(StatusCode::OK).content_type(CONTENT_TYPE).body(text))
}

fn render(view: &View) -> String {
    let mut text = Exposition::default();
    process(&mut text, view);
    requests(&mut text, view);
    // If a worker has not responded, the counters of the backends would decrease, which looks like a restart
    // to Prometheus.
    let is_whole = view.overview.workers_silent == 0;
    connections(&mut text, if is_whole { &view.backends } else { &[] });
    slot_states(&mut text, view);
    if let Some(report) = &view.coordinator {
        coordinator(&mut text, report, SystemTime::now());
    } else if let Some(is_connected) = view.has_lease_session {
        text.single(&table::COORDINATOR_CONNECTED, u8::from(is_connected));
    }
    users(&mut text, &view.users);
    text.single(&table::HANDSHAKES_FAILED, view.handshakes_failed);
    view.security.write(&mut text);
    deprecated(&mut text, view);
    text.finish()
}

/// The names of earlier releases.
fn deprecated(text: &mut Exposition, view: &View) {
    text.single(&table::OLD_PROCESSOR, seconds(view.processor_ns / 1000));
    text.single(&table::OLD_RESIDENT, view.overview.resident_bytes);
    text.single(&table::OLD_UPTIME, seconds(view.uptime_ms.saturating_mul(1000)));
    text.single(&table::OLD_KEY_MOVES, view.overview.key_moves_total);
    text.single(&table::OLD_KEY_MOVES_FAILED, view.overview.key_move_failures_total);
    text.single(&table::OLD_MOVED_KEYS, view.mover.keys_moved_total);
    text.single(&table::OLD_MOVED_BYTES, view.mover.bytes_moved_total);
    text.single(&table::OLD_MOVED_BIG_KEYS, view.mover.big_keys_found_total);
}

fn process(text: &mut Exposition, view: &View) {
    let overview = &view.overview;
    text.family(&table::BUILD_INFO).sample(&[overview.version], 1);
    text.single(&table::PROCESSOR, seconds(view.processor_ns / 1000));
    text.single(&table::RESIDENT, overview.resident_bytes);
    text.single(&table::VIRTUAL, view.process.virtual_bytes);
    text.single(&table::STARTED, view.process.started_at);
    text.single(&table::OPEN_FILES, view.process.open_files);
    text.single(&table::OPEN_FILES_MAX, view.process.open_files_max);
    text.single(&table::ONLINE, u8::from(view.is_online));
    text.single(&table::WORKERS, overview.workers);
    text.single(&table::WORKERS_SILENT, overview.workers_silent);
    text.single(&table::BUFFERED, overview.buffered_bytes);
    text.single(&table::BUFFERED_MAX, view.buffered_bytes_max);
    text.single(&table::CLIENTS, overview.clients);
    text.single(&table::CLIENTS_MAX, overview.clients_max);
    text.single(&table::CLIENTS_IDLE, overview.clients_idle);
    text.single(&table::CLIENTS_ACCEPTED, overview.clients_total);
    text.single(&table::CLIENTS_LIMITED, overview.clients_closed_by_limits_total);
    text.single(&table::COMPRESSED, overview.compressed_values_total);
    text.single(&table::COMPRESSION_SAVED, overview.compression_saved_bytes_total);
    text.single(&table::WRONG_PASSWORDS, overview.wrong_passwords_total);
    text.single(&table::RECEIVED, overview.client_bytes_in_total);
    text.single(&table::SENT, overview.client_bytes_out_total);
}

fn requests(text: &mut Exposition, view: &View) {
    let overview = &view.overview;
    text.single(&table::REQUESTS, overview.requests_total);
    for (metric, counts) in [(&table::REJECTED, &view.rejected), (&table::FAILED, &view.failures)] {
        let mut reasons = text.family(metric);
        counts.iter().for_each(|(reason, count)| reasons.sample(&[reason], count));
    }
    text.single(&table::ERROR_REPLIES, overview.backend_errors_total);
    text.single(&table::MERGED_READS, overview.reads_merged_total);
    text.single(&table::KEY_MOVES, overview.key_moves_total);
    text.single(&table::KEY_MOVES_FAILED, overview.key_move_failures_total);
    let mut slow = text.family(&table::SLOW_REQUESTS);
    for (part, count) in &view.slow {
        slow.sample(&[part], *count);
    }
    let mut durations = text.family(&table::REQUEST_DURATION);
    for (class, latency) in &view.latency {
        durations.histogram(&[class.label()], latency);
    }
    text.family(&table::CONFIRMATION_DURATION).histogram(&[], &view.confirmations);
    let mut calls = text.family(&table::COMMAND_REQUESTS);
    for command in &view.commands {
        calls.sample(&[&command.name], command.counts.calls);
    }
    let mut hot_keys = text.family(&table::HOT_KEYS);
    for hot in view.hot_keys.iter().filter(|hot| hot.key != HIDDEN) {
        hot_keys.sample(&[&hot.key], hot.requests_per_second);
    }
    let mut errors = text.family(&table::COMMAND_ERRORS);
    for command in &view.commands {
        errors.sample(&[&command.name], command.counts.errors);
    }
    let mut sums = text.family(&table::COMMAND_SECONDS);
    for command in &view.commands {
        sums.sample(&[&command.name], seconds(command.counts.latency_us));
    }
}

/// Reads a value of a backend or a user.
type ValueOf<T = Backend> = fn(&T) -> u64;

fn users(text: &mut Exposition, users: &[UserCounts]) {
    let metrics: [(&Metric, ValueOf<UserCounts>); 5] = [
        (&table::USER_CLIENTS, |user| user.connections),
        (&table::USER_REQUESTS, |user| user.requests),
        (&table::USER_DENIED, |user| user.denied),
        (&table::USER_DELAYS, |user| user.delays),
        (&table::USER_REFUSED, |user| user.refused_logins),
    ];
    for (metric, value) in metrics {
        let mut family = text.family(metric);
        users.iter().for_each(|user| family.sample(&[&user.user], value(user)));
    }
}

fn connections(text: &mut Exposition, backends: &[Backend]) {
    let mut up = text.family(&table::BACKEND_UP);
    for backend in backends {
        if let Some(is_up) = backend.is_up() {
            up.sample(&[&backend.addr, backend.role], u64::from(is_up));
        }
    }
    let metrics: [(&Metric, ValueOf); 7] = [
        (&table::BACKEND_IN_FLIGHT, |backend| backend.requests_in_flight as u64),
        (&table::BACKEND_WAITING, |backend| backend.requests_waiting as u64),
        (&table::BACKEND_REPLIES, |backend| backend.replies_total),
        (&table::BACKEND_ERRORS, |backend| backend.errors_total),
        (&table::BACKEND_FAILURES, |backend| backend.failures_total),
        (&table::BACKEND_CONNECTS, |backend| backend.connects_total),
        (&table::BACKEND_SLOTS, |backend| backend.slots as u64),
    ];
    for (metric, value) in metrics {
        let mut family = text.family(metric);
        for backend in backends {
            family.sample(&[&backend.addr, backend.role], value(backend));
        }
    }
    let mut states = text.family(&table::BACKEND_CONNECTIONS);
    for backend in backends {
        for state in backends::STATES {
            let labels = [&backend.addr, backend.role, backends::state_label(state)];
            states.sample(&labels, backend.connections(state));
        }
    }
    let mut durations = text.family(&table::BACKEND_DURATION);
    for backend in backends {
        durations.histogram(&[&backend.addr, backend.role], &backend.latency);
    }
}

fn slot_states(text: &mut Exposition, view: &View) {
    let mut states = text.family(&table::SLOTS);
    for state in SLOT_STATES {
        let count = view.slots().filter(|(.., of_slot)| *of_slot == state).count();
        states.sample(&[state], count);
    }
    text.single(&table::EPOCH, view.table.epoch());
    let mut moves = text.family(&table::MOVES);
    for (state, count) in view.mover.states() {
        moves.sample(&[state], count);
    }
    text.single(&table::MOVED_KEYS, view.mover.keys_moved_total);
    text.single(&table::MOVED_BYTES, view.mover.bytes_moved_total);
    text.single(&table::MOVED_BIG_KEYS, view.mover.big_keys_found_total);
    let is_stuck = |report: &&admin_api::moves::MoveReport| report.error.is_some();
    text.single(&table::MOVES_STUCK, view.mover.moves.iter().filter(is_stuck).count());
    text.single(&table::FILLS, view.fills);
    text.single(&table::PARKED, view.overview.requests_parked);
    text.single(&table::ABANDONED_REQUESTS, view.overview.abandoned_requests_total);
    text.single(&table::READS_REPEATED, view.overview.reads_repeated_total);
    text.single(&table::SUBSCRIPTION_GAPS, view.overview.subscription_gaps_total);
    text.single(&table::PARKED_BYTES, view.overview.parked_bytes);
}

fn coordinator(text: &mut Exposition, report: &CoordinatorReport, now: SystemTime) {
    text.single(&table::COORDINATOR_CONNECTED, u8::from(is_connected(report)));
    if let Some(age) = session_age_seconds(report, now) {
        text.single(&table::COORDINATOR_SESSION_AGE, age);
    }
    text.single(&table::COORDINATOR_SESSIONS, report.sessions);
    let mut membership = text.family(&table::COORDINATOR_MEMBERSHIP);
    for state in MEMBERSHIPS {
        membership.sample(&[state.as_str()], u8::from(state == report.membership));
    }
    text.single(&table::COORDINATOR_ANSWERED, report.actions_answered);
    text.single(&table::COORDINATOR_WAITING, report.actions_waiting);
    let seen = report.last_action.as_ref().map(|action| action.seen);
    if let Some(seen) = seen.and_then(|seen| seen.duration_since(UNIX_EPOCH).ok()) {
        text.single(&table::COORDINATOR_LAST_ACTION, seen.as_secs_f64());
    }
    text.single(&table::COORDINATOR_ALARMS, report.alarm_count);
}

#[cfg(test)]
mod tests;
