//! The sections of INFO with one line per command, error code or database.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::values::Values;
use crate::queries::server_info::ServerInfo;
use crate::stats::latency::{Histogram, Snapshot};

/// `cmdstat_get:calls=2,usec=20,usec_per_call=10.00,rejected_calls=0,failed_calls=1`
///
/// As in Redis, `calls` does not include refused requests. The time is the latency in the proxy.
pub(super) fn commands(values: &Values<'_>, text: &mut String) {
    for (name, counts) in values.shared.called_commands() {
        let calls = counts.calls.saturating_sub(counts.rejected);
        let per_call = if calls == 0 { 0.0 } else { counts.latency_us as f64 / calls as f64 };
        let failed = counts.errors.saturating_sub(counts.rejected);
        let _ = write!(
            text,
            "cmdstat_{name}:calls={calls},usec={},usec_per_call={per_call:.2},rejected_calls={},\
             failed_calls={failed}\r\n",
            counts.latency_us, counts.rejected
        );
    }
}

/// `errorstat_ERR:count=3`
pub(super) fn errors(values: &Values<'_>, text: &mut String) {
    let mut codes = BTreeMap::new();
    for counters in &values.shared.counters {
        for (code, count) in counters.errors.by_code().filter(|(_, count)| *count > 0) {
            *codes.entry(code).or_insert(0) += count;
        }
    }
    for (code, count) in codes {
        let _ = write!(text, "errorstat_{code}:count={count}\r\n");
    }
}

/// `latency_percentiles_usec_get:p50=95.000,p99=191.000,p99.9=255.000`
pub(super) fn latencies(values: &Values<'_>, text: &mut String) {
    for command in values.shared.commands.commands() {
        let mut latency = Snapshot::default();
        for counters in &values.shared.counters {
            let counters = counters.commands.get(command.id().index());
            if let Some(histogram) = counters.and_then(|counters| counters.latency()) {
                latency.add(&Histogram::snapshot(histogram));
            }
        }
        if latency.count() > 0 {
            let [p50, p99, p999] = [500, 990, 999].map(|per_mille| latency.quantile_us(per_mille));
            let _ = write!(
                text,
                "latency_percentiles_usec_{}:p50={p50}.000,p99={p99}.000,p99.9={p999}.000\r\n",
                command.name()
            );
        }
    }
}

/// The keys of one database on all servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Database {
    keys: u64,
    expires: u64,
    /// The sum of the times to live in milliseconds.
    ttl_ms: u128,
}

/// `db0:keys=2,expires=1,avg_ttl=99900`
pub(super) fn databases(values: &Values<'_>, text: &mut String) {
    for (number, database) in sum_databases(values.answers) {
        let Database { keys, expires, ttl_ms } = database;
        let avg_ttl = ttl_ms.checked_div(u128::from(expires)).unwrap_or(0);
        let _ = write!(text, "db{number}:keys={keys},expires={expires},avg_ttl={avg_ttl}\r\n");
    }
}

fn sum_databases(servers: &[ServerInfo]) -> BTreeMap<u32, Database> {
    let mut databases = BTreeMap::<u32, Database>::new();
    for (name, value) in servers.iter().flat_map(ServerInfo::fields) {
        let Some(number) = name.strip_prefix("db").and_then(|number| number.parse().ok()) else {
            continue;
        };
        let of = |wanted: &str| {
            let mut parts = value.split(',').filter_map(|part| part.split_once('='));
            let found = parts.find_map(|(name, number)| (name == wanted).then_some(number));
            found.and_then(|number| number.parse::<u64>().ok()).unwrap_or(0)
        };
        let database = databases.entry(number).or_default();
        database.keys += of("keys");
        database.expires += of("expires");
        // Each server's average is weighted by its number of keys with a time to live.
        database.ttl_ms += u128::from(of("avg_ttl")) * u128::from(of("expires"));
    }
    databases
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_all_servers_are_added_and_the_ttl_is_weighted() {
        let servers = [
            "# Keyspace\r\ndb0:keys=10,expires=1,avg_ttl=1000\r\ndb3:keys=1,expires=0,avg_ttl=0\r\n",
            "db0:keys=5,expires=3,avg_ttl=2000,subexpiry=0\r\ndbsize:7\r\nused_memory:1\r\n",
        ];
        let servers = servers.map(|text| ServerInfo::parse("host", text));
        let databases: Vec<_> = sum_databases(&servers).into_iter().collect();
        let first = Database { keys: 15, expires: 4, ttl_ms: 7000 };
        let other = Database { keys: 1, expires: 0, ttl_ms: 0 };
        assert_eq!(databases, [(0, first), (3, other)]);
    }
}
