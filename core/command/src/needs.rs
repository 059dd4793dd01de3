//! What a request needs from the rules of an ACL user: access to its keys, and its channels.

use smallvec::SmallVec;

use crate::answer::CATEGORIES;
use crate::keys::{self, KeyPosition, KeySpec};
use crate::{Args, Command, KeyAccess, data};

/// The options with which SET returns the old value, or reveals it by a comparison.
const READING_SET_OPTIONS: [&str; 5] = ["get", "ifeq", "ifne", "ifdeq", "ifdne"];

impl Command {
    /// The command's ACL categories, without `@`.
    #[must_use]
    pub fn categories(&self) -> Vec<String> {
        let info = data::parse(self.info);
        let categories = data::elements(&info).and_then(|info| info.get(CATEGORIES));
        let names = categories.into_iter().flat_map(data::texts);
        names.filter_map(|name| name.strip_prefix('@')).map(str::to_owned).collect()
    }

    /// The index of each key of a request, with its access. `None` if some keys cannot be found.
    #[must_use]
    pub fn needed_keys(&self, args: &Args<'_>) -> Option<SmallVec<(usize, KeyAccess), 16>> {
        let mut positions = SmallVec::new();
        // A script or a function with 0 keys. `keys::find` would report that as an error.
        let has_no_keys = self.flags.no_mandatory_keys && args.get(2) == Some(b"0");
        if !has_no_keys {
            keys::find(self, args, &mut positions).ok()?;
        }
        let reads_old = || {
            (3..args.len()).any(|at| READING_SET_OPTIONS.iter().any(|word| args.is_word(at, word)))
        };
        let access = |position: KeyPosition| match self.name() {
            "set" => KeyAccess { reads: reads_old(), writes: true },
            "bitfield" => KeyAccess { reads: true, writes: !keys::bitfield_only_reads(args) },
            _ => self.key_specs.get(position.spec).map_or(KeyAccess::ALL, KeySpec::access),
        };
        Some(positions.into_iter().map(|position| (position.index, access(position))).collect())
    }

    /// The widest access that a request with this number of arguments needs for its [only
    /// key](Self::only_key).
    #[must_use]
    #[inline]
    pub fn only_key_access(&self, args: usize) -> KeyAccess {
        match self.key_specs.first() {
            _ if args == 3 && self.name() == "set" => KeyAccess { reads: false, writes: true },
            spec => spec.map_or(KeyAccess::ALL, KeySpec::access),
        }
    }

    /// The indexes of the channels that a request publishes on or subscribes to, and whether they are patterns.
    #[must_use]
    pub fn needed_channels(&self, args: usize) -> (std::ops::Range<usize>, bool) {
        match self.name() {
            "publish" | "spublish" => (1..2, false),
            "subscribe" | "ssubscribe" => (1..args, false),
            "psubscribe" => (1..args, true),
            _ => (0..0, false),
        }
    }
}
