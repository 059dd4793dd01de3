//! The slot files in a `state_dir`: an object with a format version and the slots.
//!
//! ```json
//! {"format": 1, "slots": [{"id": 0, "backend_addr": "10.0.0.1:6379"}], "locks": []}
//! ```
//!
//! Format 2 has the locks and the rules in the field `placement`, so that versions which ignore the format refuse it, too.
//! Format 0 has no version: it is the array alone, or the object without `format`. New fields that older
//! versions may ignore need no new format.

use routing::placement::RuleSet;
use serde::Deserialize;
use serde_json::value::RawValue;

/// The newest format that this version reads. See `RuleSet::stored_format`.
pub const SAVED_FORMAT: u64 = routing::placement::JOINS_FORMAT;

/// The fields that all formats have in common.
#[derive(Default, Deserialize)]
pub(super) struct Head<'a> {
    #[serde(default)]
    pub(super) format: u64,
    #[serde(borrow)]
    slots: Option<&'a RawValue>,
}

impl<'a> Head<'a> {
    /// Reads the head of a file. An array has none.
    pub(super) fn of(text: &'a str) -> serde_json::Result<Self> {
        if is_saved_file(text) { crate::from_json(text) } else { Ok(Self::default()) }
    }

    /// The array of slots at the same line and column as in `text`, for the positions of errors.
    pub(super) fn slots_in(&self, text: &str) -> Option<String> {
        let slots = self.slots?.get();
        // `slots` borrows from `text`, so the distance of the pointers is its offset. Everything
        // before it becomes spaces and line breaks, which the parser skips but counts.
        let start = slots.as_ptr().addr().checked_sub(text.as_ptr().addr())?;
        let before = text.bytes().take(start).map(|byte| if byte == b'\n' { '\n' } else { ' ' });
        Some(before.chain(slots.chars()).collect())
    }
}

/// Whether a slot file is an object, as in a `state_dir`, and not an array.
#[must_use]
pub fn is_saved_file(text: &str) -> bool {
    text.trim_start().starts_with('{')
}

/// The placement rules in a slot file.
///
/// # Errors
/// The rules in the file are invalid.
pub fn saved_rules(text: &str) -> serde_json::Result<RuleSet> {
    #[derive(Deserialize)]
    struct File {
        #[serde(default)]
        placement: RuleSet,
    }
    if is_saved_file(text) {
        crate::from_json(text).map(|file: File| file.placement)
    } else {
        Ok(RuleSet::default())
    }
}

/// The format of a slot file. `None`: the file is damaged.
#[must_use]
pub fn saved_format(text: &str) -> Option<u64> {
    Head::of(text).ok().map(|head| head.format)
}
