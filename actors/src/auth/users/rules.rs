//! Reads the reply to ACL GETUSER: whether a password is valid, and whether the user has any restrictions.
//!
//! Pure. The proxy does not evaluate permissions for commands, keys or channels: the servers do that.

use std::fmt::{self, Write as _};

use resp::value::Value;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

/// The SHA-256 of a password in hex digits, as servers store it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PasswordHash(String);

/// What a user may access without any restriction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum UserScope {
    #[default]
    Limited,
    /// `~*`, without selectors.
    AllKeys,
    /// `+@all ~* &*`, in all databases.
    Everything,
}

/// A user on one server. The default is a user that does not exist.
#[derive(Default)]
pub(crate) struct UserRules {
    pub(crate) exists: bool,
    is_enabled: bool,
    accepts_any_password: bool,
    hashes: Vec<Vec<u8>>,
    pub(crate) scope: UserScope,
}

impl PasswordHash {
    pub(crate) fn of(password: &[u8]) -> Self {
        let mut digits = String::with_capacity(64);
        for byte in Sha256::digest(password) {
            let _ = write!(digits, "{byte:02x}");
        }
        Self(digits)
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl UserRules {
    /// Parses a reply in RESP2. `None` for an error, and for servers before Redis 7, which have no ACL DRYRUN.
    pub(crate) fn parse(reply: &[u8]) -> Option<Self> {
        let (value, _) = Value::decode(reply).ok()??;
        if value.is_null() {
            return Some(Self::default());
        }
        let (pairs, _) = value.as_array()?.as_chunks::<2>();
        let field = |wanted: &str| {
            pairs.iter().find_map(|[name, value]| (name.as_str() == Some(wanted)).then_some(value))
        };
        let is = |name, text: &str| field(name).and_then(Value::as_str) == Some(text);
        let (flags, hashes) = (field("flags")?.as_array()?, field("passwords")?.as_array()?);
        let has_flag = |wanted: &str| flags.iter().any(|flag| flag.as_str() == Some(wanted));
        let has_selectors = !field("selectors")?.as_array()?.is_empty();
        // Only Valkey has this field.
        let has_all_databases = field("databases").is_none() || is("databases", "alldbs");
        let scope = match is("keys", "~*") {
            true if is("commands", "+@all") && is("channels", "&*") && has_all_databases => {
                UserScope::Everything
            }
            true if !has_selectors => UserScope::AllKeys,
            _ => UserScope::Limited,
        };
        Some(Self {
            exists: true,
            is_enabled: has_flag("on"),
            accepts_any_password: has_flag("nopass"),
            hashes: hashes.iter().filter_map(Value::as_bytes).map(Vec::from).collect(),
            scope,
        })
    }

    /// Whether the user can log in with a password. `nopass` does not count if the proxy requires a password.
    pub(crate) fn accepts(&self, password: &PasswordHash, requires_password: bool) -> bool {
        let is_known = self.hashes.iter().any(|hash| hash.ct_eq(password.0.as_bytes()).into());
        self.is_enabled && (is_known || (self.accepts_any_password && !requires_password))
    }
}
