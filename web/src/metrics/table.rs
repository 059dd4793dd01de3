//! All metrics, and their documentation.
//!
//! `/metrics` and `keyway metrics --describe` use this table. Tests compare it with the dashboard and the
//! alert rules in `docs/`.

use std::fmt::Write as _;

use super::{product, security};

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Never decreases while the process runs.
    Counter,
    /// The current value.
    Gauge,
    /// Counts per upper bound, and the sum.
    Histogram,
}

impl Kind {
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// A metric. Its name contains the unit.
#[derive(Debug)]
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) labels: &'static [&'static str],
    pub(crate) help: &'static str,
}

/// Defines a constant for each metric, and a list of them.
macro_rules! metrics {
    (
        $all:ident;
        $($id:ident: $kind:ident, $name:literal, [$($label:literal),*], $help:literal;)+
    ) => {
        $(
            pub(super) const $id: Metric = Metric {
                name: $name,
                kind: Kind::$kind,
                labels: &[$($label),*],
                help: $help,
            };
        )+

        /// All metrics of this table.
        pub(crate) const $all: &[Metric] = &[$($id),+];
    };
}

pub(super) use metrics;

metrics! {
    ALL;
    BUILD_INFO: Gauge, "keyway_build_info", ["version"],
        "Always 1. The label contains the version.";
    PROCESSOR: Counter, "process_cpu_seconds_total", [],
        "CPU time of the process, user and system.";
    RESIDENT: Gauge, "process_resident_memory_bytes", [], "Resident memory of the process.";
    VIRTUAL: Gauge, "process_virtual_memory_bytes", [], "Virtual memory of the process.";
    STARTED: Gauge, "process_start_time_seconds", [], "When the process started, in Unix time.";
    OPEN_FILES: Gauge, "process_open_fds", [], "Open files. Each connection is one.";
    OPEN_FILES_MAX: Gauge, "process_max_fds", [], "Maximum number of open files.";
    ONLINE: Gauge, "keyway_online", [],
        "1 while the proxy accepts clients; 0 before it is online and during shutdown.";
    WORKERS: Gauge, "keyway_workers", [], "Threads that serve clients.";
    WORKERS_SILENT: Gauge, "keyway_workers_silent", [],
        "Workers that did not respond within one second; 0 in normal operation.";
    BUFFERED: Gauge, "keyway_buffered_bytes", [],
        "Bytes of incomplete requests and unsent replies of all clients.";
    BUFFERED_MAX: Gauge, "keyway_buffered_bytes_max", [],
        "Limit for keyway_buffered_bytes: proxy_max_offheap_size.";
    CLIENTS: Gauge, "keyway_clients", [], "Connected clients.";
    CLIENTS_MAX: Gauge, "keyway_clients_max", [],
        "Maximum number of connected clients: proxy_max_clients.";
    CLIENTS_IDLE: Gauge, "keyway_clients_idle", [],
        "Connected clients that have sent nothing for some seconds, and need less memory.";
    CLIENTS_ACCEPTED: Counter, "keyway_clients_accepted_total", [], "Accepted clients.";
    CLIENTS_LIMITED: Counter, "keyway_clients_closed_by_limits_total", [],
        "Clients disconnected because they read too slowly, had too many buffered bytes, or waited \
         for a slow server when a new client needed their place.";
    COMPRESSED: Counter, "keyway_compressed_values_total", [],
        "Values that were compressed before they were stored.";
    COMPRESSION_SAVED: Counter, "keyway_compression_saved_bytes_total", [],
        "Bytes by which compressed values became smaller.";
    WRONG_PASSWORDS: Counter, "keyway_client_wrong_passwords_total", [],
        "Failed authentications of clients with AUTH or HELLO.";
    HANDSHAKES_FAILED: Counter, "keyway_handshakes_failed_total", [],
        "Connections of clients whose TLS handshake or header of the PROXY protocol has failed.";
    USER_CLIENTS: Gauge, "keyway_user_clients", ["user"],
        "Clients that are logged in as an ACL user.";
    USER_REQUESTS: Counter, "keyway_user_requests_total", ["user"], "Requests of an ACL user.";
    USER_DENIED: Counter, "keyway_user_requests_denied_total", ["user"],
        "Requests that the rules of an ACL user have not allowed.";
    USER_DELAYS: Counter, "keyway_user_delays_total", ["user"],
        "How often a client of an ACL user has waited because of user_max_requests.";
    USER_REFUSED: Counter, "keyway_user_logins_refused_total", ["user"],
        "Logins that were refused because of user_max_connections.";
    RECEIVED: Counter, "keyway_client_received_bytes_total", [], "Bytes read from clients.";
    SENT: Counter, "keyway_client_sent_bytes_total", [], "Bytes written to clients.";
    REQUESTS: Counter, "keyway_requests_total", [],
        "Received requests, including refused and failed ones.";
    REJECTED: Counter, "keyway_requests_rejected_total", ["reason"],
        "Refused requests. reason: protocol (no valid request), http, no_password, no_permission, \
         unknown_command, arguments, cross_slot (keys in several slots), unsupported, transaction \
         (after a refused MULTI).";
    FAILED: Counter, "keyway_requests_failed_total", ["reason"],
        "Requests that failed in the proxy. Each part of a split request counts. reason: \
         slot_offline, slot_held and held_too_long (locked slots), cluster_down, overtaken and \
         script_asked (refused by a Redis Cluster), backend_down, backend_busy, script_running (a \
         script blocks the backend), backend_lost (disconnected), unconfirmed and no_replicas \
         (durable writes), read_only and loading (an import), backend_timeout, backend_garbled \
         (malformed reply), slots_parted, keys_apart, keys_migrate, too_many_keys, move_failed and \
         key_moving (keys in several or migrating slots), rules_change (placement rules are \
         pending), no_such_database, no_reply, proxy_timeout.";
    ERROR_REPLIES: Counter, "keyway_backend_error_replies_total", [],
        "Error replies from backends, forwarded to clients.";
    MERGED_READS: Counter, "keyway_reads_merged_total", [],
        "Reads of hot keys that no backend had to execute, because they shared the reply to an \
         equal read.";
    SLOW_REQUESTS: Counter, "keyway_slow_requests_total", ["part"],
        "Requests that took slowlog_log_slower_than or longer, by the longest part of their time. \
         part: queue (until written to the backend), backend (until the reply was read), write \
         (until the reply was written).";
    REQUEST_DURATION: Histogram, "keyway_request_duration_seconds", ["class"],
        "Time from reading a request to writing its reply. class: read, write, fan_out (split over \
         backends), local (answered by the proxy).";
    CONFIRMATION_DURATION: Histogram, "keyway_confirmation_duration_seconds", [],
        "With durable writes: time for which a batch of replies has waited for the in-sync \
         replicas.";
    COMMAND_REQUESTS: Counter, "keyway_command_requests_total", ["command"], "Requests by command.";
    HOT_KEYS: Gauge, "keyway_hot_key_requests_per_second", ["key"],
        "Requests per second for each of the ten hottest keys, over 10 s, if it has at least 10 \
         and 0.5% of all requests. A key of more than 64 bytes is cut off, and ends with its \
         length and a hash.";
    COMMAND_ERRORS: Counter, "keyway_command_errors_total", ["command"],
        "Requests by command with an error reply, from the proxy or a backend.";
    COMMAND_SECONDS: Counter, "keyway_command_duration_seconds_total", ["command"],
        "Total latency of all requests by command.";
    BACKEND_UP: Gauge, "keyway_backend_up", ["backend", "role"],
        "1 if the backend is reachable; 0 if a connection is down or has waited for a reply for 5 \
         s. Idle backends are checked as well; replicas that serve no reads have no sample.";
    BACKEND_CONNECTIONS: Gauge, "keyway_backend_connections", ["backend", "role", "state"],
        "Connections to a backend. state: ready, connecting, stale (replica without current data), \
         down.";
    BACKEND_IN_FLIGHT: Gauge, "keyway_backend_requests_in_flight", ["backend", "role"],
        "Requests in flight: sent or about to be sent, without a reply yet.";
    BACKEND_WAITING: Gauge, "keyway_backend_requests_waiting", ["backend", "role"],
        "Requests that wait because backend_max_pipeline are in flight.";
    BACKEND_REPLIES: Counter, "keyway_backend_replies_total", ["backend", "role"],
        "Received replies.";
    BACKEND_ERRORS: Counter, "keyway_backend_errors_total", ["backend", "role"],
        "Received error replies.";
    BACKEND_FAILURES: Counter, "keyway_backend_failures_total", ["backend", "role"],
        "Requests without a reply: backend down, overloaded, disconnected or too slow.";
    BACKEND_CONNECTS: Counter, "keyway_backend_connects_total", ["backend", "role"],
        "Established connections.";
    BACKEND_DURATION: Histogram, "keyway_backend_duration_seconds", ["backend", "role"],
        "Time from queueing a request for a backend to its reply.";
    BACKEND_SLOTS: Gauge, "keyway_backend_slots", ["backend", "role"],
        "Slots that the backend serves.";
    SLOTS: Gauge, "keyway_slots", ["state"],
        "Slots by state: normal, held (an update is in progress, requests wait), locked (requests \
         wait), migrating (keys move to another group), offline (requests fail).";
    KEY_MOVES: Counter, "keyway_migration_commands_total", [],
        "Commands to the sources of migrating slots because of client requests: they move a key, \
         or run the request there.";
    KEY_MOVES_FAILED: Counter, "keyway_migration_failures_total", [],
        "Requests that failed because their keys could not be migrated.";
    EPOCH: Gauge, "keyway_slots_epoch", [], "Version of the slot table. Each update increases it.";
    MOVES: Gauge, "keyway_slot_moves", ["state"],
        "Slot moves of this proxy: all unfinished ones and the latest finished ones. state: \
         queued, running, waiting (for slots of other moves), paused, cancelling, done, incomplete \
         (large keys were skipped), cancelled, adopted (by another proxy).";
    MOVED_KEYS: Counter, "keyway_slot_moves_keys_total", [],
        "Keys moved by slot moves of this proxy, without those that client requests have migrated.";
    MOVED_BYTES: Counter, "keyway_slot_moves_bytes_total", [],
        "Memory of the keys that slot moves of this proxy have moved, as reported by the source. A \
         codis-server does not report it.";
    MOVED_BIG_KEYS: Counter, "keyway_slot_moves_big_keys_total", [],
        "Keys larger than big_key_bytes, found by slot moves.";
    MOVES_STUCK: Gauge, "keyway_slot_moves_stuck", [],
        "Slot moves whose last step failed and is retried.";
    FILLS: Gauge, "keyway_slot_fills", [], "Slot updates that are in progress or wait.";
    PARKED: Gauge, "keyway_requests_parked", [],
        "Requests that wait for held or locked slots, at most slot_parked_max per worker.";
    PARKED_BYTES: Gauge, "keyway_parked_bytes", [],
        "Bytes of the parked requests, at most slot_parked_bytes_max per worker.";
    ABANDONED_REQUESTS: Counter, "keyway_abandoned_requests_total", [],
        "Held requests that were not sent because their clients had closed the connection.";
    READS_REPEATED: Counter, "keyway_reads_repeated_total", [],
        "Reads that were sent again because their primary was lost.";
    SUBSCRIPTION_GAPS: Counter, "keyway_subscription_gaps_total", [],
        "How often the subscribers of a worker may have missed messages of a server.";
    COORDINATOR_CONNECTED: Gauge, "keyway_coordinator_connected", [],
        "1 while the proxy is connected to the coordinator of its slots or its lease. The \
         following metrics exist only if the proxy has a coordinator.";
    COORDINATOR_SESSION_AGE: Gauge, "keyway_coordinator_session_age_seconds", [],
        "Age of the session with the coordinator. Missing without a session.";
    COORDINATOR_SESSIONS: Counter, "keyway_coordinator_sessions_total", [],
        "Sessions with the coordinator. An increase means that a session was lost.";
    COORDINATOR_MEMBERSHIP: Gauge, "keyway_coordinator_membership", ["state"],
        "1 for the current state of the registration in the coordinator, 0 for the other states. \
         state: unregistered, waiting (registered, but not online), online, leaving.";
    COORDINATOR_ANSWERED: Counter, "keyway_coordinator_actions_answered_total", [],
        "Acknowledged actions of the dashboard.";
    COORDINATOR_WAITING: Gauge, "keyway_coordinator_actions_waiting", [],
        "Actions of the dashboard that are not acknowledged yet.";
    COORDINATOR_LAST_ACTION: Gauge, "keyway_coordinator_last_action_timestamp_seconds", [],
        "Time of the last action of the dashboard, in Unix time. Missing before the first action.";
    COORDINATOR_ALARMS: Gauge, "keyway_coordinator_alarms", [],
        "Problems that need an operator, such as invalid nodes; /keyway/coordinator lists them. 0 \
         in normal operation.";
}

metrics! {
    DEPRECATED;
    OLD_PROCESSOR: Counter, "keyway_cpu_seconds_total", [],
        "Deprecated: use process_cpu_seconds_total.";
    OLD_RESIDENT: Gauge, "keyway_resident_memory_bytes", [],
        "Deprecated: use process_resident_memory_bytes.";
    OLD_UPTIME: Gauge, "keyway_uptime_seconds", [],
        "Deprecated: use time() - process_start_time_seconds.";
    OLD_KEY_MOVES: Counter, "keyway_key_moves_total", [],
        "Deprecated: use keyway_migration_commands_total.";
    OLD_KEY_MOVES_FAILED: Counter, "keyway_key_move_failures_total", [],
        "Deprecated: use keyway_migration_failures_total.";
    OLD_MOVED_KEYS: Counter, "keyway_moved_keys_total", [],
        "Deprecated: use keyway_slot_moves_keys_total.";
    OLD_MOVED_BYTES: Counter, "keyway_moved_bytes_total", [],
        "Deprecated: use keyway_slot_moves_bytes_total.";
    OLD_MOVED_BIG_KEYS: Counter, "keyway_moved_big_keys_found_total", [],
        "Deprecated: use keyway_slot_moves_big_keys_total.";
}

/// The documentation of all metrics in Markdown.
#[must_use]
pub fn describe() -> String {
    let [proxy, deprecated, product, both] =
        [ALL, DEPRECATED, product::ALL, security::ALL].map(rows);
    let both = format!("\n## Proxies and dashboards\n\n{both}");
    [
        INTRODUCTION,
        &proxy,
        DEPRECATED_INTRODUCTION,
        &deprecated,
        PRODUCT_INTRODUCTION,
        &product,
        &both,
    ]
    .concat()
}

fn rows(metrics: &[Metric]) -> String {
    let mut text = String::from("| name | type | labels | description |\n|---|---|---|---|\n");
    for Metric { name, kind, labels, help } in metrics {
        let labels: Vec<_> = labels.iter().map(|label| format!("`{label}`")).collect();
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "| `{name}` | {} | {} | {help} |", kind.label(), labels.join(", "));
    }
    text
}

const INTRODUCTION: &str = "\
# Metrics

<!-- Generated by `keyway metrics --describe`. -->

The admin server provides these metrics to Prometheus at `/metrics`. If `admin_read_token` is set, Prometheus must send
it:

```yaml
scrape_configs:
  - job_name: keyway
    authorization: { credentials: TOKEN }
    static_configs:
      - targets: [\"127.0.0.1:11080\"]
```

There is a Grafana dashboard in [grafana/keyway.json](../grafana/keyway.json) and there are alert rules in
[prometheus/alerts.yml](../prometheus/alerts.yml). Both expect the job name `keyway`.

* Counters start at zero when the process starts. The counters of a backend also restart when its last connection is closed.
* The bounds of histograms double from 16 µs to 16.8 s. `backend` is the address in the slot table.
* The latency that the proxy adds is `keyway_request_duration_seconds` minus `keyway_backend_duration_seconds`.
* While a worker does not respond (`keyway_workers_silent`), there are no samples of backends: their counters would be too
  small.

";

const DEPRECATED_INTRODUCTION: &str = "
## Deprecated metrics

These names keep the dashboards and alert rules of earlier releases working.

";

const PRODUCT_INTRODUCTION: &str = "
## Metrics of a dashboard

`keyway dashboard` provides metrics of the whole product at `/metrics`: groups, servers, proxies and migrations. Only the leader has
them, so add all dashboards to this job. If `users` is set, Prometheus needs `admin_read_token` or one of them, such as a viewer:

```yaml
scrape_configs:
  - job_name: keyway-dashboard
    basic_auth: { username: prometheus, password: PASSWORD }
    static_configs:
      - targets: [\"127.0.0.1:18080\"]
```

There is a Grafana dashboard in [grafana/keyway-product.json](../grafana/keyway-product.json) and there are alert rules in
[prometheus/product-alerts.yml](../prometheus/product-alerts.yml).

";
