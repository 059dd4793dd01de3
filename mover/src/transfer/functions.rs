//! Copies the function libraries of a source to its target.
//!
//! Proxies load functions on the servers that have slots. A server that gets its first slots has none, or outdated
//! ones. Libraries that only the target has remain.

use std::collections::BTreeSet;

use resp::value::Value;
use slog::{Logger, info};

use super::server::{ANSWER_TIMEOUT, ServerConn, ServerError};

/// How often both servers are compared. A client may replace a library while its old version is being copied.
const PASSES_MAX: usize = 3;

/// Loads all libraries of the source that the target does not have in the same version.
pub(super) async fn copy(
    source: &mut ServerConn,
    target: &mut ServerConn,
    log: &Logger,
) -> Result<(), ServerError> {
    for _ in 0..PASSES_MAX {
        let wanted = libraries(source).await?;
        if wanted.is_empty() {
            break;
        }
        let present = libraries(target).await?;
        if wanted.is_subset(&present) {
            break;
        }
        for (name, code) in wanted.difference(&present) {
            target.expect(&[b"FUNCTION", b"LOAD", b"REPLACE", code]).await?;
            info!(log, "function library copied"; "library" => name, "source" => %source.addr(),
                "target" => %target.addr());
        }
    }
    Ok(())
}

/// The names and the code of all libraries. None if the server is older than Redis 7, or does not permit `FUNCTION`.
async fn libraries(server: &mut ServerConn) -> Result<BTreeSet<(String, Vec<u8>)>, ServerError> {
    let request: &[&[u8]] = &[b"FUNCTION", b"LIST", b"WITHCODE"];
    let answer = server.ask(request, ANSWER_TIMEOUT).await?;
    let is_temporary = |reply: &&str| reply.starts_with("BUSY") || reply.starts_with("LOADING");
    if let Some(reply) = answer.as_error().filter(is_temporary) {
        return Err(server.refused(request, reply));
    }
    let library = |library: &Value| {
        let (fields, _) = library.as_array()?.as_chunks();
        let field = |wanted| {
            fields.iter().find_map(|[name, value]| (name.as_str() == Some(wanted)).then_some(value))
        };
        Some((
            field("library_name")?.as_str()?.to_owned(),
            field("library_code")?.as_bytes()?.to_vec(),
        ))
    };
    Ok(answer.as_array().unwrap_or_default().iter().filter_map(library).collect())
}
