//! The header of the PROXY protocol, with which a load balancer names its client.
//!
//! Bounds: 107 bytes in version 1, and 64 KB in version 2. The caller sets the time limit.

use std::io;
use std::net::SocketAddr;

use ppp::{v1, v2};
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// The signature of version 2. Every header of version 1 is longer, so this many bytes can always
/// be read without passing the end of the header.
const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

const V1_BYTES_MAX: usize = 107;

/// Whether the first bytes of a client begin a header. `PROXY` alone is not enough, because Keyway
/// also has a command of this name.
#[must_use]
pub fn is_header(bytes: &[u8]) -> bool {
    [SIGNATURE, b"PROXY TCP4 ", b"PROXY TCP6 ", b"PROXY UNKNOWN"]
        .iter()
        .any(|start| bytes.starts_with(start))
}

/// Reads a header and nothing after it. Returns the address of the client; `None` for a connection of the load balancer itself.
///
/// # Errors
/// There is no valid header. [`io::ErrorKind::NotConnected`]: the peer has sent nothing.
pub async fn read(io: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<SocketAddr>> {
    let invalid = |cause: &dyn std::fmt::Display| {
        let text = format!(
            "an address of `proxy_protocol_from` has sent no valid header of the PROXY protocol: \
             {cause}"
        );
        io::Error::new(io::ErrorKind::InvalidData, text)
    };
    let mut header = vec![io.read_u8().await.map_err(|_| io::ErrorKind::NotConnected)?];
    if !matches!(header[..], [b'P' | b'\r']) {
        return Err(invalid(&"it begins with other bytes"));
    }
    read_more(io, &mut header, SIGNATURE.len() - 1).await?;
    if header == SIGNATURE {
        // The version and command, the address family, and two bytes with the length of the rest.
        read_more(io, &mut header, 4).await?;
        let length = header.last_chunk().map_or(0, |length| u16::from_be_bytes(*length));
        read_more(io, &mut header, length.into()).await?;
        let header = v2::Header::try_from(&header[..]).map_err(|error| invalid(&error))?;
        return Ok(match header.addresses {
            _ if header.command == v2::Command::Local => None,
            v2::Addresses::IPv4(ip) => Some((ip.source_address, ip.source_port).into()),
            v2::Addresses::IPv6(ip) => Some((ip.source_address, ip.source_port).into()),
            v2::Addresses::Unspecified | v2::Addresses::Unix(_) => None,
        });
    }
    while header.starts_with(b"PROXY ") && !header.ends_with(b"\n") && header.len() < V1_BYTES_MAX {
        header.push(io.read_u8().await?);
    }
    Ok(match v1::Header::try_from(&header[..]).map_err(|error| invalid(&error))?.addresses {
        v1::Addresses::Tcp4(ip) => Some((ip.source_address, ip.source_port).into()),
        v1::Addresses::Tcp6(ip) => Some((ip.source_address, ip.source_port).into()),
        v1::Addresses::Unknown => None,
    })
}

async fn read_more(
    io: &mut (impl AsyncRead + Unpin),
    bytes: &mut Vec<u8>,
    count: usize,
) -> io::Result<()> {
    let start = bytes.len();
    bytes.resize(start + count, 0);
    io.read_exact(bytes.get_mut(start..).unwrap_or_default()).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_header_is_read_without_the_first_request() {
        let v2 = |rest: &[u8]| [SIGNATURE, rest].concat();
        let addresses = b"\xc0\0\x02\x01\xc0\0\x02\x02\0\x07\0\x08";
        let headers = [
            (b"PROXY TCP4 192.0.2.1 192.0.2.2 7 8\r\n".to_vec(), Some("192.0.2.1:7")),
            (b"PROXY TCP6 ::1 ::2 7 8\r\n".to_vec(), Some("[::1]:7")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            ([&v2(b"\x21\x11\0\x10")[..], addresses, b"\x04\0\x01x"].concat(), Some("192.0.2.1:7")),
            ([&v2(b"\x20\x11\0\x0c")[..], addresses].concat(), None),
        ];
        let mut random = fastrand::Rng::with_seed(1);
        for (header, expected) in headers {
            let bytes = [&header[..], b"PING\r\n"].concat();
            let mut rest = &bytes[..];
            assert_eq!(read(&mut rest).await.unwrap(), expected.map(|addr| addr.parse().unwrap()));
            assert!(is_header(&bytes) && rest == b"PING\r\n");
            for end in 0..header.len() {
                assert!(read(&mut &header[..end]).await.is_err(), "{end}");
                let mut damaged = bytes.clone();
                damaged[end] = random.u8(..);
                // It must not panic.
                let _ = read(&mut &damaged[..]).await;
            }
        }
        for wrong in [&b"*1\r\n$4\r\nPING\r\n"[..], b"PROXY SLOT a key\r\n", &[b'P'; 200]] {
            assert_eq!(read(&mut { wrong }).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
            assert!(!is_header(wrong));
        }
    }
}
