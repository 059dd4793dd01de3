//! Puts an element back that a server has taken for a client which had left by then.
//!
//! A blocking command on a shared connection cannot be cancelled, and a server that is paused or slow executes it later.

use command::{Access, Args, Command};
use resp::value::Value;
use slog::warn;

use crate::servers::Servers;

/// Whether nothing is lost if nobody receives the reply: the element can be put back, or the server keeps it.
pub(super) fn is_recoverable(command: &Command, args: &Args<'_>) -> bool {
    match command.name() {
        "blpop" | "brpop" | "bzpopmin" | "bzpopmax" | "blmove" | "brpoplpush" | "xread" => true,
        "xreadgroup" => !args.iter().any(|word| word.eq_ignore_ascii_case(b"NOACK")),
        _ => false,
    }
}

/// Reverses a command with this reply, if it has removed an element.
pub(super) async fn put_back(servers: &Servers, command: &str, reply: &[u8]) {
    let Some((key, request)) = reversal(command, reply) else { return };
    let answer = servers.forward(servers.slot_of(&key), Access::Write, request.into()).await;
    if answer.starts_with(b"-") {
        warn!(servers.worker().log, "a blocked client has left, and its element is lost: it cannot be put back";
            "error" => %answer.trim_ascii().escape_ascii());
    }
}

/// The key, and the encoded request.
fn reversal(command: &str, reply: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (value, _) = Value::decode(reply).ok()??;
    let [key, element, ..] = value.as_array()? else { return None };
    let (key, element, mut request) = (key.as_bytes()?, element.as_bytes()?, Vec::new());
    let words: &[&[u8]] = match command {
        "blpop" => &[b"LPUSH", key, element],
        "brpop" => &[b"RPUSH", key, element],
        "bzpopmin" | "bzpopmax" => {
            // The last line, after a comma in RESP3.
            let score =
                reply.trim_ascii_end().rsplit(|byte| matches!(byte, b'\n' | b',')).next()?;
            &[b"ZADD", key, b"NX", score, element]
        }
        _ => return None,
    };
    resp::encode::request(&mut request, words);
    Some((key.to_vec(), request))
}
