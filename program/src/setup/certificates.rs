//! The authority of a site, and the certificates that it signs.
//!
//! A renewal keeps each private key, so no process can read a certificate and a key that do not fit.

use anyhow::{Context as _, Result, ensure};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use time::{Duration, OffsetDateTime};

use super::Host;
use super::site::{Identity, Site, random};

const LIFETIME: Duration = Duration::days(730);
const AUTHORITY_LIFETIME: Duration = Duration::days(30 * 365);

/// How long before its creation a certificate is valid, because the clock of a machine may be behind.
const CLOCK_MARGIN: Duration = Duration::days(1);

/// A new authority, in PEM format.
pub(super) struct Authority {
    pub(super) certificate: String,
    pub(super) key: String,
}

impl Authority {
    /// Generates the authority that will replace the current one of a site.
    pub(super) fn successor(site: &Site) -> Result<Self> {
        Self::generate(&site.name, Some(site.earlier_authorities.unwrap_or(0) + 1))
    }

    fn generate(product: &str, earlier: Option<u32>) -> Result<Self> {
        let key = new_key()?;
        let certificate = authority_parameters(product, earlier)?.self_signed(&key)?.pem();
        Ok(Self { certificate, key: key.serialize_pem() })
    }
}

/// The parameters of an authority. Each authority of a site has its own name, by which programs find the
/// right one while two are valid.
fn authority_parameters(product: &str, earlier: Option<u32>) -> Result<CertificateParams> {
    let number = earlier.map(|count| format!(" {}", count + 1)).unwrap_or_default();
    let mut own =
        parameters(&format!("Keyway {product} authority{number}"), &[], AUTHORITY_LIFETIME)?;
    own.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    own.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(own)
}

/// Signs the missing certificates, or all with `renews`. Returns the key of the authority if the authority is
/// new.
pub(super) fn issue(
    site: &mut Site,
    renews: bool,
    stored_key: impl FnOnce() -> Result<String>,
) -> Result<Option<String>> {
    let mut new_key = site.new_authority_key().cloned();
    let is_due = |identity: &Identity| renews || identity.certificate.is_empty();
    if !site.machines.iter().any(|machine| is_due(&machine.identity)) {
        return Ok(new_key);
    }
    if site.authority.is_empty() {
        let first = Authority::generate(&site.name, None)?;
        site.authority = first.certificate;
        new_key = Some(first.key);
    }
    let key = KeyPair::from_pem(&new_key.clone().map_or_else(stored_key, Ok)?);
    let key = key.context("read ca.key")?;
    let certificate = CertificateDer::from_pem_slice(site.authority.as_bytes())?;
    // A certificate contains its public key byte for byte, so a search needs no parser.
    let public = key.der_bytes();
    ensure!(
        certificate.windows(public.len()).any(|part| part == public),
        "ca.key is not the key of this site's authority, so no machine would accept its \
         certificates"
    );
    let issuer = Issuer::new(authority_parameters(&site.name, site.earlier_authorities)?, key);
    if is_due(&site.operator) {
        sign(&mut site.operator, "operator", &[], &issuer)?;
    }
    for machine in site.machines.iter_mut().filter(|machine| is_due(&machine.identity)) {
        let names = Vec::from_iter([&machine.host].into_iter().chain(&site.balancers));
        sign(&mut machine.identity, "machine", &names, &issuer)?;
    }
    Ok(new_key)
}

fn parameters(subject: &str, names: &[&Host], lifetime: Duration) -> Result<CertificateParams> {
    let mut own = CertificateParams::new(Vec::from_iter(names.iter().map(ToString::to_string)))?;
    own.distinguished_name = DistinguishedName::new();
    own.distinguished_name.push(DnType::CommonName, subject);
    // A serial number must be positive, so the highest bit is cleared.
    own.serial_number = Some((random()? >> 1).to_be_bytes().to_vec().into());
    let now = OffsetDateTime::now_utc();
    (own.not_before, own.not_after) = (now - CLOCK_MARGIN, now + lifetime);
    Ok(own)
}

fn sign(
    identity: &mut Identity,
    role: &str,
    names: &[&Host],
    issuer: &Issuer<'_, KeyPair>,
) -> Result<()> {
    if identity.key.is_empty() {
        identity.key = new_key()?.serialize_pem();
    }
    let mut own = parameters(&format!("Keyway {role}"), names, LIFETIME)?;
    own.is_ca = IsCa::ExplicitNoCa;
    own.use_authority_key_identifier_extension = true;
    own.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    own.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    identity.certificate = own.signed_by(&KeyPair::from_pem(&identity.key)?, issuer)?.pem();
    Ok(())
}

/// The default of the library is P-384, with which a handshake costs a server twice as much time.
fn new_key() -> Result<KeyPair> {
    Ok(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)
}
