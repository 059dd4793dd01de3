//! The places of clients, which `proxy_max_clients` and the limit of open files bound (INVARIANT Z-2).
//!
//! Clients that wait for one stalled server could take all places, and so lock out the clients of all others. Therefore each worker
//! *offers* the places of such clients (`supervisor/places.rs`), and at the limit the listener claims one for each new client.

use std::os::fd::{AsFd as _, AsRawFd as _, RawFd};
use std::sync::atomic::{AtomicI32, AtomicUsize, Ordering};

/// This many files can be opened and closed at any time, for example by requests to the admin API.
const PASSING_FILES: RawFd = 8;

/// The limits for new clients, and the places that the workers offer.
#[derive(Debug)]
pub(crate) struct Places {
    clients_max: usize,
    /// Sockets for single clients have descriptors below this number. The rest is reserved for other files.
    descriptor_end: AtomicI32,
    /// The descriptor of the last new client. The system assigns the lowest free number, so all
    /// lower ones were in use.
    last_descriptor: AtomicI32,
    /// The offers of each worker.
    offers: Vec<Offers>,
}

/// The numbers of the places that one worker offers.
#[derive(Debug, Default)]
struct Offers {
    of_left_clients: AtomicUsize,
    of_waiting_clients: AtomicUsize,
}

impl Places {
    pub(crate) fn new(clients_max: usize, workers: usize) -> Self {
        Self {
            clients_max,
            descriptor_end: AtomicI32::new(RawFd::MAX),
            last_descriptor: AtomicI32::new(0),
            offers: (0..workers).map(|_| Offers::default()).collect(),
        }
    }

    pub(crate) fn reserve_from(&self, descriptor_end: RawFd) {
        self.descriptor_end.store(descriptor_end, Ordering::Relaxed);
    }

    /// Whether a descriptor is reserved for the shared connections, the admin API and files.
    pub(crate) fn is_reserved(&self, descriptor: RawFd) -> bool {
        descriptor >= self.descriptor_end.load(Ordering::Relaxed)
    }

    /// Whether the next socket would get a descriptor that is not reserved.
    pub(crate) fn has_free_descriptor(&self) -> bool {
        next_descriptor().is_some_and(|next| !self.is_reserved(next))
    }

    /// Whether new clients and blocking commands fail for a lack of open files, or are about to.
    pub(crate) fn is_out_of_descriptors(&self) -> bool {
        next_descriptor().is_none_or(|next| self.is_reserved(next.saturating_add(PASSING_FILES)))
    }

    /// Notes the descriptor of a new client. Returns whether less than a sixteenth of the descriptors is
    /// left.
    pub(crate) fn note_descriptor(&self, descriptor: RawFd) -> bool {
        self.last_descriptor.store(descriptor, Ordering::Relaxed);
        let end = self.descriptor_end.load(Ordering::Relaxed);
        descriptor >= end - end / 16
    }

    /// Whether half of the places or of the descriptors are in use. Until then, workers offer nothing.
    pub(crate) fn are_scarce(&self, clients: usize) -> bool {
        let descriptor_end = self.descriptor_end.load(Ordering::Relaxed);
        clients >= self.clients_max / 2
            || self.last_descriptor.load(Ordering::Relaxed) >= descriptor_end / 2
    }

    /// The places that waiting clients of one worker keep in any case. All workers together keep a quarter.
    pub(crate) fn share_of_waiting(&self) -> usize {
        self.clients_max / 4 / self.offers.len().max(1)
    }

    /// Replaces the offer of a worker.
    pub(crate) fn offer(&self, worker: usize, left_clients: usize, waiting_clients: usize) {
        if let Some(offers) = self.offers.get(worker) {
            offers.of_left_clients.store(left_clients, Ordering::Relaxed);
            offers.of_waiting_clients.store(waiting_clients, Ordering::Relaxed);
        }
    }

    /// Claims an offered place, if possible that of a client that has left (INVARIANT Z-3). Returns the worker that has to free it.
    pub(crate) fn claim(&self) -> Option<usize> {
        let take_one = |count: &AtomicUsize| {
            count
                .try_update(Ordering::Relaxed, Ordering::Relaxed, |count| count.checked_sub(1))
                .is_ok()
        };
        let with_left = self.offers.iter().position(|offers| take_one(&offers.of_left_clients));
        with_left
            .or_else(|| self.offers.iter().position(|offers| take_one(&offers.of_waiting_clients)))
    }
}

/// The descriptor that the next file would get. `None` at the limit of the process.
fn next_descriptor() -> Option<RawFd> {
    // A duplicate gets the lowest free number, and is closed again at once.
    let duplicate = std::io::stderr().as_fd().try_clone_to_owned().ok()?;
    Some(duplicate.as_raw_fd())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_places_of_clients_that_have_left_are_claimed_first() {
        let places = Places::new(100, 2);
        places.offer(0, 0, 1);
        places.offer(1, 2, 0);
        assert_eq!([(); 4].map(|()| places.claim()), [Some(1), Some(1), Some(0), None]);
    }
}
