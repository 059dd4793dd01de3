//! The address or name of a machine. It is safe in a path, a command, a unit and a settings file.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const NAME_BYTES_MAX: usize = 253;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Host(String);

impl Host {
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(super) fn ip(&self) -> Option<IpAddr> {
        self.0.parse().ok()
    }

    /// As it stands before a port.
    pub(super) fn bracketed(&self) -> String {
        if self.0.contains(':') { format!("[{self}]") } else { self.0.clone() }
    }

    /// The address on which its services listen. Debian resolves the name of a machine to a loopback address there.
    pub(super) fn listening(&self) -> Self {
        if self.ip().is_some() { self.clone() } else { Self("0.0.0.0".to_owned()) }
    }
}

impl FromStr for Host {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
            return match ip.is_unspecified() {
                true => Err("other machines cannot connect to this address".to_owned()),
                false => Ok(Self(ip.to_string())),
            };
        }
        // Certificates have a name without the dot of the root.
        let text = text.strip_suffix('.').unwrap_or(text);
        let is_label = |label: &str| {
            label.starts_with(|it: char| it.is_ascii_alphanumeric())
                && label.chars().all(|it| it.is_ascii_alphanumeric() || it == '-')
        };
        let last = text.rsplit('.').next().unwrap_or_default();
        let is_name =
            text.split('.').all(is_label) && last.contains(|it: char| !it.is_ascii_digit());
        if !is_name || text.len() > NAME_BYTES_MAX {
            return Err("give an IP address, or a host name of letters, digits, `-` and `.`, \
                        without a user or a port"
                .to_owned());
        }
        Ok(Self(text.to_ascii_lowercase()))
    }
}

impl TryFrom<String> for Host {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
