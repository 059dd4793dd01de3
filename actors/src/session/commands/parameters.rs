//! CONFIG GET and CONFIG SET without `operator_commands`: the parameters that clients and tools read.
//!
//! The parameters of connections have the values of the proxy. A [`ServerParameter`] is read from all
//! primaries. No request of a client is sent to a server, so a client can neither change a parameter nor read
//! one that is not listed.
//!
//! Bounds: one request per primary and parameter; [`VALUE_BYTES_MAX`].

use std::time::Duration;

use bytes::Bytes;
use command::{Dialect, RefusalReason, Rejection, ServerParameter, glob_matches};
use resp::value::Value;
use tokio::time::{Instant, timeout_at};

use super::{Call, OnDisconnect};
use crate::message::client_error::RequestFailure;
use crate::servers::Servers;
use crate::session::reply_writer::ReplyWriter;
use crate::worker::Shared;

/// A longer value of CONFIG SET is refused without a comparison.
const VALUE_BYTES_MAX: usize = 1024;

/// How long a pattern waits for the servers, which is as long as INFO waits. Monitoring tools send both
/// commands, also while a server hangs.
const OPTIONAL_TIMEOUT: Duration = Duration::from_millis(700);

/// A parameter that a request has selected.
struct Selected {
    /// Clients look up a parameter in the reply by the name that they sent, in its case.
    name: Vec<u8>,
    /// Whether only a pattern matches the parameter. It is then left out if its value is unknown.
    is_optional: bool,
}

fn select(call: &Call<'_>, name: &str) -> Option<Selected> {
    let name = name.as_bytes();
    let patterns = || call.args.iter().skip(2);
    let given = patterns().find(|given| given.eq_ignore_ascii_case(name));
    let matches = |pattern: &[u8]| glob_matches(&pattern.to_ascii_lowercase(), name);
    (given.is_some() || patterns().any(matches))
        .then(|| Selected { name: given.unwrap_or(name).to_vec(), is_optional: given.is_none() })
}

pub(super) fn get(call: &mut Call<'_>) {
    let own = own_parameters(&call.worker.shared).into_iter();
    let mut found: Vec<_> =
        own.filter_map(|(name, value)| Some((select(call, name)?.name, value))).collect();
    let wanted = ServerParameter::ALL.map(|one| Some((one, select(call, one.name())?)));
    let servers = call.servers();
    let format = call.format;
    call.defer(OnDisconnect::Finish, async move {
        let mut encoded = Vec::new();
        let optional_end = Instant::now() + OPTIONAL_TIMEOUT;
        for (parameter, Selected { name, is_optional }) in wanted.into_iter().flatten() {
            let asked = values_of(parameter, &servers, format.dialect);
            let answer = if is_optional {
                let Ok(answer) = timeout_at(optional_end, asked).await else { continue };
                answer
            } else {
                asked.await
            };
            match answer {
                Ok(values) => found.extend(parameter.merged(&values).map(|value| (name, value))),
                Err(_) if is_optional => {}
                Err(error) => return error,
            }
        }
        found.sort_by_key(|(name, _)| name.to_ascii_lowercase());
        let mut reply = ReplyWriter::new(&mut encoded, format);
        reply.map(found.len());
        for (name, value) in found {
            reply.bulk(&name);
            reply.bulk(value.as_bytes());
        }
        encoded
    });
}

/// CONFIG SET, which changes nothing here. It succeeds if every primary already has the values,
/// because libraries send this command at each start.
pub(super) fn compare(call: &mut Call<'_>) {
    let text = |value: &[u8]| {
        (value.len() <= VALUE_BYTES_MAX).then(|| String::from_utf8_lossy(value).into_owned())
    };
    let assignments = ServerParameter::assignments(call.args).into_iter().flatten();
    let wanted = Vec::from_iter(assignments.map(|(parameter, value)| (parameter, text(value))));
    let servers = call.servers();
    let dialect = call.format.dialect;
    let mut refusal = Vec::new();
    Rejection::Refused { command: call.command.name().into(), refusal: RefusalReason::OtherValue }
        .encode_in(dialect, call.args, &mut refusal);
    call.defer(OnDisconnect::Finish, async move {
        for (parameter, given) in wanted {
            let Some(given) = given else { return refusal };
            let is_same = |value: &String| parameter.is_same(value, &given);
            match values_of(parameter, &servers, dialect).await {
                Ok(values) if !values.is_empty() && values.iter().all(is_same) => {}
                Ok(_) => return refusal,
                Err(error) => return error,
            }
        }
        b"+OK\r\n".to_vec()
    });
}

/// The values of all primaries; none if one of them lacks the parameter. An error is an encoded reply.
async fn values_of(
    parameter: ServerParameter,
    servers: &Servers,
    dialect: Dialect,
) -> Result<Vec<String>, Vec<u8>> {
    let failed = |failure: RequestFailure| {
        let mut encoded = Vec::new();
        resp::encode::error(&mut encoded, failure.to_client(dialect));
        encoded
    };
    let list = servers.list().await.map_err(failed)?;
    // Before Redis 7.0, a request can only name one parameter.
    let mut request = Vec::new();
    resp::encode::request(&mut request, &[b"CONFIG", b"GET", parameter.name().as_bytes()]);
    let mut values = Vec::new();
    for reply in servers.ask_all(&list.all(), &Bytes::from(request)).await {
        match Value::decode(&reply) {
            Ok(Some((Value::Array(pair), _))) => match pair.get(1).and_then(Value::as_bytes) {
                Some(value) => values.push(String::from_utf8_lossy(value).into_owned()),
                None => return Ok(Vec::new()),
            },
            _ if reply.starts_with(b"-") => return Err(reply.to_vec()),
            _ => return Err(failed(RequestFailure::BackendGarbled)),
        }
    }
    Ok(values)
}

fn own_parameters(shared: &Shared) -> Vec<(&'static str, String)> {
    let config = &shared.settings.config;
    let mut parameters = vec![
        ("databases", shared.settings.databases().to_string()),
        ("io-threads", shared.counters.len().to_string()),
        ("maxclients", config.proxy_max_clients.to_string()),
        ("port", shared.listen.port().to_string()),
        ("proto-max-bulk-len", config.session_bulk_bytes_max.to_string()),
        ("tcp-keepalive", config.session_keepalive_period.as_secs().to_string()),
        ("timeout", config.session_recv_timeout.as_secs().to_string()),
    ];
    parameters.extend(shared.thresholds.parameters());
    parameters
}
