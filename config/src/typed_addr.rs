//! Converts addresses as operators type them to `host:port`, for files, variables and arguments alike.
//!
//! | typed                          | to connect       | to listen        |
//! |--------------------------------|------------------|------------------|
//! | `host`, `[::1]`, `::1`         | with the usual port of the [`Peer`] | the same |
//! | `redis://host:1`, `http://host:1/` | `host:1`     | the same         |
//! | `:1`                           | `127.0.0.1:1`    | `0.0.0.0:1`      |
//! | `1`                            | refused          | `127.0.0.1:1`    |
//!
//! A valid `host:port` is never changed. Addresses that programs send are only checked, see [`crate::addr`].

use std::net::{Ipv4Addr, Ipv6Addr};

use crate::addr::{self, AddrError};
use crate::words::{list_items, unquoted};

/// A kind of server, with its usual port and its URL schemes.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    port: u16,
    schemes: &'static [&'static str],
}

impl Peer {
    /// A Redis or Valkey server.
    pub const SERVER: Self = Self { port: 6379, schemes: &["redis", "valkey"] };
    /// A Redis Sentinel.
    pub const SENTINEL: Self = Self { port: 26379, ..Self::SERVER };
    /// The port of a proxy for clients.
    pub const PROXY: Self = Self { port: 19000, ..Self::SERVER };
    /// The port of a proxy for clients with TLS.
    pub(crate) const TLS_PROXY: Self = Self { port: 19443, ..Self::SERVER };
    /// The admin API of a proxy.
    pub const ADMIN: Self = Self { port: 11080, schemes: &["http"] };
    /// A dashboard of Keyway or Codis 3.
    pub const DASHBOARD: Self = Self { port: 18080, ..Self::ADMIN };
    /// A dashboard of Codis 1.9, Codis 2.0 or RebornDB.
    pub const OLD_DASHBOARD: Self = Self { port: 18087, ..Self::ADMIN };
    /// A process of `keyway ha`.
    pub const HA: Self = Self { port: 18088, ..Self::ADMIN };
    /// ZooKeeper.
    pub const ZOOKEEPER: Self = Self { port: 2181, schemes: &["zk", "zookeeper"] };
    /// etcd.
    pub const ETCD: Self = Self { port: 2379, schemes: &["http", "etcd"] };
    /// StatsD.
    pub(crate) const STATSD: Self = Self { port: 8125, schemes: &["udp", "statsd"] };

    /// Parses an address to connect to.
    ///
    /// # Errors
    /// When the text is not an address, or has several meanings.
    pub fn addr(self, text: &str) -> Result<String, AddrError> {
        let place = self.without_scheme(text)?;
        // A number alone is refused: in the list `host 6379`, it would silently become a second
        // server.
        if is_number(place) {
            return Err(AddrError::OnlyPort { text: place.to_owned() });
        }
        let addr = self.completed(place, "127.0.0.1")?;
        addr::check_connectable(&addr)?;
        Ok(addr)
    }

    /// Parses an address to connect to, which may require TLS. The result then begins with `rediss://`, for every kind of server.
    ///
    /// # Errors
    /// As for [`Self::addr`].
    pub fn secure_addr(self, text: &str) -> Result<String, AddrError> {
        match unquoted(text).split_once("://").filter(|(scheme, _)| self.has_tls_scheme(scheme)) {
            Some((_, place)) => Ok(format!("{}{}", addr::TLS_SCHEME, self.addr(place)?)),
            None => self.addr(text),
        }
    }

    /// Parses the address of a Redis server, which may also be a Unix socket.
    ///
    /// # Errors
    /// As for [`Self::addr`].
    pub fn server(text: &str) -> Result<String, AddrError> {
        let text = unquoted(text);
        match text.strip_prefix("unix://").unwrap_or(text) {
            path if path.starts_with('/') && !path.contains(['?', '@']) => Ok(path.to_owned()),
            _ => Self::SERVER.secure_addr(text),
        }
    }

    /// Parses an address to listen on. With port 0 the system chooses a port.
    ///
    /// # Errors
    /// When the text is not an address, or has several meanings.
    pub fn listen_addr(self, text: &str) -> Result<String, AddrError> {
        let place = self.without_scheme(text)?;
        let place = place.strip_prefix('*').filter(|rest| rest.starts_with(':')).unwrap_or(place);
        if is_number(place) {
            self.completed(&format!(":{place}"), "127.0.0.1")
        } else {
            self.completed(place, "0.0.0.0")
        }
    }

    /// Parses the addresses of a coordinator, and separates them with commas. Those of ZooKeeper may end with a
    /// root path.
    ///
    /// # Errors
    /// When an item is not an address, or there is none.
    pub fn addrs(self, text: &str) -> Result<String, AddrError> {
        let mut items: Vec<&str> = addr_items(text).collect();
        let mut root = "";
        // The usual port identifies the kind of peer.
        if self.port == Self::ZOOKEEPER.port
            && let Some(last) = items.last_mut()
        {
            let place = self.without_scheme(last)?;
            (*last, root) = place.split_at(place.find('/').unwrap_or(place.len()));
        }
        let parse = |item| {
            if self.port == Self::ETCD.port {
                Ok(self.secure_addr(item)?.replace(addr::TLS_SCHEME, "https://"))
            } else {
                self.addr(item)
            }
        };
        let addrs = items.into_iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        if addrs.is_empty() {
            Err(AddrError::Form { text: text.to_owned() })
        } else {
            Ok(addrs.join(",") + root)
        }
    }

    /// This kind of server, but with the port of `addr` as its usual port.
    pub(crate) fn like(self, addr: &str) -> Self {
        Self { port: addr::port(addr).unwrap_or(self.port), ..self }
    }

    /// Whether a URL with this scheme names such a server.
    pub(crate) fn has_scheme(self, scheme: &str) -> bool {
        self.schemes.iter().chain(&["tcp"]).any(|known| known.eq_ignore_ascii_case(scheme))
    }

    /// Whether this is the scheme of such a server with TLS: a plain scheme followed by `s`.
    pub(crate) fn has_tls_scheme(self, scheme: &str) -> bool {
        scheme.strip_suffix(['s', 'S']).is_some_and(|plain| self.has_scheme(plain))
    }

    fn without_scheme(self, text: &str) -> Result<&str, AddrError> {
        let text = unquoted(text);
        if text.contains('@') {
            return Err(AddrError::Credentials);
        }
        if text.starts_with(['/', '.']) || text.starts_with("unix://") {
            return Err(AddrError::UnixSocket { text: text.to_owned() });
        }
        match text.split_once("://") {
            None => Ok(text.trim_end_matches('/')),
            Some((scheme, rest)) if self.has_scheme(scheme) => Ok(rest.trim_end_matches('/')),
            Some((scheme, _)) if self.has_tls_scheme(scheme) => Err(AddrError::Tls),
            Some((scheme, _)) => Err(AddrError::Scheme { scheme: scheme.to_owned() }),
        }
    }

    /// Adds the port, the host, or the brackets of an IPv6 address.
    fn completed(self, place: &str, no_host: &str) -> Result<String, AddrError> {
        let is_ipv6 = |text: &str| text.parse::<Ipv6Addr>().is_ok();
        let split = place.rsplit_once(':').filter(|(_, port)| is_number(port));
        let addr = match split {
            Some((host, port)) if is_ipv6(host) && is_ipv6(place) => {
                return Err(AddrError::Ipv6Port { host: host.to_owned(), port: port.to_owned() });
            }
            Some((host, port)) if is_ipv6(host) => format!("[{host}]:{port}"),
            _ if is_ipv6(place) => format!("[{place}]:{}", self.port),
            Some(("", port)) => format!("{no_host}:{port}"),
            Some(_) => place.to_owned(),
            // Numbers and dots that are no IP address, such as `10.0.0.1.6379`, are a typo and no
            // host name. The empty text fails the check below.
            None if place.split('.').all(is_number) && place.parse::<Ipv4Addr>().is_err() => {
                String::new()
            }
            None => format!("{place}:{}", self.port),
        };
        addr::check_bindable(&addr).map_err(|_| AddrError::Form { text: place.to_owned() })?;
        Ok(addr)
    }
}

/// Returns the items of a list of addresses. Semicolons also separate them, except in a URL with a password.
pub fn addr_items(text: &str) -> impl Iterator<Item = &str> {
    list_items(text)
        .flat_map(|item| item.split(move |letter| letter == ';' && !item.contains('@')))
        .filter(|item| !item.is_empty())
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests;
