//! A connection of the operator to a server.

use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Server;
use crate::wire::{Reply, request, take_reply};

/// Timeout for replies.
const REPLY_TIMEOUT: Duration = Duration::from_millis(700);

const PEER: &str = "the operator";

/// See the module.
pub(crate) struct Talk {
    io: DuplexStream,
    unread: Vec<u8>,
}

impl Server {
    /// How many [`Talk`]s it still has. One that was dropped counts until its last request has been executed.
    pub(crate) fn talks(&self) -> usize {
        self.state.borrow().conns.values().filter(|conn| conn.peer == PEER).count()
    }
}

impl Talk {
    /// `None` if the server is not reachable.
    pub(crate) async fn with(server: &Rc<Server>) -> Option<Self> {
        let (answer, answered) = oneshot::channel();
        server.connect(PEER.to_owned(), answer);
        answered.await.ok().map(|io| Self { io, unread: Vec::new() })
    }

    /// Sends a request without waiting for the reply.
    pub(crate) async fn say<S: AsRef<str>>(&mut self, args: &[S]) {
        // The caller ignores errors.
        let _ = self.io.write_all(&request(args)).await;
    }

    /// `None` if the connection is broken.
    pub(crate) async fn ask<S: AsRef<str>>(&mut self, args: &[S]) -> Option<Reply> {
        self.io.write_all(&request(args)).await.ok()?;
        loop {
            if let Some(reply) = take_reply(&mut self.unread) {
                return Some(reply);
            }
            let read = timeout(REPLY_TIMEOUT, self.io.read_buf(&mut self.unread)).await;
            if !matches!(read, Ok(Ok(1..))) {
                return None;
            }
        }
    }
}
