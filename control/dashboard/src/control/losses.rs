//! Records the writes that are lost when a replica replaces a primary that does not answer.
//!
//! ```text
//! begin ──► pending ── the replica is the primary ──► reported ── the old primary returns ──► corrected
//!              └────── the primary answers, or the next promotion begins ──► discarded
//! ```
//!
//! Invariants:
//! F-8 a promotion continues without its primary only if the record of its loss is stored. So the next leader
//! reports the loss, too, and never completes a planned promotion without the last writes.
//!
//! Bounds: [`RECORDS_MAX`] reported failovers, and one pending record per group.

use std::cell::RefCell;

use coordinator::codis3::ActionState;
use serde::{Deserialize, Serialize};
use slog::warn;
use tokio::sync::Mutex;

use crate::clients::store::Document;
use crate::control::Control;
use crate::error::Result;
use crate::events::now;
use crate::product::{Cause, Loss, ServerState, is_promoting, slot_set, slots_at_risk};

const RECORDS_MAX: usize = 100;

/// A replica that has replaced a primary without receiving its last writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailoverRecord {
    /// When the failover ended, in seconds since 1970.
    pub time: u64,
    /// The group.
    pub group: u16,
    /// The dead primary.
    pub old: String,
    /// The new primary.
    pub new: String,
    /// The replication offset of the new primary. No write before it is lost.
    pub offset: u64,
    /// The known writes that the new primary has not received: their bytes in the replication stream.
    pub lost_bytes: u64,
    /// The time for which the new primary was behind, in milliseconds.
    pub lost_ms: u64,
    /// Whether `lost_bytes` is exact: the old primary has shown the amount, or the new primary was in sync.
    /// Otherwise the loss may be higher, because the last writes of the old primary were not seen.
    pub is_exact: bool,
    /// The migrating slots in which older keys may be lost, too.
    pub slots: String,
    /// Whether an operator has requested the failover.
    pub is_manual: bool,
    /// Identifies the process of the old primary; `None`: the leader has never reached it.
    run_id: Option<String>,
    /// The replication id that the new primary had as a replica. The old primary keeps this id until it
    /// restarts.
    history: Option<String>,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Stage {
    Pending,
    Reported,
    #[default]
    Corrected,
}

impl FailoverRecord {
    fn is_pending_for(&self, group: u16) -> bool {
        self.group == group && self.stage == Stage::Pending
    }
}

/// The records of failovers, with the writes that each has lost.
#[derive(Default)]
pub(crate) struct Losses {
    records: RefCell<Vec<FailoverRecord>>,
    /// Held while the records are stored.
    saving: Mutex<()>,
}

impl Losses {
    /// Continues with the records of earlier leaders.
    pub(crate) fn restore(&self, stored: Vec<FailoverRecord>) {
        self.records.replace(stored);
    }

    /// The last failovers, the oldest one first.
    pub(crate) fn records(&self) -> Vec<FailoverRecord> {
        let records = self.records.borrow();
        records.iter().filter(|record| record.stage != Stage::Pending).cloned().collect()
    }

    /// The replica that is about to replace the dead primary of a group.
    pub(crate) fn successor(&self, group: u16) -> Option<String> {
        let records = self.records.borrow();
        let pending = records.iter().find(|record| record.is_pending_for(group));
        pending.filter(|record| !record.is_manual).map(|record| record.new.clone())
    }

    /// Whether the promotion of a group may continue without its primary (INVARIANT F-8).
    pub(crate) fn has_pending_record(&self, group: u16) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::AcceptedLoss) {
            return true;
        }
        self.records.borrow().iter().any(|record| record.is_pending_for(group))
    }
}

/// Stores what the promotion of a replica loses, unless it loses nothing.
pub(crate) async fn begin(
    control: &Control,
    group: u16,
    (addr, replica): (&str, &ServerState),
    cause: Cause,
) -> Result<()> {
    discard(control, group).await?;
    let lineage = control.histories.of(group);
    let coverage = if lineage.has_refused(addr) {
        None
    } else {
        lineage.coverage(replica).map(|coverage| coverage.offset)
    };
    // The offset only counts if the replica has the group's history, or is too old to report a history. Any
    // other offset says nothing about the group's data.
    let known = coverage.or_else(|| replica.history.is_none().then_some(replica.offset));
    let loss = known.and_then(|offset| {
        Some(control.servers.recents().of(&lineage.primary, &lineage.run_id)?.loss(offset))
    });
    if cause == Cause::Planned
        || (cause == Cause::Swapped && loss.is_none_or(|loss| loss.bytes == 0))
    {
        return Ok(());
    }
    let (old, slots) = control.read(|product| {
        let arriving = product.slots().iter().filter(|slot| {
            slot.action.target_id == group && slot.action.state == ActionState::Migrating
        });
        let slots: Vec<u16> =
            arriving.map(|slot| slot.id).chain(slots_at_risk(product, group)).collect();
        (product.primary(group).map(str::to_owned).unwrap_or_default(), slots)
    });
    let is_member = control.read(|product| {
        product.durability().has_member(group, addr, &replica.run_id) == Some(true)
    });
    let has_all_on_disk = || {
        let compared = control.comparison(group);
        compared.is_some_and(|compared| {
            compared.has_candidate_restarted && compared.complete.contains(addr)
        })
    };
    let is_in_sync = if is_member {
        coverage.is_some() && !lineage.server(addr).lacks_keys
    } else {
        has_all_on_disk()
    };
    let loss = if is_in_sync { None } else { loss };
    let record = FailoverRecord {
        time: now(),
        group,
        old,
        new: addr.to_owned(),
        offset: known.unwrap_or_default(),
        lost_bytes: loss.unwrap_or_default().bytes,
        lost_ms: loss.unwrap_or_default().ms,
        is_exact: is_in_sync,
        slots: if slots.is_empty() || is_in_sync {
            String::new()
        } else {
            slot_set(&slots).to_string()
        },
        is_manual: cause != Cause::Dead,
        run_id: Some(lineage.run_id).filter(|id| !id.is_empty() && known.is_some()),
        history: known.and(replica.history.clone()),
        stage: Stage::Pending,
    };
    change(control, |records| records.push(record)).await
}

/// Removes the pending record of a group: nothing is lost.
pub(crate) async fn discard(control: &Control, group: u16) -> Result<()> {
    if !control.losses.has_pending_record(group) {
        return Ok(());
    }
    change(control, |records| records.retain(|record| !record.is_pending_for(group))).await
}

/// Reports the pending record of a group, whose replica is the primary now.
pub(crate) async fn report(control: &Control, group: u16) -> Result<()> {
    let reported = change(control, |records| {
        let place = records.iter().position(|record| record.is_pending_for(group))?;
        let record =
            FailoverRecord { time: now(), stage: Stage::Reported, ..records.remove(place) };
        records.push(record.clone());
        let oldest = records.iter().position(|record| record.stage != Stage::Pending);
        if records.len() > RECORDS_MAX
            && let Some(oldest) = oldest
        {
            records.remove(oldest);
        }
        Some(record)
    });
    let Some(record) = reported.await? else { return Ok(()) };
    let FailoverRecord { old, new, offset, lost_bytes: bytes, lost_ms: ms, slots, .. } = record;
    let mut loss = if record.is_exact {
        "no acknowledged write is lost".to_owned()
    } else {
        describe(offset, Loss { bytes, ms })
    };
    if !slots.is_empty() {
        loss = format!("{loss}; in the migrating slots {slots}, older keys may be lost, too");
    }
    warn!(control.log, "failover";
        "group" => group, "old" => &old, "new" => &new, "result" => &loss);
    let event = format!("failover of group {group} from {old} to {new}: {loss}");
    control.report(event).await;
    Ok(())
}

/// The text for the loss in a failover to a replica with this offset.
pub(crate) fn describe(offset: u64, least: Loss) -> String {
    let least = if least.bytes > 0 { format!(", at least {least}") } else { String::new() };
    match offset {
        0 => format!("writes that the new primary lacks are lost (amount unknown{least})"),
        _ => format!("writes after offset {offset} are lost (amount unknown{least})"),
    }
}

/// Reads the exact loss from the last answers of a group's old primaries, before they become replicas. If an
/// old primary has restarted, the loss stays unknown.
pub(crate) async fn correct(control: &Control, group: u16) -> Result<()> {
    let state = |addr: &str| control.servers.last_state(addr);
    let is_open = |record: &FailoverRecord| {
        record.group == group
            && record.stage == Stage::Reported
            && !record.is_exact
            && state(&record.old).is_some()
    };
    let is_promoting = control.read(|product| is_promoting(product, group));
    while !is_promoting && control.losses.records.borrow().iter().any(is_open) {
        let corrected = change(control, |records| {
            let record = records.iter_mut().find(|record| is_open(record))?;
            record.stage = Stage::Corrected;
            let old = state(&record.old)?;
            let is_same = match &record.run_id {
                Some(known) => *known == old.run_id,
                None => record.history.is_some() && record.history == old.history,
            };
            if is_same && old.link.is_none() {
                record.lost_bytes = old.offset.saturating_sub(record.offset);
                record.is_exact = true;
            }
            Some(record.clone())
        });
        let Some(FailoverRecord { old, lost_bytes, is_exact, .. }) = corrected.await? else {
            continue;
        };
        let result = if is_exact {
            format!("{lost_bytes} bytes of its writes were not replicated and are lost")
        } else {
            "it may have restarted, so its last writes are unknown".to_owned()
        };
        warn!(control.log, "an old primary has returned"; "server" => &old, "result" => &result);
        control.report(format!("the old primary {old} has returned: {result}")).await;
    }
    Ok(())
}

/// Changes the records and stores them. After an error the leader resigns, because the stored version is unknown.
async fn change<T>(
    control: &Control,
    edit: impl FnOnce(&mut Vec<FailoverRecord>) -> T,
) -> Result<T> {
    let _saving = control.losses.saving.lock().await;
    let mut records = control.losses.records.borrow().clone();
    let result = edit(&mut records);
    if records != *control.losses.records.borrow() {
        control.store_document(Document::Failovers, &records).await?;
        control.losses.records.replace(records);
    }
    Ok(result)
}
