//! A string that must not be printed.
//!
//! A [`Secret`] is formatted as `***`, so passwords do not appear in logs, errors or pages.
//! It does not implement `Serialize`. [`Secret::expose`] and [`Secret::serialize_exposed`] are the only ways to the string.

use std::fmt;

use serde::{Deserialize, Serializer};
use subtle::ConstantTimeEq as _;

/// A password or another secret string.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    /// Wraps a string.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The string itself. Never log it.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// For `serialize_with`, in a message whose receiver needs the string. Never log such a message.
    ///
    /// # Errors
    /// The serializer fails.
    pub fn serialize_exposed<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }

    /// Whether the string is empty, which means "no password" everywhere.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the strings are equal. The time does not depend on the position of a difference.
    #[must_use]
    pub fn matches(&self, given: &[u8]) -> bool {
        self.0.as_bytes().ct_eq(given).into()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_secret_matches() {
        let secret = Secret::new("abc");
        assert!(secret.matches(b"abc"));
        for wrong in ["", "a", "ab", "abd", "abcd", "ABC"] {
            assert!(!secret.matches(wrong.as_bytes()), "{wrong}");
        }
    }
}
