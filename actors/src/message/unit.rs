//! Requests that are a whole transaction, from MULTI to EXEC, and have one reply.
//!
//! They use the shared connections like any other request. See `docs/internals/decisions/0019-transactions-share-connections.md`.

use command::FanOutRequest;
use routing::SlotId;
use routing::placement::KeySlots;

pub(crate) const MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";
pub(crate) const EXEC: &[u8] = b"*1\r\n$4\r\nEXEC\r\n";

/// The slot of the first key, and all slots if there are several. `None` without keys.
pub(crate) fn slots_of(
    keys: &[impl AsRef<[u8]>],
    slots: KeySlots<'_>,
) -> Option<(SlotId, Option<Box<FanOutRequest>>)> {
    let mut all = keys.iter().map(|key| slots.slot_of(key.as_ref()));
    let first = all.next()?;
    let several = || FanOutRequest::unsplittable(std::iter::once(first).chain(all.clone()));
    Some((first, all.clone().any(|slot| slot != first).then(several).map(Box::new)))
}
