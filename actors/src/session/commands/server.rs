//! TIME, ROLE, LOLWUT, COMMAND, SCRIPT SHOW, MONITOR and the HELP subcommands.

use std::rc::Rc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use command::OtherCommands;
use resp::value::Value;
use tokio::time::{Instant, timeout_at};

use super::{ANSWER_TIMEOUT, Call, OnDisconnect};
use crate::client::monitors::LineReceiver;
use crate::message::client_error::RequestFailure;
use crate::servers::Servers;
use crate::servers::script_monitor::ScriptMonitor;
use crate::session::reply_writer::ReplyWriter;

/// How many servers are asked to describe commands if they reply with errors.
const SERVERS_ASKED_MAX: usize = 3;

pub(super) fn time(reply: &mut ReplyWriter<'_>) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    reply.array(2);
    reply.display(now.as_secs());
    reply.display(now.subsec_micros());
}

pub(super) fn role(reply: &mut ReplyWriter<'_>) {
    reply.array(3);
    reply.bulk(b"master");
    reply.integer(0);
    reply.array(0);
}

pub(super) fn lolwut(call: &Call<'_>, reply: &mut ReplyWriter<'_>) {
    let own = env!("CARGO_PKG_VERSION");
    let redis = call.worker.shared.redis_version();
    reply.text(&format!("Keyway ver. {own}, Redis ver. {redis}\n"));
}

/// COMMAND. The servers describe the commands that the table does not contain.
pub(super) fn command(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let worker = Rc::clone(call.worker);
    let protocol = reply.protocol();
    let mut others = OtherCommands::of(&worker.commands, call.args);
    if others.request().is_none() {
        return worker.commands.answer_command(call.args, &others, protocol, reply.buffer());
    }
    let servers = call.servers();
    let mut frame = Vec::new();
    resp::encode::request(&mut frame, &call.args.iter().collect::<Vec<_>>());
    call.defer(OnDisconnect::Finish, async move {
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        while let Some(request) = others.request() {
            let answer = timeout_at(deadline, ask_any(&servers, request.into())).await;
            others.take(&worker.commands, answer.ok().flatten());
        }
        let mut encoded = Vec::new();
        worker.with_args(&frame, |args| {
            worker.commands.answer_command(args, &others, protocol, &mut encoded);
        });
        encoded
    });
}

/// The reply of the first server that has one. The last error if there are only errors.
async fn ask_any(servers: &Servers, request: Bytes) -> Option<Value> {
    let list = servers.list().await.ok()?;
    let mut last = None;
    for server in list.primaries.chunks(1).take(SERVERS_ASKED_MAX) {
        let reply = servers.ask_all_for_client(server, &request).await.pop()?;
        last = Value::decode(&reply).ok().flatten().map(|(reply, _)| reply);
        if last.as_ref().is_some_and(|reply| reply.as_error().is_none()) {
            break;
        }
    }
    last
}

/// SCRIPT SHOW. EVAL only leaves a script on the server of its keys, so all servers are asked.
pub(super) fn show_script(call: &mut Call<'_>) {
    let servers = call.servers();
    let format = call.format;
    let mut request = Vec::new();
    resp::encode::request(&mut request, &call.args.iter().collect::<Vec<_>>());
    call.defer(OnDisconnect::Finish, async move {
        let failure = match servers.list().await {
            Ok(list) => {
                let replies = servers.ask_all(&list.all(), &request.into()).await;
                // The lowest rank wins, and `false` sorts before `true`. So the script comes first,
                // then an error of a server that may have it, and NOSCRIPT last.
                let rank =
                    |reply: &&Bytes| (reply.starts_with(b"-"), reply.starts_with(b"-NOSCRIPT"));
                match replies.iter().filter(|reply| !reply.is_empty()).min_by_key(rank) {
                    Some(reply) => return reply.to_vec(),
                    None => RequestFailure::SlotOffline,
                }
            }
            Err(failure) => failure,
        };
        let mut encoded = Vec::new();
        ReplyWriter::new(&mut encoded, format).error(failure.to_client(format.dialect));
        encoded
    });
}

pub(super) fn help(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    call.worker.commands.answer_help(call.command, reply.buffer());
}

/// MONITOR. The client receives the requests of all clients of the proxy from now on.
pub(super) fn monitor(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let worker = call.worker;
    let id = call.client.record.id;
    let session = call.client.replies.reply_to().clone();
    if call.client.record.is_monitor.replace(true) {
        return reply.ok();
    }
    // MONITOR on the servers slows them down, and shows the scripts of their other clients. So it needs
    // `operator_commands`.
    if !worker.settings.config.operator_commands {
        worker.shared.monitors.add(id, LineReceiver::Session(session));
        return reply.ok();
    }
    let (mut scripts, receiver) = ScriptMonitor::new(worker, session);
    worker.shared.monitors.add(id, receiver);
    call.effects.is_barrier = true;
    call.defer(OnDisconnect::Finish, async move {
        scripts.connect().await;
        net::spawn(scripts.run());
        b"+OK\r\n".to_vec()
    });
}
