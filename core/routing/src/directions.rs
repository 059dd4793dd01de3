//! The directions in which keys migrate: a graph with servers as nodes.
//!
//! ```text
//!   A ──► B ──► C        C ──► A would close a cycle: each server would wait for the next.
//! ```
//!
//! `MIGRATE` blocks the source until the target replies. Servers that migrate in a cycle would
//! block each other until a timeout, repeatedly.
//!
//! Used by the topology of a proxy, the mover, and the migrators of the workers.
//!
//! Invariant N-7: a new direction of migration is refused if it would close a cycle with existing ones.
//! Servers in a cycle would block each other in `MIGRATE`.

use std::collections::VecDeque;

use crate::BackendAddr;

/// The error text of a migration that is refused because of N-7. The movers of other proxies search
/// for this text: in this case the migration has not failed, but must wait.
pub const CYCLE_REFUSAL: &str = "would close a cycle of servers that migrate to each other";

/// A migration of keys from one server to another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Direction {
    /// The server that sends the keys.
    pub source: BackendAddr,
    /// The server that receives the keys.
    pub target: BackendAddr,
}

/// The directions in which keys currently migrate. It finds the cycle that a new direction would close.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Directions(Vec<Direction>);

impl Directions {
    /// Adds a direction.
    pub fn add(&mut self, direction: Direction) {
        if !self.0.contains(&direction) {
            self.0.push(direction);
        }
    }

    /// Returns the directions that form a cycle with a new one, in order from its target to its
    /// source. `None` if there is no cycle (N-7).
    #[must_use]
    pub fn cycle_with(&self, new: &Direction) -> Option<Vec<Direction>> {
        // Breadth-first search finds the shortest cycle, which is the easiest to explain. Each step
        // stores the index of the previous step.
        let mut steps: Vec<(&Direction, Option<usize>)> = Vec::new();
        let mut open = VecDeque::from([(&new.target, None)]);
        while let Some((server, before)) = open.pop_front() {
            for direction in self.0.iter().filter(|direction| direction.source == *server) {
                if steps.iter().any(|(known, _)| *known == direction) {
                    continue;
                }
                steps.push((direction, before));
                let last = steps.len() - 1;
                if direction.target == new.source {
                    return Some(path(&steps, last));
                }
                open.push_back((&direction.target, Some(last)));
            }
        }
        None
    }
}

impl FromIterator<Direction> for Directions {
    fn from_iter<I: IntoIterator<Item = Direction>>(all: I) -> Self {
        let mut directions = Self::default();
        all.into_iter().for_each(|direction| directions.add(direction));
        directions
    }
}

/// The directions from the first step to `last`, found by following the indexes backwards.
fn path(steps: &[(&Direction, Option<usize>)], last: usize) -> Vec<Direction> {
    let before = |place: &usize| steps.get(*place).and_then(|(_, before)| *before);
    let places = std::iter::successors(Some(last), before);
    let mut path: Vec<Direction> =
        places.filter_map(|place| steps.get(place)).map(|(step, _)| (*step).clone()).collect();
    path.reverse();
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a direction: `12` is from server 1 to server 2.
    fn direction(name: &str) -> Direction {
        let server = |place: usize| format!("h:{}", &name[place..=place]).parse().unwrap();
        Direction { source: server(0), target: server(1) }
    }

    fn check(existing: &[&str], new: &str, expected: Option<&[&str]>) {
        let directions: Directions = existing.iter().map(|name| direction(name)).collect();
        let expected = expected.map(|path| path.iter().map(|name| direction(name)).collect());
        assert_eq!(directions.cycle_with(&direction(new)), expected, "{existing:?} and {new}");
    }

    #[test]
    fn the_shortest_cycle_is_found() {
        check(&["12"], "21", Some(&["12"]));
        check(&["12", "23"], "31", Some(&["12", "23"]));
        check(&["12", "24", "43", "23"], "31", Some(&["12", "23"]));
        check(&["45", "12", "54"], "21", Some(&["12"]));
    }

    #[test]
    fn directions_without_a_cycle_are_accepted() {
        check(&[], "12", None);
        check(&["12"], "12", None);
        check(&["12", "13", "23"], "14", None);
        check(&["12", "32"], "13", None);
        // The search also ends if there is already a cycle elsewhere.
        check(&["45", "54"], "14", None);
    }
}
