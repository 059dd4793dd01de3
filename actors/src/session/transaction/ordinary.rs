//! Which transactions can use the shared connections.

use super::Queue;

/// A larger transaction gains little there, and delays other clients.
const REQUESTS_MAX: usize = 1024;
const BYTES_MAX: usize = 256 * 1024;

/// The most replies of a fixed size that are small together.
const SMALL_REPLIES_MAX: usize = 64;

impl Queue {
    /// Whether one server executes all requests, they leave its connection unchanged, and the client gets its reply as it is.
    pub(in crate::session) fn is_ordinary(&self) -> bool {
        let has_changes =
            !self.locals.is_empty() || !self.published.is_empty() || !self.compressed.is_empty();
        !(self.has_error || self.has_local || self.runs_script || has_changes || self.may_split())
            && self.requests_len <= REQUESTS_MAX
            && self.requests.len() <= BYTES_MAX
    }

    /// Whether the reply to EXEC may be large.
    pub(in crate::session) fn may_have_large_reply(&self) -> bool {
        self.reads_data || self.requests_len > SMALL_REPLIES_MAX
    }
}
