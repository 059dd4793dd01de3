//! Graces: the extra time for which a primary may be silent without a failover, because a big key
//! blocks it. `migrations/grace.rs` grants them.
//!
//! Bounds: [`GRACE_MAX`]; an entry expires unless a batch renews it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use routing::BackendAddr;
use tokio::time::Instant;

/// The grace for each megabyte of a key. An idle machine needs 10 ms per megabyte, and a busy machine or a
/// slow network ten times as much.
const MS_PER_MEGABYTE: u64 = 200;

const GRACE_MAX: Duration = Duration::from_secs(300);

/// How long a grace stays after its key has moved. The observers have to ask the server again.
pub(crate) const LINGER: Duration = Duration::from_secs(4);

/// How much longer than `failover_after` servers may be silent.
#[derive(Default)]
pub(crate) struct Graces {
    /// When each grace of a server expires.
    expiries: RefCell<BTreeMap<(String, Duration), Instant>>,
}

impl Graces {
    /// The grace of a server; zero for most.
    pub(crate) fn of(&self, addr: &str) -> Duration {
        let expiries = self.expiries.borrow();
        let now = Instant::now();
        let valid = expiries.iter().filter(|((known, _), expiry)| known == addr && now < **expiry);
        valid.map(|((_, grace), _)| *grace).max().unwrap_or_default()
    }

    /// Grants a grace to a source that sends a key for a measurement, which blocks it like a migration.
    pub(crate) fn for_measurement(&self, addr: &BackendAddr, bytes: u64, is_over: bool) {
        self.grant(addr, bytes, if is_over { LINGER } else { grace_for(bytes) });
    }

    pub(crate) fn grant(&self, addr: &BackendAddr, bytes: u64, validity: Duration) {
        let mut expiries = self.expiries.borrow_mut();
        let now = Instant::now();
        expiries.retain(|_, expiry| now < *expiry);
        expiries.insert((addr.to_string(), grace_for(bytes)), now + validity);
    }

    pub(crate) fn revoke(&self, addr: &BackendAddr) {
        self.expiries.borrow_mut().retain(|(known, _), _| known != addr.as_str());
    }
}

/// The grace for a key of this size. The shift divides by the bytes of a megabyte.
pub(crate) fn grace_for(bytes: u64) -> Duration {
    Duration::from_millis(bytes.saturating_mul(MS_PER_MEGABYTE) >> 20).min(GRACE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grace_depends_on_the_size_and_is_bounded() {
        let (graces, addr) = (Graces::default(), "host:1".parse().unwrap());
        graces.grant(&addr, 100 << 20, LINGER);
        graces.grant(&addr, 10 << 20, LINGER);
        graces.grant(&addr, 200 << 20, Duration::ZERO);
        assert_eq!(graces.of("host:1"), Duration::from_secs(20));
        assert_eq!(graces.of("host:2"), Duration::ZERO);
        graces.grant(&addr, u64::MAX, LINGER);
        assert_eq!(graces.of("host:1"), GRACE_MAX);
        graces.revoke(&addr);
        assert_eq!(graces.of("host:1"), Duration::ZERO);
    }
}
