//! Which sources move keys to which targets at the moment, for all workers of the proxy.
//!
//! A server that moves keys is blocked until the target has replied, so servers that move keys in a
//! cycle block each other (N-7, `core/routing/src/directions.rs`). Keyway's own mover never creates such
//! migrations, but a dashboard may. So a migrator takes a turn for each command that moves keys. It
//! waits if the direction would close a cycle with those in flight, or with those that waited before.
//!
//! ```text
//! in flight: A ─► B     waiting: B ─► A, A ─► B     each gets its turn, in the order of arrival
//! ```
//!
//! This is the only lock on the path of a request, and only requests of migrating slots take it.
//!
//! Bounds: one waiting entry per worker and direction. The deadlines of the commands in flight limit
//! the time to wait.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use actix::prelude::*;
use routing::{Direction, Directions};

/// The turns of a proxy.
#[derive(Clone, Debug, Default)]
pub(crate) struct MoveTurns(Arc<Mutex<Queue<Recipient<TurnFreed>>>>);

/// The turn for one command that moves keys. The turn ends when this value is dropped.
pub(crate) struct MoveTurn {
    turns: MoveTurns,
    direction: Direction,
}

/// A waiting direction may be free now.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct TurnFreed;

/// The directions in flight, and the waiting ones. Pure.
#[derive(Debug)]
struct Queue<W> {
    in_flight: Vec<(Direction, usize)>,
    waiting: VecDeque<(Direction, W)>,
}

impl<W> Default for Queue<W> {
    fn default() -> Self {
        Self { in_flight: Vec::new(), waiting: VecDeque::new() }
    }
}

impl<W: Clone + PartialEq> Queue<W> {
    /// Takes a turn for a direction and returns true, or adds the direction to the queue. Earlier
    /// waiters count as if they were in flight, so that later ones cannot starve them.
    fn take(&mut self, direction: &Direction, who: &W) -> bool {
        let place = self.waiting.iter().position(|(of, waiter)| of == direction && waiter == who);
        let before = self.waiting.iter().take(place.unwrap_or(self.waiting.len()));
        let in_flight = self.in_flight.iter().map(|(of, _)| of);
        let others: Directions = in_flight.chain(before.map(|(of, _)| of)).cloned().collect();
        if others.cycle_with(direction).is_some() {
            if place.is_none() {
                self.waiting.push_back((direction.clone(), who.clone()));
            }
            return false;
        }
        if let Some(place) = place {
            self.waiting.remove(place);
        }
        match self.in_flight.iter_mut().find(|(of, _)| of == direction) {
            Some((_, count)) => *count += 1,
            None => self.in_flight.push((direction.clone(), 1)),
        }
        true
    }

    /// Ends a turn. Returns the waiters that may try again.
    fn release(&mut self, direction: &Direction) -> Vec<W> {
        if let Some(place) = self.in_flight.iter().position(|(of, _)| of == direction)
            && let Some((_, count)) = self.in_flight.get_mut(place)
        {
            *count -= 1;
            if *count == 0 {
                self.in_flight.swap_remove(place);
            }
        }
        self.waiters()
    }

    /// Removes an entry of the queue. Returns the waiters that may try again.
    fn withdraw(&mut self, direction: &Direction, who: &W) -> Vec<W> {
        self.waiting.retain(|(of, waiter)| of != direction || waiter != who);
        self.waiters()
    }

    fn waiters(&self) -> Vec<W> {
        self.waiting.iter().map(|(_, waiter)| waiter.clone()).collect()
    }
}

impl MoveTurns {
    /// Takes a turn for a direction. If there is none now, `who` gets a [`TurnFreed`] later.
    pub(crate) fn take(
        &self,
        direction: Direction,
        who: &Recipient<TurnFreed>,
    ) -> Option<MoveTurn> {
        let is_free = self.queue().take(&direction, who);
        is_free.then(|| MoveTurn { turns: self.clone(), direction })
    }

    /// Stops waiting for a direction.
    pub(crate) fn withdraw(&self, direction: &Direction, who: &Recipient<TurnFreed>) {
        let waiters = self.queue().withdraw(direction, who);
        notify(waiters);
    }

    fn queue(&self) -> MutexGuard<'_, Queue<Recipient<TurnFreed>>> {
        // The queue is consistent even after a panic: no code that changes it can panic.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[expect(clippy::disallowed_methods, reason = "BOUND: one per waiting entry and command")]
fn notify(waiters: Vec<Recipient<TurnFreed>>) {
    for waiter in waiters {
        waiter.do_send(TurnFreed);
    }
}

impl Drop for MoveTurn {
    fn drop(&mut self) {
        let waiters = self.turns.queue().release(&self.direction);
        notify(waiters);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `12` is the direction from server 1 to server 2.
    fn direction(name: &str) -> Direction {
        let server = |place: usize| format!("h:{}", &name[place..=place]).parse().unwrap();
        Direction { source: server(0), target: server(1) }
    }

    #[test]
    fn opposite_directions_take_turns_in_the_order_of_arrival() {
        let (there, back) = (direction("12"), direction("21"));
        let mut queue = Queue::default();
        assert!(queue.take(&there, &"a"));
        assert!(queue.take(&there, &"b"), "one direction is no conflict");
        assert!(!queue.take(&back, &"b"));
        assert!(!queue.take(&there, &"c"), "the opposite direction waits already");
        assert!(queue.take(&direction("13"), &"c"), "other servers do not wait");
        assert_eq!(queue.release(&there), ["b", "c"]);
        assert!(!queue.take(&back, &"b"), "one is still in flight");
        queue.release(&there);
        assert!(queue.take(&back, &"b"));
        assert!(!queue.take(&there, &"c"));
        queue.release(&back);
        assert!(queue.take(&there, &"c"));
        assert!(queue.waiting.is_empty());
    }

    #[test]
    fn a_withdrawn_entry_does_not_block_others() {
        let (there, back) = (direction("12"), direction("21"));
        let mut queue = Queue::default();
        assert!(queue.take(&there, &"a"));
        assert!(!queue.take(&back, &"b"));
        assert!(!queue.take(&there, &"c"));
        assert_eq!(queue.withdraw(&back, &"b"), ["c"]);
        assert!(queue.take(&there, &"c"));
    }
}
