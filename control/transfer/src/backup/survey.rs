//! Reads all files of a load once without writing, and asks the groups whether they can take the keys.
//!
//! Bounds: the names of one read. With several RDB files, about 16 bytes for each key, to find those that are in two files.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::mem::take;
use std::rc::Rc;

use admin_api::keys::KeyFacts;
use net::client::info_field;
use net::migrate::ServerMemory;
use rdb::{KeyHeader, RdbError, RdbFormat, ValuePart, Visitor};
use resp::value::Value;
use routing::BackendAddr;
use serde::Serialize;

use super::changed::{ChangedKeys, Libraries};
use super::files::{ChangeFile, Part, SnapshotFile};
use super::load::{Existing, KeyLoad};
use super::remarks::{Remarks, Weight};
use crate::checks::memory::{CACHE_ADVICE, KeyLimit, megabytes, room_for_copy};
use crate::checks::refusal_of;
use crate::checks::trial::staging_key;
use crate::copy::proof::lacked_by;
use crate::copy::{KeyId, Route};
use crate::error::{NamedKeys, TransferError, key_text, named, unfit};
use crate::server::ANSWER_TIMEOUT;
use crate::server::modules::Modules;
use crate::shared::functions::libraries;

/// What a key needs on a server beyond its name and its value, and what a deadline adds.
const KEY_OVERHEAD_BYTES: u64 = 48;
const DEADLINE_BYTES: u64 = 32;

/// What a member needs in a set that the target cannot keep packed.
const MEMBER_BYTES: u64 = 56;

/// What the skip list of a large sorted set adds for each member.
const SCORED_BYTES: u64 = 48;

/// The limits for the values of modules that are tried.
const TRIAL_BYTES_MAX: usize = 1 << 20;
const SAMPLES_MAX: usize = 256;

/// One sample for each target and each module type: the description of a key, and its value.
type Samples = BTreeMap<(usize, u64), (String, Vec<u8>)>;

/// What a load would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LoadPlan {
    /// The wanted keys of the snapshots. The changes of a backup can add or delete some.
    pub keys: u64,
    /// The wanted keys whose deadlines have passed. They are not counted in `keys`.
    pub expired: u64,
    /// The estimated memory of the keys.
    pub bytes: u64,
    /// The keys that the product has already.
    pub existing: u64,
    /// The number of function libraries to load.
    pub libraries: usize,
    /// What is left out.
    #[serde(flatten)]
    pub remarks: Remarks,
    /// One of the existing keys, or a library that the product has in another version.
    #[serde(skip)]
    conflict: Option<String>,
    /// A value is too large for the limits of its group, or for a load. Other refusals depend on the version of the group.
    #[serde(skip)]
    pub has_oversized_value: bool,
    /// The highest database that gets keys.
    #[serde(skip)]
    last_database: Option<u32>,
}

/// A key that a load would write.
struct Found {
    target: usize,
    key: KeyId,
    bytes: u64,
}

struct Survey<'a> {
    route: Route,
    /// Like `route`, but for the keys of all slots.
    wanted: Route,
    part: &'a Part,
    strays: NamedKeys,
    changed: &'a ChangedKeys,
    now: u64,
    target: usize,
    /// The address of each target, and the longest string that it accepts.
    limits: Vec<(BackendAddr, KeyLimit)>,
    /// The members of the current key that are written one by one.
    members: u64,
    /// The number of members of the current sorted set that are written one by one.
    scored: u64,
    found: Vec<Found>,
    /// The keys that their targets cannot store, and why.
    refused: Vec<(KeyId, String)>,
    has_oversized_value: bool,
    /// The commands that not all servers have, for each target.
    commands: BTreeSet<(usize, Vec<u8>)>,
    samples: Samples,
    /// The changed keys that the snapshot has.
    changed_in_snapshot: BTreeSet<(u32, usize)>,
    expired: u64,
    libraries: Libraries,
}

impl Visitor for Survey<'_> {
    fn destination(&mut self, database: u32, name: &[u8]) -> Option<RdbFormat> {
        let Some((target, format)) = (self.route)(database, name) else {
            if (self.wanted)(database, name).is_some() && self.part.is_stray(database, name) {
                self.strays.add(|| named(database, name));
            }
            return None;
        };
        self.target = target;
        Some(format)
    }

    fn visit(&mut self, key: &KeyHeader, part: ValuePart<'_>) {
        if let Some((addr, limit)) = self.limits.get(self.target)
            && limit.is_exceeded_by(part.longest_string())
        {
            let reason = limit.refusal(addr, part.longest_string());
            self.refused.push(((key.database, key.name.clone()), reason));
            self.has_oversized_value = true;
        }
        if let ValuePart::Payload(payload) = part
            && payload.len() <= TRIAL_BYTES_MAX
            && let Some(id) = rdb::module_type(payload)
            && self.samples.len() < SAMPLES_MAX
        {
            self.samples
                .entry((self.target, id))
                .or_insert_with(|| (named(key.database, &key.name), payload.to_vec()));
        }
        self.members += u64::from(matches!(part, ValuePart::Member(_)));
        self.scored += u64::from(matches!(part, ValuePart::Scored { .. }));
        let ValuePart::End { bytes, has_field_deadlines } = part else { return };
        let bytes = bytes.max(take(&mut self.members) * MEMBER_BYTES)
            + take(&mut self.scored) * SCORED_BYTES;
        if has_field_deadlines {
            self.commands.insert((self.target, b"hpexpireat".to_vec()));
        }
        let stage = self.changed.stage_of(key.database, &key.name);
        self.changed_in_snapshot.extend(stage.map(|stage| (key.database, stage.number)));
        if stage.is_none() && key.deadline.is_some_and(|deadline| deadline <= self.now) {
            self.expired += 1;
            return;
        }
        let overhead = KEY_OVERHEAD_BYTES + key.deadline.map_or(0, |_| DEADLINE_BYTES);
        let bytes = bytes + key.name.len() as u64 + overhead;
        self.found.push(Found {
            target: self.target,
            key: (key.database, key.name.clone()),
            bytes,
        });
    }

    fn library(&mut self, code: &[u8]) {
        self.libraries.add(code);
    }

    fn gives_up(&mut self, key: &KeyHeader, reason: &RdbError) -> bool {
        self.refused.push(((key.database, key.name.clone()), reason.to_string()));
        self.has_oversized_value |= matches!(reason, RdbError::Indivisible { .. });
        true
    }

    fn may_lose_metadata(&self) -> bool {
        true
    }
}

/// What is known of the files so far.
#[derive(Default)]
struct Totals {
    plan: LoadPlan,
    /// For each target: the databases in which it has keys, the databases that get keys from the
    /// load, and the bytes of the keys that it does not have yet.
    targets: Vec<(Vec<u32>, BTreeSet<u32>, u64)>,
    /// The hashes of the keys, if they can be in several files.
    hashes: Option<BTreeSet<u64>>,
}

impl KeyLoad {
    /// Checks the files and the groups, without writing. `progress` receives the number of keys so far.
    ///
    /// # Errors
    /// A file is damaged, a group cannot take its keys, or keys exist and the options do not say what to do.
    pub async fn check(
        &mut self,
        facts: Option<&KeyFacts>,
        progress: &dyn Fn(u64),
    ) -> Result<LoadPlan, TransferError> {
        let mut plan = self.check_for_trial(progress).await?;
        if let Some(manifest) = &Rc::clone(&self.files).manifest {
            let mut groups = Vec::new();
            for target in &mut self.writer.targets {
                groups.push(Modules::of(&mut target.conn).await?);
            }
            manifest.compare(facts, &groups, &mut plan.remarks);
        }
        if let Some(text) =
            facts.zip(plan.last_database).and_then(|(facts, last)| facts.unselectable(last))
        {
            plan.remarks.add(Weight::Warning, text);
        }
        Ok(plan)
    }

    /// Like [`Self::check`], without what only the clients of a product need: its settings and search indexes.
    ///
    /// # Errors
    /// Those of [`Self::check`].
    pub async fn check_for_trial(
        &mut self,
        progress: &dyn Fn(u64),
    ) -> Result<LoadPlan, TransferError> {
        let files = self.files.clone();
        let are_several_rdb_files = files.manifest.is_none() && files.parts.len() > 1;
        let mut totals =
            Totals { hashes: are_several_rdb_files.then(BTreeSet::new), ..Totals::default() };
        for target in &mut self.writer.targets {
            totals.targets.push((target.conn.databases().await?, BTreeSet::new(), 0));
        }
        totals.plan.remarks = files.remarks_on_changes()?;
        if let Some(manifest) = &files.manifest {
            let targets = &self.writer.targets;
            let is_wanted =
                |slot| targets.iter().any(|target| target.transfer.request.slots.contains(slot));
            manifest.remark_on_gaps(is_wanted, &mut totals.plan.remarks);
        }
        for part in &files.parts {
            self.survey(part, &mut totals, progress).await?;
        }
        let mut plan = totals.plan;
        let refused = &self.writer.loaded.failed;
        if refused.count > 0 {
            plan.remarks
                .add(Weight::Refusal, format!("the groups cannot take some keys: {refused}"));
        } else if !self.options.takes_all() && plan.bytes == 0 && plan.expired == 0 {
            return Err(unfit("no key of the files matches `--match` and `--database`".to_owned()));
        }
        plan.last_database =
            totals.targets.iter().filter_map(|(_, needed, _)| needed.last()).max().copied();
        for (target, (_, databases, bytes)) in self.writer.targets.iter_mut().zip(totals.targets) {
            let addr = target.conn.addr().clone();
            let info = target.conn.info("memory").await?;
            if let Some(last) = databases.last()
                && let Some(reply) = refusal_of(&mut target.conn, *last).await?
            {
                return Err(unfit(format!(
                    "keys are in database {last}, but {addr} answers `SELECT {last}` by \
                     `{reply}`: raise its `databases`, or choose others with `--database`"
                )));
            }
            let memory = ServerMemory::parse(&info);
            let machine =
                info_field(&info, "total_system_memory").and_then(|text| text.parse::<u64>().ok());
            let free_on_machine =
                machine.filter(|total| *total > 0).map(|total| total.saturating_sub(memory.used));
            let room = room_for_copy(memory).or(free_on_machine);
            if let Some(room) = room.filter(|room| *room < bytes && !target.is_cache()) {
                let advice = if memory.evicts { CACHE_ADVICE } else { "" };
                let text = format!(
                    "the keys do not fit into {addr}: they need about {}, and it has room for \
                     {}. Raise its `maxmemory`, or add groups{advice}",
                    megabytes(bytes),
                    megabytes(room)
                );
                // The operator may accept this refusal: the size is only an estimate, and the load still ends
                // before a server with `maxmemory` is full.
                plan.remarks.add(Weight::Refusal, text);
            }
        }
        self.check_libraries(&mut plan).await?;
        match &plan.conflict {
            Some(conflict) if self.options.existing == Existing::Refuse => Err(unfit(format!(
                "the product has {conflict}, and {} of the keys in all. Nothing was loaded: \
                 choose `--replace` or `--keep-existing`",
                plan.existing
            ))),
            _ => Ok(plan),
        }
    }

    async fn survey(
        &mut self,
        part: &Part,
        totals: &mut Totals,
        progress: &dyn Fn(u64),
    ) -> Result<(), TransferError> {
        let route = self.route_of(part);
        let (changed, commands) = self.changed_keys(part).await?;
        let mut survey = Survey {
            route: route.clone(),
            wanted: self.route.clone(),
            part,
            strays: NamedKeys::default(),
            changed: &changed,
            now: self.writer.now(),
            target: 0,
            limits: self
                .writer
                .targets
                .iter()
                .map(|target| (target.conn.addr().clone(), target.limit))
                .collect(),
            members: 0,
            scored: 0,
            found: Default::default(),
            refused: Vec::new(),
            has_oversized_value: false,
            commands,
            samples: Samples::new(),
            changed_in_snapshot: Default::default(),
            expired: 0,
            libraries: Default::default(),
        };
        let mut file = SnapshotFile::open(part)?;
        let mut has_more = true;
        while has_more {
            has_more = file.read(&mut survey)?;
            totals.plan.keys += survey.found.len() as u64;
            self.count(take(&mut survey.found), part, totals).await?;
            survey
                .refused
                .drain(..)
                .try_for_each(|(key, reason)| self.writer.refuse(key, &reason))?;
            progress(totals.plan.keys);
        }
        file.remark(&mut totals.plan.remarks);
        self.files.remark_on_strays(&survey.strays, &mut totals.plan.remarks);
        self.check_needs(&survey, &mut totals.plan.remarks).await?;
        let mut created = changed
            .staged()
            .filter(|(database, _, stage)| {
                !survey.changed_in_snapshot.contains(&(*database, stage.number))
            })
            .peekable();
        while created.peek().is_some() {
            let found = created.by_ref().take(1000).filter_map(|(database, name, _)| {
                Some(Found {
                    target: route(database, name)?.0,
                    key: (database, name.to_vec()),
                    bytes: KEY_OVERHEAD_BYTES,
                })
            });
            self.count(found.collect(), part, totals).await?;
        }
        if let Some((path, saved)) = &part.changes {
            let mut changes = ChangeFile::open(path, Some(saved))?;
            while let Some((_, _, args)) = changes.next()? {
                if args.is_word(0, "function") {
                    survey.libraries.change(&args);
                }
            }
        }
        totals.plan.expired += survey.expired;
        totals.plan.has_oversized_value |= survey.has_oversized_value;
        if self.options.takes_all() {
            self.libraries.0.append(&mut survey.libraries.0);
        }
        Ok(())
    }

    /// Adds the `found` keys to the totals, and asks the targets which of them exist already.
    async fn count(
        &mut self,
        found: Vec<Found>,
        part: &Part,
        totals: &mut Totals,
    ) -> Result<(), TransferError> {
        if let Some(hashes) = &mut totals.hashes {
            for Found { key, .. } in &found {
                let mut hasher = DefaultHasher::new();
                key.hash(&mut hasher);
                if !hashes.insert(hasher.finish()) {
                    return Err(unfit(format!(
                        "the key `{}` of database {} is in `{}` and in an earlier file: load the \
                         files one by one, with `--replace` or `--keep-existing`",
                        key_text(&key.1),
                        key.0,
                        part.snapshot.0.display()
                    )));
                }
            }
        }
        let targets = self.writer.targets.iter_mut().zip(&mut totals.targets);
        for (index, (target, (used, needed, sum))) in targets.enumerate() {
            // This sends no keys, but checks the target from time to time. So the server does not
            // close the connection as idle.
            target.send().await?;
            let own = Vec::from_iter(found.iter().filter(|entry| entry.target == index));
            for own in own.chunk_by(|one, two| one.key.0 == two.key.0) {
                let database = own.first().map_or(0, |entry| entry.key.0);
                needed.insert(database);
                let mut lacked = None;
                if used.contains(&database) {
                    let names = own.iter().map(|entry| entry.key.1.clone()).collect();
                    lacked = Some(BTreeSet::from_iter(
                        lacked_by(&mut target.conn, database, names).await?,
                    ));
                }
                for Found { key: (_, name), bytes, .. } in own {
                    totals.plan.bytes += bytes;
                    if lacked.as_ref().is_none_or(|lacked| lacked.contains(name)) {
                        *sum += bytes;
                    } else {
                        totals.plan.existing += 1;
                        totals.plan.conflict.get_or_insert_with(|| {
                            format!("the key `{}` of database {database}", key_text(name))
                        });
                    }
                }
            }
        }
        // Lets the signal handler and the driver run.
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Asks the groups for the commands and the modules that the keys need.
    async fn check_needs(
        &mut self,
        survey: &Survey<'_>,
        remarks: &mut Remarks,
    ) -> Result<(), TransferError> {
        for ((index, _), (key, payload)) in &survey.samples {
            // Before Redis 6.2, the trial below would store the value or abort the server, so it is
            // skipped.
            let Some(target) =
                self.writer.targets.get_mut(*index).filter(|target| target.version.redis >= (6, 2))
            else {
                continue;
            };
            // The deadline of 1 ms after 1970 has passed, so the server parses the value without
            // storing it.
            let request: &[&[u8]] = &[b"RESTORE", &staging_key(0), b"1", payload, b"ABSTTL"];
            if target
                .conn
                .ask(request, ANSWER_TIMEOUT)
                .await?
                .as_error()
                .is_some_and(|error| error.contains("Bad data"))
            {
                remarks.add(
                    Weight::Refusal,
                    format!("{key} needs a module that {} lacks", target.conn.addr()),
                );
            }
        }
        for (index, name) in &survey.commands {
            let Some(target) = self.writer.targets.get_mut(*index) else { continue };
            let reply = target.conn.ask(&[b"COMMAND", b"INFO", name], ANSWER_TIMEOUT).await?;
            if reply.as_array().and_then(<[_]>::first).is_some_and(Value::is_null) {
                remarks.add(
                    Weight::Refusal,
                    format!(
                        "the keys need the command `{}`, which {} lacks: use the version of the \
                         saved servers",
                        key_text(name).to_uppercase(),
                        target.conn.addr()
                    ),
                );
            }
        }
        Ok(())
    }

    async fn check_libraries(&mut self, plan: &mut LoadPlan) -> Result<(), TransferError> {
        plan.libraries = self.libraries.0.len();
        if plan.libraries == 0 {
            return Ok(());
        }
        for target in &mut self.writer.targets {
            let Some(present) = libraries(&mut target.conn, &target.transfer.context.log).await?
            else {
                return Err(unfit(format!(
                    "the files have function libraries, and {} refuses `FUNCTION`: \
                     `--match '*'` loads only the keys",
                    target.conn.addr()
                )));
            };
            let differs = |(name, code): &&(String, Vec<u8>)| {
                self.libraries.0.get(name.as_bytes()).is_some_and(|saved| saved != code)
            };
            if let Some((name, _)) = present.iter().find(differs) {
                plan.conflict.get_or_insert_with(|| {
                    format!("another version of the function library `{name}`")
                });
            }
        }
        Ok(())
    }
}
