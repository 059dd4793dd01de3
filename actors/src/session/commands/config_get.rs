//! CONFIG GET: the parameters of Redis that clients and tools read, with the values of the proxy.

use command::glob_matches;

use super::Call;
use crate::session::reply_writer::ReplyWriter;
use crate::worker::Shared;

pub(super) fn config_get(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let patterns = || call.args.iter().skip(2);
    let parameters = config_parameters(&call.worker.shared);
    let mut found: Vec<(&[u8], &str)> = Vec::new();
    for (name, value) in &parameters {
        let name = name.as_bytes();
        // Clients look up a parameter in the reply by the name that they sent, in its case.
        let given = patterns().find(|given| given.eq_ignore_ascii_case(name));
        let matches = |pattern: &[u8]| glob_matches(&pattern.to_ascii_lowercase(), name);
        if given.is_some() || patterns().any(matches) {
            found.push((given.unwrap_or(name), value));
        }
    }
    reply.map(found.len());
    for (name, value) in found {
        reply.bulk(name);
        reply.bulk(value.as_bytes());
    }
}

fn config_parameters(shared: &Shared) -> Vec<(&'static str, String)> {
    let config = &shared.settings.config;
    let mut parameters = vec![
        ("appendonly", "no".to_owned()),
        ("databases", shared.settings.databases().to_string()),
        ("io-threads", shared.counters.len().to_string()),
        ("maxclients", config.proxy_max_clients.to_string()),
        ("maxmemory", "0".to_owned()),
        ("maxmemory-policy", "noeviction".to_owned()),
        ("notify-keyspace-events", String::new()),
        ("port", shared.listen.port().to_string()),
        ("proto-max-bulk-len", config.session_bulk_bytes_max.to_string()),
        ("save", String::new()),
        ("tcp-keepalive", config.session_keepalive_period.as_secs().to_string()),
        ("timeout", config.session_recv_timeout.as_secs().to_string()),
    ];
    parameters.extend(shared.thresholds.parameters());
    parameters.sort_unstable_by_key(|(name, _)| *name);
    parameters
}
