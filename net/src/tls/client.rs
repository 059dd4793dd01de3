//! The side of TLS that connects: whom it trusts, and which certificate it sends.

use std::io;
use std::sync::Arc;

use config::{TlsFiles, TlsSettings};
use routing::BackendAddr;
use rustls::CertificateError::{NotValidForName, NotValidForNameContext};
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ClientConnection, Error, SignatureScheme};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use super::certificates::{
    Identity, Trust, Validity, has_names, provider, validity, verify_signatures, with_versions,
};
use super::ipv6_names::real_name;
use super::stream::TlsStream;
use crate::socket::Socket;
use crate::watched::{Watched, WatchedFiles};

/// The settings for one kind of peers.
#[derive(Clone, Debug)]
pub struct TlsClient {
    is_enabled: bool,
    pub(super) trust: Trust,
    pub(super) identity: Option<Arc<Watched<Identity>>>,
    /// The name that certificates must have instead of the host of the address.
    name: Option<ServerName<'static>>,
    accepted: Accepted,
}

/// Which certificates are accepted.
#[derive(Clone, Copy, Debug)]
enum Accepted {
    /// Certificates that a trusted authority has signed for the name of the server.
    Signed,
    /// Certificates that a trusted authority has signed, whatever their names are.
    AnyName,
    /// Certificates as for `Signed`, and the own certificate, whatever its names are.
    Own,
    /// Every certificate.
    All,
}

impl TlsClient {
    pub(super) fn unconfigured(prefix: &'static str) -> Self {
        let trust = Trust::system(prefix);
        Self { is_enabled: false, trust, identity: None, name: None, accepted: Accepted::Signed }
    }

    pub(super) fn load(
        settings: &TlsFiles,
        is_enabled: bool,
        files: &mut WatchedFiles,
    ) -> Result<Self, String> {
        let mut client = Self { is_enabled, ..Self::unconfigured(settings.prefix) };
        if let Some(path) = &settings.ca {
            client.trust = Trust::watch(settings.prefix, path)?;
        }
        if let Some((cert, key)) = settings.cert.as_ref().zip(settings.key.as_ref()) {
            client.identity =
                Some(Identity::watch(&format!("{}_cert_file", settings.prefix), cert, key)?);
        }
        if let Some(identity) = &client.identity {
            files.add(identity);
        }
        if let Some(authorities) = &client.trust.file {
            files.add(authorities);
        }
        Ok(client)
    }

    /// Applies the settings for the certificates of servers.
    pub(super) fn checking(self, settings: &TlsSettings) -> Result<Self, String> {
        let name = &settings.backend_name;
        let name = (!name.is_empty()).then(|| server_name(name)).transpose();
        let name = name.map_err(|error| format!("`backend_tls_server_name`: {error}"))?;
        Ok(Self {
            name,
            accepted: match (settings.trusts_all_backends, settings.ignores_backend_names) {
                (true, _) => Accepted::All,
                (false, true) => Accepted::AnyName,
                (false, false) => Accepted::Signed,
            },
            ..self
        })
    }

    /// For connections of a process to itself, through an address that its certificate may not have.
    #[must_use]
    pub fn for_itself(&self) -> Self {
        Self { accepted: Accepted::Own, ..self.clone() }
    }

    /// Whether addresses without a scheme use TLS.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// The certificates and checks of this client, as a configuration of rustls.
    #[must_use]
    pub fn config(&self) -> Arc<ClientConfig> {
        let this = Arc::new(self.clone());
        let builder = with_versions(ClientConfig::builder_with_provider(Arc::clone(provider())))
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&this) as _);
        let mut config = builder.with_client_cert_resolver(this);
        config.resumption = Resumption::disabled();
        Arc::new(config)
    }

    /// The current certificate and its key, in PEM format.
    #[must_use]
    pub fn identity_pem(&self) -> Option<(String, String)> {
        Some(self.identity.as_ref()?.get().pem.clone())
    }

    /// The current authorities, in PEM format.
    ///
    /// # Errors
    /// No authorities are configured, and the system has none.
    pub fn authorities_pem(&self) -> io::Result<String> {
        Ok(self.trust.authorities().map_err(super::stream::failure)?.pem())
    }

    /// Checks that a certificate can have this host.
    ///
    /// # Errors
    /// The host is neither a valid name nor an IP address.
    pub fn check_name(host: &str) -> io::Result<()> {
        server_name(host).map(drop)
    }

    /// Makes the handshake on a new connection to this host. The caller sets the time limit.
    ///
    /// # Errors
    /// The connection fails, or a certificate is refused.
    pub async fn connect(&self, io: TcpStream, host: &str) -> io::Result<Socket> {
        self.handshake(io, host).await.map(Socket::from)
    }

    /// The certificate that a server presents to a new connection. The caller sets the time limit.
    ///
    /// # Errors
    /// As [`Self::connect`].
    pub async fn presented(&self, addr: &BackendAddr) -> io::Result<Option<Validity>> {
        let mut stream = self.handshake(crate::names::connect(addr).await?, addr.host()).await?;
        let presented = stream.peer_certificate().and_then(validity);
        // The connection is ended with an alert, because the server would otherwise log an error.
        let _ = stream.shutdown().await;
        Ok(presented)
    }

    async fn handshake(&self, io: TcpStream, host: &str) -> io::Result<TlsStream<TcpStream>> {
        let name = self.name.clone().map_or_else(|| server_name(host), Ok)?;
        let tls = ClientConnection::new(self.config(), name).map_err(io::Error::other)?;
        let mut stream = TlsStream::new(io, tls.into());
        stream.handshake().await.map_err(explain_early_close)?;
        Ok(stream)
    }
}

fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    let invalid = |_| io::Error::other(format!("no certificate can have the name `{host}`"));
    ServerName::try_from(host.to_owned()).map_err(invalid)
}

impl ServerCertVerifier for TlsClient {
    fn verify_server_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let name = &real_name(name);
        let is_own =
            || self.identity.as_ref().is_some_and(|own| own.get().key.cert.first() == Some(cert));
        match self.accepted {
            Accepted::All => Ok(ServerCertVerified::assertion()),
            Accepted::Own if is_own() => Ok(ServerCertVerified::assertion()),
            Accepted::Own | Accepted::Signed | Accepted::AnyName => {
                let authorities = self.trust.authorities()?;
                let is_authority_itself = authorities.include(cert, now);
                let verified = if !is_authority_itself {
                    authorities
                        .of_servers
                        .verify_server_cert(cert, intermediates, name, ocsp, now)
                        .map(drop)
                } else if has_names(cert) {
                    verify_server_name(&ParsedCertificate::try_from(cert)?, name)
                } else {
                    Ok(())
                };
                match verified {
                    // rustls checks the name last, so with this error all other checks have passed.
                    Err(
                        error @ Error::InvalidCertificate(
                            NotValidForName | NotValidForNameContext { .. },
                        ),
                    ) => match self.accepted {
                        Accepted::AnyName => Ok(ServerCertVerified::assertion()),
                        _ if self.trust.prefix == "backend_tls" => Err(Error::General(format!(
                            "{error}: set `backend_tls_server_name`, or \
                             `backend_tls_verify_name = false`"
                        ))),
                        _ => Err(Error::General(format!(
                            "{error}: add the name to its subjectAltName"
                        ))),
                    },
                    Err(error) => Err(self.trust.explain(error, cert)),
                    Ok(()) => Ok(ServerCertVerified::assertion()),
                }
            }
        }
    }

    verify_signatures!();
}

impl ResolvesClientCert for TlsClient {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.identity.as_ref()?.get().key))
    }

    fn has_certs(&self) -> bool {
        self.identity.is_some()
    }
}

/// Adds the usual reason if a server has closed a connection without any answer to its handshake.
fn explain_early_close(error: io::Error) -> io::Error {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, NotConnected};
    if matches!(error.kind(), NotConnected | BrokenPipe | ConnectionReset) {
        return io::Error::new(error.kind(), super::EarlyClose(error));
    }
    error
}
