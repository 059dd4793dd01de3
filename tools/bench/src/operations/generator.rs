//! A load generator for operations that consist of several requests, which redis-benchmark cannot send.
//!
//! One thread serves all connections. Each sends a pipeline, and waits for the number of lines that its replies must have.
//! Errors and null replies contain a `-`, and no other reply does, so they end the run.
//!
//! Bounds: [`DEADLINE`] for a run.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::client::encode;

const DEADLINE: Duration = Duration::from_secs(120);

/// Stands for the number of a key, and has its length.
const NUMBER: &str = "############";

/// What a connection sends at once.
#[derive(Clone, Debug)]
pub(crate) struct Pipeline {
    /// The requests of one operation.
    bytes: Vec<u8>,
    /// Where they have the number of a key.
    places: Vec<usize>,
    operations: usize,
    /// The lines of the replies to one operation.
    lines: usize,
    /// The numbers of the keys.
    keys: Vec<u32>,
}

impl Pipeline {
    /// `requests` are separated by commas, and `#` is the number of a key.
    pub(crate) fn new(requests: &str, lines: usize, operations: usize, keys: Vec<u32>) -> Self {
        let requests = requests.replace('#', NUMBER);
        let encoded = |request: &str| encode(&Vec::from_iter(request.split_whitespace()));
        let bytes: Vec<u8> = requests.split(',').flat_map(encoded).collect();
        let windows = bytes.windows(NUMBER.len()).enumerate();
        let places = windows.filter(|(_, it)| *it == NUMBER.as_bytes()).map(|(at, _)| at).collect();
        Self { bytes, places, operations, lines, keys }
    }

    /// Replaces the contents of `out` by the requests, with a random key for each operation.
    fn write(&self, out: &mut Vec<u8>) {
        out.clear();
        for _ in 0..self.operations {
            let (start, key) = (out.len(), fastrand::choice(&self.keys).copied().unwrap_or(0));
            out.extend_from_slice(&self.bytes);
            for place in &self.places {
                let mut rest = key;
                let digits = out.get_mut(start + place..start + place + NUMBER.len());
                for digit in digits.unwrap_or_default().iter_mut().rev() {
                    (*digit, rest) = (b'0' + (rest % 10) as u8, rest / 10);
                }
            }
        }
    }

    /// Sends it, and reads its replies.
    async fn exchange(&self, conn: &mut TcpStream, buffer: &mut Vec<u8>) -> Result<()> {
        self.write(buffer);
        conn.write_all(buffer).await.context("send requests")?;
        read_lines(conn, buffer, self.lines * self.operations).await
    }
}

async fn read_lines(conn: &mut TcpStream, buffer: &mut Vec<u8>, mut lines: usize) -> Result<()> {
    buffer.reserve(2048);
    while lines > 0 {
        buffer.clear();
        ensure!(conn.read_buf(buffer).await.context("read replies")? > 0, "the target has closed");
        let found: usize = buffer.iter().map(|byte| usize::from(*byte == b'\n')).sum();
        ensure!(
            found <= lines && !buffer.contains(&b'-'),
            "unexpected `{}`",
            buffer.escape_ascii()
        );
        lines -= found;
    }
    Ok(())
}

async fn connect(addr: SocketAddr) -> Result<TcpStream> {
    let conn = TcpStream::connect(addr).await.with_context(|| format!("connect to `{addr}`"))?;
    conn.set_nodelay(true).context("set nodelay")?;
    Ok(conn)
}

/// Open connections to a target.
pub(crate) struct Generator {
    conns: Vec<TcpStream>,
    addr: SocketAddr,
    runtime: Runtime,
}

impl Generator {
    /// Opens the connections, one after the other. Each sends `first`.
    pub(crate) fn connect(addr: SocketAddr, connections: usize, first: &Pipeline) -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build().context("start tokio")?;
        let conns = within(&runtime, async {
            let mut conns = Vec::new();
            for _ in 0..connections {
                let mut conn = connect(addr).await?;
                first.exchange(&mut conn, &mut Vec::new()).await?;
                conns.push(conn);
            }
            Ok(conns)
        })?;
        Ok(Self { conns, addr, runtime })
    }

    /// Sends a pipeline so many times on each connection. Returns the time for each of them.
    pub(crate) fn run(&mut self, pipeline: &Pipeline, turns: usize) -> Result<Vec<Duration>> {
        let pipeline = Arc::new(pipeline.clone());
        self.on_each(|mut conn| {
            let pipeline = Arc::clone(&pipeline);
            async move {
                let (mut buffer, mut times) = (Vec::new(), Vec::with_capacity(turns));
                for _ in 0..turns {
                    let started = Instant::now();
                    pipeline.exchange(&mut conn, &mut buffer).await?;
                    times.push(started.elapsed());
                }
                Ok((conn, times))
            }
        })
    }

    /// As many clients as there are connections open so many new ones, one after the other, for these pipelines.
    pub(crate) fn reconnect(&mut self, pipelines: &[Pipeline], turns: usize) -> Result<()> {
        let (pipelines, addr) = (Arc::<[_]>::from(pipelines), self.addr);
        let run = self.on_each(|kept| {
            let pipelines = Arc::clone(&pipelines);
            async move {
                let mut buffer = Vec::new();
                for _ in 0..turns {
                    let mut conn = connect(addr).await?;
                    for pipeline in pipelines.iter() {
                        pipeline.exchange(&mut conn, &mut buffer).await?;
                    }
                }
                Ok((kept, Vec::new()))
            }
        });
        run.map(drop)
    }

    /// Reads this number of lines from each connection.
    pub(crate) fn receive(&mut self, lines: usize) -> Result<()> {
        let run = self.on_each(|mut conn| async move {
            read_lines(&mut conn, &mut Vec::new(), lines).await?;
            Ok((conn, Vec::new()))
        });
        run.map(drop)
    }

    fn on_each<F>(&mut self, task: impl Fn(TcpStream) -> F) -> Result<Vec<Duration>>
    where
        F: Future<Output = Result<(TcpStream, Vec<Duration>)>> + Send + 'static,
    {
        within(&self.runtime, async {
            let mut tasks: JoinSet<_> = self.conns.drain(..).map(task).collect();
            let mut all = Vec::new();
            while let Some(ended) = tasks.join_next().await {
                let (conn, times) = ended??;
                self.conns.push(conn);
                all.extend(times);
            }
            Ok(all)
        })
    }
}

fn within<T>(runtime: &Runtime, run: impl Future<Output = Result<T>>) -> Result<T> {
    let ended = runtime.block_on(async { tokio::time::timeout(DEADLINE, run).await });
    ended.context("replies are missing")?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_requests_of_an_operation_have_the_same_key() {
        let mut bytes = vec![0];
        Pipeline::new("INCR a:#, DEL a:#", 2, 2, vec![407]).write(&mut bytes);
        let requests = ["INCR", "DEL"].map(|name| encode(&[name, "a:000000000407"])).concat();
        assert_eq!(bytes, requests.repeat(2));
    }
}
