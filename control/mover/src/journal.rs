//! The journal of a proxy's moves: the file `moves.json` in its `state_dir`.
//!
//! Each phase is saved before its step begins. After a crash the journal therefore shows everything
//! that may have happened. A newer format is refused. New fields that older versions may ignore need no new format.
//!
//! Bounds: all open moves, and the last [`ENDED_MAX`] ended ones.

use std::path::{Path, PathBuf};

use net::state_file::StateError;
use serde::{Deserialize, Serialize};

use crate::disk;
use crate::record::MoveRecord;

/// The name of the file.
pub const FILE: &str = "moves.json";

/// Ended moves that are kept for reports.
pub(crate) const ENDED_MAX: usize = 16;

/// The format number of this version.
const FORMAT: u64 = 1;

/// The content of the journal.
#[derive(Debug, Default)]
pub(crate) struct Saved {
    pub(crate) next_id: u64,
    pub(crate) records: Vec<MoveRecord>,
    /// Admin addresses of proxies that an operator has declared lost.
    pub(crate) forgotten: Vec<String>,
    /// The other proxies of a change of the placement rules that this proxy has not completed.
    pub(crate) rule_change: Option<Vec<String>>,
}

#[derive(Serialize)]
struct Written<'a> {
    format: u64,
    next_id: u64,
    moves: &'a [MoveRecord],
    forgotten: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    rule_change: &'a Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Head {
    format: u64,
}

#[derive(Deserialize)]
struct Read {
    next_id: u64,
    moves: Vec<MoveRecord>,
    #[serde(default)]
    forgotten: Vec<String>,
    rule_change: Option<Vec<String>>,
}

/// The text of the file.
pub(crate) fn text(saved: &Saved) -> serde_json::Result<Vec<u8>> {
    let Saved { next_id, records: moves, forgotten, rule_change } = saved;
    let written = Written { format: FORMAT, next_id: *next_id, moves, forgotten, rule_change };
    serde_json::to_vec_pretty(&written)
}

/// Reads the file. Without a file there are no moves yet.
pub(crate) fn read(path: &Path) -> Result<Saved, StateError> {
    let Some(bytes) = disk::read(path)? else {
        return Ok(Saved { next_id: 1, ..Saved::default() });
    };
    let damaged = |text: String| StateError::Damaged { path: PathBuf::from(path), text };
    let head: Head = serde_json::from_slice(&bytes).map_err(|error| damaged(error.to_string()))?;
    if head.format > FORMAT {
        return Err(StateError::Newer {
            path: path.to_owned(),
            format: head.format,
            known: FORMAT,
        });
    }
    let read: Read = serde_json::from_slice(&bytes).map_err(|error| damaged(error.to_string()))?;
    let Read { next_id, moves: records, forgotten, rule_change } = read;
    Ok(Saved { next_id, records, forgotten, rule_change })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use routing::slot_move::MovePhase;

    use super::*;
    use crate::record::{Batch, Counts};
    use admin_api::moves::MoveRequest;

    fn saved() -> Saved {
        Saved {
            next_id: 8,
            records: vec![record()],
            forgotten: vec!["p:2".to_owned()],
            rule_change: Some(Vec::new()),
        }
    }

    fn record() -> MoveRecord {
        let request: MoveRequest =
            serde_json::from_str(r#"{"slots": "0-9", "to": "h:1", "proxies": ["p:1"]}"#).unwrap();
        let mut batch = Batch::new(request.slots.clone(), "h:2".parse().unwrap(), 2);
        batch.phase = MovePhase::Moving;
        batch.before.insert("p:1".to_owned(), vec![admin_api::SlotForm::default()]);
        MoveRecord {
            id: 7,
            request,
            target: "h:1".parse().unwrap(),
            target_group: 1,
            created_at: 1,
            ended_at: None,
            is_paused: true,
            is_cancelled: false,
            is_adopted: false,
            batches: vec![batch],
            counts: Counts { keys_moved: 5, ..Counts::default() },
            big_keys: Vec::new(),
            differences: Vec::new(),
        }
    }

    #[test]
    fn a_journal_is_read_as_it_was_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        assert_eq!(read(&path).unwrap().next_id, 1);
        disk::replace(&path, &text(&saved()).unwrap()).unwrap();
        assert_eq!(format!("{:?}", read(&path).unwrap()), format!("{:?}", saved()));
    }

    #[test]
    fn the_error_for_a_damaged_file_says_what_to_do() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        let whole = text(&saved()).unwrap();
        let half = &whole[..whole.len() / 2];
        for bytes in [&b""[..], b"{}", half, br#"{"format": 1}"#] {
            fs::write(&path, bytes).unwrap();
            let error = read(&path).unwrap_err().to_string();
            assert!(error.contains("moves.json` is damaged: "), "{error}");
            assert!(error.contains("move it away"), "{error}");
        }
    }
}
