//! Clients that send a whole pipeline, read its replies, and begin again, as bulk loaders do.
//!
//! Bounds: [`DEADLINE`] for each read and write.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use tokio::time::Instant;

use crate::client::{Client, encode};

const DEADLINE: Duration = Duration::from_secs(30);

/// Counting its bits takes a server about 0.2 ms.
const BITMAP_KEY: &str = "bitmap";
const BITMAP_BYTES: usize = 512 * 1024;

/// A number of clients with the same pipeline, whose replies have one line each.
pub(super) struct HeavyLoad {
    clients: usize,
    pipeline: Vec<u8>,
    requests: usize,
}

impl HeavyLoad {
    pub(super) fn sets(clients: usize) -> Self {
        let requests = 10_000;
        let value = "x".repeat(64);
        let set = |number| encode(&["SET", &format!("key:{number:012}"), &value]);
        Self { clients, pipeline: (0..requests).flat_map(set).collect(), requests }
    }

    pub(super) fn slow_commands() -> Self {
        let requests = 2000;
        // A proxy may merge equal reads.
        let count = |start: usize| encode(&["BITCOUNT", BITMAP_KEY, &start.to_string(), "-1"]);
        Self { clients: 1, pipeline: (0..requests).flat_map(count).collect(), requests }
    }

    pub(super) fn large_values() -> Self {
        let pipeline = encode(&["SET", "large", &"x".repeat(5 * 1024 * 1024)]);
        Self { clients: 1, pipeline, requests: 1 }
    }

    /// Writes the keys that the loads read.
    pub(super) fn write_keys(client: &mut Client) -> Result<()> {
        client.call(&["SET", BITMAP_KEY, &"x".repeat(BITMAP_BYTES)]).map(drop)
    }

    /// Runs until `work` is done. Returns its result, and the requests per second of all clients.
    pub(super) fn run_beside<T>(
        &self,
        addr: SocketAddr,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<(T, f64)> {
        let is_done = AtomicBool::new(false);
        let begun = Instant::now();
        thread::scope(|scope| {
            let start = |_| scope.spawn(|| self.run_client(addr, &is_done));
            let clients: Vec<_> = (0..self.clients).map(start).collect();
            let result = work();
            is_done.store(true, Ordering::Relaxed);
            let mut requests = 0;
            for client in clients {
                requests += client.join().map_err(|_| anyhow!("a heavy client has failed"))??;
            }
            Ok((result?, requests as f64 / begun.elapsed().as_secs_f64()))
        })
    }

    /// Returns the number of requests.
    fn run_client(&self, addr: SocketAddr, is_done: &AtomicBool) -> Result<usize> {
        let mut conn = TcpStream::connect_timeout(&addr, DEADLINE).context("connect")?;
        conn.set_read_timeout(Some(DEADLINE))?;
        conn.set_write_timeout(Some(DEADLINE))?;
        conn.set_nodelay(true)?;
        let mut buffer = vec![0; 64 * 1024];
        let mut answered = 0;
        while !is_done.load(Ordering::Relaxed) {
            conn.write_all(&self.pipeline).context("send a pipeline")?;
            let all = answered + self.requests;
            while answered < all {
                let len = conn.read(&mut buffer).context("read replies")?;
                let replies = buffer.get(..len).unwrap_or_default();
                ensure!(len > 0, "the target has closed a heavy client");
                ensure!(!replies.contains(&b'-'), "a heavy client has got an error");
                answered += replies.iter().filter(|byte| **byte == b'\n').count();
            }
        }
        Ok(answered)
    }
}
