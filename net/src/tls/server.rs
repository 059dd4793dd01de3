//! The side of TLS that accepts connections.

use std::io;
use std::sync::Arc;

use config::ClientCertificates;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DistinguishedName, Error, ServerConfig, ServerConnection};
use tokio::net::TcpStream;

use super::certificates::{
    Identity, Trust, common_name, provider, verify_signatures, with_versions,
};
use super::stream::{PlainText, TlsStream};
use crate::socket::Socket;
use crate::watched::Watched;

/// The settings of a port with TLS.
#[derive(Clone, Debug)]
pub struct TlsServer(pub(super) Arc<ServerConfig>);

#[derive(Debug)]
struct Certificates {
    identity: Arc<Watched<Identity>>,
    trust: Trust,
    clients: ClientCertificates,
}

impl TlsServer {
    pub(super) fn new(
        identity: Arc<Watched<Identity>>,
        trust: Trust,
        clients: ClientCertificates,
    ) -> Self {
        let certificates = Arc::new(Certificates { identity, trust, clients });
        let builder = with_versions(ServerConfig::builder_with_provider(Arc::clone(provider())))
            .with_client_cert_verifier(Arc::clone(&certificates) as _);
        let mut config = builder.with_cert_resolver(certificates);
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        // The server's order of cipher suites counts: see `provider`.
        config.ignore_client_order = true;
        Self(Arc::new(config))
    }

    /// Makes the handshake with a new client, and returns the common name of its certificate. A client without TLS receives
    /// `plain_refusal`. The caller sets the time limit.
    ///
    /// # Errors
    /// The connection fails, or a certificate is refused. [`io::ErrorKind::NotConnected`]: the client has sent nothing.
    pub async fn accept(
        &self,
        io: TcpStream,
        plain_refusal: &[u8],
    ) -> io::Result<(Socket, Option<String>)> {
        let tls = ServerConnection::new(Arc::clone(&self.0)).map_err(io::Error::other)?;
        let mut stream = TlsStream::new(io, tls.into());
        if let Err(error) = stream.handshake().await {
            if PlainText::is_cause_of(&error) {
                let _ = stream.io.try_write(plain_refusal);
            }
            return Err(error);
        }
        let name = stream.peer_certificate().and_then(common_name);
        Ok((stream.into(), name))
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.identity.get().key))
    }
}

impl ClientCertVerifier for Certificates {
    fn offer_client_auth(&self) -> bool {
        self.clients != ClientCertificates::Off
    }

    fn client_auth_mandatory(&self) -> bool {
        self.clients == ClientCertificates::Required
    }

    /// Without hints, a client sends the certificate that it has.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let authorities = self.trust.authorities()?;
        if authorities.include(cert, now) {
            return Ok(ClientCertVerified::assertion());
        }
        let verified = authorities.of_clients.verify_client_cert(cert, intermediates, now);
        verified.map_err(|error| self.trust.explain(error, cert))
    }

    verify_signatures!();
}
