//! Compares the keyspace events that two servers publish, by their setting `notify-keyspace-events`.

use crate::key_transfer::KeyTransfer;
use crate::server::{ANSWER_TIMEOUT, ServerConn};

/// The classes of events that `A` stands for in all versions.
const ALL_CLASSES: &str = "g$lshzxe";

/// Whether a server with the setting `own` publishes every kind of event that a server with `other` does.
#[must_use]
pub fn has_events_of(own: &str, other: &str) -> bool {
    // `A` does not include the channels K and E, nor the classes m, n, o and c.
    let has = |flag| own.contains(flag) || (own.contains('A') && !"KEmnoc".contains(flag));
    // Without K or E, nothing is published.
    !other.contains(['K', 'E']) || other.replace('A', ALL_CLASSES).chars().all(has)
}

/// A warning if the target of a transfer publishes fewer events than its source. `None` also if a server does not tell.
pub async fn missing_events(transfer: &KeyTransfer) -> Option<String> {
    let (mut source, mut target) = transfer.connect_both().await.ok()?;
    let expected = setting(&mut source).await?;
    if has_events_of(&setting(&mut target).await?, &expected) {
        return None;
    }
    Some(format!(
        "{} publishes fewer keyspace events than {}: send CONFIG SET notify-keyspace-events \
         {expected} to it",
        target.addr(),
        source.addr()
    ))
}

async fn setting(server: &mut ServerConn) -> Option<String> {
    let request: &[&[u8]] = &[b"CONFIG", b"GET", b"notify-keyspace-events"];
    let reply = server.ask(request, ANSWER_TIMEOUT).await.ok()?;
    let [_, value] = reply.as_array()? else { return None };
    // Old servers return nil for an empty text.
    Some(value.as_str().unwrap_or_default().to_owned())
}
