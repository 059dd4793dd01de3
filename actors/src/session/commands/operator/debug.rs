//! DEBUG: the subcommands that neither stop a server nor disconnect its clients.
//!
//! Most are sent to all servers. Those with keys are sent to the server of their keys.

use command::Access;

use super::{all_servers, request};
use crate::session::commands::{Call, OnDisconnect};
use crate::session::reply_writer::ReplyWriter;

/// Where a subcommand is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    AllServers,
    /// To the server of its key, the first argument after the subcommand.
    Key,
    /// Like `Key`, but all arguments are keys.
    Keys,
    /// To the only server. With several servers, the subcommand would create keys in the slots of other
    /// servers.
    OneServer,
}

const SUBCOMMANDS: &[(&str, Target)] = &[
    ("aof-flush-sleep", Target::AllServers),
    ("client-eviction", Target::AllServers),
    ("config-rewrite-force-all", Target::AllServers),
    ("dict-resizing", Target::AllServers),
    ("digest", Target::AllServers),
    ("digest-value", Target::Keys),
    ("error", Target::AllServers),
    ("help", Target::AllServers),
    ("htstats", Target::AllServers),
    ("htstats-key", Target::Key),
    ("jmap", Target::AllServers),
    ("listpack", Target::Key),
    ("listpack-entries", Target::AllServers),
    ("loadaof", Target::AllServers),
    ("log", Target::AllServers),
    ("mallctl", Target::AllServers),
    ("mallctl-str", Target::AllServers),
    ("object", Target::Key),
    ("pause-cron", Target::AllServers),
    ("populate", Target::OneServer),
    ("protocol", Target::AllServers),
    ("quicklist", Target::Key),
    ("quicklist-packed-threshold", Target::AllServers),
    ("reload", Target::AllServers),
    ("replybuffer", Target::AllServers),
    ("sdslen", Target::Key),
    ("set-active-expire", Target::AllServers),
    ("set-disable-deny-scripts", Target::AllServers),
    ("sleep", Target::AllServers),
    ("stringmatch-len", Target::AllServers),
    ("structsize", Target::AllServers),
    ("ziplist", Target::Key),
];

pub(super) fn debug(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let name = call.args.get(1).unwrap_or_default();
    let known = SUBCOMMANDS.iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()));
    // A push message is not the reply to a request, and all clients of the connection would get it.
    let is_push = call.args.get(2).is_some_and(|kind| kind.eq_ignore_ascii_case(b"push"));
    let target = match known {
        Some((_, target)) if !(is_push && name.eq_ignore_ascii_case(b"protocol")) => *target,
        _ => {
            return reply.error(
                "ERR this subcommand of DEBUG is not allowed through this proxy, because it may \
                 stop a server or disturb other clients; send it to the server",
            );
        }
    };
    let has_one_server = call.worker.servers.has_one_server.get();
    if target == Target::AllServers || has_one_server {
        return all_servers(call);
    }
    if target == Target::OneServer {
        return reply.error(
            "ERR this subcommand of DEBUG would create keys on the wrong servers; send it to a \
             server",
        );
    }
    let servers = call.servers();
    let keys_max = if target == Target::Key { 1 } else { usize::MAX };
    let mut slots = call.args.iter().skip(2).take(keys_max).map(|key| servers.slot_of(key));
    let slot = slots.next().unwrap_or_default();
    if slots.any(|other| other != slot) {
        return command::Rejection::CrossSlot.encode(reply.buffer());
    }
    let request = request(call);
    call.defer(OnDisconnect::Finish, async move {
        servers.forward(slot, Access::Write, request).await.to_vec()
    });
}
