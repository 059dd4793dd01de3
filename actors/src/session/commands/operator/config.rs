//! CONFIG GET, SET and RESETSTAT for operators.
//!
//! The parameters are those of the servers. SLOWLOG and LATENCY are commands of the proxy, so their
//! limits are also changed in the proxy, and CONFIG GET returns the values of the proxy.

use std::sync::Arc;

use bytes::Bytes;
use resp::value::Value;

use super::{ask, request};
use crate::session::commands::{Call, OnDisconnect};
use crate::session::reply_writer::{ReplyFormat, ReplyWriter};
use crate::worker::Thresholds;

const PASSWORD_REFUSED: &[u8] = b"-ERR with a new requirepass, the proxy could not connect to its \
    servers; set it on the servers and in product_auth, or set session_auth for clients\r\n";

pub(super) fn get(call: &mut Call<'_>) {
    let (servers, format, request) = (call.servers(), call.format, request(call));
    let shared = Arc::clone(&call.worker.shared);
    call.defer(OnDisconnect::Finish, async move {
        let reply = ask(&servers, &request, format).await;
        with_own_values(&reply, &shared.thresholds, format).unwrap_or_else(|| reply.to_vec())
    });
}

/// Replaces the values of parameters that the proxy implements itself. `None` if the reply is an error.
fn with_own_values(reply: &Bytes, own: &Thresholds, format: ReplyFormat) -> Option<Vec<u8>> {
    let pairs = match Value::decode(reply).ok()??.0 {
        Value::Map(pairs) => pairs,
        Value::Array(items) => {
            let mut items = items.into_iter();
            std::iter::from_fn(|| items.next().zip(items.next())).collect()
        }
        _ => return None,
    };
    let own = own.parameters();
    let mut encoded = Vec::with_capacity(reply.len());
    let mut writer = ReplyWriter::new(&mut encoded, format);
    writer.map(pairs.len());
    for (name, value) in &pairs {
        let name = name.as_bytes().unwrap_or_default();
        let own = own.iter().find(|(own, _)| name.eq_ignore_ascii_case(own.as_bytes()));
        writer.bulk(name);
        writer.bulk(own.map_or(value.as_bytes().unwrap_or_default(), |(_, own)| own.as_bytes()));
    }
    Some(encoded)
}

pub(super) fn set(call: &mut Call<'_>) {
    let (servers, format, request) = (call.servers(), call.format, request(call));
    let (shared, workers) = (Arc::clone(&call.worker.shared), call.links.workers.clone());
    let values: Vec<Box<[u8]>> = call.args.iter().skip(2).map(Box::from).collect();
    let sets_password = values
        .as_chunks::<2>()
        .0
        .iter()
        .any(|[name, value]| name.eq_ignore_ascii_case(b"requirepass") && !value.is_empty());
    call.defer(OnDisconnect::Finish, async move {
        if sets_password {
            return PASSWORD_REFUSED.to_vec();
        }
        let reply = ask(&servers, &request, format).await;
        if reply.starts_with(b"+") {
            let mut is_changed = false;
            for pair in values.as_chunks::<2>().0 {
                is_changed |= shared.thresholds.set(&pair[0], &pair[1]);
            }
            if is_changed {
                workers.ask(|worker| worker.worker().update_thresholds()).await;
            }
        }
        reply.to_vec()
    });
}

/// Also resets the statistics of commands and errors in the INFO of the proxy.
pub(super) fn reset_stat(call: &mut Call<'_>) {
    let (servers, format, request) = (call.servers(), call.format, request(call));
    let workers = call.links.workers.clone();
    call.defer(OnDisconnect::Finish, async move {
        let reply = ask(&servers, &request, format).await;
        if reply.starts_with(b"+") {
            workers.ask(|worker| worker.worker().counters.reset_commands()).await;
        }
        reply.to_vec()
    });
}
