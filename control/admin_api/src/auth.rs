//! Authentication in the admin protocol: the token of a proxy and the xauth of a caller.
//!
//! ```text
//! token = MD5("Codis-Token@[" MACs "]-{" product "}-{" data address "}-{" admin address "}")
//! xauth = first half of SHA-256("Codis-XAuth-[" product "]-[" password "]-[" token "]")
//! ```
//!
//! The token identifies a proxy in the coordinator. It depends only on the machine and the addresses, so
//! it does not change with a restart, and a codis-proxy on the same addresses has the same token.
//!
//! The xauth proves that the caller has the password: `admin_auth`, or `product_auth`. It is
//! constant and part of URLs, so URLs must not be logged.
//!
//! In this module, a proof is a hash of the password and of the addresses that a request names. It
//! is sent in a header. It is unrelated to the proofs of a failover.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use config::Secret;
use md5::Md5;
use sha2::{Digest as _, Sha256};

/// Linux lists the network interfaces here.
const INTERFACES: &str = "/sys/class/net";

/// The header for the [`fleet_proof`] of a request.
pub const PROOF_HEADER: &str = "keyway-proof";

/// Why a dashboard may have refused a correct login.
pub const THROTTLED_TEXT: &str = "this address has sent too many wrong passwords, so even a \
    correct one may be refused: wait some seconds";

/// The bytes of the hash that an xauth contains, as hexadecimal digits.
const XAUTH_BYTES: usize = 16;

/// The xauth for requests to the proxy with this token.
#[must_use]
pub fn proxy_xauth(product_name: &str, product_auth: &Secret, token: &str) -> Secret {
    let product_auth = product_auth.expose();
    xauth(&format!("Codis-XAuth-[{product_name}]-[{product_auth}]-[{token}]"))
}

/// Proves that the caller has the password, for requests that name other proxies.
///
/// An xauth is not sufficient: it is valid for one proxy and may come from a logged URL. The proxy sends
/// an xauth to every address in the request, computed from the token that this address returns. A caller
/// with the xauth of one proxy could obtain those of all proxies.
#[must_use]
pub fn fleet_proof(product_name: &str, password: &Secret, proxies: &[String]) -> Secret {
    let password = password.expose();
    let proxies = proxies.join(",");
    xauth(&format!("Keyway-Proxies-[{product_name}]-[{password}]-[{proxies}]"))
}

/// The xauth for requests to a dashboard. It contains no password.
#[must_use]
pub fn dashboard_xauth(product_name: &str) -> Secret {
    xauth(&format!("Codis-XAuth-[{product_name}]"))
}

fn xauth(text: &str) -> Secret {
    let digest = Sha256::digest(text.as_bytes());
    Secret::new(hex(digest.iter().take(XAUTH_BYTES)))
}

/// The token of a proxy. The addresses are in the form of [`crate::addresses::codis_text`].
#[must_use]
pub fn proxy_token(macs: &[String], product_name: &str, data: &str, admin: &str) -> String {
    let mut macs = macs.to_vec();
    macs.sort_unstable();
    let macs = macs.join(" ");
    let text = format!("Codis-Token@[{macs}]-{{{product_name}}}-{{{data}}}-{{{admin}}}");
    hex(Md5::digest(text.as_bytes()).iter())
}

/// The token of a dashboard.
#[must_use]
pub fn dashboard_token(macs: &[String], product_name: &str, admin: &str) -> String {
    let mut macs = macs.to_vec();
    macs.sort_unstable();
    let macs = macs.join(" ");
    let text = format!("Codis-Token@[{macs}]-{{{product_name}}}-{{{admin}}}");
    hex(Md5::digest(text.as_bytes()).iter())
}

/// The hardware addresses of this machine's network interfaces.
#[must_use]
pub fn mac_addresses() -> Vec<String> {
    mac_addresses_in(Path::new(INTERFACES))
}

fn mac_addresses_in(folder: &Path) -> Vec<String> {
    let Ok(interfaces) = fs::read_dir(folder) else {
        return Vec::new();
    };
    interfaces
        .filter_map(|interface| fs::read_to_string(interface.ok()?.path().join("address")).ok())
        .map(|address| address.trim().to_ascii_lowercase())
        // Interfaces without hardware, such as loopback, have an empty address or only zeros.
        .filter(|address| address.bytes().any(|byte| !matches!(byte, b'0' | b':')))
        .collect()
}

fn hex<'a>(bytes: impl Iterator<Item = &'a u8>) -> String {
    bytes.fold(String::new(), |mut text, byte| {
        // Writing to a `String` cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

#[cfg(test)]
mod tests;
