//! The limits of a server by which one client of a proxy could hurt the others.

use admin_api::problems::ProblemKind;
use transfer::megabytes;

use super::{Flaw, Server};

/// The size of the largest value, by default.
const CLIENT_MEMORY_MIN: u64 = 512 * 1024 * 1024;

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
