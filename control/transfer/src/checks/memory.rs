//! Checks that the keys fit into the target, before and while they move.
//!
//! A target that evicts keys confirms every `MIGRATE` and deletes other keys instead. So a transfer stops when such a
//! target is nearly full, and reports the keys that it has evicted. A key above the target's `proto-max-bulk-len` can never
//! arrive: the target closes the connection.
//!
//! Sizes are the estimates of `MEMORY USAGE`. Only a key that may be too large is measured, which blocks the source as long
//! as its migration would.
//!
//! Bounds: [`MEASURED_MAX`] lengths of keys; one count of evictions per server.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use net::client::info_field;
use net::migrate::ServerMemory;
use routing::BackendAddr;
use slog::warn;
use tokio::time::Instant;

use crate::copy::attempts::CopyAttempts;
use crate::error::key_text;
use crate::key_transfer::KeyTransfer;
use crate::one_by_one::blocking::BlockingKeys;
use crate::server::scan::{Scan, extrapolate, sizes};
use crate::server::{ANSWER_TIMEOUT, Questions, ServerConn, ServerError};
use crate::shared::functions::Libraries;

/// What a key needs in the tables of a server, beyond its `MEMORY USAGE`.
const KEY_OVERHEAD_BYTES: u64 = 16;

/// The default of `proto-max-bulk-len`, for servers without CONFIG.
const KEY_BYTES_MAX: u64 = 512 << 20;

/// The most keys whose length is remembered.
const MEASURED_MAX: usize = 64;

/// How long keys move without a check if the target evicts no keys, or is allowed to evict them.
const UNCHECKED_TIME: Duration = Duration::from_millis(100);

/// The way out for data that may be lost.
pub(crate) const CACHE_ADVICE: &str = ". If it is a cache, confirm that with `--allow-eviction`";
const RESUME_ADVICE: &str = ". If it is a cache, continue with `resume --allow-eviction`";

/// A key: its estimated size, its database and its name.
type Estimated = (u64, u32, Vec<u8>);

/// What the transfers of a migration have found out. The driver keeps it while it repeats them.
#[derive(Debug, Default)]
pub struct TransferNotes {
    /// The last `evicted_keys` of each target.
    evicted: RefCell<BTreeMap<BackendAddr, u64>>,
    /// Until this time, keys move without a check for evictions.
    unchecked_until: Cell<Option<Instant>>,
    /// The lengths of keys as `MIGRATE` sends them.
    measured: RefCell<BTreeMap<Estimated, u64>>,
    /// What the attempts to copy slots have found out, for each source.
    pub(crate) copies: RefCell<BTreeMap<BackendAddr, CopyAttempts>>,
    /// The function libraries that the target had when it last matched the source.
    pub(crate) libraries: RefCell<Option<Libraries>>,
    /// Keys that block both servers for long.
    pub blocking: BlockingKeys,
    /// Set together with an error for which an operator has a special remedy. The driver takes it.
    pub obstacle: RefCell<Option<Obstacle>>,
}

/// The reason why a transfer cannot continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The kind of the obstacle.
    pub kind: ObstacleKind,
    /// The error without the commands that it advises.
    pub text: String,
}

/// The kinds of [`Obstacle`], each of which has its own remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObstacleKind {
    /// The target has stray keys, and the source has all of them with the same values.
    StrayCopies,
    /// The target has stray keys that may be the only copies.
    StrayKeys,
    /// The target evicts keys, or would do so.
    Eviction,
}

impl TransferNotes {
    /// Notes an obstacle, and returns the text of its error.
    pub(crate) fn obstructed(&self, kind: ObstacleKind, text: String, advice: &str) -> String {
        let error = format!("{text}{advice}");
        self.obstacle.replace(Some(Obstacle { kind, text }));
        error
    }
}

/// The largest key that a target accepts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyLimit {
    setting: &'static str,
    bytes: u64,
}

impl KeyLimit {
    pub(crate) async fn of(target: &mut ServerConn) -> Result<Self, ServerError> {
        let mut limits = Vec::new();
        for setting in ["proto-max-bulk-len", "client-query-buffer-limit"] {
            let answer =
                target.ask(&[b"CONFIG", b"GET", setting.as_bytes()], ANSWER_TIMEOUT).await?;
            let bytes = answer.as_array().and_then(|pair| pair.get(1)?.as_str()?.parse().ok());
            limits.push(Self { setting, bytes: bytes.unwrap_or(KEY_BYTES_MAX) });
        }
        let lowest = limits.into_iter().min_by_key(|limit| limit.bytes);
        lowest.ok_or_else(|| target.odd("CONFIG"))
    }

    /// Whether a string of this length is too long. The server would close the connection.
    pub(crate) fn is_exceeded_by(self, len: usize) -> bool {
        len as u64 > self.bytes
    }

    /// Why a server cannot take a key with a string of this length.
    pub(crate) fn refusal(self, target: &BackendAddr, len: usize) -> String {
        format!(
            "it has {} that cannot be split, and `{}` of {target} is {}: raise this setting",
            megabytes(len as u64),
            self.setting,
            megabytes(self.bytes)
        )
    }
}

/// Checks that the keys of these transfers fit into their targets. After `time`, the rest of a source is estimated.
pub(crate) async fn check_fit(
    transfers: &[KeyTransfer],
    time: Option<Duration>,
) -> Result<(), ServerError> {
    let share = time.map(|time| time / u32::try_from(transfers.len().max(1)).unwrap_or(u32::MAX));
    let mut needed: BTreeMap<&BackendAddr, u64> = BTreeMap::new();
    for transfer in transfers {
        let (mut source, mut target) = transfer.connect_both().await?;
        let memory = ServerMemory::parse(&target.info("memory").await?);
        let is_cache = memory.evicts && transfer.request.options.allow_eviction;
        let mut room = if is_cache { None } else { memory.room() };
        let mut limit = KeyLimit::of(&mut target).await?;
        if transfer.is_copy {
            // Large values are written in pieces. The copy itself checks the length of each piece.
            room = room_for_copy(memory);
            limit.bytes = u64::MAX;
        }
        let all = ServerMemory::parse(&source.info("memory").await?).used;
        // The scan is skipped if even all data of the source would fit, and no key can be above the
        // limit. Several transfers may share a target, so their sizes are always added up.
        let may_not_fit = room.is_some_and(|room| all > room || transfers.len() > 1);
        if !may_not_fit && all <= limit.bytes {
            continue;
        }
        let sum = needed.entry(&transfer.request.target).or_default();
        *sum += estimate(transfer, &mut source, limit, share).await?;
        if let Some(room) = room.filter(|room| *sum > *room) {
            return Err(too_small(transfer, memory, *sum, room));
        }
    }
    Ok(())
}

fn too_small(transfer: &KeyTransfer, memory: ServerMemory, needed: u64, room: u64) -> ServerError {
    let effect = if memory.evicts { "evict" } else { "refuse" };
    let text = format!(
        "the keys do not fit into {}: they need about {}, and it has room for {}. It would \
         {effect} keys: raise its `maxmemory`, or move fewer slots",
        transfer.request.target,
        megabytes(needed),
        megabytes(room)
    );
    ServerError::Unfit(if memory.evicts {
        transfer.notes.obstructed(ObstacleKind::Eviction, text, CACHE_ADVICE)
    } else {
        text
    })
}

/// The memory that a copy may use on a target. It always leaves a reserve, so that the clients of the target
/// can write.
pub(crate) fn room_for_copy(memory: ServerMemory) -> Option<u64> {
    // `room` only subtracts the reserve for a server that evicts.
    ServerMemory { evicts: true, ..memory }.room()
}

/// Fails if the target of a copy has no room for `bytes`.
pub(crate) fn check_room(
    transfer: &KeyTransfer,
    memory: ServerMemory,
    bytes: u64,
) -> Result<(), ServerError> {
    match room_for_copy(memory) {
        Some(room) if room < bytes => Err(no_room(transfer, memory.evicts, "is nearly full")),
        _ => Ok(()),
    }
}

/// The error for a full target of a copy.
pub(crate) fn no_room(transfer: &KeyTransfer, evicts: bool, state: &str) -> ServerError {
    let target = &transfer.request.target;
    if transfer.is_inbound {
        let advice = if evicts { CACHE_ADVICE } else { "" };
        return ServerError::Unfit(format!(
            "{target} {state}: raise its `maxmemory`, or add groups{advice}"
        ));
    }
    let text = format!(
        "{target} {state}, so the copy is deleted: raise its `maxmemory`, or move fewer slots"
    );
    ServerError::Unfit(if evicts {
        transfer.notes.obstructed(ObstacleKind::Eviction, text, RESUME_ADVICE)
    } else {
        text
    })
}

/// A size for an operator.
#[must_use]
pub fn megabytes(bytes: u64) -> String {
    format!("{}.{} MB", bytes >> 20, ((bytes % (1 << 20)) * 10) >> 20)
}

/// The bytes of the keys that will move. Fails for a key that the target cannot accept.
async fn estimate(
    transfer: &KeyTransfer,
    source: &mut ServerConn,
    limit: KeyLimit,
    time: Option<Duration>,
) -> Result<u64, ServerError> {
    let begun = Instant::now();
    let max = transfer.request.options.max_key_bytes;
    let databases = source.keyspace().await?;
    let mut bytes = 0;
    let mut seen = 0;
    for database in databases.iter().map(|database| database.index) {
        source.select(database).await?;
        let mut scan = Scan::new(&transfer.context.placement);
        while !scan.is_over() {
            let keys = scan.next_of(source, &transfer.request.slots).await?;
            for (key, size) in keys.iter().zip(sizes(source, &keys).await?) {
                let Some(size) = size.filter(|size| max == 0 || *size <= max) else { continue };
                if let Some(refusal) = key_refusal(transfer, database, key, size, limit).await? {
                    return Err(refusal);
                }
                bytes += size + KEY_OVERHEAD_BYTES;
            }
            if time.is_some_and(|time| begun.elapsed() > time) {
                return Ok(extrapolate(bytes, seen + scan.seen, &databases));
            }
        }
        seen += scan.seen;
    }
    Ok(bytes)
}

/// The error for a key of this estimated size, if the target can never accept it.
pub(crate) async fn key_refusal(
    transfer: &KeyTransfer,
    database: u32,
    key: &[u8],
    size: u64,
    limit: KeyLimit,
) -> Result<Option<ServerError>, ServerError> {
    let known = {
        let measured = transfer.notes.measured.borrow();
        (!measured.is_empty()).then(|| measured.get(&(size, database, key.to_vec())).copied())
    };
    let length = match known.flatten() {
        Some(length) => length,
        None if size > limit.bytes => measure(transfer, database, key, size).await?,
        None => return Ok(None),
    };
    Ok((length > limit.bytes).then(|| {
        ServerError::Unfit(format!(
            "{} can never accept the key `{}` of database {database}: it has {}, and `{}` of \
             this server is {}. Raise this setting, or make the key smaller on {}",
            transfer.request.target,
            key_text(key),
            megabytes(length),
            limit.setting,
            megabytes(limit.bytes),
            transfer.request.source
        ))
    }))
}

/// Searches the keys of a failed `MIGRATE` for one that is too large, although its estimate was not.
pub(crate) async fn find_refused_key(
    transfer: &KeyTransfer,
    source: &mut ServerConn,
    database: u32,
    keys: &[(Vec<u8>, u64)],
    limit: KeyLimit,
) -> Result<Option<ServerError>, ServerError> {
    let mut questions = Questions::new("MEMORY USAGE");
    for (key, _) in keys {
        questions.push(&[b"MEMORY", b"USAGE", key, b"SAMPLES", b"0"]);
    }
    for ((key, size), exact) in keys.iter().zip(source.ask_all(&questions).await?) {
        if exact.as_integer().is_some_and(|exact| exact.unsigned_abs() > limit.bytes) {
            measure(transfer, database, key, *size).await?;
            if let Some(refusal) = key_refusal(transfer, database, key, *size, limit).await? {
                return Ok(Some(refusal));
            }
        }
    }
    Ok(None)
}

/// The length of a key as `MIGRATE` sends it; 0 if that is unknown.
async fn measure(
    transfer: &KeyTransfer,
    database: u32,
    key: &[u8],
    size: u64,
) -> Result<u64, ServerError> {
    let mut source = transfer.connect(&transfer.request.source).await?;
    source.select(database).await?;
    transfer.observer.measures(&transfer.request.source, size, false);
    let length = source.dump_length(key).await;
    transfer.observer.measures(&transfer.request.source, size, true);
    let length = length?.unwrap_or(0);
    let mut measured = transfer.notes.measured.borrow_mut();
    if measured.len() >= MEASURED_MAX {
        measured.pop_first();
    }
    measured.insert((size, database, key.to_vec()), length);
    Ok(length)
}

/// Fails if the target has evicted keys since the last call, or would do so for keys of this size.
pub(crate) async fn check_eviction(
    transfer: &KeyTransfer,
    target: &mut ServerConn,
    bytes: u64,
) -> Result<(), ServerError> {
    if bytes > 0 && transfer.notes.unchecked_until.get().is_some_and(|end| Instant::now() < end) {
        return Ok(());
    }
    let mut questions = Questions::new("INFO");
    questions.push(&[b"INFO", b"memory"]);
    questions.push(&[b"INFO", b"stats"]);
    let answers = target.ask_all(&questions).await?;
    let info: String = answers.iter().filter_map(|answer| answer.as_str()).collect();
    let addr = target.addr();
    let total = info_field(&info, "evicted_keys").and_then(|text| text.parse::<u64>().ok());
    let last =
        total.and_then(|total| transfer.notes.evicted.borrow_mut().insert(addr.clone(), total));
    let evicted = total.zip(last).map_or(0, |(total, last)| total.saturating_sub(last));
    if evicted > 0 {
        transfer.observer.evicted(evicted);
    }
    let memory = ServerMemory::parse(&info);
    let is_allowed = transfer.request.options.allow_eviction;
    let is_safe = is_allowed || !memory.evicts;
    transfer.notes.unchecked_until.set(is_safe.then(|| Instant::now() + UNCHECKED_TIME));
    if is_allowed {
        return Ok(());
    }
    // For a moment, the target holds both the request and the keys in it, so it needs twice their
    // size.
    let is_full = memory.evicts && memory.room().is_some_and(|room| room < 2 * bytes);
    let state = match evicted {
        0 if is_full => "is nearly full and would evict keys".to_owned(),
        0 => return Ok(()),
        _ => {
            warn!(transfer.context.log, "the target of a migration has evicted keys";
                "target" => %addr, "keys" => evicted);
            format!("has evicted {evicted} keys")
        }
    };
    let text = format!(
        "{addr} {state}, so no more keys move: raise its `maxmemory`. A cancel only helps if \
         the keys can return to the source"
    );
    Err(ServerError::Unfit(transfer.notes.obstructed(ObstacleKind::Eviction, text, RESUME_ADVICE)))
}
