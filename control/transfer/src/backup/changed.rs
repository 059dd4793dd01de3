//! The keys and the functions that the changes of a group concern.
//!
//! Keys that occur in one change are a *family*. A load writes a family to one server, under staging names, and repeats its
//! changes there. So it does not matter which groups get the keys, or which of them are wanted.
//!
//! Bounds: the names of the keys that have changed in the seconds between the snapshot and the moment.

use std::collections::BTreeMap;

use command::Args;
use routing::BackendAddr;

use crate::copy::KeyId;
use crate::copy::changes::{Change, described_by_table, script_refusal};
use crate::copy::forms::FormContext;
use crate::error::{TransferError, failed, key_text, unfit};
use crate::shared::functions::IMPORT_MARK;

/// Fails for a change that a load could not repeat.
pub(super) fn check_replayable(
    args: &Args<'_>,
    addr: &BackendAddr,
    version: (u32, u32),
) -> Result<(), TransferError> {
    if let Some(reason) = script_refusal(args, addr, version) {
        return Err(unfit(reason));
    }
    // A pattern of `SORT` reads further keys that the command does not name. A load could not put
    // them into the family of the change.
    let is_pattern = |at| {
        (args.is_word(at, "by") || args.is_word(at, "get"))
            && args.get(at + 1).is_some_and(|pattern| pattern.contains(&b'*'))
    };
    let is_opaque = |change: &Change<'_>| {
        change.keys.is_empty() || (change.command == "sort" && (2..args.len()).any(is_pattern))
    };
    let is_refused = if args.is_word(0, "function") {
        args.is_word(1, "restore")
    } else {
        described_by_table(0, b"", args, &forms(version))
            .is_some_and(|all| all.iter().any(is_opaque))
    };
    if is_refused {
        Err(failed(format!(
            "{addr} has executed `{}` during the backup, in a form that a load could not repeat",
            key_text(args.get(0).unwrap_or_default()).to_uppercase()
        )))
    } else {
        Ok(())
    }
}

/// The context for rewriting changes into forms that a target of this Redis version accepts.
pub(super) fn forms(version: (u32, u32)) -> FormContext<'static> {
    FormContext {
        version,
        has_field_deadlines: if version >= (7, 2) { &|_| true } else { &|_| false },
    }
}

/// The code of function libraries by their names.
#[derive(Clone, Default)]
pub(super) struct Libraries(pub(super) BTreeMap<Vec<u8>, Vec<u8>>);

impl Libraries {
    /// Adds a library under the name in the first line of its code, such as `#!lua name=NAME`. Skips the mark
    /// of an import.
    pub(super) fn add(&mut self, code: &[u8]) {
        let line = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let name = line.split(u8::is_ascii_whitespace).find_map(|word| {
            word.split_at_checked(b"name=".len())
                .filter(|(prefix, _)| prefix.eq_ignore_ascii_case(b"name="))
        });
        let name = name.map_or(line, |(_, name)| name).iter().filter(|byte| !b"'\"".contains(byte));
        let name = Vec::from_iter(name.copied());
        if name != IMPORT_MARK.as_bytes() {
            self.0.insert(name, code.to_vec());
        }
    }

    /// Repeats a `FUNCTION` request.
    pub(super) fn change(&mut self, args: &Args<'_>) {
        let last = args.iter().last().unwrap_or_default();
        if args.is_word(1, "load") {
            self.add(last);
        } else if args.is_word(1, "delete") {
            self.0.remove(last);
        } else if args.is_word(1, "flush") {
            self.0.clear();
        }
    }
}

/// Where a family is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stage {
    /// Distinguishes the staging name of a key from all others.
    pub(super) number: usize,
    /// The number of the key that stands for the family.
    pub(super) family: usize,
    pub(super) target: usize,
}

/// The keys that the changes of a group concern. A name has one number in all databases,
/// because MOVE keeps it.
#[derive(Default)]
pub(super) struct ChangedKeys {
    /// The number of each name, and its databases.
    names: BTreeMap<Vec<u8>, (usize, Vec<u32>)>,
    /// A union-find forest: for each number, another number of its family. The number that stands for a
    /// family is its own parent.
    parents: Vec<usize>,
    /// The target of each family that has a wanted key, by the number that stands for the family.
    targets: BTreeMap<usize, usize>,
}

impl ChangedKeys {
    /// Adds the keys of a change.
    pub(super) fn add(&mut self, keys: impl Iterator<Item = KeyId>) {
        let mut first = None;
        for (database, name) in keys {
            let next = self.parents.len();
            let (number, databases) = self.names.entry(name).or_insert((next, Vec::new()));
            if !databases.contains(&database) {
                databases.push(database);
            }
            let number = *number;
            if number == next {
                self.parents.push(number);
            }
            let family = self.family(number);
            // Joins the family of this key to that of the first key of the change.
            if let Some(parent) = self.parents.get_mut(family) {
                *parent = *first.get_or_insert(family);
            }
        }
    }

    /// The number that stands for the family of `number`.
    fn family(&mut self, mut number: usize) -> usize {
        while let Some(&parent) = self.parents.get(number)
            && parent != number
        {
            // Skipping the parent keeps the chains short.
            let above = self.parents.get(parent).copied().unwrap_or(parent);
            if let Some(link) = self.parents.get_mut(number) {
                *link = above;
            }
            number = above;
        }
        number
    }

    /// Gives each family the target of one of its keys, after the last change. `target_of` returns `None` for unwanted keys.
    pub(super) fn place(&mut self, target_of: impl Fn(u32, &[u8]) -> Option<usize>) {
        // Points each number directly at the one that stands for its family. `stage_of` relies on
        // that.
        self.parents = (0..self.parents.len()).map(|number| self.family(number)).collect();
        for (name, (number, databases)) in &self.names {
            let target = databases.iter().find_map(|database| target_of(*database, name));
            self.targets.extend(self.parents.get(*number).copied().zip(target));
        }
    }

    /// Where a changed key is written. `None` if the key has no changes, or if its family has no wanted key.
    pub(super) fn stage_of(&self, database: u32, name: &[u8]) -> Option<Stage> {
        let (number, _) = self.names.get(name).filter(|(_, all)| all.contains(&database))?;
        let family = *self.parents.get(*number)?;
        Some(Stage { number: *number, family, target: *self.targets.get(&family)? })
    }

    /// All keys that have a stage.
    pub(super) fn staged(&self) -> impl Iterator<Item = (u32, &[u8], Stage)> {
        let keys = self.names.iter().flat_map(|(name, (_, all))| {
            all.iter().map(move |database| (*database, name.as_slice()))
        });
        keys.filter_map(|(database, name)| Some((database, name, self.stage_of(database, name)?)))
    }

    /// The first number that no key has.
    pub(super) fn count(&self) -> usize {
        self.parents.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_meet_in_changes_have_one_target() {
        let mut keys = ChangedKeys::default();
        for change in ["a", "b c", "d e", "f", "e b", "g h"] {
            keys.add(change.split(' ').map(|name| (0, name.into())));
        }
        keys.place(|_, name| b"adf".iter().position(|it| name == [*it]));
        let staged =
            keys.staged().map(|(_, name, stage)| format!("{}{}", key_text(name), stage.target));
        assert_eq!(Vec::from_iter(staged), ["a0", "b1", "c1", "d1", "e1", "f2"]);
        assert_eq!(keys.stage_of(1, b"a"), None);
    }

    #[test]
    fn libraries_are_found_by_their_first_line() {
        let mut libraries = Libraries::default();
        for code in ["#!lua name=a\n1", "#!LUA  NAME='a'\r\n2", "#!lua name=b\nname=a"] {
            libraries.add(code.as_bytes());
        }
        assert_eq!(Vec::from_iter(libraries.0.keys().map(|it| key_text(it))), ["a", "b"]);
        assert!(libraries.0[&b"a"[..]].ends_with(b"2"));
    }
}
