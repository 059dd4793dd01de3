//! Watches in etcd: streams of events after a revision.
//!
//! A broken stream is opened again at the same revision, so no event is lost. If etcd has compacted
//! that revision, the events are unknown; then the watch fires and the user reads the node again.
//! A watch also fires if etcd cancels it: the user's next read then renews an expired token, or reports the
//! error.

use std::time::Duration;

use tokio::time::sleep;

use super::client::Client;
use super::messages::DELETED;
use super::messages::Event;
use super::messages::WatchCreateRequest;
use super::messages::end_of;
use crate::NodePath;

/// The delay before a broken stream is opened again.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Completes with the first change of a node after the revision.
pub(super) async fn data(client: Client, path: NodePath, revision: i64) {
    first(&client, &path, Vec::new(), revision, |_| true).await;
}

/// Completes with the first created or deleted child after the revision, or when the node itself is
/// created or deleted.
pub(super) async fn children(client: Client, path: NodePath, revision: i64) {
    let is_match = |event: &Event| {
        let Some(kv) = &event.kv else {
            return false;
        };
        let Some(key) = kv.key_text() else {
            return false;
        };
        // A key has the version 1 right after its creation.
        let is_created_or_deleted = event.kind == DELETED || kv.version == 1;
        is_created_or_deleted && (key == path.as_str() || path.child_name(key).is_some())
    };
    // The range contains the node and all nodes below it. For the node `a`, it also contains keys
    // such as `a-b`, which sort before `a/`. `is_match` leaves these out.
    first(&client, &path, end_of(&path.prefix()), revision, is_match).await;
}

/// Completes with the first event that matches, in the range from the node to `range_end`.
async fn first(
    client: &Client,
    path: &NodePath,
    range_end: Vec<u8>,
    revision: i64,
    is_match: impl Fn(&Event) -> bool,
) {
    let request =
        WatchCreateRequest { key: path.as_str().into(), range_end, start_revision: revision + 1 };
    let has_fired = || async {
        let Ok(mut stream) = client.watch(request.clone()).await else { return false };
        while let Ok(response) = stream.next().await {
            if response.compact_revision > 0 || response.events.iter().any(&is_match) {
                return true;
            }
            if response.canceled {
                sleep(RETRY_DELAY).await;
                return true;
            }
        }
        false
    };
    loop {
        // The stream of a member that hangs does not end. So the watch is opened again whenever
        // another member becomes the current one.
        let mut member = client.member_changes();
        tokio::select! {
            biased;
            has_fired = has_fired() => {
                if has_fired {
                    return;
                }
                sleep(RETRY_DELAY).await;
            }
            _ = member.changed() => {}
        }
    }
}
