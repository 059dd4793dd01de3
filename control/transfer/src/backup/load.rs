//! The steps of a load: for each snapshot its keys, then its changes, then the real names of the changed keys.
//!
//! A key appears whole or not at all, so clients can use the product meanwhile. A load deletes no key of the product.
//!
//! Bounds: those of a spool, for the entries of a stream. A changed key that has to leave its family's server, or whose fields
//! expire, is read with DUMP.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::rc::Rc;

use admin_api::keys::KeyLayout;
use command::{Args, glob_matches};
use rdb::KeyHeader;
use resp::value::Value;

use super::changed::{ChangedKeys, Libraries, Stage, forms};
use super::files::{ChangeFile, KeyFiles, Part, SnapshotFile};
use super::writer::{LoadWriter, Loaded, Place, SHIFT_MS, staging_name, staging_pattern};
use crate::copy::changes::{Change, OtherCommands, arguments, described_by_table, number, option};
use crate::copy::records::CopyRecord;
use crate::copy::source::server_time;
use crate::copy::spool::Spool;
use crate::copy::target::CopyTarget;
use crate::copy::values::ValueWriter;
use crate::copy::{Route, check_reply, leftovers, route};
use crate::error::{TransferError, named};
use crate::key_transfer::KeyTransfer;
use crate::observer::Unobserved;
use crate::request::TransferContext;
use crate::server::scan::Scan;
use crate::server::{ANSWER_TIMEOUT, Questions, ServerConn};

/// How many changed keys get their real names in one batch.
const PUBLISHED_MAX: usize = 1000;

/// What happens to keys and function libraries that the product has already.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Existing {
    /// The load is refused. If a client creates a key after the check, that key stays and is reported.
    #[default]
    Refuse,
    /// Existing keys and libraries stay as they are.
    Keep,
    /// Existing keys and libraries are replaced.
    Replace,
}

/// Which keys are loaded, and how.
#[derive(Clone, Debug, Default)]
pub struct LoadOptions {
    /// A key is loaded if it matches one of these glob patterns. If the list is empty, all keys match.
    /// Functions are only loaded if both this list and `databases` are empty.
    pub patterns: Vec<Vec<u8>>,
    /// The databases whose keys are loaded. If it is empty, all databases are.
    pub databases: Vec<u32>,
    /// Groups with an eviction policy may evict keys.
    pub allows_eviction: bool,
    /// What happens to keys and function libraries that the product has already.
    pub existing: Existing,
}

impl LoadOptions {
    pub(super) fn takes_all(&self) -> bool {
        self.patterns.is_empty() && self.databases.is_empty()
    }
}

/// Loads saved files into a product: for each snapshot its keys, then its changes.
pub struct KeyLoad {
    pub(super) files: Rc<KeyFiles>,
    pub(super) options: LoadOptions,
    pub(super) writer: LoadWriter,
    /// The function libraries to load. [`Self::check`] collects them from the files.
    pub(super) libraries: Libraries,
    pub(super) route: Route,
    spool: Spool,
    /// A separate connection for asking about the commands of modules, because the connections of the writer
    /// have requests in flight.
    command_conn: Option<ServerConn>,
    commands: OtherCommands,
}

impl KeyLoad {
    /// Connects to all primaries. With `is_writing`, it also ends earlier loads. Large streams may be kept in
    /// `directory`.
    ///
    /// # Errors
    /// A primary does not answer.
    pub async fn connect(
        files: Rc<KeyFiles>,
        options: LoadOptions,
        (layout, context): (&KeyLayout, &TransferContext),
        is_writing: bool,
        directory: PathBuf,
    ) -> Result<Self, TransferError> {
        let mut targets = Vec::new();
        let mut now = 0;
        for group in &layout.groups {
            let mut transfer = KeyTransfer::inbound(None, group, context, Rc::new(Unobserved))?;
            transfer.request.options.allow_eviction = options.allows_eviction;
            let addr = &transfer.request.target;
            let mut conn = if is_writing {
                leftovers::connect(&transfer, addr).await?
            } else {
                transfer.connect(addr).await?
            };
            now = server_time(&mut conn).await?;
            targets.push(CopyTarget::new(&transfer, conn).await?);
        }
        let route = route::by_slots(&context.placement, &targets);
        let patterns = options.patterns.clone();
        let databases = options.databases.clone();
        let route = route::only(route, move |database, key| {
            !crate::checks::trial::is_trial_key(key)
                && (databases.is_empty() || databases.contains(&database))
                && (patterns.is_empty()
                    || patterns.iter().any(|pattern| glob_matches(pattern, key)))
        });
        let writer = LoadWriter::new(targets, options.existing, now);
        Ok(Self {
            files,
            options,
            writer,
            libraries: Default::default(),
            route,
            spool: Spool::new(directory),
            command_conn: None,
            commands: Default::default(),
        })
    }

    /// The route of the keys of a snapshot that are loaded.
    pub(super) fn route_of(&self, part: &Part) -> Route {
        let Some(owned) = part.owned.clone() else { return Rc::clone(&self.route) };
        route::only(Rc::clone(&self.route), move |database, key| {
            owned.1.contains(owned.0.of(database).slot_of(key))
        })
    }

    /// The changes of a request, in the forms that all targets accept. A `FUNCTION` request has no changes.
    async fn changes_of<'a>(
        &mut self,
        database: u32,
        request: &'a [u8],
        args: &Args<'_>,
    ) -> Result<Vec<Change<'a>>, TransferError> {
        let Some(first) = self.writer.targets.first() else { return Ok(Vec::new()) };
        if args.is_word(0, "function") {
            return Ok(Vec::new());
        }
        let version =
            self.writer.targets.iter().map(|target| target.version.redis).min().unwrap_or_default();
        if let Some(changes) = described_by_table(database, request, args, &forms(version)) {
            return Ok(changes);
        }
        let conn = match self.command_conn.take_if(|conn| conn.is_idle()) {
            Some(conn) => conn,
            None => first.transfer.connect(first.conn.addr()).await?,
        };
        Ok(vec![
            self.commands.describe(database, request, args, self.command_conn.insert(conn)).await?,
        ])
    }

    /// Reads the recorded changes of `part`. Returns the keys that they concern, and the newer commands that
    /// each target needs to repeat them.
    pub(super) async fn changed_keys(
        &mut self,
        part: &Part,
    ) -> Result<(ChangedKeys, BTreeSet<(usize, Vec<u8>)>), TransferError> {
        let mut keys = ChangedKeys::default();
        let mut commands = BTreeSet::new();
        let Some((path, saved)) = &part.changes else { return Ok((keys, BTreeSet::new())) };
        let mut file = ChangeFile::open(path, Some(saved))?;
        let route = self.route_of(part);
        while let Some((database, request, args)) = file.next()? {
            for change in self.changes_of(database, request, &args).await? {
                let name = change.command.split('|').next().unwrap_or_default();
                let Some((first, _)) = change.keys.first() else {
                    // No server knows a key of this change, so it cannot be repeated. Commands of
                    // modules have their key first, so that argument is taken for the key that
                    // would be wrong.
                    let key = args.get(1).unwrap_or_default();
                    if route(database, key).is_some() {
                        let reason = format!(
                            "it has got `{:.40}`, for which the groups know no key",
                            name.to_uppercase()
                        );
                        self.writer.refuse((database, key.to_vec()), &reason)?;
                    }
                    continue;
                };
                // Only newer and unknown commands are checked, because nearly all servers have the older
                // ones.
                if crate::copy::command_table()
                    .and_then(|table| table.lookup(name.as_bytes()))
                    .is_none_or(command::Command::is_newer)
                {
                    commands.insert((first.clone(), name.as_bytes().to_vec()));
                }
                keys.add(change.keys.into_iter().map(|(key, _)| key));
            }
        }
        keys.place(|database, name| Some(route(database, name)?.0));
        let needed = commands
            .into_iter()
            .filter_map(|(key, name)| Some((keys.stage_of(key.0, &key.1)?.target, name)))
            .collect();
        Ok((keys, needed))
    }

    /// Writes all keys and libraries. Call it after [`Self::check`]. `progress` receives the number of keys
    /// so far.
    ///
    /// # Errors
    /// A group has failed or refuses a key. Some keys are loaded then, and [`Self::clean_up`] should follow.
    pub async fn write(&mut self, progress: &dyn Fn(u64)) -> Result<Loaded, TransferError> {
        self.clean_up().await?;
        for part in &self.files.clone().parts {
            let route = self.route_of(part);
            let changed = Rc::new(self.changed_keys(part).await?.0);
            let formats =
                Vec::from_iter(self.writer.targets.iter().map(|target| target.version.format()));
            let own = Rc::clone(&route);
            let staged = Rc::clone(&changed);
            let mut values =
                value_writer(self.writer.without_failed(Rc::new(move |database, name| {
                    match staged.stage_of(database, name) {
                        Some(stage) => Some((stage.target, *formats.get(stage.target)?)),
                        None => own(database, name),
                    }
                })));
            let place_of = |database, name: &[u8]| match changed.stage_of(database, name) {
                Some(stage) => Some(Place::Staged(stage)),
                None => route(database, name)
                    .map(|(target, _)| Place::Own { target, is_shifted: false }),
            };
            self.writer.begin_part(changed.count());
            let mut file = SnapshotFile::open(part)?;
            let mut has_more = true;
            while has_more {
                has_more = file.read(&mut values)?;
                self.write_values(&mut values, place_of).await?;
                progress(self.writer.loaded.keys);
            }
            self.repeat_changes(part, &changed).await?;
            self.writer.settle().await?;
            let spoiled = self.discard_spoiled(&changed, &route).await?;
            let mut staged =
                changed.staged().filter(|(.., stage)| !spoiled.contains(&stage.family)).peekable();
            while staged.peek().is_some() {
                self.publish(Vec::from_iter(staged.by_ref().take(PUBLISHED_MAX)), &route).await?;
            }
            self.writer.settle().await?;
        }
        self.write_libraries().await?;
        for target in &mut self.writer.targets {
            target.check().await?;
            self.writer.loaded.evicted += target.evicted;
        }
        Ok(self.writer.loaded.clone())
    }

    /// Deletes and returns the families in which a request was refused. Their keys may have values that they never had.
    async fn discard_spoiled(
        &mut self,
        changed: &ChangedKeys,
        route: &Route,
    ) -> Result<BTreeSet<usize>, TransferError> {
        let failed =
            changed.staged().filter(|(database, name, _)| self.writer.has_failed(*database, name));
        let spoiled = BTreeSet::from_iter(failed.map(|(.., stage)| stage.family));
        for (database, name, stage) in
            changed.staged().filter(|(.., stage)| spoiled.contains(&stage.family))
        {
            if !self.writer.has_failed(database, name) && route(database, name).is_some() {
                self.writer
                    .loaded
                    .failed
                    .add(|| format!("{} depends on a refused one", named(database, name)));
            }
            self.writer.discard(database, stage);
            self.writer.send_if_full().await?;
        }
        Ok(spoiled)
    }

    async fn write_values(
        &mut self,
        values: &mut ValueWriter,
        place_of: impl Fn(u32, &[u8]) -> Option<Place>,
    ) -> Result<(), TransferError> {
        self.spool.push(values.take()).await?;
        loop {
            let records = self.spool.take().await?;
            if records.is_empty() {
                // Lets the signal handler and the driver run, even while no key is wanted.
                tokio::task::yield_now().await;
                return self.writer.keep_busy().await;
            }
            let mut rest = &*records;
            while let Ok((CopyRecord::Value(piece), len)) = CopyRecord::decode(rest) {
                if let Some(place) = place_of(piece.database, piece.key) {
                    self.writer.write(&piece, place)?;
                }
                rest = rest.get(len..).unwrap_or_default();
                self.writer.send_if_full().await?;
            }
        }
    }

    async fn repeat_changes(
        &mut self,
        part: &Part,
        changed: &ChangedKeys,
    ) -> Result<(), TransferError> {
        let Some((path, saved)) = &part.changes else { return Ok(()) };
        let time = self.files.manifest.as_ref().map_or(0, |manifest| manifest.time_ms);
        let mut file = ChangeFile::open(path, Some(saved))?;
        let mut spans = Vec::new();
        while let Some((database, request, args)) = file.next()? {
            for change in self.changes_of(database, request, &args).await? {
                let stages = change
                    .keys
                    .iter()
                    .map(|((database, name), _)| changed.stage_of(*database, name));
                let Some(stages) = stages.collect::<Option<Vec<_>>>() else { continue };
                let args = arguments(&change.request, &mut spans)?;
                if let Some(stage) = stages.first()
                    && change.command.starts_with("restore")
                {
                    self.restore(database, &args, *stage, time).await?;
                } else {
                    self.writer.repeat(&change, &args, &stages, time);
                }
                self.writer.send_if_full().await?;
            }
        }
        Ok(())
    }

    /// Repeats a recorded RESTORE. Its payload is converted, because it may have another format than the
    /// target, and deadlines of fields.
    async fn restore(
        &mut self,
        database: u32,
        args: &Args<'_>,
        stage: Stage,
        time: u64,
    ) -> Result<(), TransferError> {
        // Without ABSTTL, the argument is a time to live, which begins at the moment of the backup.
        // 0 means no deadline.
        let base = if option(args, 4, &["absttl"]).is_some() { 0 } else { time };
        let deadline = number(args, 2).filter(|ttl| *ttl > 0).map(|ttl| ttl.saturating_add(base));
        let key = KeyHeader { database, name: args.get(1).unwrap_or_default().to_vec(), deadline };
        self.writer.discard(database, stage);
        self.write_payload(key, args.get(3).unwrap_or_default(), Place::Staged(stage)).await
    }

    async fn write_payload(
        &mut self,
        key: KeyHeader,
        payload: &[u8],
        place: Place,
    ) -> Result<(), TransferError> {
        let format = self.writer.targets.get(place.target()).map(|target| target.version.format());
        let mut values = value_writer(Rc::new(move |_, _| Some((0, format?))));
        let id = (key.database, key.name.clone());
        match rdb::read_payload(key, payload, &mut values) {
            Ok(()) => self.write_values(&mut values, |_, _| Some(place)).await,
            Err(error) => self.writer.refuse(id, &error.to_string()),
        }
    }

    /// Gives changed keys their real names and their deadlines. A key is renamed if it stays on the
    /// server of its family and no field has a shifted deadline. Otherwise it is read with DUMP and
    /// written again. An unwanted key of the family is deleted.
    async fn publish(
        &mut self,
        mut keys: Vec<(u32, &[u8], Stage)>,
        route: &Route,
    ) -> Result<(), TransferError> {
        keys.sort_by_key(|(database, _, stage)| (stage.target, *database));
        for keys in keys.chunk_by(|one, two| (one.0, one.2.target) == (two.0, two.2.target)) {
            let deadlines = self.shifted_deadlines(keys).await?;
            for (&(database, name, stage), deadline) in keys.iter().zip(deadlines) {
                let Some(deadline) = deadline else { continue };
                let deadline = deadline.map(|shifted| shifted.saturating_sub(SHIFT_MS));
                match route(database, name) {
                    Some((target, _))
                        if target == stage.target && !self.writer.has_field_deadlines(stage) =>
                    {
                        self.writer.rename((target, database), stage.number, name, deadline);
                    }
                    Some((target, _)) => {
                        let conn = self.writer.idle_conn(stage.target, database).await?;
                        let payload = conn.expect(&[b"DUMP", &staging_name(stage.number)]).await?;
                        self.writer.discard(database, stage);
                        let key = KeyHeader { database, name: name.to_vec(), deadline };
                        let place = Place::Own { target, is_shifted: true };
                        self.write_payload(key, payload.as_bytes().unwrap_or_default(), place)
                            .await?;
                    }
                    None => self.writer.discard(database, stage),
                }
            }
        }
        Ok(())
    }

    /// Reads the shifted deadlines of staged keys, which must all have the same target and database. An entry
    /// is `None` if the changes have deleted the key, and `Some(None)` if the key has no deadline.
    async fn shifted_deadlines(
        &mut self,
        keys: &[(u32, &[u8], Stage)],
    ) -> Result<Vec<Option<Option<u64>>>, TransferError> {
        debug_assert!(
            keys.is_sorted_by(|one, next| (one.0, one.2.target) == (next.0, next.2.target)),
            "a key that is looked up on another server or database would count as deleted"
        );
        let Some(&(database, _, Stage { target, .. })) = keys.first() else {
            return Ok(Vec::new());
        };
        let is_absolute = self
            .writer
            .targets
            .get(target)
            .is_some_and(|target| target.version.has_absolute_deadlines());
        let conn = self.writer.idle_conn(target, database).await?;
        let mut questions = Questions::new("PTTL");
        let (command, base): (&[u8], _) =
            if is_absolute { (b"PEXPIRETIME", 0) } else { (b"PTTL", server_time(conn).await?) };
        keys.iter().for_each(|(.., stage)| questions.push(&[command, &staging_name(stage.number)]));
        let replies = conn.ask_all(&questions).await?;
        let deadline = |reply| match check_reply(conn, "PTTL", Some(reply))?.as_integer() {
            // -2: the key does not exist. -1, which is no `u64`: it has no deadline.
            Some(-2) => Ok(None),
            time => Ok(Some(
                time.and_then(|millis| u64::try_from(millis).ok())
                    .map(|millis| millis.saturating_add(base)),
            )),
        };
        replies.iter().map(deadline).collect()
    }

    async fn write_libraries(&mut self) -> Result<(), TransferError> {
        let replace: &[&[u8]] =
            if self.options.existing == Existing::Replace { &[b"REPLACE"] } else { &[] };
        for code in self.libraries.0.values() {
            for CopyTarget { conn, .. } in &mut self.writer.targets {
                let reply = conn
                    .ask(&[&[&b"FUNCTION"[..], b"LOAD"], replace, &[code]].concat(), ANSWER_TIMEOUT)
                    .await?;
                let is_kept = |error: &&str| {
                    error.starts_with("ERR Library") && error.ends_with("already exists")
                };
                if let Some(error) = reply.as_error().filter(|error| !is_kept(error)) {
                    return Err(conn.refused(&[b"FUNCTION LOAD"], error).into());
                }
            }
            self.writer.loaded.libraries += 1;
        }
        Ok(())
    }

    /// Returns why a replica does not have the loaded keys yet, or `None` if all targets have confirmed them.
    ///
    /// # Errors
    /// A primary may have lost keys since they were written.
    pub async fn unconfirmed(&mut self) -> Result<Option<String>, TransferError> {
        for target in &mut self.writer.targets {
            target.check().await?;
            if let Err(unconfirmed) = target.confirm().await? {
                return Ok(Some(unconfirmed.reason));
            }
        }
        Ok(None)
    }

    /// Deletes the staging names that an interrupted load has left.
    ///
    /// # Errors
    /// A primary does not answer.
    pub async fn clean_up(&mut self) -> Result<(), TransferError> {
        for CopyTarget { conn, transfer, .. } in &mut self.writer.targets {
            for database in conn.databases().await? {
                conn.select(database).await?;
                let mut scan = Scan::new(&transfer.context.placement).matching(staging_pattern());
                while !scan.is_over() {
                    let found = scan.next(conn).await?;
                    let names = found
                        .iter()
                        .filter_map(Value::as_bytes)
                        .filter(|key| crate::checks::trial::is_trial_key(key));
                    conn.delete(&Vec::from_iter(names.map(<[u8]>::to_vec))).await?;
                }
            }
        }
        Ok(())
    }
}

fn value_writer(route: Route) -> ValueWriter {
    let mut writer = ValueWriter::new(route);
    writer.is_for_load = true;
    writer
}
