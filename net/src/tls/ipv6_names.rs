//! Stand-in names for IPv6 addresses.
//!
//! The HTTP library takes the name for TLS from the URL, and refuses the brackets of an IPv6 address there. So its URL gets a
//! name that contains the address, and the check of the certificate uses that address again.

use std::net::Ipv6Addr;

use rustls::pki_types::ServerName;

/// No host has a name in this domain (RFC 6761).
const DOMAIN: &str = ".ipv6.keyway.invalid";

/// The name that stands for an address.
#[must_use]
pub fn stand_in_name(address: Ipv6Addr) -> String {
    format!("{:032x}{DOMAIN}", address.to_bits())
}

/// The address for which a name stands, or else that name.
pub(super) fn real_name<'n>(name: &ServerName<'n>) -> ServerName<'n> {
    let text = name.to_str();
    let bits = text.strip_suffix(DOMAIN).and_then(|digits| u128::from_str_radix(digits, 16).ok());
    bits.map_or_else(|| name.clone(), |bits| Ipv6Addr::from_bits(bits).into())
}
