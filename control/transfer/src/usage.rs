//! Measures what fills the memory of a server. It only reads: SCAN, and the size, type and deadline of each key.
//!
//! `usage/tally.rs` adds the keys up.
//!
//! Bounds: one batch of a scan at a time, at the rate of the caller.

mod tally;

use std::cell::RefCell;

use admin_api::memory::LargeKey;
use resp::value::Value;
use routing::BackendAddr;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

pub use self::tally::Tally;
use crate::request::TransferContext;
use crate::server::scan::Scan;
use crate::server::{Questions, ServerConn, ServerError};
use crate::shared::rate_limiter::RateLimiter;

/// The questions about each key.
const COMMANDS: [&[u8]; 3] = [b"MEMORY", b"TYPE", b"PTTL"];

/// The elements of a key that a server looks at. Its default of five misses uneven ones, and all of them would block it.
const SAMPLES: &[u8] = b"100";

/// A database with fewer keys counts as small. The first batch already reads a large part of it, so
/// its keys would have too much weight in a sample of all keys.
const SMALL_DATABASE_KEYS: u64 = 10_000;

/// What the measurements of several servers share.
pub struct KeyMeter {
    /// The context, which provides the logins.
    pub context: TransferContext,
    /// The rate for each server.
    pub keys_per_second: u64,
    /// One permit for each batch that may be in memory.
    pub batches: Semaphore,
}

impl KeyMeter {
    /// Reads all keys of a server. `tally` has an estimate after each batch.
    ///
    /// # Errors
    /// The server does not answer, or refuses a request.
    pub async fn measure(&self, addr: &BackendAddr, tally: &RefCell<Tally>) -> Result<(), String> {
        self.read(addr, tally).await.map_err(|error| error.with_advice())
    }

    async fn read(&self, addr: &BackendAddr, tally: &RefCell<Tally>) -> Result<(), ServerError> {
        let mut conn = self.context.connect_unfenced(addr).await?;
        let databases = conn.keyspace().await?;
        let key_counts = || databases.iter().map(|database| database.keys);
        tally.borrow_mut().restart(key_counts().fold(0, u64::saturating_add));
        let mut scans = Vec::from_iter(
            databases.iter().map(|database| (database, Scan::new(&self.context.placement))),
        );
        let small_below = key_counts().max().unwrap_or(0).min(SMALL_DATABASE_KEYS);
        let mut rate = RateLimiter::new(self.keys_per_second, 0);
        // The database with the smallest scanned fraction is next, so that an estimate has its
        // share of each. The shift by 16 bits keeps that fraction from being rounded to 0.
        while let Some((database, scan)) = scans
            .iter_mut()
            .filter(|(_, scan)| !scan.is_over())
            .min_by_key(|(database, scan)| (scan.seen << 16) / database.keys.max(1))
        {
            sleep(rate.delay(Instant::now())).await;
            let _permit = self.batches.acquire().await;
            // At a low rate, the pause can be longer than the `timeout` of the server.
            if !conn.is_idle() {
                conn = self.context.connect_unfenced(addr).await?;
            }
            let begun = Instant::now();
            conn.select(database.index).await?;
            let keys = scan.next_keys(&mut conn).await?;
            // A batch counts as at least 100 keys, because an empty one is work for the server,
            // too.
            rate.moved(keys.len().max(100) as u64, 0, begun);
            add(&mut conn, &keys, tally, database.keys < small_below).await?;
        }
        tally.borrow_mut().complete();
        Ok(())
    }
}

async fn add(
    conn: &mut ServerConn,
    keys: &[Vec<u8>],
    tally: &RefCell<Tally>,
    is_small: bool,
) -> Result<(), ServerError> {
    let mut questions = Questions::new("MEMORY USAGE");
    for key in keys {
        questions.push(&[b"MEMORY", b"USAGE", key, b"SAMPLES", SAMPLES]);
        questions.push(&[b"TYPE", key]);
        questions.push(&[b"PTTL", key]);
    }
    let answers = conn.ask_all(&questions).await?;
    let mut tally = tally.borrow_mut();
    for (key, answers) in keys.iter().zip(answers.chunks(COMMANDS.len())) {
        if let Some((command, reply)) = COMMANDS
            .iter()
            .zip(answers)
            .find_map(|(command, answer)| Some((command, answer.as_error()?)))
        {
            return Err(conn.refused(&[command], reply));
        }
        // A key with other answers has been deleted meanwhile.
        if let [Value::Integer(bytes @ 0..), kind, Value::Integer(ttl @ -1..)] = answers {
            let database = conn.database();
            let bytes = bytes.unsigned_abs();
            let ttl_ms = u64::try_from(*ttl).ok();
            let facts = LargeKey { database, bytes, ttl_ms, ..LargeKey::default() };
            tally.add(key, kind.as_str().unwrap_or_default(), &facts, is_small);
        }
    }
    Ok(())
}
