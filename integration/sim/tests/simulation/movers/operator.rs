//! The operator: starts slot migrations on several proxies at the same time, between the same
//! servers in opposite directions or in a cycle, and pauses, resumes and cancels some.

use std::rc::Rc;
use std::time::Duration;

use admin_api::SlotSet;
use admin_api::moves::{Comparison, MethodChoice, MoveOptions, MoveRequest, StrayKeys};
use mover::{AdoptMoves, ControlMove, MoveControl, MoverError, QueryMoves, StartMove};
use routing::{BackendAddr, SlotId};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::fleet::admin_addr;
use super::{Course, Site};
use crate::client::count;
use crate::world::pause;

/// Timeout for starting a migration. It may start even after a timeout.
const ORDER_TIMEOUT: Duration = Duration::from_secs(20);

/// Some migrations skip larger keys.
const MAX_KEY_BYTES: u64 = 150;

/// Starts migrations until the end of the run.
pub(super) async fn run(site: Rc<Site>) {
    let stage = Rc::clone(&site.stage);
    let random = &stage.world.random;
    while !site.is_ending.get() {
        let servers = &site.network.servers;
        let first = random.index(servers.len());
        let ring: Vec<usize> =
            (0..servers.len()).map(|step| (first + step) % servers.len()).collect();
        let pairs = match random.below(10) {
            0..6 => vec![(ring[0], ring[1]), (ring[1], ring[0])],
            6..8 => vec![(ring[0], ring[1]), (ring[1], ring[2]), (ring[2], ring[0])],
            _ => vec![(ring[0], ring[1])],
        };
        let runners = site.living();
        let offset = random.index(runners.len());
        let orders: Vec<_> = pairs
            .into_iter()
            .enumerate()
            .map(|(place, (from, to))| {
                let runner = runners[(offset + place) % runners.len()];
                stage.world.spawn(order(Rc::clone(&site), runner, from, to))
            })
            .collect();
        wait_for(orders).await;
        pause(random.below(400)).await;
        if random.percent(30) {
            steer(&site).await;
        }
    }
    resume_all(&site).await;
}

async fn wait_for(orders: Vec<JoinHandle<()>>) {
    for order in orders {
        let _ = order.await;
    }
}

/// Starts a migration on a proxy.
async fn order(site: Rc<Site>, runner: usize, from: usize, to: usize) {
    let stage = &site.stage;
    let random = &stage.world.random;
    let addr = |server: usize| site.network.servers[server].addr.clone();
    let slots = slots_on(&site, runner, &addr(from)).await;
    let slots: Vec<SlotId> = slots.into_iter().filter(|_| random.percent(70)).collect();
    let Some(mover) = stage.proxies[runner].mover().filter(|_| !slots.is_empty()) else {
        return;
    };
    let others = site.living().into_iter().filter(|other| *other != runner);
    // Kept keys of a copy that could not be deleted would bring back old values.
    let may_leave_copies = site.method.get() == MethodChoice::Auto && site.course != Course::Quiet;
    let keep = if may_leave_copies { StrayKeys::Delete } else { StrayKeys::Keep };
    let options = MoveOptions {
        slots_at_once: 1 + random.index(4),
        concurrency: 1 + random.index(2),
        batch_keys_max: 1 + random.index(4),
        max_key_bytes: if random.percent(10) { MAX_KEY_BYTES } else { 0 },
        verify: *random.choose(&[Comparison::None, Comparison::All]),
        stray: *random.choose(&[keep, StrayKeys::Delete]),
        allow_key_loss: true,
        method: site.method.get(),
        ..MoveOptions::default()
    };
    let request = MoveRequest {
        slots: SlotSet::of(slots),
        to: addr(to).to_string(),
        group: None,
        adopts: None,
        proxies: others.map(admin_addr).collect(),
        options,
    };
    let text = format!("slots {} migrate from server {from} to {to}", request.slots);
    let answer = timeout(ORDER_TIMEOUT, mover.send(StartMove(request))).await;
    match answer {
        Ok(Ok(Ok(id))) => {
            count(&stage.counts.moves);
            stage.world.event(format_args!("proxy {runner} has migration {id}: {text}"));
        }
        Ok(Ok(Err(error))) => {
            count(&stage.counts.moves_given_up);
            stage.world.event(format_args!("proxy {runner} refuses: {text}: {error}"));
        }
        Ok(Err(_)) | Err(_) => {
            stage.world.event(format_args!("proxy {runner} does not respond: {text}"));
        }
    }
}

/// Returns the slots of a server that have keys, according to a proxy.
async fn slots_on(site: &Site, proxy: usize, server: &BackendAddr) -> Vec<SlotId> {
    let Some(table) = site.stage.proxies[proxy].slots().await else {
        return Vec::new();
    };
    let is_there = |slot: &SlotId| table.assignment(*slot).primary.as_ref() == Some(server);
    site.slots.iter().copied().filter(is_there).collect()
}

/// Lets another proxy continue the migrations of a lost one.
pub(super) async fn adopt(site: &Site, lost: usize) {
    let random = &site.stage.world.random;
    let living = site.living();
    let runner = *random.choose(&living);
    let proxy = &site.stage.proxies[runner];
    let (Some(mover), Some(table)) = (proxy.mover(), proxy.slots().await) else {
        return;
    };
    let others = living.into_iter().filter(|other| *other != runner);
    let order = AdoptMoves { table, proxies: others.map(admin_addr).collect() };
    let adopted = timeout(ORDER_TIMEOUT, mover.send(order)).await;
    let adopted = adopted.map(|answer| answer.map(|ids| ids.map_err(|error| error.to_string())));
    let world = &site.stage.world;
    world.event(format_args!("proxy {runner} adopts the migrations of {lost}: {adopted:?}"));
}

/// Pauses, resumes or cancels a migration.
async fn steer(site: &Site) {
    let stage = &site.stage;
    let random = &stage.world.random;
    let runner = *random.choose(&site.living());
    let Some(mover) = stage.proxies[runner].mover() else {
        return;
    };
    let Ok(report) = mover.send(QueryMoves).await else {
        return;
    };
    let open: Vec<u64> =
        report.moves.iter().filter(|one| one.ended_at.is_none()).map(|one| one.id).collect();
    if open.is_empty() {
        return;
    }
    let (id, control) = (
        *random.choose(&open),
        *random.choose(&[MoveControl::Pause, MoveControl::Resume, MoveControl::Cancel]),
    );
    stage.world.event(format_args!("proxy {runner}, migration {id}: {control:?}"));
    if control == MoveControl::Cancel {
        count(&stage.counts.moves_turned_round);
    }
    let _ = timeout(ORDER_TIMEOUT, mover.send(ControlMove { id, control })).await;
}

/// Resumes all migrations.
async fn resume_all(site: &Site) {
    for runner in site.living() {
        let Some(mover) = site.stage.proxies[runner].mover() else {
            continue;
        };
        let Ok(report) = mover.send(QueryMoves).await else {
            continue;
        };
        // The rollback of a cancelled migration may be paused.
        for one in report.moves.iter().filter(|one| one.ended_at.is_none()) {
            // Refused while the disk is full.
            loop {
                let resumed = mover.send(ControlMove { id: one.id, control: MoveControl::Resume });
                match timeout(ORDER_TIMEOUT, resumed).await {
                    Ok(Ok(Err(MoverError::Unchanged(_)))) => pause(200).await,
                    _ => break,
                }
            }
        }
    }
}

/// Migrates the keys that a migration has skipped. Returns false if there are none.
///
/// Slots of open migrations are left out: such a migration may wait until the others are finished.
pub(super) async fn finish_left(site: &Site, open: &[SlotId]) -> bool {
    let proxy = &site.stage.proxies[0];
    let (Some(mover), Some(table)) = (proxy.mover(), proxy.slots().await) else {
        return true;
    };
    let is_migrating = |slot: &&SlotId| table.assignment(**slot).is_migrating();
    let left = site.slots.iter().filter(|slot| !open.contains(slot)).find(is_migrating);
    let Some(target) = left.and_then(|slot| table.assignment(*slot).primary.as_ref()) else {
        return false;
    };
    let is_left = |slot: &SlotId| {
        let assignment = table.assignment(*slot);
        let is_left = assignment.is_migrating() && !open.contains(slot);
        is_left && assignment.primary.as_ref() == Some(target)
    };
    let slots = site.slots.iter().copied().filter(is_left).collect();
    let request = MoveRequest {
        slots: SlotSet::of(slots),
        to: target.to_string(),
        group: None,
        adopts: None,
        proxies: site.living().into_iter().skip(1).map(admin_addr).collect(),
        options: MoveOptions::default(),
    };
    // Refused while a migration of these slots is running.
    let answer = timeout(ORDER_TIMEOUT, mover.send(StartMove(request))).await;
    site.stage.world.event(format_args!("migrate skipped keys: {:?}", answer.is_ok()));
    true
}
