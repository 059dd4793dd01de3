//! The source of an import, as an operator has given it. It is printed and serialized without its password.

use std::fmt;

use config::{BackendUrl, BackendUrlError, Secret};
use serde::{Deserialize, Serialize, Serializer};

use crate::product::Refusal;

/// What is shown instead of a text that cannot be parsed. Any part of it may be a password.
pub(crate) const INVALID_SOURCE: &str = "an invalid address";

/// The refusal of a source that cannot be parsed.
pub(crate) const SOURCE_FORMS: &str =
    "a source must be `host:port` or `redis://[user:password@]host[:port]`";

/// An address, or a URL that may contain a password.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct SourceUrl(Secret);

impl SourceUrl {
    /// Wraps a text, which is checked when the import starts.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self(Secret::new(text))
    }

    /// The text with its password, for the request and for the store.
    pub(crate) fn expose(&self) -> &str {
        self.0.expose()
    }

    pub(crate) fn parse(&self) -> Result<BackendUrl, Refusal> {
        self.expose().parse().map_err(|error| match error {
            // These errors quote a part of the text, which may be a password.
            BackendUrlError::Address(_) | BackendUrlError::Database { .. } => {
                Refusal::new(SOURCE_FORMS)
            }
            _ => Refusal::new(error.to_string()),
        })
    }
}

impl fmt::Display for SourceUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.parse().as_ref().map_or(INVALID_SOURCE, |url| &url.addr))
    }
}

impl Serialize for SourceUrl {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
