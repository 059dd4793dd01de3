//! The stages that record which keys a client uses together (`worker/key_uses.rs`).

use command::monitor::{ScriptName, script_name};
use command::{Args, Command, LocalCommand, Plan, Rejection, TransactionCommand};
use config::CrossSlot;
use routing::placement::{KeyPair, UseKind};

use super::permissions::hold_briefly;
use super::{Outcome, Request, Stage};
use crate::servers::script_observer::observe;
use crate::session::SessionActor;
use crate::session::transaction::{Queue, Watched};
use crate::worker::Worker;
use crate::worker::key_uses::declared_keys;

/// Holds some calls of a script until the proxy observes its server, to learn which keys the script
/// uses.
pub(super) struct ScriptObservation;

impl Stage for ScriptObservation {
    /// The keys of scripts have no fixed position.
    #[inline]
    fn may_skip(_: &SessionActor) -> bool {
        true
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        let script = request.planned.command.filter(|command| command.runs_script());
        Outcome::wait_if(
            script.is_some_and(|command| hold_script(session, request, command).is_some()),
        )
    }
}

fn name_of(worker: &Worker, command: &Command, args: &Args<'_>) -> ScriptName {
    script_name(command, args, |text| worker.servers.scripts.digest_of(text).0)
}

/// Counts the call of a script, and holds the call if the script is due for an observation. `None` if the
/// call need not wait.
#[inline(never)]
fn hold_script(session: &mut SessionActor, request: &Request<'_>, command: &Command) -> Option<()> {
    let worker = &session.worker;
    let args = &request.args;
    let plan = &request.planned.plan;
    let is_valid = !matches!(plan, Plan::Reject(rejection) if *rejection != Rejection::CrossSlot);
    // A call that has waited passes this stage again. Its ticket shows that it has been counted.
    if session.stages.observed_script == Some(request.ticket)
        || !is_valid
        || !worker.can_place_keys()
        || !session.client.is_allowed()
    {
        return None;
    }
    let name = name_of(worker, command, args);
    let analyse = || match command.name() {
        "eval" | "eval_ro" => worker.commands.analyse_script(args.get(1).unwrap_or_default()),
        _ => worker.shared.analyse_stored(&name),
    };
    let database = session.client.next_database();
    let (is_due, is_new) =
        worker.key_uses().with_script(&name, analyse, &worker.shared.placement.uses, |script| {
            (
                !matches!(plan, Plan::Reject(_))
                    && script.is_due(database, args, worker.clock.now_ms()),
                script.count(database, args),
            )
        })?;
    session.stages.observed_script = (is_due || is_new).then_some(request.ticket);
    let key = is_due.then(|| declared_keys(args).1)?;
    let owner = worker.servers.slot_owners.of(worker.current_slot_of(database, key))?;
    let ready = observe(worker, &worker.stats.backends.addr_of(owner)?, name, key)?;
    hold_briefly(session, ready);
    Some(())
}

/// With `cross_slot = "strict"` and several servers, refuses a call whose script shows keys that no rule keeps together.
pub(super) struct ScriptCoverage;

impl Stage for ScriptCoverage {
    /// The keys of scripts have no fixed position.
    #[inline]
    fn may_skip(_: &SessionActor) -> bool {
        true
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        if let Some(command) = request.planned.command
            && command.runs_script()
            && request.commands.is_strict()
            && is_uncovered(session, request, command)
        {
            request.planned.plan = Plan::Reject(Rejection::UncoveredScript);
        }
        Outcome::Continue
    }
}

#[inline(never)]
fn is_uncovered(session: &SessionActor, request: &Request<'_>, command: &Command) -> bool {
    let worker = &session.worker;
    if matches!(request.planned.plan, Plan::Reject(_))
        || !worker.shared.placement.has_several_servers()
    {
        return false;
    }
    let name = name_of(worker, command, &request.args);
    let database = session.client.next_database();
    let placement = worker.servers.placement.borrow();
    let version = worker.servers.rule_changes.get();
    let is_covered = worker
        .key_uses()
        .known_script(&name)
        .is_none_or(|script| script.is_covered(database, &request.args, &placement, version));
    !is_covered && !worker.shared.placement.uses.is_vouched_for(&name)
}

/// Whether an EVALSHA that is refused for its slots gets NOSCRIPT instead, so that its client sends the text.
///
/// Such a call fails anyway. Any other EVALSHA must reach the server, because its client may be unable to
/// send the text.
#[cold]
pub(super) fn asks_for_text(worker: &Worker, command: Option<&Command>, args: &Args<'_>) -> bool {
    let Some(command) = command.filter(|command| command.name().starts_with("evalsha")) else {
        return false;
    };
    let name = name_of(worker, command, args);
    worker.key_uses().known_script(&name).is_some_and(|script| {
        // NOSCRIPT is only returned once per script.
        script.lacks_text() && !std::mem::replace(&mut script.is_client_asked, true)
    })
}

/// Records the keys of a request that needs all of them on one server, also if they are in one slot: a rule could separate them.
pub(super) struct KeyRecording;

impl Stage for KeyRecording {
    #[inline]
    fn may_skip(_: &SessionActor) -> bool {
        true
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        if request.planned.command.is_none_or(Command::may_join_keys)
            && session.worker.can_place_keys()
        {
            record(session, request);
        }
        Outcome::Continue
    }
}

#[inline(never)]
fn record(session: &mut SessionActor, request: &Request<'_>) {
    let worker = &session.worker;
    let Request { planned, args, commands, .. } = request;
    if let Some(command) = planned.command
        && session.stages.observed_script.take() == Some(request.ticket)
        && let Some(script) = worker.key_uses().known_script(&name_of(worker, command, args))
    {
        script.note_sent(session.client.next_database(), args);
    }
    let is_merged = || {
        worker.settings.config.cross_slot == CrossSlot::Merge
            && request.unready.is_none()
            && !request.is_queued
    };
    let database = session.client.next_database().into();
    match &planned.plan {
        Plan::Reject(Rejection::UncoveredScript) => {}
        Plan::Reject(rejection) if !rejection.is_about_slots() => return,
        Plan::FanOut(keys) if keys.kind().is_some() || is_merged() => return,
        Plan::Local(LocalCommand::MergedKeys) if !request.is_queued => return,
        Plan::Local(LocalCommand::Transaction(TransactionCommand::Watch)) => {
            if let Watched::Keys { keys, .. } = &*session.client.watched.borrow() {
                // One WATCH joins its own keys below. This pair joins them with those of earlier
                // WATCHes.
                let keys = keys.names.first().map(|key| &**key).into_iter().chain(args.get(1));
                note_together(worker, UseKind::Atomic, keys.map(|key| (database, key)));
            }
        }
        _ => {}
    }
    let mut uses = None;
    commands.joined_keys(planned.command, args, database, |pair| {
        uses.get_or_insert_with(|| worker.key_uses()).links.note(pair);
    });
}

/// Records the keys of a transaction that begins in this database.
pub(in crate::session) fn note_transaction(
    worker: &Worker,
    database: u16,
    watched: &Watched,
    queue: &Queue,
) {
    let earlier = if let Watched::Keys { keys, .. } = watched { keys.names.first() } else { None };
    let first = earlier.or(queue.keys.names.first());
    if !worker.can_place_keys()
        || (!queue.has_select() && queue.keys.names.iter().all(|key| Some(key) == first))
    {
        return;
    }
    let may_split = matches!(watched, Watched::Nothing)
        && !(queue.runs_script || queue.feeds_queue || queue.has_select());
    let keys = earlier
        .map(|key| (database, &**key))
        .into_iter()
        .chain(queue.keys.with_databases(database));
    note_together(
        worker,
        if may_split { UseKind::Splittable } else { UseKind::Atomic },
        keys.map(|(database, key)| (database.into(), key)),
    );
}

fn note_together<'k>(
    worker: &Worker,
    kind: UseKind,
    mut keys: impl Iterator<Item = (u32, &'k [u8])>,
) {
    let Some(first) = keys.next() else { return };
    let mut uses = worker.key_uses();
    for (database, key) in keys.filter(|key| *key != first) {
        uses.links.note(&KeyPair {
            kind,
            command: "exec",
            databases: [first.0, database],
            keys: [first.1, key],
            is_pattern: false,
        });
    }
}
