//! The memory that a worker keeps for later batches and windows.

use crate::backend_conn::request::ForwardRequest;
use crate::io::spare_lists::SpareLists;
use crate::message::reply::ReplySpan;
use crate::message::route_batch::RouteRequest;
use crate::session::window::WindowSpares;

/// The spare lists of a worker.
#[derive(Debug, Default)]
pub(crate) struct Spares {
    pub(crate) routed: SpareLists<RouteRequest>,
    pub(crate) forwarded: SpareLists<ForwardRequest>,
    pub(crate) replies: SpareLists<ReplySpan>,
    pub(crate) window: WindowSpares,
}
