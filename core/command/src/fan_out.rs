//! Splits a multi-key command over backends.
//!
//! Each destination gets one request with its keys in their original order. This is necessary for
//! MSET, where the last value of a repeated key counts, and for MGET, where [`Merge`] restores the
//! order of the values.
//!
//! ```text
//!   MGET k1 k2 k3   k1, k3 -> destination 0    MGET k1 k3
//!                   k2     -> destination 1    MGET k2
//! ```
//!
//! Each key is hashed only once, when the request is planned.
//!
//! Some dialects allow keys in several slots also for commands that cannot be split, provided that
//! one server has all these slots.
//!
//! Bounds: the parts contain a second copy of the arguments, and a split needs about 20 bytes per
//! key.

#[cfg(test)]
mod tests;
mod with_options;

use std::ops::Range;

use resp::encode;
use resp::request::Span;
use routing::SlotId;
use routing::placement::KeySlots;
use smallvec::SmallVec;

use crate::Args;
use crate::merge::{Merge, Owners};
use crate::policy::FanOutKind;

/// The size of a part without its keys.
const BEGINNING_BYTES_MAX: usize = 24;

/// The number of destinations whose parts are found without a search.
const RECENT_DESTINATIONS: usize = 16;

/// A request with keys in any slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FanOutRequest {
    /// `None` for a command that cannot be split.
    kind: Option<FanOutKind>,
    /// The number of arguments after the last item. Every part gets them.
    options: u32,
    items: Vec<Item>,
}

/// A key of the request, with its value for MSET.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Item {
    slot: SlotId,
    /// The item's arguments in the request, with their headers and line ends.
    encoded: Span,
}

/// The result of planning a multi-key request.
pub(crate) enum FanOut {
    /// There is no key, or a key of MSET has no value.
    WrongArity,
    /// The request need not be split.
    OneSlot(SlotId),
    /// The request cannot be split, or is invalid.
    Whole,
    /// The keys are in several slots.
    ManySlots(FanOutRequest),
}

/// Returns the keys of a request. `None` if there are none, or a key of MSET has no value.
fn items(slots: KeySlots<'_>, kind: FanOutKind, args: &Args<'_>) -> Option<Vec<Item>> {
    let step = if kind == FanOutKind::Mset { 2 } else { 1 };
    let keys = args.len().saturating_sub(1);
    if keys == 0 || !keys.is_multiple_of(step) {
        return None;
    }
    let mut items = Vec::with_capacity(keys);
    let mut index = 1;
    // A span covers only the content. The next argument's header begins after its CRLF.
    let mut start = args.span(0)?.end + 2;
    while index <= keys {
        let end = args.span(index + step - 1)?.end + 2;
        let slot = slots.slot_of(args.get(index)?);
        items.push(Item { slot, encoded: Span { start, end } });
        (index, start) = (index + step, end);
    }
    Some(items)
}

/// The request to one destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The destination that the caller returned.
    pub destination: usize,
    /// The slot of the part's first key.
    pub slot: SlotId,
    /// The position of this request in the buffer of the caller.
    pub range: Range<usize>,
}

impl FanOutRequest {
    /// Finds the keys of a request and their slots.
    pub(crate) fn plan(slots: KeySlots<'_>, kind: FanOutKind, args: &Args<'_>) -> FanOut {
        if with_options::has_options(kind) {
            return with_options::plan(slots, kind, args);
        }
        // Most requests have one key and must not allocate.
        if let (2, Some(key)) = (args.len(), args.get(1))
            && kind != FanOutKind::Mset
        {
            return FanOut::OneSlot(slots.slot_of(key));
        }
        let Some(items) = items(slots, kind, args) else {
            return FanOut::WrongArity;
        };
        match items.split_first() {
            Some((first, rest)) if rest.iter().all(|item| item.slot == first.slot) => {
                FanOut::OneSlot(first.slot)
            }
            _ => FanOut::ManySlots(Self { kind: Some(kind), options: 0, items }),
        }
    }

    /// Prepares a request for splitting by key, even if all keys are in the same slot. `None` if it
    /// has only one key or is invalid.
    pub(crate) fn by_key(slots: KeySlots<'_>, kind: FanOutKind, args: &Args<'_>) -> Option<Self> {
        let request = if with_options::has_options(kind) {
            with_options::parse(slots, kind, args)?
        } else {
            Self { kind: Some(kind), options: 0, items: items(slots, kind, args)? }
        };
        (request.items.len() > 1).then_some(request)
    }

    /// A request that cannot be split and requires one server with all these slots.
    #[must_use]
    pub fn unsplittable(slots: impl Iterator<Item = SlotId>) -> Self {
        let nowhere = Span { start: 0, end: 0 };
        let items = slots.map(|slot| Item { slot, encoded: nowhere }).collect();
        Self { kind: None, options: 0, items }
    }

    /// The number of keys.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.items.len()
    }

    /// The command. `None` if it cannot be split.
    #[must_use]
    pub const fn kind(&self) -> Option<FanOutKind> {
        self.kind
    }

    /// The slots of all keys in order, with duplicates.
    pub fn slots(&self) -> impl Iterator<Item = SlotId> + '_ {
        self.items.iter().map(|item| item.slot)
    }

    /// Whether two of the keys have the same slot.
    #[must_use]
    pub fn has_keys_in_same_slot(&self) -> bool {
        let mut slots: SmallVec<SlotId, 16> = self.slots().collect();
        slots.sort_unstable();
        slots.array_windows().any(|[first, second]| first == second)
    }

    /// Splits the request into one request per destination. `frame` contains the original request.
    /// Returns `None` if the command cannot be split.
    ///
    /// `destination_of` receives the index of each key and its slot, and returns the number of its
    /// destination. The new requests are appended to `out`. The index in the returned list is the
    /// number of the part.
    pub fn split(
        &self,
        frame: &[u8],
        destination_of: impl FnMut(usize, SlotId) -> usize,
        out: &mut Vec<u8>,
    ) -> Option<(SmallVec<Part, 4>, Merge)> {
        let kind = self.kind?;
        let (mut parts, owners) = self.assign(destination_of)?;
        if with_options::has_options(kind) {
            return with_options::split(self, frame, parts, owners, out);
        }
        let mut sizes: SmallVec<PartSize, 4> =
            std::iter::repeat_n(PartSize::default(), parts.len()).collect();
        let sizes = sizes.as_mut_slice();
        let items = self.items.iter().zip(owners.as_slice());
        for (item, owner) in items.clone() {
            let size = sizes.get_mut(usize::from(*owner))?;
            size.keys += 1;
            size.bytes += (item.encoded.end - item.encoded.start) as usize;
        }
        out.reserve(frame.len() + parts.len() * BEGINNING_BYTES_MAX);
        for (part, size) in parts.iter_mut().zip(&*sizes) {
            let start = out.len();
            encode_beginning(kind, size.keys, 0, out);
            part.range = start..out.len();
            // Reserves room for the keys. The range grows over it while they are copied below.
            out.resize(out.len() + size.bytes, 0);
        }
        // ORDER: each key is appended to its part, so the keys of a part stay in order.
        let growing = parts.as_mut_slice();
        let out = out.as_mut_slice();
        for (item, owner) in items {
            let encoded = item.encoded.of(frame);
            let end = &mut growing.get_mut(usize::from(*owner))?.range.end;
            out.get_mut(*end..*end + encoded.len())?.copy_from_slice(encoded);
            *end += encoded.len();
        }
        let merge = Merge::new(kind, parts.len(), owners);
        Some((parts, merge))
    }

    /// Returns the parts, without their ranges, and the part of each key.
    #[inline]
    fn assign(
        &self,
        mut destination_of: impl FnMut(usize, SlotId) -> usize,
    ) -> Option<(SmallVec<Part, 4>, Owners)> {
        let mut parts: SmallVec<Part, 4> = SmallVec::new();
        let mut owners: Owners = std::iter::repeat_n(0, self.items.len()).collect();
        // A small cache from destinations to their parts. It avoids a search of `parts` for each
        // key, which is slow because the processor cannot predict where it ends.
        let mut recent = [None; RECENT_DESTINATIONS];
        for (place, (item, owner)) in self.items.iter().zip(owners.as_mut_slice()).enumerate() {
            let destination = destination_of(place, item.slot);
            let known = recent.get_mut(destination % RECENT_DESTINATIONS)?;
            *owner = match *known {
                Some((recent, part)) if recent == destination => part,
                _ => {
                    let found = parts.iter().position(|part| part.destination == destination);
                    let part = u16::try_from(found.unwrap_or(parts.len())).ok()?;
                    if found.is_none() {
                        parts.push(Part { destination, slot: item.slot, range: 0..0 });
                    }
                    *known = Some((destination, part));
                    part
                }
            };
        }
        Some((parts, owners))
    }
}

/// The keys of a part, and the bytes of their arguments.
#[derive(Clone, Copy, Default)]
struct PartSize {
    keys: usize,
    bytes: usize,
}

/// Appends a request for this number of keys and other arguments, up to the end of its name.
#[inline]
fn encode_beginning(kind: FanOutKind, keys: usize, other_args: usize, out: &mut Vec<u8>) {
    let (name, args_per_key) = match kind {
        FanOutKind::Mget => ("$4\r\nMGET\r\n", 1),
        FanOutKind::Mset => ("$4\r\nMSET\r\n", 2),
        FanOutKind::Msetex => ("$6\r\nMSETEX\r\n", 2),
        FanOutKind::JsonMget => ("$9\r\nJSON.MGET\r\n", 1),
        FanOutKind::Del => ("$3\r\nDEL\r\n", 1),
        FanOutKind::Unlink => ("$6\r\nUNLINK\r\n", 1),
        FanOutKind::Exists => ("$6\r\nEXISTS\r\n", 1),
        FanOutKind::Touch => ("$5\r\nTOUCH\r\n", 1),
    };
    encode::array_header(out, 1 + other_args + keys * args_per_key);
    out.extend_from_slice(name.as_bytes());
}
