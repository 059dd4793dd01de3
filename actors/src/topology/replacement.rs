//! Slot updates while another process replaces this one.
//!
//! The old process updates no slots any more after `Freeze`, and the new one begins with its table. Some
//! clients may still be connected to the old process. So before the first update, the new process ends it:
//! at no time do two processes use different assignments of a slot.

use actix::prelude::*;
use routing::SlotTable;
use tokio::sync::oneshot;

use super::TopologyActor;

/// Updates no slots after the waiting updates. Returns the table, which does not change any more.
#[derive(Message)]
#[rtype(result = "SlotTable")]
pub struct Freeze;

/// Updates slots again: the new process has failed.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Thaw;

/// The process that this one replaces.
#[derive(Debug)]
pub struct Predecessor {
    /// Asks the process to end.
    pub end: oneshot::Sender<()>,
    /// Is ready when the process has ended.
    pub ended: oneshot::Receiver<()>,
}

impl Predecessor {
    pub(super) async fn end(self) {
        // An error means that the process has ended.
        let _ = self.end.send(());
        let _ = self.ended.await;
    }
}

/// Whether slots can be updated.
#[derive(Debug, Default)]
pub(super) struct Frozen {
    pub(super) is_frozen: bool,
    /// Gets the table after the last update.
    waiting: Option<oneshot::Sender<SlotTable>>,
}

impl Handler<Freeze> for TopologyActor {
    type Result = ResponseFuture<SlotTable>;

    fn handle(&mut self, _: Freeze, _ctx: &mut Self::Context) -> Self::Result {
        let (sender, receiver) = oneshot::channel();
        self.frozen = Frozen { is_frozen: true, waiting: Some(sender) };
        self.finish_freeze();
        let table = self.table.clone();
        Box::pin(async move { receiver.await.unwrap_or(table) })
    }
}

impl Handler<Thaw> for TopologyActor {
    type Result = ();

    fn handle(&mut self, _: Thaw, _ctx: &mut Self::Context) {
        self.frozen = Frozen::default();
    }
}

impl TopologyActor {
    /// Answers [`Freeze`] when no update is left.
    pub(super) fn finish_freeze(&mut self) {
        if !self.is_filling
            && self.waiting.is_empty()
            && let Some(waiting) = self.frozen.waiting.take()
        {
            let _ = waiting.send(self.table.clone());
        }
    }
}
