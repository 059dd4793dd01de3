//! Commands for operators, which the setting `operator_commands` allows.
//!
//! | file        | contents                                                         |
//! |-------------|------------------------------------------------------------------|
//! | `acl.rs`    | ACL LOG, with the entries of the proxy                           |
//! | `config.rs` | CONFIG GET, SET and RESETSTAT, which also concern the proxy      |
//! | `debug.rs`  | the subcommands of DEBUG that are harmless for other clients     |
//! | `merged.rs` | merges the replies of several servers                            |
//!
//! The requests are sent to the primaries and to the servers from which slots migrate. They use the
//! shared connections, so none of them may change the state of a connection.
//!
//! Bounds: one such command per client, with the deadline of all requests (`backend_recv_timeout`).

mod acl;
mod config;
mod debug;
mod merged;

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use command::{OperatorCommand, RefusalReason, Rejection};
use tokio::time::Instant;

use super::{Call, OnDisconnect, parse_integer};
use crate::message::client_error::RequestFailure;
use crate::servers::Servers;
use crate::session::replica_link::ReplicaLink;
use crate::session::reply_writer::{ReplyFormat, ReplyWriter};
use crate::worker::PauseOrder;

/// The longest CLIENT PAUSE. Redis accepts longer ones, but clients time out long before.
const PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);

pub(super) fn run(command: OperatorCommand, call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    match command {
        OperatorCommand::AllServers => all_servers(call),
        OperatorCommand::Debug => debug::debug(call, reply),
        OperatorCommand::ConfigGet => config::get(call),
        OperatorCommand::ConfigSet => config::set(call, reply),
        OperatorCommand::AclLog => acl::log(call),
        OperatorCommand::ResetStat => config::reset_stat(call),
        OperatorCommand::Replicate => replicate(call, reply),
        OperatorCommand::Pause => pause(call, reply),
        OperatorCommand::Unpause => {
            let ended = call.links.workers.ask(|worker| worker.worker().pause.end());
            call.ask_workers(ended, |_, reply| reply.ok());
        }
    }
}

/// Sends the request to all servers and merges their replies.
pub(super) fn all_servers(call: &mut Call<'_>) {
    let servers = call.servers();
    let format = call.format;
    let request = request(call);
    let changes_users = matches!(call.command.name(), "acl|setuser" | "acl|deluser" | "acl|load");
    let worker = Rc::clone(call.worker);
    call.defer(OnDisconnect::Finish, async move {
        let reply = ask(&servers, &request, format).await;
        if changes_users {
            worker.shared.users.note_change();
        }
        reply.to_vec()
    });
}

/// MEMORY STATS: the sums of all servers.
pub(super) fn memory_stats(call: &mut Call<'_>) {
    let servers = call.servers();
    let format = call.format;
    let request = request(call);
    call.defer(OnDisconnect::Finish, async move {
        match servers.list().await {
            Ok(list) => merged::summed(&servers.ask_all_for_client(&list.all(), &request).await),
            Err(failure) => error(failure, format).to_vec(),
        }
    });
}

/// The encoded request of a client.
fn request(call: &Call<'_>) -> Bytes {
    let mut request = Vec::new();
    resp::encode::request(&mut request, &call.args.iter().collect::<Vec<_>>());
    Bytes::from(request)
}

/// The merged reply of all servers, in the protocol version of the client.
async fn ask(servers: &Servers, request: &Bytes, format: ReplyFormat) -> Bytes {
    match servers.list().await {
        Ok(list) => merged::merged(&servers.ask_all_for_client(&list.all(), request).await),
        Err(failure) => error(failure, format),
    }
}

fn error(failure: RequestFailure, format: ReplyFormat) -> Bytes {
    let mut encoded = Vec::new();
    ReplyWriter::new(&mut encoded, format).error(failure.to_client(format.dialect));
    Bytes::from(encoded)
}

/// SYNC and related commands: see `session/replica_link.rs`.
fn replicate(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    if call.worker.servers.is_cluster {
        // A replica must be disconnected before a slot gets another server. The nodes of a cluster
        // exchange slots without notifying the proxy, so it cannot ensure that.
        let command = call.command.name().into();
        return Rejection::Refused { command, refusal: RefusalReason::OneServer }
            .encode(reply.buffer());
    }
    let servers = call.servers();
    let format = call.format;
    let request = request(call);
    let new_link = Rc::clone(call.client.new_link.get_or_insert_default());
    call.defer(OnDisconnect::Cancel, async move {
        match ReplicaLink::connect(&servers, &request).await {
            Ok(link) => {
                new_link.set(Some(Box::new(link)));
                Vec::new()
            }
            Err(failure) => error(failure, format).to_vec(),
        }
    });
}

/// CLIENT PAUSE: see `worker/pause.rs`.
fn pause(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let is_for_writes = match call.args.get(3) {
        None => false,
        Some(_) if call.args.len() > 4 => {
            return reply.error(
                "ERR unknown subcommand or wrong number of arguments for 'PAUSE'. Try CLIENT HELP.",
            );
        }
        Some(mode) if mode.eq_ignore_ascii_case(b"WRITE") => true,
        Some(mode) if mode.eq_ignore_ascii_case(b"ALL") => false,
        Some(_) => return reply.error("ERR CLIENT PAUSE mode must be WRITE or ALL"),
    };
    let Some(time_ms) = call.args.get(2).and_then(parse_integer) else {
        return reply.error("ERR timeout is not an integer or out of range");
    };
    let Ok(time_ms) = u64::try_from(time_ms) else {
        return reply.error("ERR timeout is negative");
    };
    let until = Instant::now() + Duration::from_millis(time_ms).min(PAUSE_MAX);
    let order = PauseOrder { until, is_for_writes };
    let begun = call.links.workers.ask(move |worker| worker.worker().pause.begin(order));
    call.ask_workers(begun, |_, reply| reply.ok());
}
