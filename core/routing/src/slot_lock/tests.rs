use std::collections::{HashSet, VecDeque};

use super::*;

#[test]
fn names_are_parsed_back() {
    for state in LockState::ALL {
        assert_eq!(LockState::of_name(state.name()), Some(state));
    }
    for order in LockOrder::ALL {
        assert_eq!(LockOrder::of_name(order.name()), Some(order));
    }
}

#[test]
fn the_outcome_requires_all_participants_except_the_owner() {
    use ExpireResponse::{Gone, Missing, State};
    use LockState::{Expired, Locked, Migrating, Reverted, Unknown};
    let check = |answers: &[ExpireResponse], expected| {
        assert_eq!(outcome(answers), expected, "{answers:?}");
    };
    check(&[Missing, State(Expired), State(Expired)], Some(LockOrder::Revert));
    check(&[Missing, State(Expired), Missing], None);
    check(&[State(Expired), State(Expired), Missing], None);
    check(&[Missing, State(Expired), Gone], Some(LockOrder::Revert));
    check(&[Missing, State(Migrating), Missing], Some(LockOrder::Advance));
    check(&[State(Reverted), State(Expired), Missing], Some(LockOrder::Revert));
    check(&[State(Expired)], Some(LockOrder::Revert));
    check(&[State(Locked), State(Unknown)], None);
    check(&[Missing, Missing], None);
}

/// Maximum number of participants in the model.
const MANY: usize = 3;

/// What a participant has received: the expired participants, until the outcome is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Received {
    expired: [bool; MANY],
    outcome: Option<LockOrder>,
}

impl Received {
    fn receive(&mut self, from: usize, state: LockState, count: usize) {
        let mut answers = [ExpireResponse::Missing; MANY];
        for (answer, _) in answers.iter_mut().zip(self.expired).filter(|(_, expired)| *expired) {
            *answer = ExpireResponse::State(LockState::Expired);
        }
        answers[from] = ExpireResponse::State(state);
        self.expired[from] |= state == LockState::Expired;
        if let Some(outcome) = self.outcome.or_else(|| outcome(&answers[..count])) {
            *self = Self { outcome: Some(outcome), ..Self::default() };
        }
    }
}

/// A state of the model. Each request can arrive at any later time, twice, or never, and each
/// response can be lost. This includes a crash of the owner: it is a run in which the owner does
/// nothing more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Moment {
    states: [LockState; MANY],
    /// What each participant has received from the others since it expired.
    received: [Received; MANY],
    /// The participants that have confirmed `Locked` to the owner.
    locked: [bool; MANY],
    has_sent_unlock: bool,
    has_sent_revert: bool,
    /// The owner has received `Migrating` from a participant other than 0.
    may_advance: bool,
}

impl Moment {
    /// Returns all possible next states with `count` participants.
    fn next(&self, count: usize) -> Vec<Self> {
        let mut next = Vec::new();
        let mut add = |change: &dyn Fn(&mut Self)| {
            let mut moment = *self;
            change(&mut moment);
            next.push(moment);
        };
        // INVARIANT K-2.
        if self.locked[..count].iter().all(|locked| *locked) && !self.has_sent_revert {
            add(&|moment| moment.has_sent_unlock = true);
        }
        if !self.has_sent_unlock {
            add(&|moment| moment.has_sent_revert = true);
        }
        for to in 0..count {
            let order = |moment: &mut Self, order| {
                moment.states[to] = moment.states[to].after(order);
                moment.states[to]
            };
            add(&|moment| _ = order(moment, LockOrder::Lock));
            add(&|moment| moment.locked[to] |= order(moment, LockOrder::Lock) == LockState::Locked);
            // INVARIANT K-3.
            if self.has_sent_unlock && (to > 0 || count == 1) {
                add(&|moment| _ = order(moment, LockOrder::Unlock));
                add(&|moment| {
                    moment.may_advance |= order(moment, LockOrder::Unlock) == LockState::Migrating;
                });
            }
            if self.may_advance {
                add(&|moment| _ = order(moment, LockOrder::Advance));
            }
            if self.has_sent_revert {
                add(&|moment| _ = order(moment, LockOrder::Revert));
            }
            if self.states[to] == LockState::Locked {
                add(&|moment| _ = order(moment, LockOrder::Expire));
            }
            for from in (0..count).filter(|from| self.states[*from] == LockState::Expired) {
                add(&|moment| {
                    let state = order(moment, LockOrder::Expire);
                    moment.received[from].receive(to, state, count);
                });
                // A participant that knows the outcome can send it to all others.
                if let Some(outcome) = self.received[from].outcome {
                    add(&|moment| _ = order(moment, outcome));
                }
            }
        }
        next
    }

    /// Whether some participants send requests to the source and others to the target.
    fn is_split(&self, count: usize) -> bool {
        let states = &self.states[..count];
        let is_before = |state| matches!(state, LockState::Unknown | LockState::Reverted);
        states.contains(&LockState::Migrating) && states.iter().any(|state| is_before(*state))
    }

    /// Returns the states after the participants in `live` have determined the outcome.
    fn settled(&self, live: &[usize], count: usize) -> [LockState; MANY] {
        let mut states = self.states;
        for from in live.iter().copied() {
            if !states[from].holds_requests() {
                continue;
            }
            let mut answers = vec![ExpireResponse::Missing; count];
            for to in live {
                states[*to] = states[*to].after(LockOrder::Expire);
                answers[*to] = ExpireResponse::State(states[*to]);
            }
            if let Some(outcome) = outcome(&answers) {
                states[from] = states[from].after(outcome);
            }
        }
        states
    }
}

// Goal: no two proxies ever use different servers for a slot, and the participants can end the lock
// if only the owner is missing. This holds for any lost, late or repeated messages and any crash.
// Method: check all reachable states with one to three participants.
#[test]
fn proxies_always_agree_on_the_server_of_a_slot_and_end_the_lock() {
    for count in 1..=MANY {
        let first = Moment::default();
        let (mut seen, mut waiting) = (HashSet::from([first]), VecDeque::from([first]));
        let mut ended = HashSet::new();
        while let Some(moment) = waiting.pop_front() {
            if ended.insert(moment.states) {
                assert!(!moment.is_split(count), "{moment:?}");
                for live in [(0..count).collect::<Vec<_>>(), (1..count).collect()] {
                    let states = moment.settled(&live, count);
                    let is_locked = live.iter().any(|one| states[*one].holds_requests());
                    assert!(!is_locked, "{live:?} cannot end {moment:?}");
                }
            }
            waiting.extend(moment.next(count).into_iter().filter(|next| seen.insert(*next)));
        }
    }
}
