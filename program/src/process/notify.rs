//! Notifies the service manager when the proxy is ready and when it stops: `Type=notify` of systemd.
//!
//! systemd passes the address of a datagram socket in `NOTIFY_SOCKET`. Without it, nothing is sent.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use slog::{Logger, warn};

/// The proxy accepts connections.
pub(crate) const READY: &str = "READY=1";

/// The proxy finishes requests in flight and exits.
pub(crate) const STOPPING: &str = "STOPPING=1";

/// The variable with the address of the socket.
const SOCKET: &str = "NOTIFY_SOCKET";

/// Whether a service manager receives notifications.
pub(crate) fn has_service_manager() -> bool {
    std::env::var_os(SOCKET).is_some()
}

/// Sends a state to the service manager, if there is one.
pub(crate) fn notify(state: &str, log: &Logger) {
    let Some(socket) = std::env::var_os(SOCKET) else { return };
    if let Err(error) = send(&socket, state) {
        warn!(log, "the service manager was not notified"; "state" => state, "error" => %error);
    }
}

/// Sends a state to a socket. An address that starts with `@` is in the abstract namespace of Linux.
fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let addr = match socket.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    // The proxy must not wait for the service manager.
    sender.set_nonblocking(true)?;
    sender.send_to_addr(state.as_bytes(), &addr).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(socket: &UnixDatagram, addr: &OsStr) -> String {
        send(addr, READY).unwrap();
        let mut buffer = [0; 64];
        let len = socket.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..len]).into_owned()
    }

    #[test]
    fn the_state_is_sent_to_a_path_or_an_abstract_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        assert_eq!(received(&socket, path.as_os_str()), "READY=1");

        let name = format!("keyway-test-{}", std::process::id());
        let addr = SocketAddr::from_abstract_name(&name).unwrap();
        let socket = UnixDatagram::bind_addr(&addr).unwrap();
        assert_eq!(received(&socket, format!("@{name}").as_ref()), "READY=1");
        assert!(send("/absent/socket".as_ref(), READY).is_err());
    }
}
