//! SCRIPT LOAD, EXISTS, FLUSH and KILL, and FUNCTION KILL.
//!
//! The proxy keeps loaded scripts for servers that do not have them: see [`crate::scripts`].

use std::sync::Arc;

use bytes::Bytes;
use command::Protocol;
use resp::value::Value;

use super::{Failure, Merged, all_read, all_written, list, repeated};
use crate::message::client_error::RequestFailure;
use crate::scripts::ScriptDigest;
use crate::servers::Conversation;
use crate::session::commands::{Call, OnDisconnect};

pub(super) fn load(call: &mut Call<'_>) {
    let servers = call.servers();
    let request = call.request();
    let shared = Arc::clone(&call.worker.shared);
    let script: Box<[u8]> = call.args.get(2).unwrap_or_default().into();
    call.merge(OnDisconnect::Finish, async move {
        let all = list(&servers).await?.all();
        let reply = all_written(&servers.ask_all(&all, &request).await)?;
        if let Ok(Some((Value::Bulk(digest), _))) = Value::decode(&reply)
            && let Some(digest) = ScriptDigest::parse(&digest)
        {
            shared.scripts.insert(digest, &script);
        }
        Ok(reply)
    });
}

/// SCRIPT EXISTS. A script exists if all servers have it.
pub(super) fn exists(call: &mut Call<'_>) {
    let servers = call.servers();
    let request = call.request();
    let count = call.args.len().saturating_sub(2);
    call.merge(OnDisconnect::Finish, async move {
        let replies = repeated(&servers, async |list| {
            all_read(servers.ask_all(&list.primaries, &request).await)
        });
        let mut exists = vec![true; count];
        for reply in replies.await? {
            let Ok(Some((Value::Array(found), _))) = Value::decode(&reply) else {
                return Err(Failure::Proxy(RequestFailure::BackendGarbled));
            };
            for (exists, found) in exists.iter_mut().zip(&found) {
                *exists &= *found == Value::Integer(1);
            }
        }
        let mut merged = Vec::new();
        resp::encode::array_header(&mut merged, exists.len());
        exists.iter().for_each(|exists| resp::encode::integer(&mut merged, i64::from(*exists)));
        Ok(merged)
    });
}

pub(super) fn flush(call: &mut Call<'_>) {
    let servers = call.servers();
    let request = call.request();
    let shared = Arc::clone(&call.worker.shared);
    call.merge(OnDisconnect::Finish, async move {
        let all = list(&servers).await?.all();
        let merged = all_written(&servers.ask_all(&all, &request).await);
        // Unless all servers have refused, the proxy forgets its scripts, too. It would otherwise
        // load them again for the next EVALSHA.
        if !matches!(merged, Err(Failure::Server(_))) {
            shared.scripts.clear();
        }
        merged
    });
}

pub(super) fn kill(call: &mut Call<'_>) {
    let servers = call.servers();
    let requests = call.request();
    call.merge(OnDisconnect::Finish, async move {
        // KILL never waits for held slots: the script may be the reason why a primary is silent.
        let all = servers.worker().servers.with_slots.borrow().clone();
        let limit = Some(servers.reply_timeout());
        let protocol = Protocol::Resp2;
        let conversation = Conversation { requests, requests_len: 1, limit, protocol };
        killed(servers.ask_apart(&all, &conversation).await)
    });
}

/// Merges the replies to KILL. At most one of the servers usually runs a script.
fn killed(replies: Vec<Result<Bytes, RequestFailure>>) -> Merged {
    // From the least important reply to the most important one.
    let rank = |reply: &Result<Bytes, RequestFailure>| match reply {
        Ok(reply) if reply.starts_with(b"-NOTBUSY") => 0,
        Err(_) => 1,
        Ok(reply) if reply.starts_with(b"+") => 2,
        Ok(_) => 3,
    };
    match replies.into_iter().max_by_key(rank) {
        Some(Ok(reply)) => Ok(reply.to_vec()),
        Some(Err(failure)) => Err(Failure::Proxy(failure)),
        None => Err(Failure::Proxy(RequestFailure::SlotOffline)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kill_reports_that_no_script_runs_only_if_all_servers_say_so() {
        let idle = Ok(Bytes::from_static(b"-NOTBUSY No scripts in execution right now.\r\n"));
        let ok = Ok(Bytes::from_static(b"+OK\r\n"));
        let writing = Ok(Bytes::from_static(b"-UNKILLABLE Sorry\r\n"));
        let merged = |replies: &[&Result<Bytes, RequestFailure>]| {
            killed(replies.iter().map(|reply| (*reply).clone()).collect())
        };
        let text = |merged: Merged| String::from_utf8(merged.unwrap()).unwrap();
        assert!(text(merged(&[&idle, &idle])).starts_with("-NOTBUSY"));
        assert_eq!(text(merged(&[&idle, &ok, &idle])), "+OK\r\n");
        assert!(text(merged(&[&ok, &writing, &idle])).starts_with("-UNKILLABLE"));
        let down = Err(RequestFailure::BackendDown);
        assert!(merged(&[&idle, &down]).is_err());
    }
}
