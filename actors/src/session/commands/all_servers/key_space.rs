//! DBSIZE, KEYS, RANDOMKEY, FLUSHDB, FLUSHALL and SWAPDB.
//!
//! While a slot migrates, some of its keys are on the source, others on the target, and for a moment
//! some are on both. So sources are asked before the other servers, and duplicates are removed.
//!
//! A pass over the servers reaches all keys of the slots that have the same servers before and after the
//! pass. Passes are repeated until each slot has kept its servers during at least one pass.
//!
//! Bounds: [`KEY_PASSES_MAX`] passes. Then the client gets an error.

mod random_key;

use std::collections::BTreeSet;

use bytes::Bytes;
use resp::value::Value;
use routing::{BackendAddr, SlotId};

use super::elements::Elements;
use super::{Failure, Merged, all_read, all_written, encoded, follow_failover, list};
use crate::message::client_error::RequestFailure;
use crate::servers::survey::survey;
use crate::servers::{ServerList, Servers};
use crate::session::commands::{Call, OnDisconnect};
use crate::session::reply_writer::ReplyWriter;
pub(super) use random_key::random_key;

/// The most passes over the servers. A migration changes the servers of a slot twice, so this is sufficient
/// for several migrations in a row.
const KEY_PASSES_MAX: usize = 8;

/// DBSIZE accepts a sum in which keys may count twice from this pass on.
const EXACT_PASSES: usize = 3;

const KEEPS_CHANGING: &str =
    "TRYAGAIN slots keep changing their servers, the command may have missed keys: repeat it";
const TOO_MANY_KEYS: &str = "ERR the keys are larger than session_output_bytes_max, use SCAN";
const SEVERAL_SERVERS: &str = "ERR SWAPDB is only possible while one server has all slots, because \
                               several servers cannot swap databases at the same time";

/// The slots whose keys all passes so far may have missed.
#[derive(Default)]
struct Missed(Option<BTreeSet<SlotId>>);

impl Missed {
    /// Adds a pass between two lists of the servers. A pass may have missed the slots whose servers
    /// have changed during it. Returns true if no slot was missed by every pass.
    fn is_complete_after(&mut self, before: &ServerList, after: &ServerList) -> bool {
        let changed = before.layout.changed_slots(&after.layout);
        let missed = self.0.take().map_or_else(|| changed.clone(), |missed| &missed & &changed);
        self.0.insert(missed).is_empty()
    }
}

/// Returns the servers after a pass, and the result of the pass. The result is `None` if the pass has failed
/// while the servers have changed: the proxy disconnects from servers without slots.
async fn after_pass<T>(
    servers: &Servers,
    before: &ServerList,
    result: Result<T, Failure>,
) -> Result<(ServerList, Option<T>), Failure> {
    match (result, survey(servers).await) {
        (Ok(found), after) => Ok((after?, Some(found))),
        (Err(_), Ok(after)) if after != *before => Ok((after, None)),
        (Err(failure), _) => Err(failure),
    }
}

pub(super) fn dbsize(call: &mut Call<'_>) {
    let servers = call.servers();
    call.merge(OnDisconnect::Finish, async move {
        let mut encoded = Vec::new();
        resp::encode::integer(
            &mut encoded,
            i64::try_from(count(&servers).await?).unwrap_or(i64::MAX),
        );
        Ok(encoded)
    });
}

/// The sum of the keys on all servers. It includes keys of slots that their server does not serve, and keys
/// that migrate may count twice.
async fn count(servers: &Servers) -> Result<u64, Failure> {
    let mut before = survey(servers).await?;
    // The servers that have lost slots in the last pass, as the source of a resharding does in every pass.
    let mut losers = Vec::new();
    for pass in 1..=KEY_PASSES_MAX {
        let is_first = |addr: &BackendAddr| before.sources.contains(addr) || losers.contains(addr);
        let (first, second): (Vec<_>, Vec<_>) = before.all().into_iter().partition(is_first);
        // ORDER: a key that migrates after this is counted on its source, any other one later.
        let sizes = async { Ok([sizes(servers, &first).await?, sizes(servers, &second).await?]) };
        let (after, sizes) = after_pass(servers, &before, sizes.await).await?;
        let changed = before.layout.changed_slots(&after.layout);
        // The keys of a changed slot were all counted if it has only gone from a server of the
        // first group to one of the second.
        let is_counted = |slot: &SlotId| {
            let path = before.layout.of(*slot).iter().chain(after.layout.of(*slot).iter());
            let mut path: Vec<&BackendAddr> = path.collect();
            path.dedup();
            matches!(
                path[..],
                [source, target] if first.contains(source) && second.contains(target)
            )
        };
        if let Some(sizes) = sizes
            && (changed.is_empty() || (pass >= EXACT_PASSES && changed.iter().all(is_counted)))
        {
            return Ok(sizes.iter().flatten().sum());
        }
        losers = changed
            .iter()
            .filter_map(|slot| before.layout.of(*slot).iter().next().cloned())
            .collect();
        losers.dedup();
        before = after;
    }
    Err(Failure::Text(KEEPS_CHANGING))
}

/// The number of keys on each server.
async fn sizes(servers: &Servers, of: &[BackendAddr]) -> Result<Vec<u64>, Failure> {
    let replies = all_read(servers.ask_all(of, &encoded(&[b"DBSIZE"])).await)?;
    let size = |reply: &Bytes| match Value::decode(reply) {
        Ok(Some((Value::Integer(size), _))) => Ok(u64::try_from(size).unwrap_or(0)),
        _ => Err(Failure::Proxy(RequestFailure::BackendGarbled)),
    };
    replies.iter().map(size).collect()
}

pub(super) fn keys(call: &mut Call<'_>) {
    let servers = call.servers();
    let request = call.request();
    call.merge(OnDisconnect::Finish, async move {
        let mut keys = Elements::default();
        let mut missed = Missed::default();
        let mut before = survey(&servers).await?;
        for pass in 0..KEY_PASSES_MAX {
            let found = keys_of(&servers, &before, &request).await;
            let (after, found) = after_pass(&servers, &before, found).await?;
            if let Some(found) = found {
                keys.append(&found);
                if pass > 0 || before.is_migrating() {
                    keys.remove_duplicates();
                }
                if keys.size() > servers.reply_bytes_max() {
                    return Err(Failure::Text(TOO_MANY_KEYS));
                }
                if missed.is_complete_after(&before, &after) {
                    let mut encoded = Vec::new();
                    keys.encode(&mut encoded);
                    return Ok(encoded);
                }
            }
            before = after;
        }
        Err(Failure::Text(KEEPS_CHANGING))
    });
}

/// One pass of KEYS.
async fn keys_of(
    servers: &Servers,
    list: &ServerList,
    request: &Bytes,
) -> Result<Elements, Failure> {
    let mut found = Elements::default();
    // ORDER: a key that migrates after this is found on its source, any other one later.
    for group in [&list.sources, &list.primaries] {
        for (server, reply) in group.iter().zip(all_read(servers.ask_all(group, request).await)?) {
            found.append(&Elements::of(&reply)?.served_by(servers, list, server));
        }
    }
    Ok(found)
}

pub(super) fn flush(call: &mut Call<'_>) {
    let servers = call.servers();
    let request = call.request();
    call.merge(OnDisconnect::Finish, async move {
        let mut before = survey(&servers).await?;
        let mut missed = Missed::default();
        for _ in 0..KEY_PASSES_MAX {
            // ORDER: a key that migrates after this is deleted on its source, any other one on its target.
            let mut replies = servers.ask_all(&before.sources, &request).await;
            replies.extend(servers.ask_all(&before.primaries, &request).await);
            let merged = all_written(&replies);
            follow_failover(&servers, &before, &merged).await;
            let is_executed = merged.is_ok();
            let (after, reply) = match after_pass(&servers, &before, merged).await {
                Err(Failure::Server(error)) if is_executed => return Err(Failure::Partial(error)),
                Err(_) if is_executed => return Err(Failure::Text(KEEPS_CHANGING)),
                result => result?,
            };
            if let Some(reply) = reply
                && missed.is_complete_after(&before, &after)
            {
                return Ok(reply);
            }
            before = after;
        }
        Err(Failure::Text(KEEPS_CHANGING))
    });
}

pub(super) fn swap_db(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    if !call.worker.servers.has_one_server.get() {
        return reply.error(SEVERAL_SERVERS);
    }
    let servers = call.servers();
    let request = call.request();
    call.merge(OnDisconnect::Finish, async move { swap(&servers, &request).await });
}

async fn swap(servers: &Servers, request: &Bytes) -> Merged {
    match &list(servers).await?.all()[..] {
        [server] => all_written(&[servers.ask(server, request).await]),
        _ => Err(Failure::Text(SEVERAL_SERVERS)),
    }
}
