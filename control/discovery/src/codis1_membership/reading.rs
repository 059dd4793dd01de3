//! Reads the nodes of slots, of their groups, and of actions.
//!
//! Bounds: [`READS_MAX`] concurrent reads, each with the time limit of the coordinator's calls.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator::codis1::{Action, Paths, Sequence, Server, Slot, Stored as _};
use coordinator::{Coordinator, CoordinatorError};
use routing::{BackendAddr, SlotAssignment, SlotId};
use tokio::task::JoinSet;

use super::routes::{Fault, Groups, assignment_of, primary_of};
use super::session::Session;

/// The number of concurrent reads.
const READS_MAX: usize = 64;

/// The number of actions that are read, executed and answered together.
pub(super) const BATCH_MAX: usize = 64;

/// The state of a slot in its nodes.
#[derive(Debug)]
pub(super) struct Reading {
    pub(super) slot: SlotId,
    /// The groups in the slot's node; `None` if the node is invalid.
    pub(super) groups: Option<Groups>,
    pub(super) route: Result<SlotAssignment, Fault>,
}

/// Reads slots and their groups. Faults in the nodes are part of the result.
///
/// # Errors
/// The coordinator does not answer.
pub(super) async fn read_slots(
    coordinator: &Arc<dyn Coordinator>,
    paths: &Paths,
    slots: impl IntoIterator<Item = SlotId>,
) -> Result<Vec<Reading>, CoordinatorError> {
    let mut nodes = BTreeMap::new();
    for_each_concurrent(
        slots,
        |slot| read_slot(Arc::clone(coordinator), paths.clone(), slot),
        |read| {
            let (slot, node) = read;
            nodes.insert(slot, node);
        },
    )
    .await?;
    let mut numbers: Vec<i32> = nodes
        .values()
        .filter_map(|node| node.as_ref().ok())
        .flat_map(|slot| Groups::of(slot).iter())
        .collect();
    numbers.sort_unstable();
    numbers.dedup();
    let mut primaries: BTreeMap<i32, Result<BackendAddr, Fault>> = BTreeMap::new();
    for_each_concurrent(
        numbers,
        |group| read_group(Arc::clone(coordinator), paths.clone(), group),
        |(group, primary)| {
            primaries.insert(group, primary);
        },
    )
    .await?;
    let known = |group| primaries.get(&group).cloned().unwrap_or(Err(Fault::NoGroup(group)));
    let readings = nodes.into_iter().map(|(slot, node)| Reading {
        slot,
        groups: node.as_ref().ok().map(Groups::of),
        route: node.and_then(|node| assignment_of(&node, known)),
    });
    Ok(readings.collect())
}

async fn read_slot(
    coordinator: Arc<dyn Coordinator>,
    paths: Paths,
    slot: SlotId,
) -> Result<(SlotId, Result<Slot, Fault>), CoordinatorError> {
    let path = paths.slot(slot);
    let read = match coordinator.read(&path).await {
        Ok(node) => node.ok_or(Fault::NoSlot),
        Err(error) => Err(fault_of(error)?),
    };
    let node = read.and_then(|node| {
        let node = Slot::decode(&path, &node.data);
        let node = node.map_err(|error| Fault::Unreadable(error.to_string()))?;
        if node.id == i32::from(slot.number()) { Ok(node) } else { Err(Fault::OtherSlot(node.id)) }
    });
    Ok((slot, node))
}

async fn read_group(
    coordinator: Arc<dyn Coordinator>,
    paths: Paths,
    group: i32,
) -> Result<(i32, Result<BackendAddr, Fault>), CoordinatorError> {
    let Ok(number) = u32::try_from(group) else {
        return Ok((group, Err(Fault::NoGroup(group))));
    };
    match read_servers(&coordinator, &paths, number).await {
        Ok(servers) => Ok((group, primary_of(group, servers.as_deref()))),
        Err(error) => Ok((group, Err(fault_of(error)?))),
    }
}

/// The servers of a group; `None` if the group has no node.
async fn read_servers(
    coordinator: &Arc<dyn Coordinator>,
    paths: &Paths,
    group: u32,
) -> Result<Option<Vec<Server>>, CoordinatorError> {
    let Some(names) = coordinator.list(&paths.group(group)).await? else {
        return Ok(None);
    };
    let mut servers = Vec::with_capacity(names.len());
    for name in names {
        let path = paths.server(group, &name)?;
        // A server may have been deleted since the group was listed.
        if let Some(node) = coordinator.read(&path).await? {
            servers.push(Server::decode(&path, &node.data)?);
        }
    }
    Ok(Some(servers))
}

/// Reads actions in their order. An action is `None` if it was deleted since it was listed.
pub(super) async fn read_actions(
    session: &Session,
    paths: &Paths,
    batch: &[(Sequence, String)],
) -> Vec<(Sequence, String, Option<Result<Action, Fault>>)> {
    let mut read = session
        .retry_until_ok(async |coordinator| {
            let mut read = Vec::new();
            let work = |(sequence, name): (Sequence, String)| {
                let coordinator = coordinator.clone();
                let path = paths.action(&name);
                async move {
                    let path = path?;
                    let action = match coordinator.read(&path).await {
                        Ok(node) => node.map(|node| {
                            Action::decode(&path, &node.data)
                                .map_err(|error| Fault::Unreadable(error.to_string()))
                        }),
                        Err(error) => Some(Err(fault_of(error)?)),
                    };
                    Ok((sequence, name, action))
                }
            };
            for_each_concurrent(batch.iter().cloned(), work, |action| read.push(action)).await?;
            Ok(read)
        })
        .await;
    // The concurrent reads finish in any order, but the last action about a slot must come last.
    read.sort_by_key(|(sequence, ..)| *sequence);
    read
}

/// Turns an error that concerns a node into its fault. Returns all other errors.
fn fault_of(error: CoordinatorError) -> Result<Fault, CoordinatorError> {
    match error {
        CoordinatorError::Denied { .. }
        | CoordinatorError::Value { .. }
        | CoordinatorError::Path { .. }
        | CoordinatorError::TooLarge { .. } => Ok(Fault::Unreadable(error.to_string())),
        error => Err(error),
    }
}

/// Runs `work` for each item, at most [`READS_MAX`] at a time, and passes each result to `done`, in any order.
async fn for_each_concurrent<I, T, F>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> F,
    mut done: impl FnMut(T),
) -> Result<(), CoordinatorError>
where
    T: Send + 'static,
    F: Future<Output = Result<T, CoordinatorError>> + Send + 'static,
{
    let mut running = JoinSet::new();
    for item in items {
        if running.len() >= READS_MAX {
            pass_result(running.join_next().await, &mut done)?;
        }
        running.spawn(work(item));
    }
    while !running.is_empty() {
        pass_result(running.join_next().await, &mut done)?;
    }
    Ok(())
}

type Joined<T> = Option<Result<Result<T, CoordinatorError>, tokio::task::JoinError>>;

fn pass_result<T>(joined: Joined<T>, done: &mut impl FnMut(T)) -> Result<(), CoordinatorError> {
    match joined {
        Some(Ok(result)) => done(result?),
        // A task ends without a result only if the process ends.
        Some(Err(error)) => return Err(CoordinatorError::Broken { cause: error.to_string() }),
        None => {}
    }
    Ok(())
}
