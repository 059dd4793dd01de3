use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

#[test]
fn names_are_parsed_back() {
    for phase in MovePhase::ALL {
        assert_eq!(MovePhase::of_name(phase.name()), Some(phase));
    }
    assert_eq!(MovePhase::of_name("moved"), None);
}

#[test]
fn a_successful_move_has_each_phase_once() {
    let mut batch = BatchMove::default();
    let mut phases = vec![batch.phase];
    for event in [
        MoveEvent::Begun,
        MoveEvent::AllAgreed,
        MoveEvent::AllAgreed,
        MoveEvent::KeysMoved,
        MoveEvent::SourceEmpty,
        MoveEvent::AllAgreed,
    ] {
        batch.apply(event).unwrap();
        phases.push(batch.phase);
    }
    let names: Vec<_> = phases.iter().map(|phase| phase.name()).collect();
    assert_eq!(
        names,
        ["pending", "preparing", "migrating", "moving", "verifying", "finishing", "done"]
    );
}

#[test]
fn a_copy_is_deleted_unless_all_proxies_have_switched() {
    use MoveEvent as E;
    let phases = |events: &[MoveEvent]| {
        let mut batch = BatchMove { is_copy: true, ..BatchMove::default() };
        let names =
            events.iter().map(|event| batch.apply(*event).map(|()| batch.phase.name()).unwrap());
        names.collect::<Vec<_>>().join(" ")
    };
    let switched =
        [E::CopyBegun, E::CaughtUp, E::AllAgreed, E::AllAgreed, E::Cancelled, E::KeysDeleted];
    assert_eq!(phases(&switched), "copying preparing migrating cleaning cleaning done");
    let failed =
        [E::CopyBegun, E::CaughtUp, E::NotAllAgreed, E::AllAgreed, E::CopyFailed, E::KeysDeleted];
    assert_eq!(phases(&failed), "copying preparing releasing copying discarding pending");
    let cancelled = [E::CopyBegun, E::CaughtUp, E::Cancelled, E::AllAgreed, E::KeysDeleted];
    assert_eq!(phases(&cancelled), "copying preparing releasing discarding dropped");
    assert_eq!(phases(&[E::Begun, E::AllAgreed, E::AllAgreed]), "preparing migrating moving");
}

#[test]
fn unexpected_events_change_nothing() {
    let mut batch = BatchMove::default();
    for event in [MoveEvent::AllAgreed, MoveEvent::KeysMoved, MoveEvent::SourceEmpty] {
        let phase = MovePhase::Pending;
        assert_eq!(batch.apply(event), Err(IllegalMove { phase, event }));
        assert_eq!(batch, BatchMove::default());
    }
}

#[test]
fn an_impossible_rollback_locks_the_slots_again_and_ends_on_the_target() {
    let mut batch = BatchMove { phase: MovePhase::Moving, ..BatchMove::default() };
    batch.apply(MoveEvent::RollbackImpossible).unwrap_err();
    (batch.is_rolling_back, batch.is_cancelled) = (true, true);
    batch.apply(MoveEvent::RollbackImpossible).unwrap();
    assert_eq!(batch, BatchMove { phase: MovePhase::Preparing, ..BatchMove::default() });
    // Both servers have keys, so a lock that fails does not end the batch.
    batch.apply(MoveEvent::NotAllAgreed).unwrap();
    batch.apply(MoveEvent::AllAgreed).unwrap();
    assert_eq!(batch.phase, MovePhase::Pending);
}

fn check_cancel(phase: MovePhase, expected: MovePhase, is_rolling_back: bool) {
    let mut batch = BatchMove { phase, ..BatchMove::default() };
    batch.apply(MoveEvent::Cancelled).unwrap();
    assert_eq!((batch.phase, batch.is_rolling_back), (expected, is_rolling_back), "{phase}");
    let once = batch;
    batch.apply(MoveEvent::Cancelled).unwrap();
    assert_eq!(batch, once, "cancelled twice");
}

#[test]
fn a_cancelled_batch_is_dropped_released_or_rolled_back() {
    check_cancel(MovePhase::Pending, MovePhase::Dropped, false);
    check_cancel(MovePhase::Preparing, MovePhase::Releasing, false);
    check_cancel(MovePhase::Releasing, MovePhase::Releasing, false);
    check_cancel(MovePhase::Migrating, MovePhase::Migrating, false);
    for phase in [MovePhase::Moving, MovePhase::Verifying] {
        check_cancel(phase, MovePhase::Preparing, true);
    }
    check_cancel(MovePhase::Finishing, MovePhase::Finishing, false);
    check_cancel(MovePhase::Done, MovePhase::Done, false);
}

/// One of the two servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Server {
    One,
    Two,
}

impl Server {
    fn other(self) -> Self {
        if self == Self::One { Self::Two } else { Self::One }
    }
}

/// The assignment of the slots on a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Form {
    primary: Server,
    is_migrating: bool,
    is_locked: bool,
}

/// An event in the simulation.
#[derive(Clone, Debug)]
enum Happening {
    /// The driver executes a step. Each proxy can refuse it, or its response can be lost.
    Step {
        is_refused: Vec<bool>,
        is_answer_lost: Vec<bool>,
        moved: usize,
    },
    /// The driver crashes and loses everything since it last saved its phase.
    Crash,
    Cancel,
    /// A client starts to write a key through a proxy, which moves the key first.
    Begin {
        proxy: usize,
        key: u8,
    },
    /// A write in flight reaches its server.
    End(usize),
    /// A client reads a key through a proxy.
    Read {
        proxy: usize,
        key: u8,
    },
}

const PROXIES: usize = 3;

fn happening() -> impl Strategy<Value = Happening> {
    let flags = || prop::collection::vec(prop::bool::weighted(0.15), PROXIES);
    let key = 0_u8..6;
    prop_oneof![
        6 => (flags(), flags(), 0_usize..5).prop_map(|(is_refused, is_answer_lost, moved)| {
            Happening::Step { is_refused, is_answer_lost, moved }
        }),
        1 => Just(Happening::Crash),
        1 => Just(Happening::Cancel),
        6 => (0..PROXIES, key.clone()).prop_map(|(proxy, key)| Happening::Begin { proxy, key }),
        6 => (0_usize..4).prop_map(Happening::End),
        6 => (0..PROXIES, key).prop_map(|(proxy, key)| Happening::Read { proxy, key }),
    ]
}

/// Two servers, some proxies, a driver, and the acknowledged writes.
struct Model {
    batch: BatchMove,
    forms: [Form; PROXIES],
    servers: [BTreeMap<u8, u32>; 2],
    acknowledged: BTreeMap<u8, u32>,
    writes: u32,
    /// Writes in flight: proxy, key and server.
    in_flight: Vec<(usize, u8, Server)>,
}

impl Model {
    fn new() -> Self {
        let form = Form { primary: Server::One, is_migrating: false, is_locked: false };
        let keys: BTreeMap<u8, u32> = (0..6).map(|key| (key, 0)).collect();
        Self {
            batch: BatchMove::default(),
            forms: [form; PROXIES],
            servers: [keys.clone(), BTreeMap::new()],
            acknowledged: keys,
            writes: 0,
            in_flight: Vec::new(),
        }
    }

    fn keys(&mut self, server: Server) -> &mut BTreeMap<u8, u32> {
        &mut self.servers[if server == Server::One { 0 } else { 1 }]
    }

    fn target(&self) -> Server {
        if self.batch.is_rolling_back { Server::One } else { Server::Two }
    }

    fn form(&self, form: MoveForm) -> Form {
        let target = self.target();
        let of = |primary, is_migrating, is_locked| Form { primary, is_migrating, is_locked };
        match form {
            MoveForm::Before => of(Server::One, false, false),
            MoveForm::Locked => of(target, true, true),
            MoveForm::Migrating => of(target, true, false),
            MoveForm::BeforeRollback => of(target.other(), true, false),
            MoveForm::Target => of(target, false, false),
        }
    }

    /// Moves the key if necessary, and returns the server for a request. `None` if the request must
    /// wait.
    fn server_of(&mut self, proxy: usize, key: u8) -> Option<Server> {
        let form = self.forms[proxy];
        if form.is_locked {
            return None;
        }
        if form.is_migrating {
            self.migrate(form.primary, key);
        }
        Some(form.primary)
    }

    /// Moves a key like `MIGRATE ... REPLACE`.
    fn migrate(&mut self, target: Server, key: u8) {
        if let Some(value) = self.keys(target.other()).remove(&key) {
            self.keys(target).insert(key, value);
        }
    }

    /// Executes and acknowledges a write.
    fn end(&mut self, at: usize) {
        let (_, key, server) = self.in_flight.remove(at);
        self.writes += 1;
        let value = self.writes;
        self.keys(server).insert(key, value);
        self.acknowledged.insert(key, value);
    }

    /// Executes the next step of the driver and applies its result.
    fn step(&mut self, is_refused: &[bool], is_answer_lost: &[bool], moved: usize) {
        let event = match self.batch.step() {
            MoveStep::Copy | MoveStep::Delete => panic!("the model moves keys one by one"),
            MoveStep::Nothing => return,
            MoveStep::Wait => MoveEvent::Begun,
            MoveStep::Fill(form) => {
                let form = self.form(form);
                for proxy in (0..PROXIES).filter(|proxy| !is_refused[*proxy]) {
                    // A fill waits for requests in flight.
                    while let Some(at) = self.in_flight.iter().position(|(of, ..)| *of == proxy) {
                        self.end(at);
                    }
                    self.forms[proxy] = form;
                }
                let has_failure = is_refused.iter().chain(is_answer_lost).any(|failure| *failure);
                if has_failure { MoveEvent::NotAllAgreed } else { MoveEvent::AllAgreed }
            }
            MoveStep::MoveKeys => {
                let target = self.target();
                let keys: Vec<u8> = self.keys(target.other()).keys().copied().collect();
                for key in keys.iter().take(moved) {
                    self.migrate(target, *key);
                }
                // Sometimes report success too early. The next step must detect it.
                if keys.len() > moved && moved.is_multiple_of(2) {
                    return;
                }
                MoveEvent::KeysMoved
            }
            MoveStep::CheckSource => {
                let source = self.target().other();
                if self.keys(source).is_empty() {
                    MoveEvent::SourceEmpty
                } else {
                    MoveEvent::KeysFound
                }
            }
        };
        self.batch.apply(event).unwrap();
    }

    fn happen(&mut self, happening: &Happening) -> Result<(), TestCaseError> {
        match happening {
            Happening::Step { is_refused, is_answer_lost, moved } => {
                self.step(is_refused, is_answer_lost, *moved);
            }
            // A part of the step is executed, but its result is not saved.
            Happening::Crash => {
                let kept = self.batch;
                self.step(&[false, true, false], &[false; PROXIES], 2);
                self.batch = kept;
            }
            Happening::Cancel => self.batch.apply(MoveEvent::Cancelled).unwrap(),
            Happening::Begin { proxy, key } => {
                if let Some(server) = self.server_of(*proxy, *key) {
                    self.in_flight.push((*proxy, *key, server));
                }
            }
            Happening::End(at) if *at < self.in_flight.len() => self.end(*at),
            Happening::End(_) => {}
            Happening::Read { proxy, key } => {
                if let Some(server) = self.server_of(*proxy, *key) {
                    let seen = self.keys(server).get(key).copied();
                    prop_assert_eq!(seen, self.acknowledged.get(key).copied());
                }
            }
        }
        Ok(())
    }

    /// Executes the remaining steps without failures.
    fn finish(&mut self) {
        for _ in 0..64 {
            self.step(&[false; PROXIES], &[false; PROXIES], 8);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    // Goal: with any failures, crashes and cancellations, no acknowledged write is lost, no proxy
    // returns an old value, and the move ends in the expected state. Method: clients write and read
    // through three proxies between the steps.
    #[test]
    fn no_write_is_lost_whatever_happens(
        happenings in prop::collection::vec(happening(), 1..120),
    ) {
        let mut model = Model::new();
        for happening in &happenings {
            model.happen(happening)?;
        }
        model.finish();
        let (home, away) = match model.batch.phase {
            MovePhase::Done => (Server::Two, Server::One),
            MovePhase::Dropped => (Server::One, Server::Two),
            phase => return Err(TestCaseError::fail(format!("unexpected final phase {phase}"))),
        };
        let acknowledged = model.acknowledged.clone();
        prop_assert_eq!(model.keys(home), &acknowledged);
        prop_assert!(model.keys(away).is_empty());
        let expected = Form { primary: home, is_migrating: false, is_locked: false };
        prop_assert_eq!(model.forms, [expected; PROXIES]);
    }

    #[test]
    fn only_legal_steps_are_taken(
        events in prop::collection::vec(prop::sample::select(vec![
            MoveEvent::Begun,
            MoveEvent::AllAgreed,
            MoveEvent::NotAllAgreed,
            MoveEvent::LockReverted,
            MoveEvent::KeysMoved,
            MoveEvent::KeysFound,
            MoveEvent::SourceEmpty,
            MoveEvent::OnlyBigKeysFound,
            MoveEvent::Cancelled,
        ]), 0..60),
    ) {
        let mut batch = BatchMove::default();
        for event in events {
            let before = batch;
            if batch.apply(event).is_err() {
                prop_assert_eq!(batch, before);
                continue;
            }
            let legal: &[(MovePhase, MovePhase)] = &[
                (MovePhase::Pending, MovePhase::Preparing),
                (MovePhase::Pending, MovePhase::Dropped),
                (MovePhase::Preparing, MovePhase::Migrating),
                (MovePhase::Preparing, MovePhase::Releasing),
                (MovePhase::Releasing, MovePhase::Pending),
                (MovePhase::Releasing, MovePhase::Dropped),
                (MovePhase::Migrating, MovePhase::Moving),
                (MovePhase::Migrating, MovePhase::Releasing),
                (MovePhase::Moving, MovePhase::Verifying),
                (MovePhase::Moving, MovePhase::Preparing),
                (MovePhase::Verifying, MovePhase::Moving),
                (MovePhase::Verifying, MovePhase::Finishing),
                (MovePhase::Verifying, MovePhase::Incomplete),
                (MovePhase::Verifying, MovePhase::Preparing),
                (MovePhase::Finishing, MovePhase::Done),
                (MovePhase::Finishing, MovePhase::Dropped),
            ];
            let change = (before.phase, batch.phase);
            prop_assert!(before.phase == batch.phase || legal.contains(&change), "{:?}", change);
            prop_assert!(!before.is_rolling_back || batch.is_rolling_back, "a rollback cannot be undone");
        }
    }
}
