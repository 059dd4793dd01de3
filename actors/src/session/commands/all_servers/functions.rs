//! FUNCTION LOAD, DELETE, FLUSH, RESTORE and STATS.
//!
//! All servers have the same functions. The primary of the first slot decides whether a change is
//! possible, and the others follow it, even if their functions differ for some reason. It also answers
//! FUNCTION LIST and DUMP.

use bytes::Bytes;
use routing::BackendAddr;

use super::{
    Failure, Merged, PASSES_MAX, all_written, encoded, follow_failover, has_changed, is_error, list,
};
use crate::message::client_error::RequestFailure;
use crate::servers::{Conversation, ServerList, Servers};
use crate::session::commands::{Call, OnDisconnect};

const SLOTS_CHANGE: &str = "TRYAGAIN slots keep changing their servers, and only some servers \
    have executed the command: repeat it";

pub(super) fn load(call: &mut Call<'_>) {
    let code = call.args.get(call.args.len() - 1).unwrap_or_default();
    let others = encoded(&[b"FUNCTION", b"LOAD", b"REPLACE", code]);
    change(call, others, |_| false);
}

pub(super) fn delete(call: &mut Call<'_>) {
    let others = call.request();
    change(call, others, |error| error.starts_with(b"-ERR Library not found"));
}

pub(super) fn restore(call: &mut Call<'_>) {
    let payload = call.args.get(2).unwrap_or_default();
    let is_flush = call.args.get(3).is_some_and(|policy| policy.eq_ignore_ascii_case(b"FLUSH"));
    let policy: &[u8] = if is_flush { b"FLUSH" } else { b"REPLACE" };
    let others = encoded(&[b"FUNCTION", b"RESTORE", payload, policy]);
    change(call, others, |_| false);
}

pub(super) fn flush(call: &mut Call<'_>) {
    let others = call.request();
    change(call, others, |_| false);
}

/// Sends the request to the first server, and if it succeeds, sends `others` to all other servers.
/// `is_harmless` selects the errors of the other servers that are ignored.
fn change(call: &mut Call<'_>, others: Bytes, is_harmless: fn(&[u8]) -> bool) {
    let servers = call.servers();
    let request = call.request();
    call.merge(OnDisconnect::Finish, async move {
        let mut decided = None;
        let mut merged = Ok(Vec::new());
        for _ in 0..PASSES_MAX {
            let list = list(&servers).await?;
            merged =
                send_change(&servers, &list, [&request, &others], is_harmless, &mut decided).await;
            // A server that gets slots meanwhile has the libraries that its source had before this
            // change. So the change is sent again if the slot table has changed.
            let is_outdated = decided.is_some()
                && has_changed(&servers, &list).await.map_err(|_| Failure::Text(SLOTS_CHANGE))?;
            if !is_outdated && !follow_failover(&servers, &list, &merged).await {
                servers.worker().shared.placement.uses.note_library(&request);
                return merged;
            }
        }
        merged.and(Err(Failure::Text(SLOTS_CHANGE)))
    });
}

/// One attempt of [`change`]. `decided` is the server that has accepted the request of the client, and its reply.
async fn send_change(
    servers: &Servers,
    list: &ServerList,
    [request, others]: [&Bytes; 2],
    is_harmless: fn(&[u8]) -> bool,
    decided: &mut Option<(BackendAddr, Vec<u8>)>,
) -> Merged {
    let is_repeated = decided.is_some();
    let (first, reply) = match (&mut *decided, list.primaries.first()) {
        (Some(earlier), _) => earlier,
        (None, Some(first)) => {
            let reply = all_written(&[servers.ask(first, request).await])?;
            decided.insert((first.clone(), reply))
        }
        (None, None) => return Err(Failure::Proxy(RequestFailure::SlotOffline)),
    };
    let mut followers = list.all();
    followers.retain(|addr| is_repeated || addr != first);
    let replies = servers.ask_all(&followers, others).await;
    match replies.into_iter().find(|reply| is_error(reply) && !is_harmless(reply)) {
        Some(error) => Err(Failure::Partial(error)),
        None => Ok(reply.clone()),
    }
}

/// The state of a server that runs a function or a script, or of the first one if there is none.
pub(super) fn stats(call: &mut Call<'_>) {
    let servers = call.servers();
    let requests = call.request();
    let protocol = call.client.mode().protocol;
    call.merge(OnDisconnect::Finish, async move {
        let limit = Some(servers.reply_timeout());
        merged_stats(&servers, Conversation { requests, requests_len: 1, limit, protocol }).await
    });
}

async fn merged_stats(servers: &Servers, conversation: Conversation) -> Merged {
    let primaries = list(servers).await?.primaries;
    let mut first = None;
    for reply in servers.ask_apart(&primaries, &conversation).await {
        let reply = reply.map_err(Failure::Proxy)?;
        if is_error(&reply) {
            return Err(Failure::Server(reply));
        }
        if is_running(&reply) {
            return Ok(reply.to_vec());
        }
        first.get_or_insert(reply);
    }
    first.map(|reply| reply.to_vec()).ok_or(Failure::Proxy(RequestFailure::SlotOffline))
}

/// Whether the first value of the reply, `running_script`, is not null.
fn is_running(stats: &[u8]) -> bool {
    const NAME: &[u8] = b"running_script\r\n";
    let end = stats.windows(NAME.len()).position(|window| window == NAME);
    let value = end.and_then(|start| stats.get(start + NAME.len()));
    matches!(value, Some(b'*' | b'%'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_script_is_a_map() {
        assert!(!is_running(b"*4\r\n$14\r\nrunning_script\r\n$-1\r\n$7\r\nengines\r\n*0\r\n"));
        assert!(is_running(b"*4\r\n$14\r\nrunning_script\r\n*6\r\n$4\r\nname\r\n"));
        assert!(is_running(b"%2\r\n$14\r\nrunning_script\r\n%3\r\n$4\r\nname\r\n"));
        assert!(!is_running(b"%2\r\n$14\r\nrunning_script\r\n_\r\n"));
    }
}
