//! The address of a backend: `host:port`, where the host is a name, an IPv4 or an IPv6 address. `rediss://host:port` requires TLS, and
//! a path is a Unix socket.
//!
//! Addresses are compared as strings, and host names are not resolved. Cloning is cheap, because
//! clones share the string.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::RoutingError;

/// The beginning of an address that requires TLS.
pub const TLS_SCHEME: &str = "rediss://";

/// An address as servers name it: without its scheme.
#[must_use]
pub fn host_and_port(addr: &str) -> &str {
    addr.strip_prefix(TLS_SCHEME).unwrap_or(addr)
}

/// The machine of an address, as far as its text shows it. Two names of one machine count as two.
#[must_use]
pub fn machine_of(addr: &str) -> String {
    let place = host_and_port(addr);
    let host = place.rsplit_once(':').map_or(place, |(host, _)| host).trim_matches(['[', ']']);
    let is_local = addr.starts_with('/') || matches!(host, "127.0.0.1" | "::1");
    if is_local { "localhost".to_owned() } else { host.to_ascii_lowercase() }
}

/// The part of a supposed address that is safe to quote in an error or a log. A valid address stays as it is.
///
/// People paste URLs and connection strings with passwords. So this only keeps what has the form of a scheme, a host and a
/// port, or of a path.
#[must_use]
pub fn quotable(text: &str) -> Cow<'_, str> {
    /// A longer text cannot be a host name with a port.
    const BYTES_MAX: usize = 300;
    /// The maximum length of a mistyped port, including its separator.
    const PORT_BYTES_MAX: usize = 7;
    // In a URL, the user and the password come before an `@`.
    if text.contains('@') || text.len() > BYTES_MAX {
        return "***".into();
    }
    let after_word = text.trim_start_matches(|c: char| c.is_ascii_alphabetic());
    let place = after_word.strip_prefix("://").unwrap_or(text);
    let rest = place.trim_start_matches(|c: char| c.is_alphanumeric() || "._-+/[*".contains(c));
    // The pieces of an IP address or a port: up to five hex digits.
    let is_number =
        |part: &str| part.len() <= 5 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_port = rest.len() <= PORT_BYTES_MAX && !rest.contains('=');
    if is_port || rest.split([':', ']', '.', '/']).all(is_number) {
        return text.into();
    }
    format!("{}***", text.strip_suffix(rest).unwrap_or_default()).into()
}

/// The address of a Redis server, `host:port`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BackendAddr(Arc<str>);

impl BackendAddr {
    /// Returns the whole address. IPv6 addresses are in brackets.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the address requires TLS.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        self.0.starts_with(TLS_SCHEME)
    }

    /// This host and port, with or without TLS. Servers name other servers without a scheme.
    #[must_use]
    pub fn with_tls(&self, is_tls: bool) -> Self {
        let scheme = if is_tls { TLS_SCHEME } else { "" };
        Self(format!("{scheme}{}", host_and_port(&self.0)).into())
    }

    /// The path of a Unix socket.
    #[must_use]
    pub fn path(&self) -> Option<&str> {
        Some(&*self.0).filter(|text| text.starts_with('/'))
    }

    /// The host without brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        let place = host_and_port(&self.0);
        let host = place.rsplit_once(':').map_or(place, |(host, _)| host);
        host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host)
    }

    /// The port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.0.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(0)
    }
}

impl FromStr for BackendAddr {
    type Err = RoutingError;

    fn from_str(text: &str) -> Result<Self, RoutingError> {
        let refused = || RoutingError::Address { text: quotable(text).into() };
        if text.starts_with('/') && text.chars().all(|c| c.is_ascii_graphic() && c != ':') {
            return Ok(Self(Arc::from(text)));
        }
        let (host, port) = host_and_port(text).rsplit_once(':').ok_or_else(refused)?;
        let is_bracketed = host.starts_with('[') && host.ends_with(']') && host.len() > 2;
        let is_plain = !host.is_empty() && !host.contains([':', '[', ']']);
        let is_clean = host.chars().all(|c| c.is_ascii_graphic() && !matches!(c, '@' | '/'));
        let is_port = port.parse::<u16>().is_ok_and(|port| port > 0)
            && port.bytes().all(|b| b.is_ascii_digit());
        if is_port && is_clean && (is_bracketed || is_plain) {
            Ok(Self(Arc::from(text)))
        } else {
            Err(refused())
        }
    }
}

impl fmt::Display for BackendAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for BackendAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Option<(&str, u16)>) {
        let parsed = text.parse::<BackendAddr>();
        let got = parsed.as_ref().ok().map(|addr| (addr.host(), addr.port()));
        assert_eq!(got, expected, "`{text}`");
    }

    #[test]
    fn only_hosts_and_ports_are_quoted() {
        for text in ["a-1.b_2:65535", "rediss://[::ffff:127.0.0.1]:1", "/run/a.sock", "a:63x9", ""]
        {
            assert_eq!(quotable(text), text);
        }
        for (text, expected) in [
            ("redis://:secret@a:1", "***"),
            ("redis://user:my-secret", "redis://user***"),
            ("a:1,password=x@y", "***"),
            ("a:6379:deadbeef", "a***"),
            ("password=x", "password***"),
            ("unix:///a?password=x", "unix:///a***"),
        ] {
            assert_eq!(quotable(text), expected);
        }
    }

    #[test]
    fn addresses_are_host_and_port() {
        check("127.0.0.1:6379", Some(("127.0.0.1", 6379)));
        check("redis-1.internal:1", Some(("redis-1.internal", 1)));
        check("[::1]:6379", Some(("::1", 6379)));
        check("rediss://[::1]:6379", Some(("::1", 6379)));
        assert_eq!("/run/a.sock".parse::<BackendAddr>().unwrap().path(), Some("/run/a.sock"));
    }

    #[test]
    fn invalid_addresses_are_refused() {
        for text in ["", ":", "host", "host:", ":6379", "host:0", "host:65536", "host:+1"] {
            check(text, None);
        }
        for text in ["::1:6379", "[]:6379", "[::1]", "a b:1", "user@host:1", "a/b:1"] {
            check(text, None);
        }
    }
}
