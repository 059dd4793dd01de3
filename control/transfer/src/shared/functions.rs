//! Copies the function libraries of a source to its target.
//!
//! Proxies load functions on the servers that have slots. A server that gets its first slots has none, or outdated
//! ones. A target with slots keeps its other libraries: the source may have lost them in a restart.
//!
//! A client's change reaches one server before the others. So a target that clients may have changed is only corrected if the
//! difference stays for [`CHANGE_TIME_MAX`].

use std::collections::BTreeSet;
use std::time::Duration;

use net::client::info_field;
use resp::value::Value;
use slog::{Logger, info, warn};
use tokio::time::{Instant, sleep};

use crate::key_transfer::KeyTransfer;
use crate::server::{ANSWER_TIMEOUT, ServerConn, ServerError};

/// How often both servers are compared. A client may replace a library while its old version is being copied.
const PASSES_MAX: usize = 3;

/// How long a change may need to reach all servers. With durable writes, it waits until a stalled
/// replica has left the in-sync set.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(10);
const CHANGE_PAUSE: Duration = Duration::from_millis(20);

/// The library by which an import marks its groups (`import/mark.rs`). It is not copied, compared or loaded.
pub const IMPORT_MARK: &str = "keyway_import";

/// Function libraries, each with its name and its code.
pub(crate) type Libraries = BTreeSet<(String, Vec<u8>)>;

/// Loads all libraries of the source that the target does not have in the same version. Returns the
/// names of all libraries of the source, added to `earlier`.
///
/// `earlier` is the result of an earlier call. Libraries in it that the source has deleted since are deleted
/// on the target, too.
pub(crate) async fn copy(
    source: &mut ServerConn,
    target: &mut ServerConn,
    transfer: &KeyTransfer,
    mut earlier: BTreeSet<String>,
) -> Result<BTreeSet<String>, ServerError> {
    let log = &transfer.context.log;
    let has_clients = !transfer.is_target_new && !transfer.is_inbound;
    let end = Instant::now() + CHANGE_TIME_MAX;
    let mut passes = 0;
    while passes < PASSES_MAX {
        let Some(wanted) = libraries(source, log).await? else {
            check_counts(source, target).await?;
            break;
        };
        let present = libraries(target, log).await?.unwrap_or_default();
        earlier.extend(wanted.iter().map(|(name, _)| name.clone()));
        let is_deleted =
            |name| earlier.contains(name) && wanted.iter().all(|(other, _)| other != name);
        let outdated = present.difference(&wanted).map(|(name, _)| name);
        let outdated: Vec<_> =
            outdated.filter(|name| transfer.is_target_new || is_deleted(*name)).collect();
        if outdated.is_empty() && wanted.is_subset(&present) {
            transfer.notes.libraries.replace(Some(present));
            break;
        }
        let is_unchanged = transfer.notes.libraries.borrow().as_ref() == Some(&present);
        // The difference may be a client's change that has reached only one of the servers so far,
        // and a correction could undo it. That is possible if clients use the target, and its
        // libraries are not known to be those of the last match. Then the servers are compared
        // again, but only before the first correction, and at most for `CHANGE_TIME_MAX`.
        if has_clients && !is_unchanged && passes == 0 && Instant::now() < end {
            sleep(CHANGE_PAUSE).await;
            continue;
        }
        passes += 1;
        for name in outdated {
            // The reply is ignored, because a client may have deleted the library meanwhile.
            target.ask(&[b"FUNCTION", b"DELETE", name.as_bytes()], ANSWER_TIMEOUT).await?;
            info!(
                log,
                "outdated function library deleted";
                "library" => name, "target" => %target.addr()
            );
        }
        for (name, code) in wanted.difference(&present) {
            target.expect(&[b"FUNCTION", b"LOAD", b"REPLACE", code]).await?;
            info!(log, "function library copied"; "library" => name, "source" => %source.addr(),
                "target" => %target.addr());
        }
    }
    Ok(earlier)
}

/// For a source that does not list its libraries: fails if the target has fewer.
async fn check_counts(source: &mut ServerConn, target: &mut ServerConn) -> Result<(), ServerError> {
    let count = |info: String| {
        info_field(&info, "number_of_libraries")
            .and_then(|text| text.parse::<u64>().ok())
            .unwrap_or(0)
    };
    let wanted = count(source.info("memory").await?);
    if wanted == 0 || wanted <= count(target.info("memory").await?) {
        return Ok(());
    }
    Err(ServerError::Unfit(format!(
        "{} has function libraries that {} lacks, and refuses `FUNCTION LIST`: permit \
         FUNCTION, or copy them yourself",
        source.addr(),
        target.addr()
    )))
}

/// The names and the code of all libraries. None if the server is older than Redis 7, or does not permit `FUNCTION`.
pub(crate) async fn libraries(
    server: &mut ServerConn,
    log: &Logger,
) -> Result<Option<Libraries>, ServerError> {
    let answer = list(server, &[b"FUNCTION", b"LIST", b"WITHCODE"]).await?;
    if let Some(reply) = answer.as_error().filter(|reply| reply.starts_with("NOPERM")) {
        warn!(log, "cannot list functions: permit FUNCTION, or copy them to the target yourself";
            "server" => %server.addr(), "error" => reply);
    }
    let library = |library: &Value| {
        let (fields, _) = library.as_array()?.as_chunks();
        let field = |wanted| {
            fields.iter().find_map(|[name, value]| (name.as_str() == Some(wanted)).then_some(value))
        };
        Some((
            field("library_name")?.as_str().filter(|name| *name != IMPORT_MARK)?.to_owned(),
            field("library_code")?.as_bytes()?.to_vec(),
        ))
    };
    Ok(answer.as_array().map(|all| all.iter().filter_map(library).collect()))
}

/// Sends a `FUNCTION LIST` request, and returns the reply, which may be an error reply. Fails if the server
/// only refuses the request for the moment.
pub(crate) async fn list(server: &mut ServerConn, request: &[&[u8]]) -> Result<Value, ServerError> {
    let answer = server.ask(request, ANSWER_TIMEOUT).await?;
    let is_temporary = |reply: &&str| reply.starts_with("BUSY") || reply.starts_with("LOADING");
    match answer.as_error().filter(is_temporary) {
        Some(reply) => Err(server.refused(request, reply)),
        None => Ok(answer),
    }
}
