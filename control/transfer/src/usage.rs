//! Measures what fills the memory of a server. It only reads: SCAN, and the size, type and deadline of each key.
//!
//! `usage/tally.rs` adds the keys up.
//!
//! Bounds: one batch of a scan at a time, at the rate of the caller.

mod tally;

use std::cell::RefCell;

use admin_api::memory::LargeKey;
use net::probe::databases;
use resp::value::Value;
use routing::BackendAddr;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

pub use self::tally::Tally;
use crate::rate_limiter::RateLimiter;
use crate::request::TransferContext;
use crate::scan::{Scan, sizes};
use crate::server::{Questions, ServerConn, ServerError};

/// What the measurements of several servers share.
pub struct KeyMeter {
    /// The logins.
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
        let databases = databases(&conn.info("keyspace").await?);
        tally.borrow_mut().restart(databases.iter().map(|it| it.keys).fold(0, u64::saturating_add));
        let mut scans =
            Vec::from_iter(databases.iter().map(|it| (it, Scan::new(&self.context.placement))));
        let mut rate = RateLimiter::new(self.keys_per_second, 0);
        // All databases advance together, so that an estimate has its share of each.
        while let Some((database, scan)) = scans
            .iter_mut()
            .filter(|(_, scan)| !scan.is_over())
            .min_by_key(|(database, scan)| (scan.seen << 16) / database.keys.max(1))
        {
            sleep(rate.delay(Instant::now())).await;
            let _permit = self.batches.acquire().await;
            let begun = Instant::now();
            conn.select(database.index).await?;
            let keys = scan.next_keys(&mut conn).await?;
            // An empty batch is work for the server, too.
            rate.moved(keys.len().max(100) as u64, 0, begun);
            add(&mut conn, &keys, tally).await?;
        }
        tally.borrow_mut().complete();
        Ok(())
    }
}

async fn add(
    conn: &mut ServerConn,
    keys: &[Vec<u8>],
    tally: &RefCell<Tally>,
) -> Result<(), ServerError> {
    let sizes = sizes(conn, keys).await?;
    let mut questions = Questions::new("TYPE");
    for key in keys {
        questions.push(&[b"TYPE", key]);
        questions.push(&[b"PTTL", key]);
    }
    let answers = conn.ask_all(&questions).await?;
    let mut tally = tally.borrow_mut();
    for ((key, bytes), answers) in keys.iter().zip(sizes).zip(answers.chunks(2)) {
        let (kind, ttl) = match answers {
            [kind, Value::Integer(ttl)] if kind.as_error().is_none() => {
                (kind.as_str().unwrap_or_default(), *ttl)
            }
            _ => {
                return Err(conn.refused(
                    &[b"TYPE"],
                    answers.iter().find_map(Value::as_error).unwrap_or_default(),
                ));
            }
        };
        // It may have been deleted meanwhile.
        if let Some(bytes) = bytes.filter(|_| kind != "none" && ttl != -2) {
            let (database, ttl_ms) = (conn.database(), u64::try_from(ttl).ok());
            tally.add(key, kind, &LargeKey { database, bytes, ttl_ms, ..LargeKey::default() });
        }
    }
    Ok(())
}
