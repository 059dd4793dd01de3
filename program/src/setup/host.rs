//! The address or name of a machine. It is safe in a path, a command, a unit and a settings file.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const NAME_BYTES_MAX: usize = 253;

/// The IP address or the host name of a machine, checked so that it needs no quoting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Host(String);

/// Why a text is not a [`Host`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HostError {
    #[error("other machines cannot connect to this address")]
    Unspecified,
    #[error(
        "give an IP address, or a host name of letters, digits, `-` and `.`, without a user or a \
         port"
    )]
    Malformed,
}

impl Host {
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(super) fn ip(&self) -> Option<IpAddr> {
        self.0.parse().ok()
    }

    /// The host as it is written before a port: an IPv6 address gets brackets.
    pub(super) fn bracketed(&self) -> String {
        if self.0.contains(':') { format!("[{self}]") } else { self.0.clone() }
    }

    /// The address on which the services of this machine listen. With a host name that is `0.0.0.0`, because
    /// Debian resolves a machine's own name to a loopback address.
    pub(super) fn listening(&self) -> Self {
        if self.ip().is_some() { self.clone() } else { Self("0.0.0.0".to_owned()) }
    }
}

impl FromStr for Host {
    type Err = HostError;

    fn from_str(text: &str) -> Result<Self, HostError> {
        if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
            if ip.is_unspecified() {
                return Err(HostError::Unspecified);
            }
            return Ok(Self(ip.to_string()));
        }
        // A fully qualified name may end with a dot. It is removed, because names in certificates
        // have none.
        let text = text.strip_suffix('.').unwrap_or(text);
        let is_label = |label: &str| {
            label.starts_with(|first: char| first.is_ascii_alphanumeric())
                && label
                    .chars()
                    .all(|character| character.is_ascii_alphanumeric() || character == '-')
        };
        // A last label of digits alone would be a mistyped IP address, such as `10.0.1`.
        let last = text.rsplit('.').next().unwrap_or_default();
        let is_name = text.split('.').all(is_label)
            && last.contains(|character: char| !character.is_ascii_digit());
        if !is_name || text.len() > NAME_BYTES_MAX {
            return Err(HostError::Malformed);
        }
        Ok(Self(text.to_ascii_lowercase()))
    }
}

impl TryFrom<String> for Host {
    type Error = HostError;

    fn try_from(text: String) -> Result<Self, HostError> {
        text.parse()
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
