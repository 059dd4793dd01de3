//! Checks addresses: `host:port`, where the host is a name, an IPv4 address or an IPv6 address in
//! brackets.
//!
//! Host names are not resolved here.

use routing::quotable;
use thiserror::Error;

/// The beginning of an address that is only reached with TLS.
pub(crate) const TLS_SCHEME: &str = "rediss://";

/// An invalid address.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AddrError {
    /// The text is not `host:port`.
    #[error(
        "`{}` is not an address, use host:port, like `127.0.0.1:6379` or `[::1]:6379`",
        quotable(.text)
    )]
    Form {
        /// The input.
        text: String,
    },
    /// There is no host.
    #[error("`{text}` is only a port, write `127.0.0.1:{text}` or `HOST:{text}`")]
    OnlyPort {
        /// The input.
        text: String,
    },
    /// The end of an IPv6 address without brackets can be a port.
    #[error(
        "`{host}:{port}` has two meanings, write `[{host}]:{port}` if {port} is the port, or \
         `[{host}:{port}]` if it belongs to the address"
    )]
    Ipv6Port {
        /// The input before its last colon.
        host: String,
        /// The input after its last colon.
        port: String,
    },
    /// A path.
    #[error(
        "`{}` is a path, use host:port; only `unix_socket` and the servers of a proxy can be \
         Unix sockets",
        quotable(.text)
    )]
    UnixSocket {
        /// The input.
        text: String,
    },
    /// A URL that requires TLS.
    #[error(
        "a setting decides whether this address has TLS (docs/operating/tls.md): use host:port"
    )]
    Tls,
    /// The URL of another kind of server.
    #[error("`{}://` is not supported here, use host:port", quotable(.scheme))]
    Scheme {
        /// The scheme.
        scheme: String,
    },
    /// A URL with a user or a password. The error does not repeat the input, to keep them secret.
    #[error("this address cannot contain a user or a password, use host:port")]
    Credentials,
    /// Port 0 is only valid for listening.
    #[error("`{text}` has port 0, which is only valid for listening")]
    PortZero {
        /// The input.
        text: String,
    },
}

/// Checks an address to listen on. With port 0 the system chooses a port.
pub(crate) fn check_bindable(text: &str) -> Result<&str, AddrError> {
    port(text).map(|_| text)
}

/// Checks an address to connect to.
///
/// # Errors
/// When the address is invalid or has port 0.
pub fn check_connectable(text: &str) -> Result<&str, AddrError> {
    match port(text)? {
        0 => Err(AddrError::PortZero { text: text.to_owned() }),
        _ => Ok(text),
    }
}

/// Checks the address of a server, which may require TLS.
///
/// # Errors
/// As for [`check_connectable`].
pub fn check_server(text: &str) -> Result<&str, AddrError> {
    check_connectable(text.strip_prefix(TLS_SCHEME).unwrap_or(text)).map(|_| text)
}

/// Adds the default port if the address has none.
pub(crate) fn with_default_port(text: &str, port: u16) -> Result<String, AddrError> {
    let has_port = if text.starts_with('[') { !text.ends_with(']') } else { text.contains(':') };
    let complete = if has_port { text.to_owned() } else { format!("{text}:{port}") };
    check_connectable(&complete)?;
    Ok(complete)
}

/// The host of an address, without brackets.
pub(crate) fn host(text: &str) -> &str {
    let host = text.rsplit_once(':').map_or(text, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Checks that an address is `host:port`, and returns the port.
pub(crate) fn port(text: &str) -> Result<u16, AddrError> {
    let refused = || AddrError::Form { text: text.to_owned() };
    let (host, port) = text.rsplit_once(':').ok_or_else(refused)?;
    let bracketed = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    let is_host = match bracketed {
        Some(inner) => inner.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            !host.is_empty()
                && host.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
        }
    };
    if is_host && port.bytes().all(|b| b.is_ascii_digit()) {
        port.parse().map_err(|_| refused())
    } else {
        Err(refused())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_a_host_and_a_port() {
        for text in ["127.0.0.1:6379", "redis_1.internal:1", "[::1]:65535", "a:1"] {
            assert_eq!(check_connectable(text), Ok(text));
        }
        for text in ["", ":", "a", "a:", ":1", "a:65536", "a:+1", "::1:1", "[]:1", "a b:1", "a@b:1"]
        {
            assert!(check_bindable(text).is_err(), "`{text}`");
        }
    }

    #[test]
    fn port_zero_is_only_valid_for_listening() {
        assert!(check_bindable("127.0.0.1:0").is_ok());
        assert!(check_connectable("127.0.0.1:0").is_err());
    }

    #[test]
    fn the_default_port_is_added() {
        assert_eq!(with_default_port("a", 6379), Ok("a:6379".to_owned()));
        assert_eq!(with_default_port("[::1]", 1), Ok("[::1]:1".to_owned()));
        assert_eq!(with_default_port("a:2", 1), Ok("a:2".to_owned()));
        assert!(with_default_port("a:", 1).is_err());
    }

    #[test]
    fn the_host_of_an_address_has_no_brackets() {
        assert_eq!(host("[::1]:6379"), "::1");
        assert_eq!(host("redis-1:6379"), "redis-1");
    }
}
