//! Watches a server with MONITOR for a moment, for the shares of requests and for further calls of scripts.
//!
//! Bounds: [`WATCH_TIME`], and those of `server/monitor.rs`.

use std::time::Duration;

use command::monitor::ScriptCall;
use net::ClientError;
use routing::BackendAddr;
use routing::placement::{KeyLinks, StoredKey};

use crate::request::TransferContext;
use crate::server::monitor;

const WATCH_TIME: Duration = Duration::from_secs(2);

/// The first key of each request, and the undeclared keys of scripts.
pub(super) async fn watch(
    server: &BackendAddr,
    context: &TransferContext,
) -> Result<(Vec<StoredKey>, KeyLinks), ClientError> {
    let mut keys = Vec::new();
    let mut links = KeyLinks::default();
    let mut call = None;
    let Some(table) = crate::copy::command_table() else { return Ok((keys, links)) };
    monitor::read(monitor::begin(server, context).await?, WATCH_TIME, |line| {
        // MONITOR shows the requests of a script after its call, with `lua` as their client.
        if line.client != "lua" {
            call = ScriptCall::of(table, line);
            keys.extend(table.request_keys(&line.args).first().map(|key| StoredKey {
                database: line.database,
                name: key.to_vec(),
                weight: 1,
            }));
        } else if let Some(call) = &call {
            call.undeclared_keys(table, line, |pair, _| links.note(pair));
        }
    })
    .await;
    Ok((keys, links))
}
