//! The sockets for clients and for the admin API.

use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net::{UnixListener as StdUnixListener, UnixStream};
use std::path::Path;

use actors::listener::{ClientSocket, OtherSockets};
use anyhow::Context as _;
use config::Config;
use slog::{Logger, info};
use tokio::net::{TcpListener, TcpSocket, UnixListener, UnixSocket, lookup_host};

use crate::hot_restart::new::OldProcess;
use crate::proxy::{SharedHost, Sockets};

/// The most connections that wait to be accepted.
const BACKLOG: u32 = 1024;

/// All listening sockets of a proxy.
pub(crate) struct Listeners {
    pub(crate) clients: TcpListener,
    pub(crate) admin: TcpListener,
    pub(crate) others: OtherSockets,
}

impl Listeners {
    /// The addresses of the first port for clients and of the admin API.
    pub(crate) fn addrs(&self) -> std::io::Result<(SocketAddr, SocketAddr)> {
        Ok((self.clients.local_addr()?, self.admin.local_addr()?))
    }

    /// New sockets, given ones, or those of the proxy that this process replaces.
    pub(crate) async fn open(
        config: &Config,
        old: Option<&OldProcess>,
        given: Option<Sockets>,
        log: &Logger,
    ) -> anyhow::Result<Self> {
        let sockets = match (old, given) {
            (Some(old), _) => Some((old.clients.try_clone()?, old.admin.try_clone()?)),
            (None, given) => given.map(|given| (given.clients, given.admin)),
        };
        let (clients, admin) = match sockets {
            Some((clients, admin)) => {
                (TcpListener::from_std(clients)?, TcpListener::from_std(admin)?)
            }
            None => (
                bind("clients", config.listen_addr()).await?,
                bind("the admin API", &config.admin_addr).await?,
            ),
        };
        let handed = old.map_or(&[][..], |old| &old.others);
        let mut others = OtherSockets::default();
        if !config.tls_listen.is_empty() {
            if !config.is_tls_only() {
                others.tls = Some(tls_listener(&config.tls_listen, handed).await?);
            }
            info!(
                log,
                "accepting clients with TLS";
                "tls_listen" => %others.tls.as_ref().unwrap_or(&clients).local_addr()?
            );
        }
        if let Some(path) = &config.unix_socket {
            let listener =
                unix_listener(path, config.unix_socket_permissions().unwrap_or_default(), handed);
            others.unix = Some(
                listener.with_context(|| format!("listen for clients on `{}`", path.display()))?,
            );
        }
        Ok(Self { clients, admin, others })
    }
}

async fn tls_listener(addr: &str, handed: &[OwnedFd]) -> anyhow::Result<TcpListener> {
    for socket in handed {
        let listener = std::net::TcpListener::from(socket.try_clone()?);
        if let Ok(used) = listener.local_addr()
            && lookup_host(addr).await?.any(|wanted| wanted == used)
        {
            return Ok(TcpListener::from_std(listener)?);
        }
    }
    bind("clients with TLS", addr).await
}

fn unix_listener(path: &Path, mode: u32, handed: &[OwnedFd]) -> anyhow::Result<UnixListener> {
    let set_mode = || fs::set_permissions(path, Permissions::from_mode(mode));
    for socket in handed {
        let listener = StdUnixListener::from(socket.try_clone()?);
        if listener.local_addr().is_ok_and(|used| used.as_pathname() == Some(path))
            && set_mode().is_ok()
        {
            return Ok(UnixListener::from_std(listener)?);
        }
    }
    // A process leaves its socket file behind, which would make `bind` fail. The file is only
    // removed if nobody listens on it any more.
    let is_socket = fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
    if is_socket
        && UnixStream::connect(path)
            .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    {
        fs::remove_file(path)?;
    }
    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    // ORDER: the mode is set before the socket listens, so nobody can connect with other permissions.
    set_mode()?;
    Ok(socket.listen(BACKLOG)?)
}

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
    // A listening socket cannot stop listening, so it is replaced by one that is only bound.
    drop(listener);
    let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(addr).with_context(|| format!("reserve `{addr}` for clients"))?;
    Ok(ClientSocket::Bound(socket, addr))
}
