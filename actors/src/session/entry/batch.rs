//! The requests that a session has collected for the router.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::message::route_batch::RouteRequest;

/// Requests for the router, all within `data`.
pub(in crate::session) struct Batch {
    pub(in crate::session) data: Bytes,
    pub(in crate::session) requests: SmallVec<RouteRequest, 1>,
}

impl Batch {
    pub(in crate::session) fn new(data: &Bytes) -> Self {
        Self { data: data.clone(), requests: SmallVec::new() }
    }
}
