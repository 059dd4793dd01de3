//! DBSIZE, KEYS, RANDOMKEY, FLUSHDB, FLUSHALL and SWAPDB.
//!
//! While a slot migrates, some of its keys are on the source, others on the target, and for a moment
//! some are on both. So sources are asked before the other servers, and duplicates are removed.

use bytes::Bytes;
use resp::value::Value;

use super::elements::Elements;
use super::{
    Failure, Merged, PASSES_MAX, all_read, all_written, encoded, follow_failover, has_changed,
    list, repeated,
};
use crate::client_error::RequestFailure;
use crate::servers::Servers;
use crate::session::commands::{Call, OnDisconnect};
use crate::session::reply_writer::ReplyWriter;

const TOO_MANY_KEYS: &str = "ERR the keys are larger than session_output_bytes_max, use SCAN";
const SEVERAL_SERVERS: &str = "ERR SWAPDB is only possible while one server has all slots, because \
                               several servers cannot swap databases at the same time";

/// The sum over all servers. Keys that are being migrated may count twice.
pub(super) fn dbsize(call: &mut Call<'_>) {
    let servers = call.servers();
    call.merge(OnDisconnect::Finish, async move {
        let sizes = repeated(&servers, async |list| sizes(&servers, &list.all()).await).await?;
        let mut encoded = Vec::new();
        let sum = sizes.iter().sum::<u64>();
        resp::encode::integer(&mut encoded, i64::try_from(sum).unwrap_or(i64::MAX));
        Ok(encoded)
    });
}

/// The number of keys on each server.
async fn sizes(servers: &Servers, of: &[routing::BackendAddr]) -> Result<Vec<u64>, Failure> {
    let replies = all_read(servers.ask_all(of, &encoded(&[b"DBSIZE"])).await)?;
    let size = |reply: &Bytes| match Value::decode(reply) {
        Ok(Some((Value::Integer(size), _))) => Ok(u64::try_from(size).unwrap_or(0)),
        _ => Err(Failure::Proxy(RequestFailure::BackendGarbled)),
    };
    replies.iter().map(size).collect()
}

pub(super) fn keys(call: &mut Call<'_>) {
    let (servers, request) = (call.servers(), call.request());
    call.merge(OnDisconnect::Finish, async move {
        let mut keys = Elements::default();
        let mut has_duplicates = false;
        for _ in 0..PASSES_MAX {
            let pass = repeated(&servers, async |list| {
                let mut found = Elements::default();
                // ORDER: a key that migrates after this is found on its source, any other one later.
                for group in [&list.sources, &list.primaries] {
                    for reply in all_read(servers.ask_all(group, &request).await)? {
                        found.append(&Elements::of(&reply)?);
                    }
                }
                Ok((found, list.clone()))
            });
            let (found, list) = pass.await?;
            has_duplicates |= list.is_migrating() || keys.len() > 0;
            keys.append(&found);
            if has_duplicates {
                keys.remove_duplicates();
            }
            if keys.size() > servers.reply_bytes_max() {
                return Err(Failure::Text(TOO_MANY_KEYS));
            }
            if !has_changed(&servers, &list).await? {
                break;
            }
        }
        let mut encoded = Vec::new();
        keys.encode(&mut encoded);
        Ok(encoded)
    });
}

/// A key of a random server. Servers with more keys are chosen more often.
pub(super) fn random_key(call: &mut Call<'_>) {
    let (servers, format) = (call.servers(), call.format);
    call.merge(OnDisconnect::Finish, async move {
        let found = repeated(&servers, async |list| {
            let all = list.all();
            let mut sizes = if all.len() == 1 { vec![1] } else { sizes(&servers, &all).await? };
            while let Some(index) = weighted(&sizes) {
                let Some((server, size)) = all.get(index).zip(sizes.get_mut(index)) else { break };
                let reply = servers.ask(server, &encoded(&[b"RANDOMKEY"])).await;
                match all_read(vec![reply])?.pop() {
                    // Its keys have expired or were deleted meanwhile.
                    Some(reply) if &*reply == b"$-1\r\n" => *size = 0,
                    reply => return Ok(reply),
                }
            }
            Ok(None)
        });
        Ok(found.await?.map_or_else(
            || {
                let mut encoded = Vec::new();
                ReplyWriter::new(&mut encoded, format).null_bulk();
                encoded
            },
            |reply| reply.to_vec(),
        ))
    });
}

/// A random index, in proportion to the weights. `None` if all are zero.
fn weighted(weights: &[u64]) -> Option<usize> {
    let sum: u64 = weights.iter().sum();
    let mut chosen = if sum == 0 { return None } else { fastrand::u64(..sum) };
    weights.iter().position(|weight| match chosen.checked_sub(*weight) {
        Some(rest) => {
            chosen = rest;
            false
        }
        None => true,
    })
}

pub(super) fn flush(call: &mut Call<'_>) {
    let (servers, request) = (call.servers(), call.request());
    call.merge(OnDisconnect::Finish, async move {
        let mut merged = Ok(Vec::new());
        for _ in 0..PASSES_MAX {
            let list = list(&servers).await?;
            // ORDER: a key that migrates after this is deleted on its source, any other one on its target.
            let mut replies = servers.ask_all(&list.sources, &request).await;
            replies.extend(servers.ask_all(&list.primaries, &request).await);
            merged = all_written(&replies);
            // Otherwise, a key may have moved to a server that was empty already.
            if !follow_failover(&servers, &list, &merged).await
                && !has_changed(&servers, &list).await?
            {
                break;
            }
        }
        merged
    });
}

pub(super) fn swap_db(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    if !call.worker.has_one_server.get() {
        return reply.error(SEVERAL_SERVERS);
    }
    let (servers, request) = (call.servers(), call.request());
    call.merge(OnDisconnect::Finish, async move { swap(&servers, &request).await });
}

async fn swap(servers: &Servers, request: &Bytes) -> Merged {
    match &list(servers).await?.all()[..] {
        [server] => all_written(&[servers.ask(server, request).await]),
        _ => Err(Failure::Text(SEVERAL_SERVERS)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_chosen_in_proportion_to_their_keys() {
        assert_eq!(weighted(&[0, 0]), None);
        assert_eq!(weighted(&[]), None);
        let mut chosen = [0; 4];
        for _ in 0..4000 {
            chosen[weighted(&[0, 1, 3, 0]).unwrap()] += 1;
        }
        assert_eq!([chosen[0], chosen[3]], [0, 0]);
        assert!((800..1200).contains(&chosen[1]), "{chosen:?}");
    }
}
