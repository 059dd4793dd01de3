//! Requests of held slots, in the order of their arrival.
//!
//! ```text
//! park: a1(s) b1(s) a2(t)      s is released:  take_all -> a1 b1 a2 -> routed again in this order;
//!                                              a2 is parked again if t is still held
//! ```
//!
//! While a request with several slots is parked, all later requests of its session are parked, too: some of
//! its keys may be in slots that are not held, and a later request for such a key must not overtake it. Later
//! requests also wait behind a request that a connection has returned.
//!
//! Pure. Bounds: `requests_max` requests and `bytes_max` bytes. Further requests are refused, and
//! their clients get `-TRYAGAIN`. [`Parking::take_before`] removes requests that have waited too long. A quarter more is
//! reserved for [`Parking::park_in_reserve`].
//!
//! Invariants: P-1 the parked requests of one session are removed in the order in which they were parked. P-2
//! the counts of the parking equal the sums over its entries.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;

use super::RouteRequest;
use crate::backend_conn::{ConnMode, ForwardRequest};
use crate::message::reply::Ticket;

/// A parked request in the form in which it is routed again.
#[derive(Debug)]
pub(super) enum Waiting {
    /// A request of a session.
    Request(RouteRequest),
    /// A read, or a part of it, that a replica has not served.
    Retry(ForwardRequest),
    /// A request, or a part of it, that a lost primary has not served.
    Returned(ForwardRequest),
}

impl Waiting {
    pub(super) fn ticket_and_part(&self) -> (Ticket, u16) {
        match self {
            Self::Request(request) => (request.ticket, 0),
            Self::Retry(request) | Self::Returned(request) => (request.ticket, request.part),
        }
    }

    /// Whether a node of a Redis Cluster has redirected the request.
    pub(super) fn is_redirected(&self) -> bool {
        matches!(self, Self::Retry(request) if request.redirections > 0)
    }

    /// Whether the later requests of the session must wait, too.
    fn delays_others(&self) -> bool {
        match self {
            Self::Request(request) => request.fan_out.is_some(),
            Self::Retry(_) => false,
            Self::Returned(_) => true,
        }
    }
}

/// A request that waits for its slot.
#[derive(Debug)]
pub(super) struct Parked<S> {
    pub(super) session: S,
    pub(super) mode: ConnMode,
    /// The bytes of the request alone.
    pub(super) frame: Bytes,
    pub(super) waiting: Waiting,
    /// When the request began to wait, in milliseconds of the worker's clock. A request only expires after those before it.
    pub(super) since_ms: u64,
}

/// The limits of parked requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct ParkingLimits {
    pub(super) requests_max: usize,
    pub(super) bytes_max: usize,
}

#[derive(Debug)]
pub(super) struct Parking<S> {
    limits: ParkingLimits,
    entries: VecDeque<Parked<S>>,
    bytes: usize,
    /// Sessions whose next requests must be parked, by `ReplyTo::id`.
    followers: HashSet<usize>,
}

impl<S> Parking<S> {
    pub(super) fn new(limits: ParkingLimits) -> Self {
        Self { limits, entries: VecDeque::new(), bytes: 0, followers: HashSet::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The number of parked requests, and their bytes.
    pub(super) fn size(&self) -> (usize, usize) {
        (self.entries.len(), self.bytes)
    }

    /// Whether the next request of a session must be parked, whatever its slot is (P-1).
    pub(super) fn must_follow(&self, session: usize) -> bool {
        !self.followers.is_empty() && self.followers.contains(&session)
    }

    /// Whether this many further requests and bytes fit.
    pub(super) fn has_room(&self, requests: usize, bytes: usize) -> bool {
        self.fits(self.limits, requests, bytes)
    }

    fn fits(&self, limits: ParkingLimits, requests: usize, bytes: usize) -> bool {
        self.entries.len() + requests <= limits.requests_max
            && self.bytes + bytes <= limits.bytes_max
    }

    /// Adds a request, or returns it if there is no room.
    pub(super) fn park(&mut self, session: usize, parked: Parked<S>) -> Result<(), Parked<S>> {
        let parked = self.admit(self.limits, session, parked)?;
        self.entries.push_back(parked);
        Ok(())
    }

    /// Like [`Self::park`], but with limits that are a quarter higher. The requests for one lost
    /// primary may have filled the parking, and must not cause errors for other slots that a slot
    /// update holds meanwhile (INVARIANT Z-2).
    pub(super) fn park_in_reserve(
        &mut self,
        session: usize,
        parked: Parked<S>,
    ) -> Result<(), Parked<S>> {
        let ParkingLimits { requests_max, bytes_max } = self.limits;
        let limits = ParkingLimits {
            requests_max: requests_max.saturating_add(requests_max / 4),
            bytes_max: bytes_max.saturating_add(bytes_max / 4),
        };
        let parked = self.admit(limits, session, parked)?;
        self.entries.push_back(parked);
        Ok(())
    }

    /// Adds a request before all others, or returns it if there is no room. It gets the earlier of
    /// its own time and that of the first entry, because [`Self::take_before`] stops at the first
    /// entry that has not expired.
    pub(super) fn park_first(
        &mut self,
        session: usize,
        parked: Parked<S>,
    ) -> Result<(), Parked<S>> {
        let mut parked = self.admit(self.limits, session, parked)?;
        if let Some(first) = self.entries.front() {
            parked.since_ms = parked.since_ms.min(first.since_ms);
        }
        self.entries.push_front(parked);
        Ok(())
    }

    /// Counts a request that is about to be added, if there is room.
    fn admit(
        &mut self,
        limits: ParkingLimits,
        session: usize,
        parked: Parked<S>,
    ) -> Result<Parked<S>, Parked<S>> {
        if !self.fits(limits, 1, parked.frame.len()) {
            return Err(parked);
        }
        self.bytes += parked.frame.len();
        if parked.waiting.delays_others() {
            self.followers.insert(session);
        }
        Ok(parked)
    }

    /// Removes all requests, in order.
    pub(super) fn take_all(&mut self) -> VecDeque<Parked<S>> {
        self.bytes = 0;
        self.followers.clear();
        std::mem::take(&mut self.entries)
    }

    /// Removes the requests that began to wait before a time.
    pub(super) fn take_before(
        &mut self,
        since_ms: u64,
        id_of: impl Fn(&S) -> usize,
    ) -> Vec<Parked<S>> {
        let count = self.entries.iter().take_while(|parked| parked.since_ms < since_ms).count();
        let taken: Vec<_> = self.entries.drain(..count).collect();
        self.bytes -= taken.iter().map(|parked| parked.frame.len()).sum::<usize>();
        let delaying = self.entries.iter().filter(|parked| parked.waiting.delays_others());
        self.followers = delaying.map(|parked| id_of(&parked.session)).collect();
        taken
    }

    /// Each request with its mode and its bytes, which stay as they are. The caller routes all of them again.
    pub(super) fn entries_mut(&mut self) -> impl Iterator<Item = (ConnMode, &[u8], &mut Waiting)> {
        self.entries.iter_mut().map(|parked| (parked.mode, &parked.frame[..], &mut parked.waiting))
    }

    /// The session of each request.
    pub(super) fn sessions(&self) -> impl Iterator<Item = &S> {
        self.entries.iter().map(|parked| &parked.session)
    }
}

#[cfg(test)]
mod tests;
