//! Splits MGET, MSET, DEL and similar commands by key while their slot is on two nodes.
//!
//! A node refuses a request with several keys if it has only some of them (TRYAGAIN). Most slots migrate
//! within milliseconds, so the request waits for a moment and stays atomic. After that, the proxy sends one
//! request per key, which the nodes execute or redirect, and merges the replies. Together, these requests
//! count as the client's redirected request in flight, so its later requests wait.
//!
//! Bounds: one request per client at a time, with at most [`KEYS_SPLIT_MAX`] keys. One timestamp per slot.

use actix::prelude::*;
use command::Access;

use super::queues::Refused;
use super::{end, send_reply};
use crate::backend_conn::ConnMode;
use crate::message::reply::ReplyTo;
use crate::router::RouterActor;
use crate::router::split::KEYS_SPLIT_MAX;
use crate::servers::Servers;

/// How long a request waits for the end of the migration, in milliseconds.
const WAIT_MS: u64 = 500;

/// For this time after a request was split, other requests for the same slot do not wait. The split
/// has shown that the migration of this slot is slow, so waiting would only delay each of them.
pub(super) const STALLED_MS: u64 = 10_000;

/// All parts of a client's split request are answered, and the merged reply has been sent.
#[derive(Message)]
#[rtype(result = "()")]
struct PartsAnswered(ReplyTo);

impl Handler<PartsAnswered> for RouterActor {
    type Result = ();

    fn handle(&mut self, answered: PartsAnswered, _ctx: &mut Self::Context) {
        end(self, answered.0.id());
    }
}

/// Sends one request per key if a request has waited long enough and can be split. Returns whether it has done so.
pub(super) fn send(router: &mut RouterActor, reply_to: &ReplyTo, refused: &Refused) -> bool {
    let worker = &router.worker;
    let request = refused.request;
    let now_ms = router.worker.clock.now_ms();
    let stalled = &mut router.redirected.stalled;
    let Some(me) = router.me.clone() else { return false };
    if now_ms < refused.since_ms + WAIT_MS && !stalled.contains_key(&request.slot) {
        return false;
    }
    let keys = worker
        .with_args(&refused.frame, |args| {
            worker.commands.by_key(args, routing::KeySpace::Cluster.into())
        })
        .flatten();
    let mut data = Vec::new();
    let keys = keys.filter(|keys| keys.keys() <= KEYS_SPLIT_MAX);
    let split = keys.and_then(|keys| keys.split(&refused.frame, |place, _| place, &mut data));
    let Some((parts, mut merge)) = split else { return false };
    stalled.insert(request.slot, now_ms);
    // The parts are sent without CLIENT CACHING. Instead, `end` tells the client not to cache the
    // keys.
    let mode = ConnMode { is_marked: false, ..refused.mode };
    let servers = Servers::new(worker, &me, mode);
    let worker = worker.clone();
    let reply_to = reply_to.clone();
    net::spawn(async move {
        let requests =
            parts.iter().map(|part| (part.slot, data.get(part.range.clone()).unwrap_or_default()));
        for (part, reply) in
            servers.forward_each_in(mode, Access::Write, requests).await.into_iter().enumerate()
        {
            merge.settle(part, reply);
        }
        let mut merged = Vec::new();
        merge.finish(&mut merged);
        send_reply(&worker, &reply_to, &request, merged.into());
        #[expect(clippy::disallowed_methods, reason = "BOUND: one message per client")]
        me.do_send(PartsAnswered(reply_to));
    });
    true
}
