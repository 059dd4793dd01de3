//! A set of slots.

use std::fmt;

use routing::{KeySpace, SlotId};
use serde::{Deserialize, Serialize};

/// A sorted set of slots. Its text form is `0-99,200`.
///
/// JSON can contain the slots of every key space. The receiver of a request has to [`check`](Self::check)
/// them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SlotSet(Vec<SlotId>);

impl SlotSet {
    /// The set of these slots.
    #[must_use]
    pub fn of(mut slots: Vec<SlotId>) -> Self {
        slots.sort_unstable();
        slots.dedup();
        Self(slots)
    }

    /// The number of slots.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the set contains a slot.
    #[must_use]
    pub fn contains(&self, slot: SlotId) -> bool {
        self.0.binary_search(&slot).is_ok()
    }

    /// All slots in order.
    pub fn iter(&self) -> impl Iterator<Item = SlotId> + '_ {
        self.0.iter().copied()
    }

    /// Splits the set into sets of at most this size.
    pub fn chunks(&self, size: usize) -> impl Iterator<Item = Self> + '_ {
        self.0.chunks(size.max(1)).map(|slots| Self(slots.to_vec()))
    }
}

impl SlotSet {
    /// Parses the text form.
    ///
    /// # Errors
    /// The text has another form, or the key space has fewer slots.
    pub fn parse(text: &str, key_space: KeySpace) -> Result<Self, String> {
        let number = |text: &str| -> Result<u16, String> {
            let wrong = || not_a_slot(text, key_space);
            // `parse` alone would accept a sign.
            if !text.bytes().all(|byte| byte.is_ascii_digit()) {
                return Err(wrong());
            }
            let number: u16 = text.parse().map_err(|_| wrong())?;
            key_space.slot(number).map(SlotId::number).ok_or_else(wrong)
        };
        let mut slots = Vec::new();
        for part in text.split(',').map(str::trim) {
            let (first, last) = match part.split_once('-') {
                Some((first, last)) => (number(first.trim())?, number(last.trim())?),
                None => (number(part)?, number(part)?),
            };
            if first > last {
                return Err(format!("`{part}` is not a range"));
            }
            slots.extend((first..=last).filter_map(|number| key_space.slot(number)));
        }
        Ok(Self::of(slots))
    }

    /// Checks that a key space has all slots of the set.
    ///
    /// # Errors
    /// The key space does not have the highest slot of the set. The text names that slot.
    pub fn check(&self, key_space: KeySpace) -> Result<(), String> {
        match self.0.last() {
            Some(last) if last.number() > key_space.last_slot() => {
                Err(not_a_slot(&last.to_string(), key_space))
            }
            _ => Ok(()),
        }
    }
}

fn not_a_slot(text: &str, key_space: KeySpace) -> String {
    format!("`{text}` is not a slot, slots are 0 to {}", key_space.last_slot())
}

impl TryFrom<String> for SlotSet {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        // The receiver's key space is unknown here, so the one with the most slots is used.
        if text.is_empty() { Ok(Self::default()) } else { Self::parse(&text, KeySpace::Cluster) }
    }
}

impl From<SlotSet> for String {
    fn from(slots: SlotSet) -> Self {
        slots.to_string()
    }
}

impl fmt::Display for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_next = |a: &SlotId, b: &SlotId| a.number() + 1 == b.number();
        for (place, range) in self.0.chunk_by(is_next).enumerate() {
            let comma = if place > 0 { "," } else { "" };
            match range {
                [first, .., last] => write!(f, "{comma}{first}-{last}")?,
                [only] => write!(f, "{comma}{only}")?,
                [] => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Result<&str, &str>) {
        let slots = SlotSet::parse(text, KeySpace::Codis).map(|slots| slots.to_string());
        assert_eq!(slots.as_deref().map_err(String::as_str), expected, "{text}");
    }

    #[test]
    fn slots_are_numbers_and_ranges() {
        check("0-99,200", Ok("0-99,200"));
        check("5, 3,4 , 1", Ok("1,3-5"));
        check("7,7,6-8", Ok("6-8"));
        check("0-1023", Ok("0-1023"));
    }

    #[test]
    fn invalid_slots_are_refused() {
        let wrong = |text: &str| format!("`{text}` is not a slot, slots are 0 to 1023");
        check("", Err(&wrong("")));
        check("1,", Err(&wrong("")));
        check("1024", Err(&wrong("1024")));
        check("+1", Err(&wrong("+1")));
        check("1-x", Err(&wrong("x")));
        check("9-8", Err("`9-8` is not a range"));
    }

    #[test]
    fn a_set_from_json_is_checked_by_the_receiver() {
        let slots: SlotSet = serde_json::from_str(r#""7,1024""#).unwrap();
        assert_eq!(slots.check(KeySpace::Cluster), Ok(()));
        let text = "`1024` is not a slot, slots are 0 to 1023";
        assert_eq!(slots.check(KeySpace::Codis), Err(text.to_owned()));
        assert_eq!(SlotSet::default().check(KeySpace::Codis), Ok(()));
    }
}
