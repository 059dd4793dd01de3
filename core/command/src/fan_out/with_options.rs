//! Splits commands that have other arguments after their keys. Every part gets these arguments.
//!
//! ```text
//!   MSETEX 2 a 1 b 2 EX 9    ->   MSETEX 1 a 1 EX 9     MSETEX 1 b 2 EX 9
//!   JSON.MGET a b $.name     ->   JSON.MGET a $.name    JSON.MGET b $.name
//! ```
//!
//! Bounds: the other arguments have at most [`OPTIONS_BYTES_MAX`] bytes in all parts together.

use resp::encode;
use resp::request::Span;
use routing::placement::KeySlots;
use smallvec::SmallVec;

use super::{FanOut, FanOutRequest, Item, Part, encode_beginning};
use crate::Args;
use crate::keys::strict_count;
use crate::merge::{Merge, Owners};
use crate::policy::FanOutKind;

/// The limit for the options in all parts together, if each key gets a part of its own. A request that would
/// exceed it is not split.
const OPTIONS_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The options of MSETEX that apply to each key alone, and have one argument.
const EXPIRY_OPTIONS: [&str; 4] = ["ex", "px", "exat", "pxat"];

#[inline]
pub(super) const fn has_options(kind: FanOutKind) -> bool {
    matches!(kind, FanOutKind::Msetex | FanOutKind::JsonMget)
}

#[cold]
pub(super) fn plan(slots: KeySlots<'_>, kind: FanOutKind, args: &Args<'_>) -> FanOut {
    let is_apart = |request: &FanOutRequest| request.slots().min() != request.slots().max();
    parse(slots, kind, args).filter(is_apart).map_or(FanOut::Whole, FanOut::ManySlots)
}

/// `None` if the request is invalid, or has a condition that concerns all its keys.
pub(super) fn parse(
    slots: KeySlots<'_>,
    kind: FanOutKind,
    args: &Args<'_>,
) -> Option<FanOutRequest> {
    // The index of the first key, the distance between keys, and the index of the first option.
    let (first, step, end) = match kind {
        FanOutKind::Msetex => {
            let end = strict_count(args.get(1)?)?.checked_mul(2)?.checked_add(2)?;
            let is_unconditional = match args.len().checked_sub(end)? {
                0 => true,
                1 => args.is_word(end, "keepttl"),
                2 => EXPIRY_OPTIONS.iter().any(|option| args.is_word(end, option)),
                _ => false,
            };
            is_unconditional.then_some((2, 2, end))?
        }
        _ => (1, 1, args.len().checked_sub(1)?),
    };
    let items = (first..end).step_by(step).map(|index| {
        let start = args.span(index - 1)?.end + 2;
        let end = args.span(index + step - 1)?.end + 2;
        Some(Item { slot: slots.slot_of(args.get(index)?), encoded: Span { start, end } })
    });
    let items = items.collect::<Option<Vec<_>>>()?;
    let options = args.skip(end);
    let bytes: usize = options.iter().map(<[u8]>::len).sum();
    let options = u32::try_from(options.len()).ok()?;
    (bytes.saturating_mul(items.len()) <= OPTIONS_BYTES_MAX).then_some(FanOutRequest {
        kind: Some(kind),
        options,
        items,
    })
}

/// Appends the requests of the parts. `owners` contains the part of each key.
#[cold]
pub(super) fn split(
    request: &FanOutRequest,
    frame: &[u8],
    mut parts: SmallVec<Part, 4>,
    owners: Owners,
    out: &mut Vec<u8>,
) -> Option<(SmallVec<Part, 4>, Merge)> {
    let kind = request.kind?;
    let options = frame.get(request.items.last()?.encoded.end as usize..)?;
    let mut items: Vec<Vec<&[u8]>> = vec![Vec::new(); parts.len()];
    for (item, owner) in request.items.iter().zip(&owners) {
        items.get_mut(usize::from(*owner))?.push(item.encoded.of(frame));
    }
    let has_count = kind == FanOutKind::Msetex;
    for (part, items) in parts.iter_mut().zip(items) {
        let start = out.len();
        encode_beginning(kind, items.len(), request.options as usize + usize::from(has_count), out);
        if has_count {
            encode::bulk(out, items.len().to_string().as_bytes());
        }
        items.into_iter().chain([options]).for_each(|bytes| out.extend_from_slice(bytes));
        part.range = start..out.len();
    }
    let merge = Merge::new(kind, parts.len(), owners);
    Some((parts, merge))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Request, plan, rejection};

    #[track_caller]
    fn check(kind: FanOutKind, line: &str, expected: [&str; 2]) {
        let (request, mut out) = (Request::words(line), Vec::new());
        let keys = parse(routing::KeySpace::Codis.into(), kind, &request.args()).unwrap();
        let (parts, _) = keys.split(&request.frame, |place, _| place % 2, &mut out).unwrap();
        let seen: Vec<_> = parts.iter().map(|part| out[part.range.clone()].to_vec()).collect();
        assert_eq!(seen, expected.map(|line| Request::words(line).frame));
    }

    #[test]
    fn every_part_gets_the_options() {
        let expected = ["MSETEX 2 a 1 c nx EX 9", "MSETEX 1 nx 2 EX 9"];
        check(FanOutKind::Msetex, "msetex 3 a 1 nx 2 c nx EX 9", expected);
        check(FanOutKind::Msetex, "msetex 2 a 1 b 2", ["MSETEX 1 a 1", "MSETEX 1 b 2"]);
        check(FanOutKind::JsonMget, "json.mget a b c $", ["JSON.MGET a c $", "JSON.MGET b $"]);
    }

    #[test]
    fn conditions_need_one_slot() {
        for options in ["NX", "XX EX 9", "EX 9 nx", "KEEPTTL XX", "FUTURE"] {
            assert!(rejection(&format!("MSETEX 2 a 1 b 2 {options}")).starts_with("CROSSSLOT"));
        }
        for line in ["2 {a}1 1 {a}2 2 NX", "0 a 1", "x a 1", "3 a 1", "18446744073709551615 a 1"] {
            assert!(
                matches!(plan(&format!("MSETEX {line}")), crate::Plan::Forward { .. }),
                "{line}"
            );
        }
    }
}
