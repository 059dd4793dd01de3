//! The buffer in which a server keeps its changes while it sends a snapshot.
//!
//! When the buffer reaches `client-output-buffer-limit replica`, the server closes the link without giving a
//! reason. Each further snapshot would end in the same way, so such a loss must not be taken for an outage
//! (INVARIANT M-8).

use admin_api::keys::StreamPosition;
use net::client::info_field;
use net::replica_buffer::{REPLICA_BUFFER_SETTING, ReplicaBufferLimit};
use routing::BackendAddr;

use super::source::position_in;
use crate::checks::memory::megabytes;
use crate::key_transfer::KeyTransfer;
use crate::server::{ANSWER_TIMEOUT, ServerConn, ServerError};

/// The state of a server before it was asked for a snapshot.
pub(super) struct ChangeBuffer {
    transfer: KeyTransfer,
    addr: BackendAddr,
    run_id: Option<String>,
    offset: u64,
}

impl ChangeBuffer {
    /// Notes the current state of a server. Returns `None` if the server does not report its offset.
    pub(super) async fn of(
        transfer: &KeyTransfer,
        conn: &mut ServerConn,
    ) -> Result<Option<Self>, ServerError> {
        let info = conn.info("default").await?;
        Ok(position_in(&info).map(|position| Self {
            transfer: transfer.clone(),
            addr: conn.addr().clone(),
            run_id: info_field(&info, "run_id").map(str::to_owned),
            offset: position.offset,
        }))
    }

    /// The error for a lost link, if the same process has had more changes since `start` than it buffers.
    pub(super) async fn overflow(&self, start: Option<&StreamPosition>) -> Option<ServerError> {
        let mut conn = self.transfer.connect(&self.addr).await.ok()?;
        let info = conn.info("default").await.ok()?;
        if info_field(&info, "run_id") != self.run_id.as_deref() {
            return None;
        }
        let first = start.map_or(self.offset, |start| start.offset);
        let changed = position_in(&info)?.offset.checked_sub(first)?;

        let request: &[&[u8]] = &[b"CONFIG", b"GET", REPLICA_BUFFER_SETTING.as_bytes()];
        let answer = conn.ask(request, ANSWER_TIMEOUT).await.ok()?;
        let setting = answer.as_array().and_then(|pair| pair.get(1)?.as_str());
        let limit = setting.and_then(ReplicaBufferLimit::parse).unwrap_or_default().lowest()?;
        (changed >= limit).then(|| {
            ServerError::Unfit(format!(
                "{} has closed the link during its snapshot, because it had more than {} of \
                 changes meanwhile: raise its `{REPLICA_BUFFER_SETTING} replica`, or wait for \
                 fewer writes",
                self.addr,
                megabytes(limit)
            ))
        })
    }
}
