//! Whether heavy clients have to make way for light ones (INVARIANT Z-1). Without light clients, that would only cost them time.

use super::Worker;

/// A light client counts for this long after its request.
const ACTIVE_MS: u64 = 1000;

impl Worker {
    /// Notes that a session has taken requests for the shared connections.
    #[inline(always)]
    pub(crate) fn note_light_request(&self) {
        self.io.light_request_ms.set(self.clock.now_ms());
    }

    pub(crate) fn has_light_clients(&self) -> bool {
        self.clock.now_ms() < self.io.light_request_ms.get() + ACTIVE_MS
    }
}
