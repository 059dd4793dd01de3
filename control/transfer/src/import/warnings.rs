//! What an import leaves out, and what it may do to a source.

use admin_api::keys::ImportFeed;
use net::client::info_field;
use net::migrate::ServerMemory;

use crate::copy::source::ServerVersion;
use crate::server::modules::{Modules, listed};
use crate::server::{ServerConn, ServerError};
use crate::shared::functions::list;

/// The warnings about a source that is followed with `feed`.
pub(super) async fn warnings(
    conn: &mut ServerConn,
    feed: ImportFeed,
) -> Result<Vec<String>, ServerError> {
    let info = conn.info("default").await?;
    let modules = Modules::of(conn).await?;
    let hides_libraries = info_field(&info, "number_of_libraries").is_none()
        && ServerVersion::of(conn).await?.redis >= (7, 0)
        && list(conn, &[b"FUNCTION", b"LIST"]).await?.as_error().is_some();
    let addr = conn.addr();
    let memory = ServerMemory::parse(&info);
    let is_replica = feed == ImportFeed::Replication;
    let all = [
        (is_replica && info_field(&info, "min_slaves_good_slaves").is_some()).then(|| {
            format!(
                "{addr} counts the import for its `min-replicas-to-write`: raise that by one \
                 until the import ends"
            )
        }),
        (is_replica
            && info_field(&info, "valkey_version").is_some()
            && info_field(&info, "cluster_enabled") == Some("1"))
        .then(|| {
            format!(
                "{addr} may refuse CLUSTER SETSLOT while the import follows it: do not reshard \
                 until the import ends"
            )
        }),
        (feed == ImportFeed::Tracking && memory.evicts && memory.limit > 0).then(|| {
            format!(
                "if the dashboard stalls, the names of changed keys wait in {addr}, which may \
                 evict keys for them: its `client-output-buffer-limit` for pubsub is their limit"
            )
        }),
        (!is_replica && modules.names.contains("timeseries")).then(|| {
            format!(
                "without PSYNC, the time series of {addr} lose their compaction rules: create \
                 these again"
            )
        }),
        hides_libraries.then(|| {
            format!(
                "{addr} neither lists nor counts its function libraries: if it has any, load them \
                 into the product yourself"
            )
        }),
        (!modules.indexes.is_empty()).then(|| {
            format!(
                "the search indexes of {addr} are not copied: create them again after the import \
                 ({})",
                listed(&modules.indexes)
            )
        }),
    ];
    Ok(all.into_iter().flatten().collect())
}
