//! Merges the commands that several servers send to their replicas to one stream.
//!
//! ```text
//! server 1:  SELECT 0, SET a 1, MULTI, SET b 2, SET c 3, EXEC, FLUSHALL
//! server 2:  SELECT 5, SET d 4,                                         FLUSHALL
//! replica:   SELECT 0, SET a 1, MULTI, SET b 2, SET c 3, EXEC, SELECT 5, SET d 4, FLUSHALL
//! ```
//!
//! Each key belongs to one server, so the order between the servers does not matter, with one exception:
//! FLUSHALL and FLUSHDB delete the keys of all servers on the replica. So the commands after such a flush
//! wait until all servers have sent the flush.
//!
//! Pure: no socket, no clock. Invariants: the commands of a server keep their order, and nothing comes
//! between MULTI and EXEC.

#[cfg(test)]
mod tests;

use bytes::{Bytes, BytesMut};
use command::Args;
use thiserror::Error;

/// The servers have sent commands that cannot be merged. The replica has to load a new snapshot.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub(super) enum Conflict {
    /// The servers were flushed in different order, or within a transaction.
    #[error("the servers were flushed in different order, or only some of them")]
    Flush,
    /// A server has executed SWAPDB, which would also swap the databases of the other servers.
    #[error("a server has executed SWAPDB, which concerns the keys of all servers")]
    SwapDb,
}

/// The state of one server's stream.
#[derive(Clone, Debug, Default)]
struct Source {
    /// The database of its next command; `None` if it has not selected one.
    database: Option<Bytes>,
    /// The FLUSHALL or FLUSHDB that the other servers have not sent yet.
    flush: Option<Bytes>,
}

/// Merges the replication streams of several servers into one stream for a replica.
#[derive(Debug)]
pub(super) struct Merge {
    sources: Vec<Source>,
    /// The database that the replica has selected.
    database: Option<Bytes>,
    /// The server whose transaction is open.
    transaction: Option<usize>,
}

impl Merge {
    pub(super) fn new(sources: usize) -> Self {
        Self { sources: vec![Source::default(); sources], database: None, transaction: None }
    }

    /// Whether the next command of a server can be added now.
    pub(super) fn accepts(&self, source: usize) -> bool {
        self.transaction.is_none_or(|open| open == source)
            && self.sources.get(source).is_some_and(|source| source.flush.is_none())
    }

    /// Whether a server waits for the others.
    pub(super) fn is_flushing(&self) -> bool {
        self.sources.iter().any(|source| source.flush.is_some())
    }

    /// The database of a server's next command.
    pub(super) fn database_of(&self, index: usize) -> Option<u32> {
        std::str::from_utf8(self.sources.get(index)?.database.as_ref()?).ok()?.parse().ok()
    }

    /// Adds a command of a server, encoded in `frame`, to the data for the replica.
    pub(super) fn add(
        &mut self,
        index: usize,
        args: &Args<'_>,
        frame: &[u8],
        out: &mut BytesMut,
    ) -> Result<(), Conflict> {
        debug_assert!(self.accepts(index), "the server has to wait");
        let name = args.get(0).unwrap_or_default().to_ascii_lowercase();
        match &name[..] {
            b"select" => {
                if let Some(source) = self.sources.get_mut(index) {
                    source.database = args.get(1).map(Bytes::copy_from_slice);
                }
                return Ok(());
            }
            // REPLCONF asks for an acknowledgement. The replica would send it to the proxy, not to
            // the server, so it is dropped.
            b"replconf" => return Ok(()),
            // All servers send these commands, so only those of the first server are kept.
            b"ping" | b"function" if index != 0 => return Ok(()),
            b"ping" => {}
            b"swapdb" => return Err(Conflict::SwapDb),
            b"flushall" | b"flushdb" => return self.flush(index, frame, out),
            b"exec" => self.transaction = None,
            _ => {
                self.select(index, out);
                if name == b"multi" {
                    self.transaction = Some(index);
                }
            }
        }
        out.extend_from_slice(frame);
        Ok(())
    }

    /// Selects the database of a server's next command.
    fn select(&mut self, index: usize, out: &mut BytesMut) {
        let Some(database) = self.sources.get(index).and_then(|source| source.database.as_ref())
        else {
            return;
        };
        if self.database.as_ref() != Some(database) {
            let mut request = Vec::new();
            resp::encode::request(&mut request, &[b"SELECT", database]);
            out.extend_from_slice(&request);
            self.database = Some(database.clone());
        }
    }

    /// Adds FLUSHALL or FLUSHDB when all servers have sent it.
    fn flush(&mut self, index: usize, frame: &[u8], out: &mut BytesMut) -> Result<(), Conflict> {
        if self.transaction.is_some() {
            return Err(Conflict::Flush);
        }
        if let Some(source) = self.sources.get_mut(index) {
            source.flush = Some(Bytes::from(frame.to_ascii_lowercase()));
        }
        if self.sources.iter().any(|source| source.flush.is_none()) {
            return Ok(());
        }
        let is_same = |pair: &[Source]| match pair {
            [one, other] => one.flush == other.flush && one.database == other.database,
            _ => true,
        };
        if !self.sources.windows(2).all(is_same) {
            return Err(Conflict::Flush);
        }
        self.select(index, out);
        out.extend_from_slice(frame);
        for source in &mut self.sources {
            source.flush = None;
        }
        Ok(())
    }
}
