//! The metrics of a dashboard: the state of its product.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use admin_api::product::{FailoverReport, MigrationReport, ProductReport, ServerReport};
use dashboard::RequestCounts;

use super::exposition::Exposition;
use super::security::SecurityView;
use super::table::{BUILD_INFO, Kind, Metric, metrics};

metrics! {
    ALL;
    INFO: Gauge, "keyway_dashboard_info", ["product"],
        "Always 1. The label is the name of the product.";
    LEADER: Gauge, "keyway_dashboard_leader", [],
        "1 if this dashboard is the leader. Only the leader has the following metrics.";
    EPOCH: Gauge, "keyway_product_epoch", [],
        "Number of the leader. Each new leader has a higher one.";
    REQUESTS: Counter, "keyway_product_changes_total", ["result"],
        "Requested changes since this dashboard is the leader. result: done, failed (also refused \
         ones).";
    PROBLEMS: Gauge, "keyway_product_problems", [], "Problems on the page of the dashboard.";
    WARNINGS: Gauge, "keyway_product_warnings", [],
        "Warnings on the page of the dashboard: risks that have no effect yet.";
    KINDS: Gauge, "keyway_product_findings", ["kind", "level", "group"],
        "Problems and warnings by their kind, such as refusing_primary. level: problem, warning. \
         The group may be empty.";
    GROUPS: Gauge, "keyway_product_groups", [], "Groups.";
    GROUP_SLOTS: Gauge, "keyway_product_group_slots", ["group"], "Slots of a group.";
    SLOTS: Gauge, "keyway_product_slots", ["state"],
        "Slots by state. state: assigned, offline (without a group), migrating, waiting (for their \
         migration). Migrating and waiting ones are also assigned.";
    SERVER_UP: Gauge, "keyway_product_server_up", ["group", "server", "role"],
        "1 if the server answers the dashboard. role: primary, replica.";
    SERVER_ROLE: Gauge, "keyway_product_server_role_correct", ["group", "server", "role"],
        "1 if the server has the role that the product expects.";
    SERVER_KEYS: Gauge, "keyway_product_server_keys", ["group", "server", "role"],
        "Keys in all databases.";
    SERVER_MEMORY: Gauge, "keyway_product_server_memory_bytes", ["group", "server", "role"],
        "Used memory.";
    SERVER_MEMORY_MAX: Gauge, "keyway_product_server_memory_max_bytes", ["group", "server", "role"],
        "The setting maxmemory; 0: no limit.";
    SERVER_REQUESTS: Gauge, "keyway_product_server_requests_per_second",
        ["group", "server", "role"],
        "Requests per second.";
    SERVER_LAG: Gauge, "keyway_product_replica_lag_bytes", ["group", "server"],
        "Bytes that a replica has not received. Absent if it is not connected to its primary.";
    PROXY_UP: Gauge, "keyway_product_proxy_up", ["proxy"],
        "1 if the proxy answers the dashboard. The label is the address of its admin API.";
    PROXY_ONLINE: Gauge, "keyway_product_proxy_online", ["proxy"],
        "1 if the proxy accepts clients.";
    PRIMARY_DEAD: Gauge, "keyway_product_primary_dead", ["group", "server"],
        "1 if most dashboards and proxies have had no answer from the primary for failover_after. \
         Absent with failover = \"off\" and while it answers.";
    IN_SYNC: Gauge, "keyway_product_in_sync_replicas", ["group"],
        "Replicas that can take over without losing an acknowledged write. Absent with durability \
         off, and for groups without slots.";
    FAILOVER_TIME: Gauge, "keyway_product_failover_timestamp_seconds", ["group"],
        "When a replica last replaced a dead primary, in seconds since 1970.";
    FAILOVER_LOSS: Gauge, "keyway_product_failover_lost_bytes", ["group"],
        "Bytes of the replication stream that the new primary had not received in this failover: \
         at least these, and exactly these once the process of the old primary has answered again. \
         Absent instead of an uncertain 0.";
    FAILOVER_LOST_TIME: Gauge, "keyway_product_failover_lost_seconds", ["group"],
        "Time in which the old primary accepted the writes that the last failover lost, if known.";
    RESTART_TIME: Gauge, "keyway_product_restart_loss_timestamp_seconds", ["group"],
        "When the primary last came back with less data while no other server had it, in seconds \
         since 1970.";
    RESTART_LOSS: Gauge, "keyway_product_restart_lost_keys", ["group"],
        "Keys that a primary lost in its restart. Absent if it had as many, but older ones.";
    BACKUP_AGE: Gauge, "keyway_product_backup_age_seconds", [],
        "Age of the last complete backup of the keys. Absent if there is none.";
    BACKUP_KEYS: Gauge, "keyway_product_backup_keys", [], "Keys in the last backup.";
    BACKUP_BYTES: Gauge, "keyway_product_backup_bytes", [], "Size of the last backup.";
    BACKUP_DURATION: Gauge, "keyway_product_backup_duration_seconds", [],
        "How long the last backup took.";
    RESTORE_AGE: Gauge, "keyway_product_restore_age_seconds", [],
        "Age of the last proven restore of a backup. Absent if there is none.";
    IMPORT_LAG: Gauge, "keyway_product_import_lag_seconds", [],
        "Age of the oldest change of a source that an import has not applied. Absent unless it \
         follows.";
    PAUSED: Gauge, "keyway_product_migrations_paused", [], "1 while migrations are paused.";
    MIGRATED_KEYS: Gauge, "keyway_product_migration_keys", ["source", "target"],
        "Keys that a running migration has moved, without those that requests have moved.";
    MIGRATION_KEYS: Gauge, "keyway_product_migration_keys_expected", ["source", "target"],
        "Estimated number of keys of a running migration.";
    MIGRATION_STUCK: Gauge, "keyway_product_migration_stuck", ["source", "target"],
        "1 if the last step of a migration has failed and is tried again, or if it waits for a \
         replica.";
}

/// The state of a leader.
#[derive(Clone, Copy)]
pub(crate) struct Leadership {
    pub(crate) epoch: u64,
    pub(crate) requests: RequestCounts,
}

/// The metrics of a leader, or of another dashboard.
pub(crate) fn render(
    product_name: &str,
    leading: Option<(&ProductReport, Leadership)>,
    security: &SecurityView,
) -> String {
    let mut text = Exposition::default();
    text.family(&BUILD_INFO).sample(&[env!("CARGO_PKG_VERSION")], 1);
    text.family(&INFO).sample(&[product_name], 1);
    text.single(&LEADER, u8::from(leading.is_some()));
    if let Some((product, Leadership { epoch, requests })) = leading {
        text.single(&EPOCH, epoch);
        let mut counts = text.family(&REQUESTS);
        counts.sample(&["done"], requests.done);
        counts.sample(&["failed"], requests.failed);
        text.single(&PROBLEMS, product.problems.len());
        text.single(&WARNINGS, product.warnings.len());
        findings(&mut text, product);
        groups(&mut text, product);
        servers(&mut text, product);
        failovers(&mut text, product);
        restarts(&mut text, product);
        proxies(&mut text, product);
        migrations(&mut text, product);
        backups(&mut text, product);
        import(&mut text, product);
    }
    security.write(&mut text);
    text.finish()
}

fn findings(text: &mut Exposition, product: &ProductReport) {
    let mut counts = BTreeMap::<_, usize>::new();
    for finding in &product.details {
        let level = if finding.is_warning { "warning" } else { "problem" };
        *counts
            .entry((
                &finding.kind,
                level,
                finding.group.map(|id| id.to_string()).unwrap_or_default(),
            ))
            .or_default() += 1;
    }
    let mut family = text.family(&KINDS);
    for ((kind, level, group), count) in counts {
        family.sample(&[kind, level, &group], count);
    }
}

fn groups(text: &mut Exposition, product: &ProductReport) {
    text.single(&GROUPS, product.groups.len());
    let mut slots = text.family(&GROUP_SLOTS);
    for group in &product.groups {
        slots.sample(&[&group.id.to_string()], group.slots.len());
    }
    let mut states = text.family(&SLOTS);
    let count = |lens: &mut dyn Iterator<Item = usize>| lens.sum::<usize>();
    let assigned = count(&mut product.groups.iter().map(|group| group.slots.len()));
    let migrating = count(&mut product.migrations.iter().map(|migration| migration.slots.len()));
    states.sample(&["assigned"], assigned);
    states.sample(&["offline"], product.offline.len());
    states.sample(&["migrating"], migrating);
    states.sample(&["waiting"], product.waiting.len());
}

/// Reads a value of a server.
type ValueOf = fn(&ServerReport) -> u64;

/// Reads a value of a migration.
type ProgressOf = fn(&MigrationReport) -> u64;

fn servers(text: &mut Exposition, product: &ProductReport) {
    let all: Vec<(String, &'static str, &ServerReport)> = product
        .groups
        .iter()
        .flat_map(|group| {
            let servers = group.servers.iter().enumerate();
            servers.map(|(place, server)| {
                let role = if place == 0 { "primary" } else { "replica" };
                (group.id.to_string(), role, server)
            })
        })
        .collect();
    let mut up = text.family(&SERVER_UP);
    for (group, role, server) in &all {
        up.sample(&[group, &server.addr, role], u8::from(server.error.is_none()));
    }
    // The last values of a server that does not answer are unknown.
    let answering = || all.iter().filter(|(.., server)| server.error.is_none());
    let mut correct = text.family(&SERVER_ROLE);
    for (group, role, server) in answering() {
        let is_correct =
            (server.role == "master") == (*role == "primary") && !server.has_wrong_role;
        correct.sample(&[group, &server.addr, role], u8::from(is_correct));
    }
    let metrics: [(&Metric, ValueOf); 4] = [
        (&SERVER_KEYS, |server| server.keys),
        (&SERVER_MEMORY, |server| server.memory),
        (&SERVER_MEMORY_MAX, |server| server.memory_max),
        (&SERVER_REQUESTS, |server| server.ops),
    ];
    for (metric, value) in metrics {
        let mut family = text.family(metric);
        for (group, role, server) in answering() {
            family.sample(&[group, &server.addr, role], value(server));
        }
    }
    let mut lags = text.family(&SERVER_LAG);
    for (group, role, server) in answering() {
        if *role == "replica"
            && let Some(lag) = server.lag
        {
            lags.sample(&[group, &server.addr], lag);
        }
    }
}

fn failovers(text: &mut Exposition, product: &ProductReport) {
    let mut in_sync = text.family(&IN_SYNC);
    if !product.durability.is_off() {
        for group in product.groups.iter().filter(|group| !group.slots.is_empty()) {
            let servers =
                group.servers.iter().filter(|server| product.in_sync.contains(&server.addr));
            in_sync.sample(&[&group.id.to_string()], servers.count());
        }
    }
    let mut dead = text.family(&PRIMARY_DEAD);
    for silent in &product.silent_primaries {
        dead.sample(&[&silent.group.to_string(), &silent.addr], u8::from(silent.is_dead));
    }
    // The report has the newest failover first, so each group keeps its newest one.
    let mut last: BTreeMap<u16, &FailoverReport> = BTreeMap::new();
    for failover in &product.failovers {
        last.entry(failover.group).or_insert(failover);
    }
    let mut times = text.family(&FAILOVER_TIME);
    for (group, failover) in &last {
        times.sample(&[&group.to_string()], failover.time);
    }
    // An uncertain loss of 0 gets no sample, because it would read as "nothing was lost".
    last.retain(|_, failover| !failover.is_loss_unknown || failover.lost_bytes > 0);
    let mut losses = text.family(&FAILOVER_LOSS);
    for (group, failover) in &last {
        losses.sample(&[&group.to_string()], failover.lost_bytes);
    }
    let mut times = text.family(&FAILOVER_LOST_TIME);
    for (group, failover) in &last {
        times.sample(&[&group.to_string()], Duration::from_millis(failover.lost_ms).as_secs_f64());
    }
}

fn restarts(text: &mut Exposition, product: &ProductReport) {
    let losses = || {
        product
            .groups
            .iter()
            .filter_map(|group| Some((group.id.to_string(), group.restart_loss.as_ref()?)))
    };
    let mut times = text.family(&RESTART_TIME);
    for (group, loss) in losses() {
        times.sample(&[&group], loss.time);
    }
    let mut keys = text.family(&RESTART_LOSS);
    for (group, loss) in losses().filter(|(_, loss)| loss.keys_before > loss.keys_after) {
        keys.sample(&[&group], loss.keys_before - loss.keys_after);
    }
}

fn proxies(text: &mut Exposition, product: &ProductReport) {
    let mut up = text.family(&PROXY_UP);
    for proxy in &product.proxies {
        up.sample(&[&proxy.admin_addr], u8::from(proxy.error.is_none()));
    }
    let mut online = text.family(&PROXY_ONLINE);
    for proxy in &product.proxies {
        online.sample(&[&proxy.admin_addr], u8::from(proxy.is_online));
    }
}

fn backups(text: &mut Exposition, product: &ProductReport) {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let age = |time: u64| Duration::from_secs(now.saturating_sub(time));
    let last = product.backups.last;
    let counts = [
        (&BACKUP_KEYS, last.map(|backup| backup.keys)),
        (&BACKUP_BYTES, last.map(|backup| backup.bytes)),
    ];
    for (metric, count) in counts {
        let mut family = text.family(metric);
        if let Some(count) = count {
            family.sample(&[], count);
        }
    }
    let times = [
        (&BACKUP_AGE, product.last_backup.map(age)),
        (&RESTORE_AGE, product.backups.proven_restore.map(age)),
        (&BACKUP_DURATION, last.map(|backup| Duration::from_millis(backup.duration_ms))),
    ];
    for (metric, time) in times {
        let mut family = text.family(metric);
        if let Some(time) = time {
            family.sample(&[], time.as_secs_f64());
        }
    }
}

fn import(text: &mut Exposition, product: &ProductReport) {
    let mut lag = text.family(&IMPORT_LAG);
    if let Some(lag_ms) = product.import.as_ref().and_then(|import| import.lag_ms) {
        lag.sample(&[], Duration::from_millis(lag_ms).as_secs_f64());
    }
}

fn migrations(text: &mut Exposition, product: &ProductReport) {
    text.single(&PAUSED, u8::from(product.is_paused));
    let metrics: [(&Metric, ProgressOf); 3] = [
        (&MIGRATED_KEYS, |migration| migration.keys),
        (&MIGRATION_KEYS, |migration| migration.keys_total),
        (&MIGRATION_STUCK, |migration| u64::from(migration.error.is_some())),
    ];
    for (metric, value) in metrics {
        let mut family = text.family(metric);
        for migration in &product.migrations {
            let source = migration.source.to_string();
            let target = migration.target.to_string();
            family.sample(&[&source, &target], value(migration));
        }
    }
}
