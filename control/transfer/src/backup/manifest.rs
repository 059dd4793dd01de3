//! The file that describes a backup. It is written last, so a directory without it is not a backup.
//!
//! Bounds: [`BYTES_MAX`].

use crate::error::NamedKeys;
use crate::server::modules::Modules;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use admin_api::SlotSet;
use admin_api::keys::KeyFacts;
use routing::placement::PlacementRule;
use serde::{Deserialize, Serialize};

/// The file name of the manifest in the directory of a backup.
pub const MANIFEST_NAME: &str = "manifest.json";

/// The newest format that this version reads. It is only written for backups with `best_effort`, so
/// that earlier versions refuse these instead of taking them for complete ones.
pub(super) const FORMAT: u64 = 3;
/// The text of the field `values`, which tells a reader of the manifest how values are saved.
pub(super) const VALUES: &str = "as stored on the servers: compressed values stay compressed";

const BYTES_MAX: u64 = 8 << 20;

/// The oldest format for a backup with these rules. Joins are new in format 2.
pub(super) fn format_for(rules: &[PlacementRule]) -> u64 {
    if rules.iter().any(PlacementRule::is_join) { 2 } else { 1 }
}

/// The description of a backup. It is written last, so a directory without it is not a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub(super) format: u64,
    /// The name of the saved product.
    pub product_name: String,
    /// The moment that the backup shows, in milliseconds since 1970.
    pub time_ms: u64,
    /// How long clients had to wait while the moment was fixed.
    pub held_ms: u64,
    /// The number of keys in the snapshots. 0 in backups before 0.5.0.
    #[serde(default)]
    pub keys: u64,
    pub(super) values: String,
    /// The placement rules at the moment of the backup.
    pub rules: Vec<PlacementRule>,
    pub(super) groups: Vec<SavedGroup>,
    /// The facts about the saved product, such as its durability. `None` in backups of 0.3.0.
    #[serde(default)]
    pub facts: Option<KeyFacts>,
    /// The keys whose recorded changes a load may not repeat exactly.
    #[serde(default)]
    pub untested: NamedKeys,
    /// Set if the saved groups have no common moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub best_effort: Option<BestEffort>,
}

/// What a backup of `keys save --best-effort` lacks, beside a common moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BestEffort {
    /// The slots of the groups that were not saved.
    #[serde(default, skip_serializing_if = "SlotSet::is_empty")]
    pub missing: SlotSet,
    /// For each group that was not saved, the reason.
    pub omissions: Vec<String>,
}

impl BestEffort {
    /// What the backup lacks, in words.
    #[must_use]
    pub fn text(&self) -> String {
        if self.missing.is_empty() {
            return "its groups have no common moment".to_owned();
        }
        format!(
            "it lacks slots {}, and its groups have no common moment ({})",
            self.missing,
            self.omissions.join("; ")
        )
    }
}

/// The files of a group. Only the keys of its slots count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedGroup {
    pub(super) id: u16,
    pub(super) slots: SlotSet,
    /// An RDB file.
    pub(super) snapshot: SavedFile,
    /// The replication stream from the snapshot to the moment.
    pub(super) changes: SavedFile,
    #[serde(default)]
    pub(super) modules: Modules,
    /// Whether the primary of the group was a Valkey server. False in backups before 0.5.0.
    #[serde(default)]
    pub(super) is_valkey: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedFile {
    pub(super) name: String,
    pub(super) bytes: u64,
    /// The CRC-64/XZ of the file, in hex digits.
    pub(super) crc64: String,
}

impl Manifest {
    /// Reads the manifest of a directory.
    ///
    /// # Errors
    /// The file is missing or damaged, or has a newer format. The text names the file.
    pub fn read(directory: &Path) -> Result<Self, String> {
        let path = directory.join(MANIFEST_NAME);
        let mut bytes = Vec::new();
        let read = File::open(&path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes));
        let parsed = read.map_err(|error| error.to_string()).and_then(|_| Self::parse(&bytes));
        parsed.map_err(|error| format!("`{}`: {error}", path.display()))
    }

    /// Parses and checks the content of a manifest file.
    ///
    /// # Errors
    /// The content is damaged, or has a newer format.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Version {
            format: u64,
        }
        // An editor may have added a byte order mark, which the JSON parser would refuse.
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
        let damaged = |error| format!("it is damaged: {error}");
        let Version { format } = serde_json::from_slice(bytes).map_err(damaged)?;
        if format > FORMAT {
            return Err(format!(
                "it has format {format}, and this version of Keyway reads up to {FORMAT}"
            ));
        }
        let manifest: Self = serde_json::from_slice(bytes).map_err(damaged)?;
        if let Some(name) =
            manifest.files().find(|name| Path::new(name).file_name() != Some(name.as_ref()))
        {
            return Err(format!("`{}` is not the name of a file", name.escape_debug()));
        }
        let mut slots = Vec::from_iter(manifest.groups.iter().flat_map(|group| group.slots.iter()));
        slots.extend(manifest.best_effort.iter().flat_map(|lacks| lacks.missing.iter()));
        slots.sort_unstable();
        if slots.into_iter().eq(routing::KeySpace::Codis.slots()) {
            Ok(manifest)
        } else {
            Err("it is damaged: its groups do not have each slot once".to_owned())
        }
    }

    /// Whether loading the backup restores all keys as of one moment.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.untested.count == 0 && self.best_effort.is_none()
    }

    /// Whether one of the saved servers is known to be a Valkey.
    #[must_use]
    pub fn has_valkey(&self) -> bool {
        self.groups.iter().any(|group| group.is_valkey)
    }

    /// The names of the other files of the backup.
    pub fn files(&self) -> impl Iterator<Item = &str> {
        self.groups.iter().flat_map(|group| [&*group.snapshot.name, &*group.changes.name])
    }

    /// The total size of the snapshots and the recorded changes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let sizes =
            self.groups.iter().flat_map(|group| [group.snapshot.bytes, group.changes.bytes]);
        sizes.fold(0, u64::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = r#"{"format":1,"product_name":"p","time_ms":5,"held_ms":1,"values":"","rules":["a:*=a"],"groups":[
        {"id":1,"slots":"0-1023","snapshot":{"name":"group-1.rdb","bytes":9,"crc64":"00"},
         "changes":{"name":"group-1.changes","bytes":1,"crc64":"00"}}]}"#;

    #[test]
    fn only_joins_need_the_second_format() {
        for (rule, format) in [("a*", 1), ("@join:a*", 2)] {
            assert_eq!(format_for(&[rule.parse().unwrap()]), format);
        }
    }

    #[test]
    fn only_a_whole_manifest_of_a_known_format_is_read() {
        assert_eq!(Manifest::parse(FIRST.as_bytes()).unwrap().bytes(), 10);
        assert!(Manifest::parse(format!("\u{feff}{FIRST}").as_bytes()).is_ok());
        for (old, new, expected) in [
            (r#""format":1"#, r#""format":4"#, "it has format 4"),
            ("group-1.rdb", "../group-1.rdb", "not the name of a file"),
            ("0-1023", "1-1023", "each slot once"),
            ("}}]}", "}}", "line 3"),
        ] {
            let error = Manifest::parse(FIRST.replace(old, new).as_bytes()).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
