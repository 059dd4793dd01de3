//! Rate limits for callers without a password: wrong passwords and log lines.
//!
//! Each address may send [`GUESSES_BURST`] wrong secrets at once and [`GUESSES_PER_SECOND`] on average.
//! Further secrets are not compared, so an attacker does not learn whether one was right. Connections that
//! have sent a valid xauth are exempt, so a dashboard behind the same address as an attacker still works.
//!
//! Bounds: at most [`ADDRESSES_MAX`] addresses are stored; a new one replaces the least recently used.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use tokio::time::Instant;

const GUESSES_BURST: u32 = 50;
const GUESSES_PER_SECOND: u32 = 5;
const ADDRESSES_MAX: usize = 256;

/// Log lines about refused requests.
const REFUSALS_BURST: u32 = 20;
const REFUSALS_PER_SECOND: u32 = 2;

/// Log lines about commands. A dashboard that migrates slots sends several commands per second.
const COMMANDS_BURST: u32 = 500;
const COMMANDS_PER_SECOND: u32 = 50;

/// In IPv6, the limits apply to networks of this size, because a customer owns a whole network.
const IPV6_PREFIX: u128 = !0 << 64;

/// All limits.
pub(crate) struct Throttle {
    guesses: RefCell<HashMap<IpAddr, RateLimit>>,
    refusals: LineLimit,
    commands: LineLimit,
}

impl Throttle {
    pub(crate) fn new() -> Self {
        Self {
            guesses: RefCell::default(),
            refusals: LineLimit::of_refusals(),
            commands: LineLimit::new(COMMANDS_BURST, COMMANDS_PER_SECOND),
        }
    }

    /// Whether a secret from this address may be compared.
    pub(crate) fn may_guess(&self, addr: IpAddr) -> bool {
        let mut guesses = self.guesses.borrow_mut();
        guesses.get_mut(&network(addr)).is_none_or(|rate| rate.has_room(Instant::now()))
    }

    /// Records a wrong secret from this address.
    pub(crate) fn note_wrong(&self, addr: IpAddr) {
        let now = Instant::now();
        let mut guesses = self.guesses.borrow_mut();
        let addr = network(addr);
        if guesses.len() >= ADDRESSES_MAX && !guesses.contains_key(&addr) {
            let quiet = guesses.iter().min_by_key(|(_, rate)| rate.at).map(|(addr, _)| *addr);
            if let Some(quiet) = quiet {
                guesses.remove(&quiet);
            }
        }
        let new = || RateLimit::new(GUESSES_BURST, GUESSES_PER_SECOND, now);
        guesses.entry(addr).or_insert_with(new).take(now);
    }

    /// The limit for log lines about refused requests.
    pub(crate) fn refusals(&self) -> &LineLimit {
        &self.refusals
    }

    /// The limit for log lines about commands.
    pub(crate) fn commands(&self) -> &LineLimit {
        &self.commands
    }
}

fn network(addr: IpAddr) -> IpAddr {
    match addr.to_canonical() {
        IpAddr::V6(addr) => Ipv6Addr::from(u128::from(addr) & IPV6_PREFIX).into(),
        addr @ IpAddr::V4(_) => addr,
    }
}

/// A limit for log lines of one kind.
pub(crate) struct LineLimit {
    rate: RefCell<RateLimit>,
    omitted: Cell<u64>,
}

impl LineLimit {
    pub(crate) fn of_refusals() -> Self {
        Self::new(REFUSALS_BURST, REFUSALS_PER_SECOND)
    }

    fn new(burst: u32, per_second: u32) -> Self {
        let rate = RefCell::new(RateLimit::new(burst, per_second, Instant::now()));
        Self { rate, omitted: Cell::new(0) }
    }

    /// `Some` if a line may be written: the number of lines omitted before it.
    pub(crate) fn admit(&self) -> Option<u64> {
        if self.rate.borrow_mut().take(Instant::now()) {
            Some(self.omitted.take())
        } else {
            self.omitted.set(self.omitted.get() + 1);
            None
        }
    }
}

/// A token bucket.
#[derive(Debug)]
struct RateLimit {
    burst: f64,
    per_second: f64,
    tokens: f64,
    at: Instant,
}

impl RateLimit {
    fn new(burst: u32, per_second: u32, now: Instant) -> Self {
        let burst = f64::from(burst);
        Self { burst, per_second: f64::from(per_second), tokens: burst, at: now }
    }

    fn has_room(&mut self, now: Instant) -> bool {
        let passed: Duration = now.saturating_duration_since(self.at);
        self.tokens = (self.tokens + passed.as_secs_f64() * self.per_second).min(self.burst);
        self.at = now;
        self.tokens >= 1.0
    }

    fn take(&mut self, now: Instant) -> bool {
        let has_room = self.has_room(now);
        if has_room {
            self.tokens -= 1.0;
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_limit_recovers_with_time() {
        let start = Instant::now();
        let mut rate = RateLimit::new(2, 10, start);
        assert_eq!([(); 3].map(|()| rate.take(start)), [true, true, false]);
        assert!(!rate.take(start + Duration::from_millis(90)));
        assert!(rate.take(start + Duration::from_millis(200)));
        let later = start + Duration::from_secs(60);
        assert_eq!([(); 3].map(|()| rate.take(later)), [true, true, false]);
    }

    #[test]
    fn only_the_address_of_an_attacker_is_limited() {
        let throttle = Throttle::new();
        let (bad, good): (IpAddr, IpAddr) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        for _ in 0..GUESSES_BURST {
            assert!(throttle.may_guess(bad));
            throttle.note_wrong(bad);
        }
        assert!(!throttle.may_guess(bad) && throttle.may_guess(good));
        let in_one_network = ["2001:db8::1", "2001:db8::ffff:1"].map(|ip| ip.parse().unwrap());
        assert_eq!(network(in_one_network[0]), network(in_one_network[1]));
        assert_eq!(network("::ffff:10.0.0.1".parse().unwrap()), bad);
    }

    #[test]
    fn the_number_of_addresses_is_bounded() {
        let throttle = Throttle::new();
        for number in 0..1000 {
            throttle.note_wrong(std::net::Ipv4Addr::from(number).into());
        }
        assert_eq!(throttle.guesses.borrow().len(), ADDRESSES_MAX);
    }

    #[test]
    fn omitted_lines_are_counted() {
        let limit = LineLimit::new(1, 0);
        assert_eq!([limit.admit(), limit.admit(), limit.admit()], [Some(0), None, None]);
        assert_eq!(limit.omitted.get(), 2);
    }
}
