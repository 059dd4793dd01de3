//! The flags of commands that are clients of a proxy or a dashboard with `admin_tls`.

use std::path::PathBuf;

use clap::Args;
use config::{TlsFiles, TlsSettings};

/// Flags for HTTPS.
#[derive(Args)]
pub(crate) struct TlsArgs {
    /// Use HTTPS, as for an address that begins with https://
    #[arg(long, env = "KEYWAY_TLS", global = true, value_parser = super::values::switch)]
    tls: bool,
    /// Use HTTPS, and trust the authorities in this file instead of those of the system
    #[arg(long, value_name = "FILE", env = "KEYWAY_CACERT", global = true)]
    cacert: Option<PathBuf>,
    /// Use HTTPS, and send this certificate
    #[arg(long, value_name = "FILE", env = "KEYWAY_CERT", global = true, requires = "cert_key")]
    cert: Option<PathBuf>,
    /// The private key of --cert
    #[arg(long = "key", value_name = "FILE", env = "KEYWAY_KEY", global = true, requires = "cert")]
    cert_key: Option<PathBuf>,
}

impl TlsArgs {
    /// The settings of these flags, and otherwise those of a file. `is_https`: an address demands TLS.
    pub(crate) fn settings(&self, of_file: Option<TlsSettings>, is_https: bool) -> TlsSettings {
        let of_file = of_file.filter(|settings| settings.is_for_admin);
        let is_for_admin = is_https
            || self.tls
            || self.cacert.is_some()
            || self.cert.is_some()
            || of_file.is_some();
        let TlsFiles { ca, cert, key, .. } = of_file.unwrap_or_default().own;
        let own = TlsFiles {
            prefix: "tls",
            ca: self.cacert.clone().or(ca),
            cert: self.cert.clone().or(cert),
            key: self.cert_key.clone().or(key),
        };
        TlsSettings { own, is_for_admin, ..TlsSettings::default() }
    }
}
