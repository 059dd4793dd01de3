//! The memory that a worker keeps for later batches and windows.

use crate::client::window::WindowSpares;
use crate::io::spare_lists::SpareLists;
use crate::message::reply::ReplySpan;
use crate::message::request::ForwardRequest;
use crate::message::route_batch::RouteRequest;

/// The spare lists of a worker.
#[derive(Debug, Default)]
pub(crate) struct Spares {
    pub(crate) routed: SpareLists<RouteRequest>,
    pub(crate) forwarded: SpareLists<ForwardRequest>,
    pub(crate) replies: SpareLists<ReplySpan>,
    pub(crate) window: WindowSpares,
}
