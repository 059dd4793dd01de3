//! Reads the files of a load. Each error names its file, and a position if it has one.
//!
//! Bounds: [`READ_BYTES`], one element of a value, or one change.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use admin_api::SlotSet;
use command::Args;
use flate2::bufread::MultiGzDecoder;
use rdb::{Checksum, RdbError, RdbFormat, SnapshotReader, Visitor};
use resp::request::{Framed, RequestFramer, Span};
use routing::KeySpace;
use routing::placement::Placement;

use super::check::KeyCounter;
use super::manifest::{MANIFEST_NAME, Manifest, SavedFile};
use super::remarks::{Remarks, Weight};
use crate::checks::trial::is_trial_key;
use crate::copy::changes::{framer, number};
use crate::error::{TransferError, key_text, unfit};

const READ_BYTES: u64 = 64 << 10;
const GZIP_START: &[u8] = b"\x1f\x8b";

/// What a load reads.
pub struct KeyFiles {
    /// The manifest, if the files are a backup. `None` for plain RDB files.
    pub manifest: Option<Manifest>,
    pub(super) parts: Vec<Part>,
}

/// A snapshot, and the changes after it.
pub(super) struct Part {
    pub(super) snapshot: (PathBuf, Option<SavedFile>),
    pub(super) changes: Option<(PathBuf, SavedFile)>,
    /// The placement and the slots of the saved group. Only keys of these slots are loaded, because a server
    /// can have leftovers of other slots. `None` for a plain RDB file.
    pub(super) owned: Option<Rc<(Placement, SlotSet)>>,
    /// The slots that were known to have leftovers when the backup was saved.
    leftovers: BTreeSet<u16>,
}

impl Part {
    /// Whether a key is outside the slots of the saved group, and is neither a known leftover nor a trial
    /// key.
    pub(super) fn is_stray(&self, database: u32, name: &[u8]) -> bool {
        self.owned.as_deref().is_some_and(|(placement, slots)| {
            let slot = placement.of(database).slot_of(name);
            !slots.contains(slot) && !self.leftovers.contains(&slot.number()) && !is_trial_key(name)
        })
    }
}

impl KeyFiles {
    /// The approximate number of keys in the files. 0 if no manifest records it.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.manifest.as_ref().map_or(0, |manifest| manifest.keys)
    }

    /// Finds the files of a load. `paths` is either the directory of one backup, or a list of RDB files.
    ///
    /// # Errors
    /// A directory is not a complete backup, or is not the only path.
    pub fn open(paths: &[PathBuf]) -> Result<Self, String> {
        let Some(directory) = paths.iter().find(|path| path.is_dir()) else {
            let part = |path: &PathBuf| Part {
                snapshot: (path.clone(), None),
                changes: None,
                owned: None,
                leftovers: BTreeSet::new(),
            };
            return Ok(Self { manifest: None, parts: paths.iter().map(part).collect() });
        };
        if paths.len() > 1 {
            return Err(format!(
                "`{}` is a directory: give one backup, or RDB files",
                directory.display()
            ));
        }
        if !directory.join(MANIFEST_NAME).exists() {
            let inside =
                directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
            return Err(match inside.filter(|child| child.join(MANIFEST_NAME).exists()).max() {
                Some(last) => format!(
                    "`{}` has several backups: choose one, such as `{}`",
                    directory.display(),
                    last.display()
                ),
                None => format!(
                    "`{}` has no `{MANIFEST_NAME}`: it is no backup, or an interrupted one. \
                     To load RDB files, name them. For an append-only directory, start a \
                     server with it and import that",
                    directory.display()
                ),
            });
        }
        let manifest = Manifest::read(directory)?;
        let placement = Placement::new(KeySpace::Codis, &manifest.rules);
        let parts = manifest.groups.iter().map(|group| Part {
            snapshot: (directory.join(&group.snapshot.name), Some(group.snapshot.clone())),
            changes: Some((directory.join(&group.changes.name), group.changes.clone())),
            owned: Some(Rc::new((placement.clone(), group.slots.clone()))),
            leftovers: manifest
                .facts
                .as_ref()
                .map(|facts| facts.leftovers.clone())
                .unwrap_or_default(),
        });
        Ok(Self { parts: parts.collect(), manifest: Some(manifest) })
    }
}

/// A file that is read once, and compared with the manifest at its end.
struct CheckedFile {
    file: Box<dyn Read>,
    path: PathBuf,
    expected: Option<SavedFile>,
    checksum: Checksum,
    bytes: u64,
}

impl CheckedFile {
    fn open(path: &Path, expected: Option<&SavedFile>) -> Result<Self, TransferError> {
        let error = |text: &dyn Display| unfit(format!("`{}`: {text}", path.display()));
        // Opening a pipe would block, and it could not be read twice.
        let found = path.metadata().map_err(|cause| error(&cause))?;
        if !found.is_file() {
            return Err(error(&"it is not a regular file"));
        }
        if let Some(saved) = expected.filter(|saved| saved.bytes != found.len()) {
            return Err(error(&format!("it has {} bytes instead of {}", found.len(), saved.bytes)));
        }
        let mut file = BufReader::new(File::open(path).map_err(|cause| error(&cause))?);
        let checksum = Checksum::default();
        // Only a plain RDB file may be compressed. The files of a backup, which have an expected
        // size and checksum, never are.
        let is_gzip = expected.is_none()
            && file.fill_buf().map_err(|cause| error(&cause))?.starts_with(GZIP_START);
        let file: Box<dyn Read> =
            if is_gzip { Box::new(MultiGzDecoder::new(file)) } else { Box::new(file) };
        Ok(Self { file, path: path.to_owned(), expected: expected.cloned(), checksum, bytes: 0 })
    }

    /// Appends the next bytes of the file to `buffer`. Returns false at the end of the file.
    fn read(&mut self, buffer: &mut Vec<u8>) -> Result<bool, TransferError> {
        let start = buffer.len();
        let len = (&mut self.file)
            .take(READ_BYTES)
            .read_to_end(buffer)
            .map_err(|cause| self.error(self.bytes, &cause))?;
        self.checksum.add(buffer.get(start..).unwrap_or_default());
        self.bytes += len as u64;
        let is_wrong = |saved: &SavedFile| saved.crc64 != format!("{:016x}", self.checksum.value());
        if len == 0 && self.expected.as_ref().is_some_and(is_wrong) {
            Err(self.error(self.bytes, &"it is damaged: its checksum is not that of the manifest"))
        } else {
            Ok(len > 0)
        }
    }

    fn error(&self, position: u64, text: &dyn Display) -> TransferError {
        unfit(format!("`{}`, at byte {position}: {text}", self.path.display()))
    }
}

/// An RDB file.
pub(super) struct SnapshotFile {
    file: CheckedFile,
    reader: SnapshotReader,
    buffer: Vec<u8>,
}

impl SnapshotFile {
    pub(super) fn open(
        Part { snapshot: (path, expected), .. }: &Part,
    ) -> Result<Self, TransferError> {
        let file = CheckedFile::open(path, expected.as_ref())?;
        Ok(Self { file, reader: SnapshotReader::default(), buffer: Vec::new() })
    }

    /// Passes the next keys to a visitor. Returns false at the end of the file.
    pub(super) fn read(&mut self, visitor: &mut impl Visitor) -> Result<bool, TransferError> {
        self.buffer.clear();
        let has_more = self.file.read(&mut self.buffer)?;
        // The RDB versions 1 to 4 are refused, because they have no checksum that would show
        // damage. The version is in the first read of the file.
        if self.file.bytes <= READ_BYTES
            && (b'1'..=b'4')
                .any(|digit| self.buffer.starts_with(&[b"REDIS000".as_slice(), &[digit]].concat()))
        {
            return Err(self
                .file
                .error(0, &"it is older than Redis 2.8: start a server with it, and import that"));
        }
        let read = self.reader.read(&self.buffer, !has_more, visitor);
        let position = self.reader.position();
        match read {
            Err(RdbError::Invalid(_) | RdbError::Incomplete) if position == 0 => {
                Err(self.file.error(
                    0,
                    &"it is not an RDB file. A compressed file must be expanded first, unless it \
                      is gzip",
                ))
            }
            Err(
                ref error @ (RdbError::Unsupported { ref key, .. }
                | RdbError::Indivisible { ref key }),
            ) => Err(self.file.error(position, &format!("the key `{}`: {error}", key_text(key)))),
            Err(error) => Err(self.file.error(position, &error)),
            // In an append-only file, a command (`*`) or a timestamp (`#`) follows the snapshot.
            Ok(()) if matches!(self.reader.extras().trailer, Some(b'*' | b'#')) => {
                Err(self.file.error(
                    position,
                    &"more data follows the snapshot. For an append-only file, start a server \
                      with it and import that",
                ))
            }
            Ok(()) => Ok(has_more),
        }
    }

    /// Reads the RDB format from the beginning of the snapshot of `part`.
    pub(super) fn format_of(part: &Part) -> Result<RdbFormat, TransferError> {
        let mut file = Self::open(part)?;
        file.read(&mut KeyCounter::default())?;
        Ok(file.reader.format())
    }

    /// Adds remarks about what a load leaves out of this file. Call it after the whole file has been read.
    pub(super) fn remark(&self, remarks: &mut Remarks) {
        let extras = self.reader.extras();
        let path = &self.file.path;
        let mut add =
            |weight, text: &str| remarks.add(weight, format!("`{}` {text}", path.display()));
        if extras.is_aof_base {
            add(
                Weight::Refusal,
                "is only the base of an append-only directory, and lacks all later writes: \
                 start a server with that directory, and import it",
            );
        }
        if extras.has_module_data {
            add(
                Weight::Warning,
                "has data of modules that belongs to no key and is not loaded, such as search \
                 indexes: create these again",
            );
        }
        if extras.keys_with_metadata > 0 {
            add(
                Weight::Warning,
                &format!(
                    "has {} keys to which modules have attached data: they are loaded without it",
                    extras.keys_with_metadata
                ),
            );
        }
        if extras.has_slot_import {
            add(
                Weight::Warning,
                "was saved while its node received slots, whose keys may be incomplete or \
                 outdated: load the files of the other nodes afterwards, with `--replace`",
            );
        }
        match extras.trailer {
            // A snapshot begins with `REDIS` or `VALKEY`.
            Some(b'R' | b'V') => add(
                Weight::Loss,
                "seems to have a second snapshot after the first one, which is not loaded",
            ),
            Some(_) => add(
                Weight::Warning,
                "has further bytes after its snapshot, which servers ignore, too",
            ),
            None => {}
        }
        let changes = path.with_extension("changes").metadata();
        if self.file.expected.is_none() && changes.is_ok_and(|metadata| metadata.len() > 0) {
            add(
                Weight::Warning,
                "lacks the recorded changes of its backup: name the directory to load these, too",
            );
        }
    }
}

/// A request with its database, as bytes and as arguments.
type Change<'a> = (u32, &'a [u8], Args<'a>);

/// The changes of a group.
pub(super) struct ChangeFile {
    file: CheckedFile,
    buffer: Vec<u8>,
    /// How many bytes at the front of `buffer` have been parsed.
    used: usize,
    framer: RequestFramer,
    spans: Vec<Span>,
    database: u32,
}

impl ChangeFile {
    pub(super) fn open(path: &Path, expected: Option<&SavedFile>) -> Result<Self, TransferError> {
        let file = CheckedFile::open(path, expected)?;
        Ok(Self {
            file,
            buffer: Vec::new(),
            used: 0,
            framer: framer(),
            spans: Vec::new(),
            database: 0,
        })
    }

    /// The next request that may change keys or functions.
    pub(super) fn next(&mut self) -> Result<Option<Change<'_>>, TransferError> {
        let start = loop {
            let start = self.used;
            let rest = self.buffer.get(self.used..).unwrap_or_default();
            match self.framer.next(rest, &mut self.spans) {
                Ok(Framed::Request { len }) => {
                    let args = Args::new(rest, &self.spans);
                    self.used += len;
                    if args.is_word(0, "select") {
                        let database = number(&args, 1).and_then(|index| index.try_into().ok());
                        self.database =
                            database.ok_or_else(|| self.error(&"it selects no database"))?;
                    } else if !IGNORED.iter().any(|name| args.is_word(0, name)) {
                        break start;
                    }
                }
                Ok(Framed::Incomplete { .. }) => {
                    self.buffer.drain(..std::mem::take(&mut self.used));
                    match (self.file.read(&mut self.buffer)?, self.buffer.is_empty()) {
                        (true, _) => {}
                        (false, true) => return Ok(None),
                        (false, false) => return Err(self.error(&"it ends within a change")),
                    }
                }
                _ => return Err(self.error(&"it is damaged: this is no request")),
            }
        };
        let request = self.buffer.get(start..self.used).unwrap_or_default();
        Ok(Some((self.database, request, Args::new(request, &self.spans))))
    }

    /// The error for the last change, or for what follows it.
    pub(super) fn error(&self, text: &dyn Display) -> TransferError {
        self.file.error(self.file.bytes - (self.buffer.len() - self.used) as u64, text)
    }

    pub(super) fn checksum(&self) -> u64 {
        self.file.checksum.value()
    }
}

/// Replicated commands that change neither keys nor functions.
const IGNORED: [&str; 7] = ["ping", "multi", "exec", "replconf", "script", "publish", "spublish"];
