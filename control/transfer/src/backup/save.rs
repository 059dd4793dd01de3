//! Writes a backup.
//!
//! Normally all primaries fork at the moment of the backup, and the files of changes are empty. Otherwise the moment is chosen as
//! soon as every primary has begun its snapshot, so the changes are those of a few seconds. Files end in
//! `.partial` until all of them are complete and checked, and the manifest comes last.
//!
//! Bounds: one read of each primary in memory.

mod best_effort;

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use admin_api::keys::{KeyFacts, KeyGroup, KeyLayout, KeyMoment, StreamPosition};
use command::Args;
use futures_util::future::try_join_all;
use net::client::info_field;
use rdb::{Checksum, Extras, SnapshotReader};
use routing::BackendAddr;
use tokio::sync::watch;
use tokio::time::timeout;

use super::changed::check_replayable;
use super::check::KeyCounter;
use super::files::ChangeFile;
use super::manifest::{MANIFEST_NAME, Manifest, SavedFile, SavedGroup, VALUES, format_for};
use super::partial_file::{PartialFile, of_file};
use super::tested::add_untested;
use crate::copy::link::{Content, ReplicaLink, Wanted};
use crate::copy::source::{ServerVersion, position_in};
use crate::error::{NamedKeys, TransferError, failed, unfit};
use crate::key_transfer::KeyTransfer;
use crate::observer::Unobserved;
use crate::request::TransferContext;
use crate::server::modules::Modules;
use crate::server::{ServerConn, ServerError};

/// The time limit for a primary to report its position. Clients wait meanwhile.
const POSITION_TIMEOUT: Duration = Duration::from_millis(500);

/// The time limit for all primaries to fork. It is longer than a dashboard holds the slots.
const FORK_TIMEOUT: Duration = Duration::from_secs(1);

/// What the groups of one attempt share.
struct Attempt<'a> {
    directory: &'a Path,
    /// Whether the primaries have forked at the moment of the backup, so that no changes are recorded.
    is_forked: bool,
    /// The number of groups whose snapshots have begun.
    begun: watch::Sender<usize>,
    moment: watch::Sender<Option<KeyMoment>>,
    keys: Cell<u64>,
    progress: &'a dyn Fn(u64),
    files: RefCell<Vec<PartialFile>>,
    untested: RefCell<NamedKeys>,
}

/// A connection to a primary that is ready for PSYNC.
struct GroupLink {
    group: KeyGroup,
    addr: BackendAddr,
    version: ServerVersion,
    modules: Modules,
    link: ReplicaLink,
}

impl GroupLink {
    async fn connect(
        group: &KeyGroup,
        context: &TransferContext,
        content: Content,
    ) -> Result<Self, TransferError> {
        let transfer = KeyTransfer::inbound(None, group, context, Rc::new(Unobserved))?;
        let addr = transfer.request.target.clone();
        let mut conn = transfer.connect(&addr).await?;
        let version = ServerVersion::of(&mut conn).await?;
        let modules = Modules::of(&mut conn).await?;
        let link = ReplicaLink::connect(&transfer, &addr, &version, content).await?;
        Ok(Self { group: group.clone(), addr, version, modules, link })
    }

    async fn request(&mut self) -> Result<(), TransferError> {
        self.link.request(Wanted::Psync).await.map_err(|error| match error {
            error if error.is_outage() => error.into(),
            error => unfit(format!("{error}; a backup needs the commands PSYNC and REPLCONF")),
        })
    }
}

/// How the snapshots of a backup get a common moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaveMethod {
    /// All primaries fork during [`KeySave::fork`].
    Forks,
    /// Each primary forks at its own time, and its changes until the moment are recorded.
    Changes,
}

/// One attempt to save all groups.
pub struct KeySave {
    layout: KeyLayout,
    links: Vec<GroupLink>,
    is_forked: bool,
}

impl KeySave {
    /// Connects to the primaries. None of them forks yet.
    ///
    /// # Errors
    /// A primary does not answer.
    pub async fn connect(
        layout: &KeyLayout,
        context: &TransferContext,
        method: SaveMethod,
    ) -> Result<Self, TransferError> {
        let content = match method {
            SaveMethod::Forks => Content::SnapshotOnly,
            SaveMethod::Changes => Content::SnapshotAndChanges,
        };
        let links = layout.groups.iter().map(|group| GroupLink::connect(group, context, content));
        let links = try_join_all(links).await?;
        Ok(Self { layout: layout.clone(), links, is_forked: false })
    }

    /// Lets all primaries fork, while their slots are held at these positions.
    ///
    /// # Errors
    /// [`TransferError::Failed`] if a primary forks too late, or offers a snapshot from before its position.
    pub async fn fork(&mut self, positions: &[StreamPosition]) -> Result<(), TransferError> {
        let requests = try_join_all(self.links.iter_mut().map(GroupLink::request));
        timeout(FORK_TIMEOUT, requests)
            .await
            .map_err(|_| failed("a primary has not forked in time".to_owned()))??;
        for (index, GroupLink { addr, link, .. }) in self.links.iter().enumerate() {
            // A snapshot from before the held position would lack writes. Offsets can only be
            // compared within one history. A server begins a new history for its first replica, so
            // a snapshot in another history counts as new, too.
            let is_new = |(start, held): (&StreamPosition, &StreamPosition)| {
                start.history != held.history || start.offset >= held.offset
            };
            if !link.start.as_ref().zip(positions.get(index)).is_some_and(is_new) {
                return Err(failed(format!("{addr} has offered an earlier snapshot")));
            }
        }
        self.is_forked = true;
        Ok(())
    }

    /// Saves all groups in an empty directory. `mark` returns the moment of [`Self::fork`], or chooses one.
    /// `progress` receives the number of keys so far. After an error, or if the future is dropped, the
    /// directory is empty again.
    ///
    /// # Errors
    /// [`TransferError::Failed`] if another attempt may succeed.
    pub async fn write(
        self,
        directory: &Path,
        facts: Option<KeyFacts>,
        mark: impl Future<Output = Result<KeyMoment, String>>,
        progress: &dyn Fn(u64),
    ) -> Result<Manifest, TransferError> {
        let Self { layout, links, is_forked } = self;
        let attempt = Attempt::new(directory, is_forked, progress);
        let marked = async {
            let _ = attempt.begun.subscribe().wait_for(|count| *count == layout.groups.len()).await;
            let moment = mark.await.map_err(failed)?;
            attempt.moment.send_replace(Some(moment.clone()));
            Ok(moment)
        };
        let groups = links.into_iter().enumerate().map(|(index, link)| attempt.save(index, link));
        let (KeyMoment { time_ms, held_ms, .. }, groups) =
            tokio::try_join!(biased; marked, try_join_all(groups))?;
        let product_name = layout.product_name.clone();
        let rules = layout.rules.clone();
        let manifest = Manifest {
            format: format_for(&rules),
            product_name,
            time_ms,
            held_ms,
            keys: attempt.keys.get(),
            values: VALUES.to_owned(),
            rules,
            groups,
            facts,
            untested: attempt.untested.take(),
            best_effort: None,
        };
        attempt.finish(&manifest)?;
        Ok(manifest)
    }
}

impl<'a> Attempt<'a> {
    fn new(directory: &'a Path, is_forked: bool, progress: &'a dyn Fn(u64)) -> Self {
        Self {
            directory,
            is_forked,
            begun: watch::Sender::default(),
            moment: watch::Sender::default(),
            keys: Cell::new(0),
            progress,
            files: RefCell::default(),
            untested: RefCell::default(),
        }
    }

    /// Gives the files their names, and writes the manifest.
    fn finish(&self, manifest: &Manifest) -> Result<(), TransferError> {
        let directory = self.directory;
        let mut last = PartialFile::create(directory, MANIFEST_NAME.to_owned())?;
        last.write(
            &serde_json::to_vec_pretty(manifest).map_err(|error| unfit(error.to_string()))?,
        )?;
        let sync_directory = || {
            let synced = File::open(directory).and_then(|opened| opened.sync_all());
            synced.map_err(|error| of_file(directory, &error))
        };
        let files = self.files.take();
        // A full disk may only show when a file is synced. So all files are synced before any is
        // renamed: after an error, all of them are still partial and get deleted.
        for file in &files {
            file.file.sync_all().map_err(|error| of_file(&file.path, &error))?;
        }
        files.iter().try_for_each(PartialFile::keep)?;
        sync_directory()?;
        last.keep()?;
        sync_directory()
    }

    async fn save(&self, index: usize, mut link: GroupLink) -> Result<SavedGroup, TransferError> {
        if !self.is_forked {
            link.request().await?;
        }
        let GroupLink { ref group, ref addr, version, mut modules, mut link } = link;
        self.begun.send_modify(|count| *count += 1);
        let (snapshot, extras) = self.save_snapshot(&mut link, group).await?;
        let (file, bytes) = self.save_changes(&mut link, index, group).await?;
        drop(link);
        // The manifest only lists modules that the data may need, because Redis 8 has a module even
        // if no key uses it. Recorded changes may use any module.
        let uses_modules = extras.has_module_values || extras.keys_with_metadata > 0 || bytes > 0;
        if !uses_modules && modules.indexes.is_empty() {
            modules.names.clear();
        }
        let mut changes = ChangeFile::open(&file.path, None)?;
        let check = |args: &Args<'_>| check_replayable(args, addr, version.redis);
        add_untested(&mut changes, &mut self.untested.borrow_mut(), check)?;
        let changes = file.saved(bytes, changes.checksum());
        self.files.borrow_mut().push(file);
        Ok(SavedGroup {
            id: group.id,
            slots: group.slots.clone(),
            snapshot,
            changes,
            modules,
            is_valkey: version.valkey.is_some(),
        })
    }

    /// Writes the snapshot of a group to its file. The snapshot is also parsed, so that a file which no load
    /// could read is not taken for a backup.
    async fn save_snapshot(
        &self,
        link: &mut ReplicaLink,
        group: &KeyGroup,
    ) -> Result<(SavedFile, Extras), TransferError> {
        let mut file = PartialFile::create(self.directory, format!("group-{}.rdb", group.id))?;
        let mut reader = SnapshotReader::default();
        let mut checksum = Checksum::default();
        let mut bytes = 0;
        loop {
            let (piece, is_last) = link.snapshot_piece().await?;
            let mut counter = KeyCounter::default();
            let unreadable =
                |error| unfit(format!("cannot read the snapshot of {}: {error}", group.primary));
            reader.read(&piece, is_last, &mut counter).map_err(unreadable)?;
            file.write(&piece)?;
            checksum.add(&piece);
            bytes += piece.len() as u64;
            self.keys.set(self.keys.get() + counter.keys);
            (self.progress)(self.keys.get());
            if is_last {
                let saved = file.saved(bytes, checksum.value());
                self.files.borrow_mut().push(file);
                return Ok((saved, reader.extras()));
            }
        }
    }

    /// Records the replication stream of a group from its snapshot to the moment. Returns the file and its
    /// length.
    async fn save_changes(
        &self,
        link: &mut ReplicaLink,
        index: usize,
        group: &KeyGroup,
    ) -> Result<(PartialFile, u64), TransferError> {
        let mut file = PartialFile::create(self.directory, format!("group-{}.changes", group.id))?;
        if self.is_forked {
            return Ok((file, 0));
        }
        let start = link.start.clone().unwrap_or_default();
        let mut moment = self.moment.subscribe();
        let mut bytes = 0;
        loop {
            let arrived = link.unread.split();
            file.write(&arrived)?;
            bytes += arrived.len() as u64;
            let end = moment
                .borrow_and_update()
                .as_ref()
                .map(|moment| moment.positions.get(index).cloned());
            // `None`: the moment is not chosen yet. `Some(None)`: the moment is not in the stream
            // of this link. Otherwise the number of bytes from the snapshot to the moment.
            let len = end.map(|end| {
                end.filter(|position| position.history == start.history)?
                    .offset
                    .checked_sub(start.offset)
            });
            match len {
                Some(None) => {
                    return Err(failed(format!(
                        "{} has restarted, or was replaced",
                        group.primary
                    )));
                }
                Some(Some(len)) if len <= bytes => {
                    file.file.set_len(len).map_err(|error| of_file(&file.path, &error))?;
                    return Ok((file, len));
                }
                Some(_) => link.receive().await?,
                None => tokio::select! {
                    biased;
                    _ = moment.changed() => {}
                    received = link.receive() => received?,
                },
            }
        }
    }
}

/// Connects to the primaries, and returns a future that asks for their positions. These are two steps, so
/// that the connections are open before clients have to wait.
///
/// # Errors
/// A primary does not answer, or is a replica.
pub async fn positions(
    groups: &[KeyGroup],
    context: &TransferContext,
) -> Result<impl Future<Output = Result<Vec<StreamPosition>, TransferError>> + use<>, TransferError>
{
    let conns = try_join_all(groups.iter().map(async |group| {
        let transfer = KeyTransfer::inbound(None, group, context, Rc::new(Unobserved))?;
        Ok::<_, TransferError>(transfer.connect(&transfer.request.target).await?)
    }));
    let conns = conns.await?;
    Ok(async { Ok(try_join_all(conns.into_iter().map(position)).await?) })
}

async fn position(mut conn: ServerConn) -> Result<StreamPosition, ServerError> {
    let reply = conn.ask(&[b"INFO"], POSITION_TIMEOUT).await?;
    let info = reply.as_str().unwrap_or_default();
    if info_field(info, "role") != Some("master") {
        return Err(ServerError::Replaced(conn.addr().clone()));
    }
    position_in(info).ok_or_else(|| conn.odd("INFO"))
}
