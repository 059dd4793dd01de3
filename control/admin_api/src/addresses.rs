//! The addresses of a proxy: as part of its token, and as advertised to dashboards and clients.
//!
//! Nobody can connect to `0.0.0.0`. A proxy that listens on it advertises the machine's host name if
//! this resolves to a global address, else the address of the first interface that has one. The settings
//! `host_admin` and `host_proxy` override this.
//!
//! Names are resolved once, at start, with a timeout.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener};
use std::time::Duration;

use config::ProtoType;
use thiserror::Error;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// The timeout for the machine's own name, which should be in a local file.
const HOSTNAME_TIMEOUT: Duration = Duration::from_millis(30);

/// The timeout for a configured name.
const CONFIGURED_NAME_TIMEOUT: Duration = Duration::from_secs(5);

/// A configured address that cannot be advertised.
#[derive(Debug, Error)]
pub enum AddressError {
    /// The name does not resolve.
    #[error("`{key}` is `{text}`, which does not resolve: {error}")]
    Unresolved {
        /// The setting.
        key: &'static str,
        /// Its value.
        text: String,
        /// The error of the resolver.
        error: io::Error,
    },
    /// Nobody can connect to `0.0.0.0`.
    #[error("`{key}` is `{text}`, which is not the address of a machine")]
    Unspecified {
        /// The setting.
        key: &'static str,
        /// Its value.
        text: String,
    },
}

/// The address of a listener as a codis-proxy writes it into its token.
///
/// With `tcp` and `0.0.0.0`, Go opens a socket for IPv4 and IPv6 if the machine has both, and prints its
/// address as `[::]`. With `tcp4` it prints `0.0.0.0`.
#[must_use]
pub fn codis_text(local: SocketAddr, proto: ProtoType) -> String {
    go_text(local, proto, supports_ipv6)
}

fn go_text(local: SocketAddr, proto: ProtoType, has_ipv6: impl FnOnce() -> bool) -> String {
    let is_any = local.is_ipv4() && local.ip().is_unspecified();
    if is_any && proto == ProtoType::Tcp && has_ipv6() {
        SocketAddr::from((Ipv6Addr::UNSPECIFIED, local.port())).to_string()
    } else {
        local.to_string()
    }
}

/// Whether this machine supports IPv6: a socket can be bound to `[::]`.
fn supports_ipv6() -> bool {
    TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok()
}

/// The advertised address of a listener. `configured` is the value of the setting `key`, or empty.
///
/// # Errors
/// The configured address cannot be used.
pub async fn advertised(
    key: &'static str,
    configured: &str,
    local: SocketAddr,
    hostname: &str,
) -> Result<String, AddressError> {
    if !configured.is_empty() {
        return check_configured(key, configured).await.map(|()| configured.to_owned());
    }
    if !local.ip().is_unspecified() {
        return Ok(local.to_string());
    }
    if is_reachable_name(hostname, local.port()).await {
        return Ok(format!("{hostname}:{}", local.port()));
    }
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let reachable = interfaces.iter().map(if_addrs::Interface::ip).find(is_global_unicast);
    Ok(match reachable {
        Some(ip) => SocketAddr::new(ip, local.port()).to_string(),
        // Without a network the host name is the best guess.
        None => format!("{hostname}:{}", local.port()),
    })
}

async fn check_configured(key: &'static str, addr: &str) -> Result<(), AddressError> {
    let text = || addr.to_owned();
    let resolved = timeout(CONFIGURED_NAME_TIMEOUT, lookup_host(addr)).await;
    let resolved = resolved.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let first = match resolved {
        Ok(mut addrs) => addrs.next(),
        Err(error) => {
            return Err(AddressError::Unresolved { key, text: text(), error });
        }
    };
    match first {
        Some(addr) if !addr.ip().is_unspecified() => Ok(()),
        _ => Err(AddressError::Unspecified { key, text: text() }),
    }
}

async fn is_reachable_name(hostname: &str, port: u16) -> bool {
    if hostname.is_empty() {
        return false;
    }
    match timeout(HOSTNAME_TIMEOUT, lookup_host((hostname, port))).await {
        Ok(Ok(mut addrs)) => addrs.next().is_some_and(|addr| is_global_unicast(&addr.ip())),
        Ok(Err(_)) | Err(_) => false,
    }
}

/// Whether other networks can reach this address of a single machine.
fn is_global_unicast(ip: &IpAddr) -> bool {
    let is_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(is_local || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_text(local: &str, proto: ProtoType, has_ipv6: bool, expected: &str) {
        let text = go_text(local.parse().unwrap(), proto, || has_ipv6);
        assert_eq!(text, expected, "{local} {proto} {has_ipv6}");
    }

    #[test]
    fn an_unspecified_address_is_written_as_by_go() {
        check_text("0.0.0.0:19000", ProtoType::Tcp4, true, "0.0.0.0:19000");
        check_text("0.0.0.0:11080", ProtoType::Tcp, true, "[::]:11080");
        check_text("0.0.0.0:11080", ProtoType::Tcp, false, "0.0.0.0:11080");
        check_text("10.0.0.1:11080", ProtoType::Tcp, true, "10.0.0.1:11080");
        check_text("[::]:11080", ProtoType::Tcp, true, "[::]:11080");
    }

    fn advertise(configured: &str, local: &str, hostname: &str) -> Result<String, String> {
        let addr = advertised("host_admin", configured, local.parse().unwrap(), hostname);
        actix_rt::System::new().block_on(addr).map_err(|error| error.to_string())
    }

    #[test]
    fn the_advertised_address_is_never_unspecified() {
        let own = advertise("", "0.0.0.0:11080", "no such host name").unwrap();
        assert!(!own.starts_with("0.0.0.0") && own.ends_with(":11080"), "{own}");
        assert_eq!(advertise("", "127.0.0.1:11080", "name").unwrap(), "127.0.0.1:11080");
        assert_eq!(advertise("127.0.0.2:1", "0.0.0.0:11080", "name").unwrap(), "127.0.0.2:1");
        let error = advertise("0.0.0.0:1", "0.0.0.0:11080", "name").unwrap_err();
        assert_eq!(error, "`host_admin` is `0.0.0.0:1`, which is not the address of a machine");
        let error = advertise("host.invalid:1", "0.0.0.0:11080", "name").unwrap_err();
        assert!(error.starts_with("`host_admin` is `host.invalid:1`, which does not"), "{error}");
    }

    #[test]
    fn local_addresses_are_not_advertised() {
        for (ip, expected) in [
            ("192.0.2.2", true),
            ("10.1.2.3", true),
            ("2001:db8::1", true),
            ("127.0.0.1", false),
            ("169.254.1.1", false),
            ("0.0.0.0", false),
            ("224.0.0.1", false),
            ("fe80::1", false),
            ("::1", false),
        ] {
            assert_eq!(is_global_unicast(&ip.parse().unwrap()), expected, "{ip}");
        }
    }
}
