//! The own certificate and the trusted authorities, from files in PEM format.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore,
    SupportedCipherSuite,
};
use x509_cert::der::{AnyRef, Decode as _, Encode as _, ErrorKind};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::{Certificate, Version};

use crate::watched::{Expiring, Watched};

/// The cryptography that the program was built with.
///
/// TLS 1.2 cannot renew its keys, so rustls closes a connection with AES-GCM after 2^24 records.
/// ChaCha20 has no such limit. So the suites of TLS 1.2 that have a limit are sorted last.
#[expect(deprecated, reason = "it finds the provider that the features select")]
pub(super) fn provider() -> &'static Arc<CryptoProvider> {
    static PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();
    PROVIDER.get_or_init(|| {
        let mut provider = CryptoProvider::clone(ClientConfig::builder().crypto_provider());
        provider.cipher_suites.sort_by_key(|suite| {
            matches!(
                suite,
                SupportedCipherSuite::Tls12(old) if old.common.confidentiality_limit < u64::MAX
            )
        });
        Arc::new(provider)
    })
}

/// Enables TLS 1.2 and 1.3.
pub(super) fn with_versions<S: rustls::ConfigSide>(
    builder: ConfigBuilder<S, rustls::WantsVersions>,
) -> ConfigBuilder<S, rustls::WantsVerifier> {
    builder
        .with_safe_default_protocol_versions()
        .expect("the provider has all default cipher suites")
}

/// A certificate with its private key.
pub(super) struct Identity {
    pub(super) key: Arc<CertifiedKey>,
    /// The texts of the certificates and of the key, for libraries that parse them themselves.
    pub(super) pem: (String, String),
}

impl Identity {
    pub(super) fn watch(
        setting: &str,
        cert: &Path,
        key: &Path,
    ) -> Result<Arc<Watched<Self>>, String> {
        Watched::load(setting, &[cert, key], |files, _| match files {
            [cert, key] => Self::parse(cert, key),
            _ => Err("a file is missing".to_owned()),
        })
    }

    fn parse(cert: &[u8], key: &[u8]) -> Result<Self, String> {
        let chain = certificates(cert)?;

        let private = PrivateKeyDer::from_pem_slice(plain_pem(key).as_bytes()).map_err(|_| {
            "there is no private key in PEM format without a passphrase: `openssl pkey` removes \
             one"
        })?;
        let signer =
            provider().key_provider.load_private_key(private).map_err(|error| error.to_string())?;
        let public =
            chain.first().and_then(public_key).ok_or("a certificate is damaged or incomplete")?;
        if signer.public_key().is_some_and(|own| own != public) {
            return Err("the private key does not belong to the first certificate".to_owned());
        }
        Ok(Self {
            key: Arc::new(CertifiedKey::new(chain, signer)),
            pem: (plain_pem(cert), plain_pem(key)),
        })
    }
}

impl Expiring for Identity {
    fn expires(&self) -> Option<u64> {
        self.key.cert.first().and_then(expiry)
    }
}

/// The authorities that may sign the certificates of peers.
pub(super) struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    pub(super) of_servers: Arc<WebPkiServerVerifier>,
    pub(super) of_clients: Arc<dyn ClientCertVerifier>,
}

impl Authorities {
    fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, String> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        let roots = Arc::new(roots);
        let unusable = |_| "there is no usable certificate of an authority";
        let of_servers =
            WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(provider()))
                .build()
                .map_err(unusable)?;
        let of_clients = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider()))
            .build()
            .map_err(unusable)?;
        Ok(Self { certificates, of_servers, of_clients })
    }

    /// Whether a certificate is valid now, and is one of the authorities itself. This needs its own
    /// check: self-signed certificates usually claim to be an authority, and the usual check
    /// refuses such a certificate for a peer.
    pub(super) fn include(&self, der: &CertificateDer<'_>, now: UnixTime) -> bool {
        let is_current = |parsed: Certificate| {
            let validity = parsed.tbs_certificate().validity();
            let [start, end] = [validity.not_before, validity.not_after]
                .map(|time| time.to_unix_duration().as_secs());
            (start..=end).contains(&now.as_secs())
        };
        self.certificates.iter().any(|known| known == der)
            && Certificate::from_der(der).is_ok_and(is_current)
    }

    pub(super) fn pem(&self) -> String {
        let block = |der| {
            format!(
                "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
                BASE64_STANDARD.encode(der)
            )
        };
        self.certificates.iter().map(block).collect()
    }
}

impl Expiring for Authorities {
    /// The latest end counts, because a file often keeps an old authority beside its successor.
    fn expires(&self) -> Option<u64> {
        self.certificates.iter().filter_map(expiry).max()
    }
}

/// The authorities of a setting, or those of the system.
#[derive(Clone, Debug)]
pub(super) struct Trust {
    pub(super) prefix: &'static str,
    pub(super) file: Option<Arc<Watched<Authorities>>>,
}

impl Trust {
    pub(super) fn system(prefix: &'static str) -> Self {
        Self { prefix, file: None }
    }

    pub(super) fn watch(prefix: &'static str, path: &Path) -> Result<Self, String> {
        let parse =
            |files: &[Vec<u8>], _: Option<&_>| Authorities::new(certificates(&files.concat())?);
        Ok(Self {
            prefix,
            file: Some(Watched::load(&format!("{prefix}_ca_file"), &[path], parse)?),
        })
    }

    pub(super) fn authorities(&self) -> Result<Arc<Authorities>, Error> {
        static SYSTEM: OnceLock<Option<Arc<Authorities>>> = OnceLock::new();
        if let Some(file) = &self.file {
            return Ok(file.get());
        }
        let load =
            || Authorities::new(rustls_native_certs::load_native_certs().certs).ok().map(Arc::new);
        let missing = || {
            format!("the system has no certificates of authorities: set `{}_ca_file`", self.prefix)
        };
        SYSTEM.get_or_init(load).clone().ok_or_else(|| Error::General(missing()))
    }

    /// Adds the names of a certificate to the reason for its refusal.
    pub(super) fn explain(&self, error: Error, der: &CertificateDer<'_>) -> Error {
        use CertificateError::{BadSignature, Other, UnknownIssuer};
        let pin = format!("add the certificate itself to `{}_ca_file`", self.prefix);
        if !matches!(error, Error::InvalidCertificate(CertificateError::ExpiredContext { .. }))
            && expiry(der).is_some_and(|end| end < UnixTime::now().as_secs())
        {
            return Error::General("the certificate has expired: renew it".to_owned());
        }
        if let Err(outdated) = check_version(der) {
            return Error::General(format!("{outdated}, or {pin}"));
        }
        let (Error::InvalidCertificate(UnknownIssuer | BadSignature | Other(_)), Ok(parsed)) =
            (&error, Certificate::from_der(der))
        else {
            return error;
        };
        let subject = parsed.tbs_certificate().subject();
        let issuer = parsed.tbs_certificate().issuer();
        if matches!(error, Error::InvalidCertificate(Other(_))) && subject != issuer {
            return Error::General(format!(
                "the certificate of `{subject}` is marked as an authority, or breaks another rule \
                 of X.509: sign it again with CA:FALSE, or {pin}"
            ));
        }
        let place = match self.file {
            Some(_) => "is not in",
            None => "the system does not know: set",
        };
        Error::General(format!(
            "the certificate of `{subject}` has the issuer `{issuer}`, which {place} `{}_ca_file`",
            self.prefix
        ))
    }
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(plain_pem(pem).as_bytes()).collect();
    let all = all.map_err(|_| "a certificate is damaged or incomplete")?;
    if all.iter().any(|der| {
        AnyRef::from_der(der)
            .is_err_and(|error| matches!(error.kind(), ErrorKind::TrailingData { .. }))
    }) {
        return Err("a certificate has trust settings of OpenSSL: `openssl x509 -in FILE` prints \
                    it without them"
            .to_owned());
    }
    if all.is_empty() { Err("there is no certificate in PEM format".to_owned()) } else { Ok(all) }
}

/// The text of a PEM file without the byte order marks of some editors, and with the usual label for the
/// output of `openssl x509 -trustout`.
fn plain_pem(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes)
        .replace('\u{feff}', "")
        .replace(" TRUSTED CERTIFICATE-----", " CERTIFICATE-----")
}

/// The public key of a certificate. Two parsers are tried: rustls only parses version 3, and `x509_cert` is
/// stricter in other points.
fn public_key(der: &CertificateDer<'_>) -> Option<SubjectPublicKeyInfoDer<'static>> {
    if let Ok(parsed) = rustls::server::ParsedCertificate::try_from(der) {
        return Some(parsed.subject_public_key_info());
    }
    Some(
        Certificate::from_der(der)
            .ok()?
            .tbs_certificate()
            .subject_public_key_info()
            .to_der()
            .ok()?
            .into(),
    )
}

/// Whether a certificate says for which hosts it is.
pub(super) fn has_names(der: &CertificateDer<'_>) -> bool {
    !Certificate::from_der(der).is_ok_and(|parsed| {
        matches!(parsed.tbs_certificate().get_extension::<SubjectAltName>(), Ok(None))
    })
}

/// Checks that the peer has the key of its certificate. In TLS 1.2, a scheme stands for several algorithms.
pub(super) fn verify_tls12(
    message: &[u8],
    cert: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let key = public_key(cert).ok_or(CertificateError::BadEncoding)?;
    let key =
        webpki::RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    let schemes = provider().signature_verification_algorithms.mapping.iter();
    let mut algorithms =
        schemes.filter(|(scheme, _)| *scheme == signed.scheme).flat_map(|(_, all)| *all);
    let is_valid = algorithms
        .any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok());
    if is_valid {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

/// Checks that the peer of a TLS 1.3 handshake has the key of its certificate.
pub(super) fn verify_tls13(
    message: &[u8],
    cert: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let key = public_key(cert).ok_or(CertificateError::BadEncoding)?;
    rustls::crypto::verify_tls13_signature_with_raw_key(
        message,
        &key,
        signed,
        &provider().signature_verification_algorithms,
    )
}

/// A certificate that is older than X.509 version 3.
#[derive(Debug, thiserror::Error)]
#[error(
    "the certificate of `{subject}` is older than X.509 version 3: sign it again with an \
     extension, such as subjectAltName"
)]
struct OutdatedVersion {
    subject: String,
}

fn check_version(der: &CertificateDer<'_>) -> Result<(), OutdatedVersion> {
    match Certificate::from_der(der) {
        Ok(parsed) if parsed.tbs_certificate().version() != Version::V3 => {
            Err(OutdatedVersion { subject: parsed.tbs_certificate().subject().to_string() })
        }
        _ => Ok(()),
    }
}

/// The beginning and the end of a certificate, in seconds of Unix time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Its beginning.
    pub start: u64,
    /// Its end.
    pub end: u64,
}

pub(super) fn validity(der: &CertificateDer<'_>) -> Option<Validity> {
    let parsed = Certificate::from_der(der).ok()?;
    let validity = parsed.tbs_certificate().validity();
    let [start, end] =
        [validity.not_before, validity.not_after].map(|time| time.to_unix_duration().as_secs());
    Some(Validity { start, end })
}

fn expiry(der: &CertificateDer<'_>) -> Option<u64> {
    validity(der).map(|validity| validity.end)
}

/// The common name (CN) of the subject.
pub(super) fn common_name(der: &CertificateDer<'_>) -> Option<String> {
    let name =
        Certificate::from_der(der).ok()?.tbs_certificate().subject().common_name().ok()??;
    Some(name.value().into_owned())
}

/// The checks of signatures, which are the same for the certificates of servers and of clients.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            signed: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            super::certificates::verify_tls12(message, cert, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            signed: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            super::certificates::verify_tls13(message, cert, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            provider().signature_verification_algorithms.supported_schemes()
        }
    };
}

pub(super) use verify_signatures;
