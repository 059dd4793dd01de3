//! The script of a restricted user, as a transaction with one request: see `auth/script_user.rs`.

use bytes::Bytes;

use super::steps::{Changes, insert_locals};
use super::{Outcome, execute_on_node};
use crate::backend_conn::DISCARDED;
use crate::message::client_error::RequestFailure;
use crate::session::commands::{Call, OnDisconnect};
use crate::session::reply_writer::ReplyWriter;
use crate::session::transaction::{Queue, Watched};

pub(in crate::session::commands) fn script(call: &mut Call<'_>) {
    let commands = &call.worker.commands;
    let mut queue = Queue::default();
    resp::encode::request(&mut queue.requests, &call.args.iter().collect::<Vec<_>>());
    queue.end_request();
    if call.command.name().starts_with("evalsha") {
        queue.scripts.extend(call.args.get(1).map(Box::from));
    }
    queue.keys = commands.request_keys(call.args).into_iter().collect();
    queue.effect = commands.effect(call.args);
    queue.script_user = call.client.script_user();
    // When it is out of memory, Redis 7.0 refuses to queue any script, so the script is sent without MULTI. A
    // cluster still needs MULTI, which distinguishes redirections from the errors of scripts.
    queue.is_bare = !call.worker.servers.is_cluster;
    call.report_untracked(&queue.keys.names);
    let servers = call.servers();
    let format = call.format;
    call.defer(OnDisconnect::Finish, async move {
        let mut encoded = Vec::new();
        let written = match execute_on_node(&servers, Watched::Nothing, &queue).await {
            Ok(Outcome::Executed { answer, is_converting }) => {
                let shapes =
                    if is_converting { queue.shapes(servers.worker()) } else { Vec::new() };
                let changes = Changes {
                    locals: Vec::new(),
                    receivers: Vec::new(),
                    shapes: &shapes,
                    compressed: (None, &[]),
                };
                insert_locals(&mut encoded, &answer, changes).await
            }
            // Cannot happen, because no keys are watched.
            Ok(Outcome::Changed) => Err(RequestFailure::HeldTooLong),
            Err(failure) => Err(failure),
        };
        if let Err(failure) = written {
            encoded.clear();
            ReplyWriter::new(&mut encoded, format).error(failure.to_client(format.dialect));
        }
        // The client has sent no transaction, so the array or the EXECABORT around the reply is
        // removed.
        match (encoded.strip_prefix(b"*1\r\n"), encoded.strip_prefix(DISCARDED)) {
            (Some(reply), _) => reply.to_vec(),
            (_, Some(error)) => [b"-", error].concat(),
            _ => encoded,
        }
    });
}

/// The reply if a server cannot restrict the scripts of a user.
pub(super) fn refusal(reason: &str) -> Bytes {
    let text = format!(
        "NOPERM scripts of a restricted user need Redis 6.2 or later, and a proxy that may use \
         ACL SETUSER and ACL GETUSER there, but {reason}"
    );
    let mut reply = Vec::new();
    resp::encode::error(&mut reply, &text);
    reply.into()
}
