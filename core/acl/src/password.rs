//! The passwords of a user.

use std::fmt::{self, Write as _};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

/// The SHA-256 of a password in hex digits, as servers store it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordHash(String);

impl PasswordHash {
    /// Hashes a password.
    #[must_use]
    pub fn of(password: &[u8]) -> Self {
        let mut digits = String::with_capacity(64);
        for byte in Sha256::digest(password) {
            let _ = write!(digits, "{byte:02x}");
        }
        Self(digits)
    }

    /// Parses 64 hex digits in lower case.
    #[must_use]
    pub fn parse(digits: &[u8]) -> Option<Self> {
        let is_valid = digits.len() == 64
            && digits.iter().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        is_valid.then(|| Self(String::from_utf8_lossy(digits).into_owned()))
    }

    /// The digits.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Who can log in as a user. By default, nobody.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Passwords {
    /// Whether the user is enabled by the rule `on`.
    pub is_enabled: bool,
    /// Whether the rule `nopass` accepts any password.
    pub accepts_any: bool,
    /// The valid passwords.
    pub hashes: Vec<PasswordHash>,
}

impl Passwords {
    /// Whether a login is valid. `nopass` does not count if the proxy has a password of its own.
    #[must_use]
    pub fn accepts(&self, password: &PasswordHash, has_proxy_password: bool) -> bool {
        // `ct_eq` takes constant time, so the duration does not reveal how much of a hash matches.
        let is_known =
            self.hashes.iter().any(|hash| hash.0.as_bytes().ct_eq(password.0.as_bytes()).into());
        self.is_enabled && (is_known || (self.accepts_any && !has_proxy_password))
    }

    /// Applies a rule. Returns false if it does not concern logins.
    pub(crate) fn apply(&mut self, rule: &[u8]) -> Result<bool, &'static str> {
        let hash = |kind: u8, text| match kind {
            b'>' | b'<' => Ok(PasswordHash::of(text)),
            _ => PasswordHash::parse(text).ok_or("a hash must have 64 hex digits in lower case"),
        };
        match (&rule.to_ascii_lowercase()[..], rule) {
            (word @ (b"on" | b"off"), _) => self.is_enabled = word == b"on",
            (word @ (b"nopass" | b"resetpass"), _) => {
                (self.accepts_any, self.hashes) = (word == b"nopass", Vec::new());
            }
            (_, [kind @ (b'>' | b'#'), text @ ..]) => {
                self.hashes.push(hash(*kind, text)?);
                self.accepts_any = false;
            }
            (_, [kind @ (b'<' | b'!'), text @ ..]) => {
                let removed = Some(hash(*kind, text)?).filter(|hash| self.hashes.contains(hash));
                let removed = removed.ok_or("the user does not have the password to remove")?;
                self.hashes.retain(|hash| *hash != removed);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
