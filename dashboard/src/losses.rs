//! Records the writes that are lost when a replica replaces a primary that does not answer.
//!
//! ```text
//! begin ──► pending ── the replica is the primary ──► reported ── the old primary returns ──► corrected
//!              └────── the primary answers, or the next promotion begins ──► discarded
//! ```
//!
//! Invariants:
//! F-8 a promotion continues without its primary only if its record is stored. So the next leader reports the loss, too,
//!     and never completes a planned promotion without the last writes.
//!
//! Bounds: [`RECORDS_MAX`] reported failovers, and one pending record per group.

use std::cell::RefCell;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use slog::warn;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::control::Control;
use crate::error::DashboardError;
use crate::events::{OWN_NAME, now};
use crate::product::{Cause, Loss, Offsets};
use crate::servers::ServerInfo;
use crate::store::Document;

const RECORDS_MAX: usize = 100;

/// A replica that has replaced a primary without receiving its last writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailoverRecord {
    /// When it ended, in seconds since 1970.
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
    /// The time for which it was behind, in milliseconds.
    pub lost_ms: u64,
    /// Whether an operator has requested it.
    pub is_manual: bool,
    /// Identifies the process of the old primary; `None`: the leader has never reached it.
    run_id: Option<String>,
    /// The replication id that the new primary had as a replica. The old one keeps it until it restarts.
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
    /// Whether anything is known about the amount of the loss.
    #[must_use]
    pub fn is_loss_known(&self) -> bool {
        self.run_id.is_some()
    }

    fn is_pending_for(&self, group: u16) -> bool {
        self.group == group && self.stage == Stage::Pending
    }
}

/// The last observations of a primary.
#[derive(Default)]
struct Primary {
    run_id: String,
    offsets: Offsets,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Losses {
    /// By address.
    primaries: RefCell<BTreeMap<String, Primary>>,
    records: RefCell<Vec<FailoverRecord>>,
    /// Held while the records are stored.
    saving: Mutex<()>,
}

impl Losses {
    /// Continues with the records of earlier leaders. Damaged ones are ignored.
    pub(crate) fn restore(&self, stored: &[u8]) {
        self.records.replace(serde_json::from_slice(stored).unwrap_or_default());
    }

    /// Continues with the offsets that this dashboard has read before it became the leader.
    pub(crate) fn inherit(&self, earlier: &Self) {
        self.primaries.replace(earlier.primaries.take());
    }

    /// The last failovers, the oldest one first.
    pub(crate) fn records(&self) -> Vec<FailoverRecord> {
        let records = self.records.borrow();
        records.iter().filter(|record| record.stage != Stage::Pending).cloned().collect()
    }

    /// Notes the offset of a server, if it is a primary.
    pub(crate) fn observe(&self, addr: &str, seen: Instant, info: &ServerInfo) {
        let mut primaries = self.primaries.borrow_mut();
        let Some(offset) = primary_offset(info) else {
            primaries.remove(addr);
            return;
        };
        let primary = primaries.entry(addr.to_owned()).or_default();
        primary.run_id = run_id(info);
        primary.offsets.note(seen, offset);
    }

    /// Removes the offsets of all other servers.
    pub(crate) fn retain(&self, servers: &[String]) {
        self.primaries.borrow_mut().retain(|addr, _| servers.contains(addr));
    }

    /// What is lost if a replica with this offset replaces a primary. `None`: the primary has never answered.
    pub(crate) fn loss(&self, primary: &str, offset: u64) -> Option<Loss> {
        self.primaries.borrow().get(primary)?.offsets.loss(offset)
    }

    /// Whether a primary has answered before.
    pub(crate) fn is_known(&self, primary: &str) -> bool {
        self.primaries.borrow().contains_key(primary)
    }

    /// Whether the promotion of a group may continue without its primary (INVARIANT F-8).
    pub(crate) fn is_accepted(&self, group: u16) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::AcceptedLoss) {
            return true;
        }
        self.records.borrow().iter().any(|record| record.is_pending_for(group))
    }
}

/// Stores what the promotion of a replica loses, unless it is a planned one.
pub(crate) async fn begin(
    control: &Control,
    group: u16,
    replica: &str,
    cause: Cause,
) -> Result<(), DashboardError> {
    discard(control, group).await?;
    if cause == Cause::Planned {
        return Ok(());
    }
    let old = control.read(|product| product.primary(group).map(str::to_owned)).unwrap_or_default();
    let info = control.servers.info(replica).await;
    let info = info.map_err(|error| DashboardError::Server(format!("{replica}: {error}")))?;
    let offset = number(&info, "slave_repl_offset").or_else(|| primary_offset(&info));
    let offset = offset.unwrap_or_default();
    let loss = control.losses.loss(&old, offset).unwrap_or_default();
    let run_id = control.losses.primaries.borrow().get(&old).map(|one| one.run_id.clone());
    let record = FailoverRecord {
        time: now(),
        group,
        old,
        new: replica.to_owned(),
        offset,
        lost_bytes: loss.bytes,
        lost_ms: loss.ms,
        is_manual: cause == Cause::Lost,
        run_id,
        history: info.get("master_replid").cloned(),
        stage: Stage::Pending,
    };
    change(control, |records| records.push(record)).await
}

/// Removes the pending record of a group: nothing is lost.
pub(crate) async fn discard(control: &Control, group: u16) -> Result<(), DashboardError> {
    if !control.losses.is_accepted(group) {
        return Ok(());
    }
    change(control, |records| records.retain(|record| !record.is_pending_for(group))).await
}

/// Reports the pending record of a group, whose replica is the primary now.
pub(crate) async fn report(control: &Control, group: u16) -> Result<(), DashboardError> {
    let reported = change(control, |records| {
        let place = records.iter().position(|record| record.is_pending_for(group))?;
        let record =
            FailoverRecord { time: now(), stage: Stage::Reported, ..records.remove(place) };
        records.push(record.clone());
        let oldest = records.iter().position(|record| record.stage != Stage::Pending);
        if let Some(oldest) = oldest.filter(|_| records.len() > RECORDS_MAX) {
            records.remove(oldest);
        }
        Some(record)
    });
    let Some(record) = reported.await? else { return Ok(()) };
    let FailoverRecord { old, new, offset, lost_bytes: bytes, lost_ms: ms, .. } = record;
    let loss = describe(offset, record.run_id.map(|_| Loss { bytes, ms }));
    warn!(control.log, "failover"; "group" => group, "old" => &old, "new" => &new, "result" => &loss);
    let event = format!("failover of group {group} from {old} to {new}: {loss}");
    control.note(OWN_NAME, event, None).await;
    Ok(())
}

/// The text for the loss in a failover to a replica with this offset.
pub(crate) fn describe(offset: u64, loss: Option<Loss>) -> String {
    let amount = loss.map_or_else(|| "amount unknown".to_owned(), |loss| format!("known: {loss}"));
    format!("writes after offset {offset} are lost ({amount})")
}

/// Reads the exact loss from an old primary, before it becomes a replica. After a restart, the loss is unknown.
pub(crate) async fn correct(control: &Control, addr: &str) -> Result<(), DashboardError> {
    let is_open = |record: &FailoverRecord| record.old == addr && record.stage == Stage::Reported;
    if !control.losses.records.borrow().iter().any(is_open) {
        return Ok(());
    }
    let Ok(info) = control.servers.info(addr).await else { return Ok(()) };
    let corrected = change(control, |records| {
        let record = records.iter_mut().rev().find(|record| is_open(record))?;
        record.stage = Stage::Corrected;
        let is_same_process = match &record.run_id {
            Some(known) => *known == run_id(&info),
            None => {
                record.history.is_some() && record.history.as_ref() == info.get("master_replid")
            }
        };
        let offset = primary_offset(&info).filter(|_| is_same_process)?;
        record.run_id = Some(run_id(&info));
        record.lost_bytes = offset.saturating_sub(record.offset);
        Some(record.lost_bytes)
    });
    let result = match corrected.await? {
        Some(bytes) => format!("{bytes} bytes of its writes were not replicated and are lost"),
        None => "it may have restarted, so its last writes are unknown".to_owned(),
    };
    warn!(control.log, "an old primary has returned"; "server" => addr, "result" => &result);
    control.note(OWN_NAME, format!("the old primary {addr} has returned: {result}"), None).await;
    Ok(())
}

/// Changes the records and stores them. After an error the leader resigns, because the stored version is unknown.
async fn change<T>(
    control: &Control,
    edit: impl FnOnce(&mut Vec<FailoverRecord>) -> T,
) -> Result<T, DashboardError> {
    let _saving = control.losses.saving.lock().await;
    let mut records = control.losses.records.borrow().clone();
    let result = edit(&mut records);
    if records != *control.losses.records.borrow() {
        let encoded = serde_json::to_vec(&records).unwrap_or_default();
        control.store_document(Document::Failovers, encoded).await?;
        control.losses.records.replace(records);
    }
    Ok(result)
}

/// The replication offset of a server that is a primary.
fn primary_offset(info: &ServerInfo) -> Option<u64> {
    let is_primary = info.get("role").is_some_and(|role| role == "master");
    number(info, "master_repl_offset").filter(|_| is_primary)
}

fn run_id(info: &ServerInfo) -> String {
    info.get("run_id").cloned().unwrap_or_default()
}

fn number(info: &ServerInfo, name: &str) -> Option<u64> {
    info.get(name)?.parse().ok()
}
