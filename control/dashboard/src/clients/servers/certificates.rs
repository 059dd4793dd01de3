//! Reads the certificates that servers and coordinators present. A renewed file does not show which
//! certificate a process still uses.
//!
//! Bounds: one handshake per [`PERIOD`] and peer, or per [`RENEWAL_PERIOD`] while its certificate is reported.

use std::time::Duration;

use net::tls::{Tls, TlsClient, Validity};
use routing::BackendAddr;
use tokio::time::{Instant, timeout};

use super::{ANSWER_TIMEOUT, Servers};
use crate::events::now;
use crate::product::fitness::expiring;

const PERIOD: Duration = Duration::from_mins(10);
const RENEWAL_PERIOD: Duration = Duration::from_secs(5);

/// The last certificate of a peer.
#[derive(Clone, Copy, Default)]
pub(crate) struct Presented {
    pub(crate) validity: Option<Validity>,
    asked: Option<Instant>,
}

impl Presented {
    /// Makes a handshake if one is due. After a failure, the last certificate stays, because its
    /// expiry may be the cause, and must still be reported.
    pub(crate) async fn updated(self, tls: &TlsClient, addr: &BackendAddr) -> Self {
        let is_valid =
            self.validity.is_some_and(|validity| expiring("", validity, now(), "").is_none());
        let period = if is_valid { PERIOD } else { RENEWAL_PERIOD };
        if self.asked.is_some_and(|asked| asked.elapsed() < period) {
            return self;
        }
        let presented = timeout(ANSWER_TIMEOUT, Box::pin(tls.presented(addr))).await;
        let validity = presented.ok().and_then(Result::ok).flatten();
        Self { validity: validity.or(self.validity), asked: Some(Instant::now()) }
    }
}

impl Servers {
    /// The last certificate that a server has presented.
    pub(crate) fn certificate(&self, addr: &str) -> Option<Validity> {
        self.contacts.borrow().get(addr)?.certificate.validity
    }

    /// Updates the certificate for the next answers of a server with TLS.
    pub(crate) async fn check_certificate(&self, addr: &str) {
        let Some(parsed) = addr.parse().ok().filter(net::socket::uses_tls) else { return };
        let known = self.contact(addr, |contact| contact.certificate);
        let updated = known.updated(&Tls::installed().backend, &parsed).await;
        self.contact(addr, |contact| contact.certificate = updated);
    }
}
