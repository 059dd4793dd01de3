//! The sockets for clients and for the admin API.

use std::io::ErrorKind;
use std::net::SocketAddr;

use actors::listener::ClientSocket;
use anyhow::Context as _;
use config::Config;
use tokio::net::{TcpListener, TcpSocket};

use crate::proxy::SharedHost;

/// Listens on an address. `purpose` appears in errors.
pub(crate) async fn bind(purpose: &str, addr: &str) -> anyhow::Result<TcpListener> {
    TcpListener::bind(addr).await.map_err(|error| {
        let help = match error.kind() {
            ErrorKind::AddrInUse => ": is another proxy running there?",
            ErrorKind::AddrNotAvailable => ": this machine does not have the address",
            ErrorKind::PermissionDenied => ": ports below 1024 need CAP_NET_BIND_SERVICE",
            _ => "",
        };
        anyhow::Error::new(error).context(format!("listen for {purpose} on `{addr}`{help}"))
    })
}

/// The socket for clients. If the slots come from a coordinator, the port stays closed until the proxy is
/// online, so that load balancers do not use the proxy before. The socket still reserves the port.
pub(crate) fn client_socket(
    listener: TcpListener,
    addr: SocketAddr,
    config: &Config,
    host: Option<&SharedHost>,
) -> anyhow::Result<ClientSocket> {
    if let Some(is_serving) = host.and_then(|host| host.is_serving.clone()) {
        return Ok(ClientSocket::Paused(listener, is_serving));
    }
    if !config.topology.is_in_coordinator() {
        return Ok(listener.into());
    }
    drop(listener);
    let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(addr).with_context(|| format!("reserve `{addr}` for clients"))?;
    Ok(ClientSocket::Bound(socket, addr))
}
