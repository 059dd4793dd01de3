//! Accepts a move: checks the request, the proxies and the servers, and saves the move.

use std::rc::Rc;
use std::time::Duration;

use admin_api::SlotSet;
use admin_api::moves::{MoveOptions, MoveRequest, OTHER_CLIENTS_ADVICE};
use admin_api::readiness::ReadinessReport;
use routing::placement::KeyUsage;
use routing::{BackendAddr, Direction, SlotId};
use transfer::{
    KeyTransfer, OtherClients, TransferError, TransferRequest, check_clients, check_migrate,
    check_request, check_servers, check_stray_keys, one_way_reason,
};

use crate::copying::{PARTLY_MOVED, fallback_warning};
use crate::direction::conflict;
use crate::engine;
use crate::error::MoverError;
use crate::forms::{Origin, by_source, origin};
use crate::moves::{Moves, Reserved, Run};
use crate::record::{Batch, Counts, MoveRecord};
use crate::steps::{Named, ask_tables, proxies, seen, unmoved};
use crate::work::context;
use crate::{adoption, options};

/// The most moves that may wait for the running one.
pub const WAITING_MAX: usize = 8;

/// How long the target is searched for stray keys. The search before each batch has no limit.
const STRAY_SEARCH_TIME: Duration = Duration::from_secs(10);

/// A transfer of a new move.
struct Planned {
    transfer: KeyTransfer,
    /// The slots of the transfer that do not migrate yet.
    unmoved: SlotSet,
    /// No migrating slots form a cycle of servers with this transfer (`direction.rs`).
    has_no_conflict: bool,
}

/// Checks a request and saves the move.
///
/// # Errors
/// Why the move was refused; nothing has changed.
pub(crate) async fn accept(
    moves: &Rc<Moves>,
    mut request: MoveRequest,
) -> Result<Rc<Run>, MoverError> {
    let target = options::check(&request, moves.key_space)?;
    let waiting = moves.runs().iter().filter(|run| run.record.borrow().ended_at.is_none()).count();
    // The count includes the running move, so one more than `WAITING_MAX` moves may be open.
    if waiting > WAITING_MAX {
        return Err(MoverError::Full(WAITING_MAX));
    }
    // Other movers see the slots from here on. If two requests arrive at once, at least one of them sees the
    // other.
    let reserved = Reserved::take(moves, &request.slots)?;
    let proxies = proxies(moves, &request.proxies);
    let moving = check_movers(moves, &proxies, &request.slots).await?;
    let reports = ask_readiness(&proxies, &request).await?;
    adoption::check_owner(moves, &request).await?;
    let tables = ask_tables(&proxies).await.map_err(MoverError::unfit)?;
    let mut origins = Vec::new();
    for slot in request.slots.iter() {
        let seen = seen(&proxies, &tables, slot).map_err(MoverError::unfit)?;
        if let Origin::Source(addr, group) =
            origin(slot, &seen, &target).map_err(MoverError::unfit)?
        {
            origins.push((slot, addr, group));
        }
    }
    if origins.is_empty() {
        return Err(MoverError::unfit(format!("all of these slots are on {target} already")));
    }
    let sources = by_source(origins);
    let mut planned = Vec::new();
    for (source, _, slots) in &sources {
        let new = Direction { source: source.clone(), target: target.clone() };
        let is_own = |slot| request.slots.contains(slot);
        let found = conflict(moves.key_space, &tables, &moving, is_own, &new);
        let unmoved = unmoved(slots, &target, tables.iter().flatten());
        let transfer = plan(moves, new, slots, &request.options);
        let transfer =
            choose_method(transfer, &unmoved, &reports).await.map_err(MoverError::unfit)?;
        // The new move can wait for slots of other moves. Slots without a move would block it forever.
        if let Some(left) = found.as_ref().filter(|found| found.has_no_move && !transfer.is_copy())
        {
            return Err(MoverError::unfit(left));
        }
        planned.push(Planned { transfer, unmoved, has_no_conflict: found.is_none() });
    }
    let batches = batches(&sources, &planned, request.options.slots_at_once);
    let warning = check_all(moves, planned, &request.options, (&proxies, &reports)).await?;
    // These three options only confirm the checks above, so they are not saved with the move.
    request.options.allow_broken_scripts = false;
    request.options.allow_scripts = false;
    request.options.allow_other_clients = false;
    let group_there = tables.iter().flatten().find_map(|form| {
        let is_there = form.backend_addr == target.as_str();
        u32::try_from(form.backend_addr_group_id).ok().filter(|group| is_there && *group > 0)
    });
    let target_group = request.group.or(group_there).unwrap_or(0);
    let record = new_record(moves.next_id(), request, target, target_group, batches);
    let run = moves.add(record);
    run.warning.replace(warning);
    drop(reserved);
    run.is_being_accepted.set(true);
    let saved = moves.save().await;
    run.is_being_accepted.set(false);
    if let Err(error) = saved {
        let id = run.record.borrow().id;
        moves.remove(id);
        return Err(error.into());
    }
    Ok(run)
}

fn plan(
    moves: &Moves,
    Direction { source, target }: Direction,
    slots: &SlotSet,
    options: &MoveOptions,
) -> KeyTransfer {
    let slots = slots.clone();
    let options = options.clone();
    let request = TransferRequest { source, target, slots, options, keeps_target: false };
    KeyTransfer::planned(request, context(moves, "check"))
}

async fn choose_method(
    transfer: KeyTransfer,
    unmoved: &SlotSet,
    reports: &[ReadinessReport],
) -> Result<KeyTransfer, TransferError> {
    if unmoved.is_empty() {
        return Ok(transfer);
    }
    if *unmoved != transfer.request().slots {
        transfer.exclude_copy(PARTLY_MOVED.to_owned());
    } else if reports.iter().any(|report| !report.supports_copy) {
        transfer.exclude_copy("a proxy has an earlier version".to_owned());
    }
    transfer.with_chosen_method().await
}

/// Checks the servers of a move, and their other clients. Returns a warning for the operator.
async fn check_all(
    moves: &Moves,
    planned: Vec<Planned>,
    options: &MoveOptions,
    (proxies, reports): (&[Named], &[ReadinessReport]),
) -> Result<Option<String>, MoverError> {
    let new = planned.iter().filter(|one| !one.unmoved.is_empty() && !options.allow_other_clients);
    let sources = Vec::from_iter(new.map(|one| one.transfer.request().source.clone()));
    if !options.allow_broken_scripts {
        let slots = planned.iter().map(|one| one.unmoved.len()).sum();
        transfer::check_scripts(slots, 1, reports).map_err(MoverError::unfit)?;
    }
    let context = context(moves, "check");
    let is_ready = reports.iter().any(ReadinessReport::has_scripts)
        && crate::placement::reports(proxies)
            .await
            .is_ok_and(|all| transfer::is_ready(&all, &KeyUsage::default(), &context.placement));
    let warning = check_transfers(planned, reports, is_ready).await.map_err(MoverError::unfit)?;
    let others = OtherClients::find(sources, reports, &context).await;
    match others.risk() {
        Some(risk) => Err(MoverError::unfit(format!("{risk}. {OTHER_CLIENTS_ADVICE}"))),
        None => Ok(joined(warning, others.warning())),
    }
}

/// Joins two warnings, each of which may be missing.
pub(crate) fn joined(first: Option<String>, second: Option<String>) -> Option<String> {
    first.into_iter().chain(second).reduce(|first, second| format!("{first}; {second}"))
}

/// Checks the servers of a move. Returns a warning for the operator. `is_ready` is true
/// if clients use scripts, and the verdict on their recorded requests is "ready".
async fn check_transfers(
    mut planned: Vec<Planned>,
    reports: &[ReadinessReport],
    is_ready: bool,
) -> Result<Option<String>, TransferError> {
    // Slots that migrate already have keys on both servers, so a refusal would not protect them.
    // Their transfers only get the basic check of the servers.
    for begun in planned.extract_if(.., |one| one.unmoved.is_empty()).collect::<Vec<_>>() {
        check_servers(&begun.transfer).await?;
    }
    let transfers: Vec<KeyTransfer> = planned.iter().map(|one| one.transfer.clone()).collect();
    check_request(&transfers, reports).await?;
    let time = STRAY_SEARCH_TIME / u32::try_from(planned.len().max(1)).unwrap_or(u32::MAX);
    let mut warning = None;
    let mut events = None;
    let mut power_failure = None;
    for Planned { transfer, unmoved, has_no_conflict } in &planned {
        if *has_no_conflict && !transfer.is_copy() {
            check_migrate(transfer, transfer.method().await?).await?;
        }
        check_stray_keys(transfer, unmoved, time).await?;
        events = events.or(transfer::missing_events(transfer).await);
        if !transfer.is_copy() {
            warning = warning.or(one_way_reason(transfer).await);
            power_failure = power_failure.or(transfer::power_failure_warning(transfer).await);
        }
    }
    check_clients(&transfers, reports, is_ready).await?;
    let warning = warning.map(|reason| {
        format!(
            "keys cannot move back, and a cancel finishes the open batch on the target. For the \
             way back: {reason}"
        )
    });
    let fallback = transfers.iter().find_map(KeyTransfer::copy_refusal).map(fallback_warning);
    Ok([fallback, warning, power_failure, events].into_iter().fold(None, joined))
}

/// What the clients of all proxies use. Fails for a proxy whose version cannot take part.
pub(crate) async fn ask_readiness(
    proxies: &[Named],
    request: &MoveRequest,
) -> Result<Vec<ReadinessReport>, MoverError> {
    let mut reports = Vec::with_capacity(proxies.len());
    for (_, proxy) in proxies {
        let unfit =
            |reason: &str| MoverError::Unfit { text: format!("{}: {reason}", proxy.name()) };
        let report = proxy.readiness().await.map_err(|error| unfit(&error.to_string()))?;
        if request.options.allow_eviction && report.databases.is_none() {
            return Err(unfit("its version does not support `--allow-eviction`: upgrade it first"));
        }
        if report.placement.next.is_some() {
            return Err(unfit("a change of its placement rules is not complete: repeat it"));
        }
        if reports.first().is_some_and(|own: &ReadinessReport| own.placement != report.placement) {
            return Err(unfit(
                "it has other placement rules than this proxy, or its version knows none",
            ));
        }
        reports.push(report);
    }
    Ok(reports)
}

/// Splits the slots of each source into batches. A copy is a single batch, because one snapshot serves all
/// slots of its source.
fn batches(
    sources: &[(BackendAddr, u32, SlotSet)],
    planned: &[Planned],
    slots_at_once: usize,
) -> Vec<Batch> {
    let of_source =
        |((source, group, slots), planned): (&(BackendAddr, u32, SlotSet), &Planned)| {
            let is_copy = planned.transfer.is_copy();
            let batch = |slots| Batch { is_copy, ..Batch::new(slots, source.clone(), *group) };
            slots
                .chunks(if is_copy { slots.len() } else { slots_at_once })
                .map(batch)
                .collect::<Vec<_>>()
        };
    sources.iter().zip(planned).flat_map(of_source).collect()
}

fn new_record(
    id: u64,
    request: MoveRequest,
    target: BackendAddr,
    target_group: u32,
    batches: Vec<Batch>,
) -> MoveRecord {
    MoveRecord {
        id,
        request,
        target,
        target_group,
        created_at: engine::unix_time(),
        ended_at: None,
        is_paused: false,
        is_cancelled: false,
        is_adopted: false,
        batches,
        counts: Counts::default(),
        big_keys: Vec::new(),
        differences: Vec::new(),
    }
}

/// Checks that every proxy saves its slots and has no move of its own for these slots. Returns the
/// slots of all their moves.
pub(crate) async fn check_movers(
    moves: &Moves,
    proxies: &[Named],
    slots: &SlotSet,
) -> Result<SlotSet, MoverError> {
    let mut moving = Vec::new();
    let unfit = |text: String| Err(MoverError::Unfit { text });
    for (place, (_, proxy)) in proxies.iter().enumerate() {
        let name = proxy.name();
        let state = match proxy.mover().await {
            Ok(state) => state,
            Err(error) => return unfit(format!("{name}: {error}")),
        };
        if !state.keeps_slots {
            return unfit(format!(
                "{name} would forget after a crash that slots migrate: set its `state_dir` and \
                 start it again"
            ));
        }
        // The first proxy is this one: its own slots include those of the new request.
        let is_moving = |slot: &SlotId| place > 0 && state.moving.contains(*slot);
        if let Some(slot) = slots.iter().find(is_moving) {
            return unfit(format!("slot {slot} is part of a move that {name} runs"));
        }
        moves.peers.borrow_mut().raise_sequence(state.lock_sequence);
        moving.extend(state.moving.iter());
    }
    Ok(SlotSet::of(moving))
}
