//! Refuses transfers that would lose keys or make them unusable. All drivers use these checks.
//!
//! | when                     | function                             | what                                                    |
//! |--------------------------|--------------------------------------|---------------------------------------------------------|
//! | a migration is requested | [`check_clients`], [`check_request`] | scripts; servers, databases, memory, format             |
//! | before slots are locked  | [`check_batch`]                      | servers, databases, memory, format, and a trial MIGRATE |
//! | a migration is cancelled | [`rollback_refusal`]                 | the way back                                            |
//! | a rollback fails         | [`reason_to_turn`]                   | whether only the other direction is possible            |
//!
//! | file                 | content                                                      |
//! |----------------------|--------------------------------------------------------------|
//! | `keyspace_events.rs` | whether a target publishes the keyspace events of its source |
//! | `memory.rs`          | whether the keys fit into the target; evictions              |
//! | `migrate_command.rs` | whether a source supports the needed options of MIGRATE      |
//! | `other_clients.rs`   | programs that use a source without its proxies               |
//! | `prepare.rs`         | checks the roles of both servers, and finds the method       |
//! | `stray.rs`           | keys on the target that it should not have                   |
//! | `trial.rs`           | moves a trial key                                            |
//!
//! Bounds: [`ESTIMATE_TIME`] for the sizes of keys, except before a batch. [`TURN_TIMEOUT`] for each direction of a rollback.

pub(crate) mod keyspace_events;
pub(crate) mod memory;
pub(crate) mod migrate_command;
pub(crate) mod other_clients;
pub(crate) mod prepare;
pub(crate) mod stray;
pub(crate) mod trial;

use std::collections::BTreeSet;
use std::slice;
use std::time::Duration;

use admin_api::moves::{SCRIPTS_ADVICE, SCRIPTS_RISK};
use admin_api::readiness::ReadinessReport;
use tokio::time::timeout;

use self::prepare::Method;
use crate::error::TransferError;
use crate::key_transfer::KeyTransfer;
use crate::request::TransferRequest;
use crate::server::modules::{Modules, listed};
use crate::server::{ServerConn, ServerError};

/// How long keys are examined while an operator waits.
pub(crate) const ESTIMATE_TIME: Duration = Duration::from_secs(2);

/// A direction that is not checked after this time counts as possible.
const TURN_TIMEOUT: Duration = Duration::from_secs(8);

/// The default of `backend_number_databases`, for proxies that do not report theirs.
const DATABASES: u32 = 16;

/// Checks that the clients of these proxies allow the transfers. `is_ready`: see [`crate::is_ready`].
///
/// # Errors
/// Clients use scripts, and keys would move one by one, or would leave the only server without the verdict
/// `ready`. Or clients use search indexes that would not follow their keys.
pub async fn check_clients(
    transfers: &[KeyTransfer],
    proxies: &[ReadinessReport],
    is_ready: bool,
) -> Result<(), TransferError> {
    for transfer in transfers {
        check_indexes(transfer).await?;
    }
    let commands = proxies.iter().flat_map(|report| &report.commands);
    let scripts: BTreeSet<String> =
        commands.filter(|one| one.is_script).map(|one| one.command.to_uppercase()).collect();
    // Keys that move one by one are the greater risk for scripts, so these transfers are checked
    // before the copies.
    let (copies, others): (Vec<_>, Vec<_>) = transfers.iter().partition(|one| one.is_copy);
    for transfer in others.into_iter().chain(copies) {
        let TransferRequest { source, slots, options, .. } = &transfer.request;
        if scripts.is_empty() || options.allow_scripts {
            continue;
        }
        let names = Vec::from_iter(scripts.iter().cloned()).join(", ");
        if transfer.is_copy {
            let is_only =
                |report: &ReadinessReport| report.only_server.as_deref() == Some(source.as_str());
            if proxies.iter().any(is_only)
                && !is_ready
                && slots.len() < usize::from(transfer.context.placement.key_space().slot_count())
            {
                let text = format!(
                    "clients use scripts or functions ({names}), and {source} has all keys so \
                     far. With several servers, a script only finds the keys in the slot of \
                     those that it declares. `keyway admin placement suggest` shows why \
                     the verdict is not `ready`, and `placement dismiss` forgets a record. {SCRIPTS_ADVICE}"
                );
                return Err(TransferError::Unfit { text });
            }
            continue;
        }
        // Only `MIGRATE` is refused: Codis servers move all keys of a hash tag together, so a
        // script finds its keys on one server.
        if !transfer.method().await.is_ok_and(|method| method != Method::Migrate) {
            let refusal =
                transfer.copy_refusal().map(|text| format!("{text}, and ")).unwrap_or_default();
            let text = format!(
                "{refusal}clients use scripts or functions ({names}). {SCRIPTS_RISK}. \
                 {SCRIPTS_ADVICE}"
            );
            return Err(TransferError::Unfit { text });
        }
    }
    Ok(())
}

/// Refuses to move the slot that gets the commands of search modules, unless the target can answer them afterwards.
async fn check_indexes(transfer: &KeyTransfer) -> Result<(), TransferError> {
    let TransferRequest { source, target, slots, .. } = &transfer.request;
    let context = &transfer.context;
    let slot = context.placement.of(0_u32).slot_of_indexes();
    let Some(slot) = slot.filter(|slot| slots.contains(*slot)) else { return Ok(()) };
    let indexes = Modules::of(&mut context.connect_unfenced(source).await?).await?.indexes;
    if indexes.is_empty() {
        return Ok(());
    }
    let present = Modules::of(&mut context.connect_unfenced(target).await?).await?.indexes;
    let remedy = if !transfer.is_copy {
        "searches would miss keys while these move one by one: move this slot by a copy".to_owned()
    } else if indexes.is_subset(&present) {
        return Ok(());
    } else {
        format!(
            "no move carries an index: first create {} on {target}, with their aliases and \
             synonyms",
            listed(indexes.difference(&present))
        )
    };
    let text = format!("slot {slot} has all keys of the search indexes of {source}, and {remedy}");
    Err(TransferError::Unfit { text })
}

/// Refuses a move that is known to break a script. `slots` is the number of slots that move, and `targets`
/// the number of servers that receive them.
///
/// # Errors
/// The move would break a script. The text gives the reason, and says what to do.
pub fn check_scripts(
    slots: usize,
    targets: usize,
    proxies: &[ReadinessReport],
) -> Result<(), String> {
    let straying = proxies.iter().find_map(|report| report.straying_script.as_ref());
    let effect = match straying {
        _ if slots == 0 || (slots == routing::SLOTS && targets == 1) => return Ok(()),
        Some(script) => format!(
            "the script {script} uses undeclared keys of other slots. After the move it would \
             miss them, without an error"
        ),
        None if proxies
            .iter()
            .any(|report| report.has_cross_slot_scripts && report.only_server.is_some()) =>
        {
            "scripts declare keys of several slots, and would get CROSSSLOT after the move"
                .to_owned()
        }
        None => return Ok(()),
    };
    Err(format!(
        "{effect}: run `keyway admin placement suggest --apply` first. If no application \
         needs this any more, add `--allow-broken-scripts`"
    ))
}

/// Checks the servers of transfers that an operator has requested. No server sends keys for this.
///
/// # Errors
/// [`TransferError::Unfit`] if a transfer would fail or lose keys.
pub async fn check_request(
    transfers: &[KeyTransfer],
    proxies: &[ReadinessReport],
) -> Result<(), TransferError> {
    let selectable = proxies.iter().map(|report| report.databases.unwrap_or(DATABASES)).max();
    let mut with_migrate = Vec::new();
    for transfer in transfers {
        if !transfer.is_copy && prepare::check_servers(transfer).await? == Method::Migrate {
            with_migrate.push(transfer);
        }
        let (mut source, mut target) = transfer.connect_both().await?;
        check_databases(&mut source, &mut target, selectable.unwrap_or(0)).await?;
    }
    // ORDER: the memory is checked before a trial key is written, because a full target would evict another
    // key for it.
    memory::check_fit(transfers, Some(ESTIMATE_TIME)).await?;
    for transfer in with_migrate {
        let (mut source, mut target) = transfer.connect_both().await?;
        trial::check_restore(&mut source, &mut target).await?;
    }
    Ok(())
}

/// Checks that the target has the databases in which the source has keys, and all others of the source below `selectable`.
///
/// If the SELECT of a `MIGRATE` fails, the target stores the keys in another database.
pub(crate) async fn check_databases(
    source: &mut ServerConn,
    target: &mut ServerConn,
    selectable: u32,
) -> Result<(), ServerError> {
    if let Some(last) = source.databases().await?.into_iter().max()
        && let Some(reply) = refusal_of(target, last).await?
    {
        return Err(ServerError::Unfit(format!(
            "{} has keys in database {last}, but {} answers `SELECT {last}` by `{reply}`: \
             raise its `databases`, or permit SELECT",
            source.addr(),
            target.addr()
        )));
    }
    // A binary search: the first database that the target lacks is between `low` and `high`.
    let mut low = 1;
    let mut high = selectable;
    while low < high {
        let middle = low.midpoint(high);
        match refusal_of(target, middle).await? {
            Some(_) => high = middle,
            None => low = middle + 1,
        }
    }
    if low < selectable && refusal_of(source, low).await?.is_none() {
        return Err(ServerError::Unfit(format!(
            "clients may select database {low}, which {} has, but {} refuses `SELECT {low}`: \
             raise its `databases`, or permit SELECT. If no client needs it, set \
             `backend_number_databases = {low}` on all proxies",
            source.addr(),
            target.addr()
        )));
    }
    Ok(())
}

/// The error with which a server refuses a database.
pub(crate) async fn refusal_of(
    conn: &mut ServerConn,
    database: u32,
) -> Result<Option<String>, ServerError> {
    match conn.select(database).await {
        Ok(()) => Ok(None),
        Err(ServerError::Refused { reply, .. })
            if reply.starts_with("ERR") || reply.starts_with("NOPERM") =>
        {
            Ok(Some(reply))
        }
        Err(error) => Err(error),
    }
}

/// Checks both servers right before the slots are locked. Call it only while no keys move in the opposite
/// direction, because servers that send MIGRATE to each other block each other.
pub async fn check_batch(transfer: &KeyTransfer) -> Result<Method, TransferError> {
    let method = prepare::check_servers(transfer).await?;
    memory::check_fit(slice::from_ref(transfer), None).await?;
    check_path(transfer, method).await?;
    check_migrate(transfer, method).await?;
    let mut target = transfer.connect(&transfer.request.target).await?;
    memory::check_eviction(transfer, &mut target, 0).await?;
    Ok(method)
}

/// Moves a trial key. Call it only while no keys move in the opposite direction, because servers that send
/// MIGRATE to each other block each other.
pub async fn check_migrate(transfer: &KeyTransfer, method: Method) -> Result<(), TransferError> {
    if method == Method::Migrate {
        let (mut source, mut target) = transfer.connect_both().await?;
        let credentials = (transfer.context.credentials_of)(&transfer.request.target);
        trial::check_migrate(&mut source, &mut target, &credentials).await?;
    }
    Ok(())
}

/// Checks that the target can store keys of the source, in their databases.
async fn check_path(transfer: &KeyTransfer, method: Method) -> Result<(), ServerError> {
    let (mut source, mut target) = transfer.connect_both().await?;
    if method == Method::Migrate {
        trial::check_restore(&mut source, &mut target).await?;
    }
    check_databases(&mut source, &mut target, 0).await
}

/// Why keys that have moved could not return, whatever their size. `None` if they could, or a server does not answer.
pub async fn one_way_reason(transfer: &KeyTransfer) -> Option<String> {
    let back = transfer.reversed();
    unfit(async { Ok(check_path(&back, method_back(&back).await?).await?) }).await
}

/// Why a cancelled transfer must be finished instead. `None` if its keys can return, or a server does not answer.
pub async fn rollback_refusal(transfer: &KeyTransfer) -> Option<String> {
    if let Some(reason) = one_way_reason(transfer).await {
        return Some(reason);
    }
    let reason = unfit(check_rest(&transfer.reversed())).await?;
    // The keys seem not to fit back into the source. That only refuses the rollback if the rest
    // fits into the target. If they fit nowhere, they return to the server that had them, because
    // sizes are only estimates.
    unfit(check_rest(transfer)).await.is_none().then_some(reason)
}

/// Why a transfer that has failed must change its direction: it cannot end, and the opposite one can.
pub async fn reason_to_turn(transfer: &KeyTransfer) -> Option<String> {
    let reason = unfit(async {
        let method = method_back(transfer).await?;
        check_rest(transfer).await?;
        check_path(transfer, method).await?;
        check_migrate(transfer, method).await
    });
    let reason = reason.await?;
    let back = transfer.reversed();
    let checked = async {
        check_rest(&back).await?;
        Ok::<_, TransferError>(check_path(&back, method_back(&back).await?).await?)
    };
    matches!(timeout(TURN_TIMEOUT, checked).await, Ok(Ok(()))).then_some(reason)
}

/// Checks that the keys that are still on the source fit into the target.
async fn check_rest(transfer: &KeyTransfer) -> Result<(), TransferError> {
    Ok(memory::check_fit(slice::from_ref(transfer), Some(ESTIMATE_TIME)).await?)
}

async fn method_back(transfer: &KeyTransfer) -> Result<Method, ServerError> {
    let mut source = transfer.connect(&transfer.request.source).await?;
    prepare::method_back(&mut source, transfer).await
}

/// Runs a check, and returns its text if it fails with [`TransferError::Unfit`] within [`TURN_TIMEOUT`].
async fn unfit(check: impl Future<Output = Result<(), TransferError>>) -> Option<String> {
    match timeout(TURN_TIMEOUT, check).await {
        Ok(Err(TransferError::Unfit { text })) => Some(text),
        _ => None,
    }
}
