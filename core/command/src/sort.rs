//! Checks the patterns of SORT, which can read other keys.
//!
//! `SORT key BY weight_* GET data_*->name` reads a key per element, whose name is the pattern with
//! the `*` replaced by the element. These keys are in the slot of `key` only if the pattern has a
//! hash tag of that slot before the `*`. Other patterns are refused.
//!
//! ```text
//!   nosort          no `*`: Redis reads no key          {user1}:*   the hash tag is before the `*`
//!   #               the element itself                  w_*         refused: any slot
//! ```

#[cfg(test)]
mod tests;

use routing::placement::KeySlots;

use crate::Args;
use crate::Rejection;

/// An option of a SORT request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SortOption<'a> {
    /// `BY pattern`
    By(&'a [u8]),
    /// `GET pattern`
    Get(&'a [u8]),
    /// `STORE destination`, with the index of the destination.
    Store(usize),
}

/// Iterates over the options that contain keys. Stops at the first invalid option, for which Redis
/// returns a syntax error.
pub(crate) fn options<'a>(args: &Args<'a>) -> impl Iterator<Item = SortOption<'a>> {
    let args = *args;
    let mut index = 2;
    std::iter::from_fn(move || {
        while args.get(index).is_some() {
            let at = index;
            let value = args.get(at + 1);
            index = at + 2;
            match value {
                _ if ["asc", "desc", "alpha"].iter().any(|word| args.is_word(at, word)) => {
                    index = at + 1;
                }
                Some(_) if args.is_word(at, "limit") && args.len() > at + 2 => index = at + 3,
                Some(_) if args.is_word(at, "store") => return Some(SortOption::Store(at + 1)),
                Some(pattern) if args.is_word(at, "by") => return Some(SortOption::By(pattern)),
                Some(pattern) if args.is_word(at, "get") => {
                    return Some(SortOption::Get(pattern));
                }
                // An invalid option ends the iteration.
                _ => index = args.len(),
            }
        }
        None
    })
}

/// Refuses patterns that may read keys in other slots than the sorted key.
pub(crate) fn check_patterns(slots: KeySlots<'_>, args: &Args<'_>) -> Result<(), Rejection> {
    let key = args.get(1).unwrap_or_default();
    for option in options(args) {
        match option {
            SortOption::By(pattern) if !stays_in_slot(slots, pattern, key) => {
                return Err(Rejection::SortBy);
            }
            SortOption::Get(pattern) if !stays_in_slot(slots, pattern, key) => {
                return Err(Rejection::SortGet);
            }
            SortOption::By(_) | SortOption::Get(_) | SortOption::Store(_) => {}
        }
    }
    Ok(())
}

/// Whether all keys that the pattern can produce are in the slot of `key`.
fn stays_in_slot(slots: KeySlots<'_>, pattern: &[u8], key: &[u8]) -> bool {
    let mut pieces = pattern.splitn(2, |byte| *byte == b'*');
    let before = pieces.next().unwrap_or_default();
    if pieces.next().is_none() {
        return true;
    }
    // The element replaces the `*` and can be any text, so the part before it must decide the slot
    // alone.
    slots.slot_of_beginning(before) == Some(slots.slot_of(key))
}

/// Whether the server compares or stores values of other keys, which may be compressed.
pub(crate) fn uses_stored_values(args: &Args<'_>) -> bool {
    let mut has_get = false;
    let mut has_store = false;
    for option in options(args) {
        match option {
            SortOption::By(pattern) if pattern.contains(&b'*') => return true,
            SortOption::Get(pattern) => has_get |= pattern != b"#",
            SortOption::Store(_) => has_store = true,
            SortOption::By(_) => {}
        }
    }
    has_get && has_store
}
