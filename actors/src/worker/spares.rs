//! The memory that a worker keeps for later batches and windows.

use crate::backend_conn::request::ForwardRequest;
use crate::reply::ReplySpan;
use crate::route_batch::RouteRequest;
use crate::session::window::WindowSpares;
use crate::spare_lists::SpareLists;

/// The spare lists of a worker.
#[derive(Debug, Default)]
pub(crate) struct Spares {
    pub(crate) routed: SpareLists<RouteRequest>,
    pub(crate) forwarded: SpareLists<ForwardRequest>,
    pub(crate) replies: SpareLists<ReplySpan>,
    pub(crate) window: WindowSpares,
}
