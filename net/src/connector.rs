//! How a server is reached. Every connection to a server or a Sentinel is opened here.

use std::io;
use std::time::Duration;

use routing::BackendAddr;

use crate::client::{ClientError, Credentials, RedisClient};
use crate::socket::{self, Socket};

/// Opens connections to one server or Sentinel.
#[derive(Clone, Copy, Debug)]
pub struct Connector<'a> {
    addr: &'a BackendAddr,
    credentials: Option<&'a Credentials>,
    keepalive: Duration,
    is_plain: bool,
}

impl<'a> Connector<'a> {
    /// A connector without credentials and without TCP keepalive.
    #[must_use]
    pub fn new(addr: &'a BackendAddr) -> Self {
        Self { addr, credentials: None, keepalive: Duration::ZERO, is_plain: false }
    }

    /// Lets [`Self::connect`] authenticate.
    #[must_use]
    pub fn with_credentials(self, credentials: &'a Credentials) -> Self {
        Self { credentials: Some(credentials), ..self }
    }

    /// Sets the period of TCP keepalive. Zero disables it.
    #[must_use]
    pub fn with_keepalive(self, keepalive: Duration) -> Self {
        Self { keepalive, ..self }
    }

    /// Ignores `backend_tls`, for a port that does not belong to a server.
    pub(crate) fn without_tls(self) -> Self {
        Self { is_plain: true, ..self }
    }

    /// Opens a connection, and sends nothing.
    ///
    /// # Errors
    /// The connection cannot be opened.
    pub async fn open(self) -> io::Result<Socket> {
        socket::connect(self.addr, self.keepalive, self.is_plain).await
    }

    /// Opens a connection for replies up to this size, and authenticates.
    ///
    /// # Errors
    /// The server is not reachable or refuses the credentials.
    pub async fn connect(self, reply_bytes_max: usize) -> Result<RedisClient, ClientError> {
        let mut client = RedisClient::new(self.open().await?, reply_bytes_max);
        if let Some(credentials) = self.credentials {
            client.authenticate(credentials).await?;
        }
        Ok(client)
    }
}
