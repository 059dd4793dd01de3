//! What the analysis knows about a value of a script: all that it may be.
//!
//! Bounds: [`TEXTS_MAX`] literal texts in one value, with [`TEXT_BYTES_MAX`] bytes each.

use std::collections::BTreeSet;

use super::library::Builtin;
use super::syntax::{FunctionId, TableId};

/// Further texts count as [`Origin::Computed`], so a loop that appends to a text has an end.
const TEXTS_MAX: usize = 16;
const TEXT_BYTES_MAX: usize = 64;

/// Where a value may come from.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// `KEYS[1]`
    FirstKey,
    /// Any element of `KEYS`.
    DeclaredKey,
    /// The first key, followed by literal texts.
    FirstKeyAndText,
    /// The first key, followed by other values.
    FirstKeyAndValue,
    /// Any declared key, followed by something.
    DeclaredKeyAndMore,
    Literal(Vec<u8>),
    /// This text, followed by other values.
    Prefixed(Vec<u8>),
    /// This text, followed by values of which one is a declared key. So it has the hash tag of that key.
    PrefixedKey(Vec<u8>),
    /// The script puts a value into braces.
    OwnHashTag,
    /// An element of `ARGV`, or a part of one.
    Argument,
    /// An element of `ARGV` or a part of one, followed by something.
    ArgumentAndMore,
    /// The value begins with the reply to a command, or with a part of one.
    Reply,
    /// Anything, also a table or a function that the analysis has lost track of.
    Computed,
    Table(TableId),
    Function(FunctionId),
    Builtin(Builtin),
}

impl Origin {
    /// The origin of a literal text.
    pub(super) fn literal(text: &[u8]) -> Self {
        if text.len() > TEXT_BYTES_MAX {
            Self::prefixed(text)
        } else {
            Self::Literal(text.to_vec())
        }
    }

    /// The origin of a value that begins with a text.
    fn prefixed(text: &[u8]) -> Self {
        let kept = text.get(..TEXT_BYTES_MAX).unwrap_or(text);
        if text.contains(&b'{') && !has_hash_tag(kept) {
            Self::OwnHashTag
        } else {
            Self::Prefixed(kept.to_vec())
        }
    }

    /// The literal text with which the value begins.
    pub(super) fn text(&self) -> Option<&[u8]> {
        match self {
            Self::Literal(text) | Self::Prefixed(text) | Self::PrefixedKey(text) => Some(text),
            _ => None,
        }
    }

    pub(super) fn has_brace(&self) -> bool {
        *self == Self::OwnHashTag || self.text().is_some_and(|text| text.contains(&b'{'))
    }

    pub(super) fn contains_declared_key(&self) -> bool {
        matches!(
            self,
            Self::FirstKey
                | Self::DeclaredKey
                | Self::FirstKeyAndText
                | Self::FirstKeyAndValue
                | Self::DeclaredKeyAndMore
                | Self::PrefixedKey(_)
        )
    }

    /// The origin of `self .. next`.
    fn followed_by(&self, next: &Self) -> Self {
        match (self, next) {
            (Self::Literal(text), _) if text.is_empty() => next.clone(),
            (Self::Literal(text), Self::Literal(more)) => {
                Self::literal(&[&text[..], more].concat())
            }
            (Self::Literal(text), _) => {
                let longer = [text, next.text().unwrap_or_default()].concat();
                Self::prefixed(&longer).followed_by(next)
            }
            // Only the first hash tag of a key counts.
            (Self::Prefixed(text), _) if has_hash_tag(text) => self.clone(),
            (Self::Argument | Self::ArgumentAndMore, _) => Self::ArgumentAndMore,
            (Self::Reply | Self::OwnHashTag, _) => self.clone(),
            (Self::Computed | Self::Table(_) | Self::Function(_) | Self::Builtin(_), _) => {
                Self::Computed
            }
            _ if next.has_brace() => Self::OwnHashTag,
            (Self::Prefixed(text), _) if next.contains_declared_key() => {
                Self::PrefixedKey(text.clone())
            }
            (Self::Prefixed(_) | Self::PrefixedKey(_), _) => self.clone(),
            (Self::FirstKey | Self::FirstKeyAndText, Self::Literal(_)) => Self::FirstKeyAndText,
            (Self::FirstKey | Self::FirstKeyAndText | Self::FirstKeyAndValue, _) => {
                Self::FirstKeyAndValue
            }
            (Self::DeclaredKey | Self::DeclaredKeyAndMore, _) => Self::DeclaredKeyAndMore,
        }
    }
}

fn has_hash_tag(text: &[u8]) -> bool {
    routing::KeySpace::Codis.hash_tag(text).is_some()
}

/// All origins of a value. `nil` and booleans have none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Value(BTreeSet<Origin>);

impl From<Origin> for Value {
    fn from(origin: Origin) -> Self {
        Self(BTreeSet::from([origin]))
    }
}

impl Value {
    pub(super) fn origins(&self) -> impl ExactSizeIterator<Item = &Origin> {
        self.0.iter()
    }

    /// Adds an origin. Returns whether it is new.
    pub(super) fn insert(&mut self, origin: Origin) -> bool {
        // The three variants with a text are declared from `Literal` to just before `OwnHashTag`,
        // so this range of the set contains exactly them.
        let is_full =
            || self.0.range(Origin::Literal(Vec::new())..Origin::OwnHashTag).count() >= TEXTS_MAX;
        if origin.text().is_some() && !self.0.contains(&origin) && is_full() {
            return self.0.insert(Origin::Computed);
        }
        self.0.insert(origin)
    }

    /// Adds the origins of another value. Returns whether any is new.
    pub(super) fn add(&mut self, other: &Self) -> bool {
        let mut has_grown = false;
        for origin in other.origins() {
            has_grown |= self.insert(origin.clone());
        }
        has_grown
    }

    /// The value of `self .. next`.
    pub(super) fn followed_by(&self, next: &Self) -> Self {
        let mut joined = Self::default();
        for first in self.origins() {
            for second in next.origins() {
                joined.insert(first.followed_by(second));
            }
        }
        joined
    }
}

/// The arguments or the results of a call.
#[derive(Clone, Debug, Default)]
pub(super) struct Values {
    pub(super) first: Vec<Value>,
    /// What any value after those in `first` may be. `None` if there are exactly the values in `first`.
    pub(super) others: Option<Value>,
}

impl Values {
    pub(super) fn exactly(first: impl Into<Vec<Value>>) -> Self {
        Self { first: first.into(), others: None }
    }

    /// Any number of values like this one.
    pub(super) fn repeated(value: impl Into<Value>) -> Self {
        Self { first: Vec::new(), others: Some(value.into()) }
    }

    /// The number of all origins, as a measure of work.
    pub(super) fn size(&self) -> usize {
        self.first.iter().chain(&self.others).map(|value| value.origins().len()).sum()
    }

    pub(super) fn get(&self, index: usize) -> Value {
        self.first.get(index).or(self.others.as_ref()).cloned().unwrap_or_default()
    }

    /// What any value from this index on may be.
    pub(super) fn any_from(&self, index: usize) -> Value {
        let mut any = self.others.clone().unwrap_or_default();
        for value in self.first.iter().skip(index) {
            any.add(value);
        }
        any
    }

    /// What these or other values may be. Their number is unknown then.
    pub(super) fn or(&self, other: &Self) -> Self {
        let either = |index| {
            let mut value = self.get(index);
            value.add(&other.get(index));
            value
        };
        let count = self.first.len().max(other.first.len());
        Self { first: (0..count).map(either).collect(), others: Some(either(count)) }
    }
}
