//! The limits at which a server closes the connections of proxies, replicas and copies.

use admin_api::problems::ProblemKind;
use transfer::megabytes;

use super::{Flaw, Server};

/// The size of the largest value, by default.
const CLIENT_MEMORY_MIN: u64 = 512 * 1024 * 1024;

/// A snapshot takes about ten seconds for each gigabyte. So a sixteenth of the data is enough for about 6 MB of writes per second.
const DATA_PER_BUFFER_MAX: u64 = 16;

/// A primary whose buffer for the changes during a snapshot is small for its data.
pub(super) fn small_replica_buffer(Server { addr, state }: Server<'_>) -> Option<Flaw> {
    let limit = state.profile.replica_buffer?.hard;
    let dataset = state.profile.dataset;
    // The range begins at 1, because 0 means no limit.
    (1..dataset / DATA_PER_BUFFER_MAX).contains(&limit).then(|| {
        let text = format!(
            "{addr} only keeps {} of changes while it sends its data, so writes can stop new \
             replicas and moves: send CONFIG SET client-output-buffer-limit \"replica {}gb 0 0\" \
             to it",
            megabytes(limit),
            (dataset / 4).div_ceil(1 << 30)
        );
        Flaw::warning(ProblemKind::SmallReplicaBuffer, text)
    })
}

/// A server whose `maxmemory-clients` one reply can exceed.
///
/// `CLIENT NO-EVICT` would not help: the memory of an exempt connection still counts, so the server would close all others.
pub(super) fn low_client_memory(Server { addr, state }: Server<'_>) -> Option<Flaw> {
    let limit = state.profile.client_memory_max?;
    (limit < CLIENT_MEMORY_MIN).then(|| {
        let text = format!(
            "a reply above {} makes {addr} close a connection that many clients share, and their \
             writes fail as possibly executed: set its maxmemory-clients to 0, or to 512mb or more",
            megabytes(limit)
        );
        Flaw::warning(ProblemKind::LowClientMemory, text)
    })
}
