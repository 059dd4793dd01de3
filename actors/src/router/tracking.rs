//! The connections of clients that have enabled tracking.

use actix::prelude::*;

use super::{RouterActor, take_batches};
use crate::backend_conn::{ChangeTracking, CloseConn};
use crate::message::conn_mode::TrackingId;
use crate::message::expected_reply::ReplyClass;
use crate::tracking::TrackingOptions;

/// A client has changed its options, or has disabled tracking.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) enum TrackingChanged {
    Options(TrackingId, TrackingOptions),
    Ended(TrackingId),
}

impl Handler<TrackingChanged> for RouterActor {
    type Result = ();

    #[expect(clippy::disallowed_methods, reason = "BOUND: one message per connection")]
    fn handle(&mut self, change: TrackingChanged, _ctx: &mut Self::Context) {
        take_batches(self);
        match change {
            TrackingChanged::Options(id, options) => {
                let change =
                    |conn: &super::Conn| conn.addr.do_send(ChangeTracking(options.clone()));
                self.backends.for_tracking(id, change, false);
            }
            TrackingChanged::Ended(id) => {
                self.backends.for_tracking(id, |conn| conn.addr.do_send(CloseConn), true);
            }
        }
    }
}

/// Opens the connections to new servers for clients that track with BCAST. A server reports changes
/// only on such a connection, and the client may never send it a request that would open one.
pub(super) fn connect_broadcasting(router: &mut RouterActor) {
    for mode in router.worker.tracking.broadcast_modes() {
        for addr in router.server_list.all() {
            if let Some(backend) = router.backends.find(&addr) {
                router.conn(backend, mode, ReplyClass::Small);
            }
        }
    }
}
