//! TLS 1.2 and 1.3 with rustls.
//!
//! | file              | contents                                                         |
//! |-------------------|------------------------------------------------------------------|
//! | `certificates.rs` | the files: the own certificate, and the trusted authorities      |
//! | `client.rs`       | the side that connects                                           |
//! | `server.rs`       | the side that accepts                                            |
//! | `stream.rs`       | an encrypted connection                                          |
//!
//! Whom a process trusts is set once, at its start ([`Tls::install`]), so that no connection can lack it. Each handshake uses
//! the current files, and no session is resumed: every certificate is checked on every connection.

mod certificates;
mod client;
mod ipv6_names;
mod server;
mod stream;

use std::sync::OnceLock;

use config::{ClientCertificates, TlsSettings};

pub use self::certificates::Validity;
pub use self::client::TlsClient;
pub use self::ipv6_names::stand_in_name;
pub use self::server::TlsServer;
pub(crate) use self::stream::TlsStream;
pub use self::stream::{PlainText, is_handshake};
use crate::watched::WatchedFiles;

static INSTALLED: OnceLock<Tls> = OnceLock::new();

/// A server has closed a new connection at once. With TLS, it cannot tell that it has too many clients.
#[derive(Debug, thiserror::Error)]
#[error("it may have reached its maxclients: {0}")]
pub(crate) struct EarlyClose(std::io::Error);

/// The certificates of a process. Without settings, only addresses that demand it have TLS, with the authorities of the system.
#[derive(Debug)]
pub struct Tls {
    /// For proxies and dashboards.
    pub admin: TlsClient,
    /// For servers and Sentinels.
    pub backend: TlsClient,
    /// For ZooKeeper and etcd.
    pub coordinator: TlsClient,
    admin_clients: ClientCertificates,
}

impl Tls {
    /// Reads the files of the settings, and adds them to `files`.
    ///
    /// # Errors
    /// A file cannot be read, or is invalid.
    pub fn load(settings: &TlsSettings, files: &mut WatchedFiles) -> Result<Self, String> {
        let backend = TlsClient::load(&settings.backend, settings.is_for_backends, files)?;
        Ok(Self {
            admin: TlsClient::load(&settings.own, settings.is_for_admin, files)?,
            backend: backend.checking(settings)?,
            coordinator: TlsClient::load(
                &settings.coordinator,
                settings.is_for_coordinators,
                files,
            )?,
            admin_clients: settings.admin_clients,
        })
    }

    /// Uses these certificates for all connections of the process. Must be called before the first connection.
    ///
    /// # Errors
    /// Other certificates are in use.
    pub fn install(self) -> Result<(), String> {
        INSTALLED.set(self).map_err(|_| "the settings for TLS were applied too late".to_owned())
    }

    /// The certificates of this process.
    pub fn installed() -> &'static Self {
        INSTALLED.get_or_init(|| Self {
            admin: TlsClient::unconfigured("tls"),
            backend: TlsClient::unconfigured("backend_tls"),
            coordinator: TlsClient::unconfigured("coordinator_tls"),
            admin_clients: ClientCertificates::Off,
        })
    }

    /// Accepts connections with the own certificate. `None` if there is none.
    #[must_use]
    pub fn server(&self, clients: ClientCertificates) -> Option<TlsServer> {
        Some(TlsServer::new(self.admin.identity.clone()?, self.admin.trust.clone(), clients))
    }

    /// Accepts the connections of the admin API. `None` if the admin API has no TLS.
    #[must_use]
    pub fn admin_server(&self) -> Option<TlsServer> {
        if self.admin.is_enabled() { self.server(self.admin_clients) } else { None }
    }
}
