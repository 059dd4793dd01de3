//! The mark by which a server shows that its keys belong to a running import.
//!
//! The store may have been restored from the time of an import that has ended long ago. So the store does not
//! prove that the keys may be deleted. The mark is a function library: it is replicated and saved in order
//! with the keys, and is not a key itself.
//!
//! Invariants: D-16 a group is marked before an import writes to it, and loses the mark before clients can
//! write.

use std::time::Duration;

use routing::BackendAddr;

use super::ImportTargets;
use crate::confirm::{AwaitedReplicas, await_replicas};
use crate::error::TransferError;
use crate::request::TransferContext;
use crate::server::{ANSWER_TIMEOUT, ServerConn, ServerError};
use crate::shared::functions::{IMPORT_MARK, list};

/// How long the end of an import waits for replicas to lose the mark.
const REPLICA_TIME_MAX: Duration = Duration::from_secs(5);

impl ImportTargets {
    /// Marks all groups that permit it. The others count as unmarked.
    ///
    /// # Errors
    /// A primary does not answer.
    pub async fn mark(&mut self) -> Result<(), TransferError> {
        let code = format!(
            "#!lua name={IMPORT_MARK}\nredis.register_function('{IMPORT_MARK}', function() end)"
        );
        for (_, conn) in &mut self.0 {
            conn.ask(&[b"FUNCTION", b"LOAD", b"REPLACE", code.as_bytes()], ANSWER_TIMEOUT).await?;
        }
        Ok(())
    }

    /// Finds a primary that has keys but no mark, so that clients may have written these keys.
    ///
    /// # Errors
    /// A primary does not answer.
    pub async fn unmarked_keys(&mut self) -> Result<Option<BackendAddr>, TransferError> {
        for (_, conn) in &mut self.0 {
            if !conn.databases().await?.is_empty() && !is_marked(conn).await? {
                return Ok(Some(conn.addr().clone()));
            }
        }
        Ok(None)
    }

    /// Removes the marks. `replicas` returns the replicas of a group.
    ///
    /// # Errors
    /// A primary does not answer, or keeps its mark.
    pub async fn unmark<'d>(
        &mut self,
        context: &TransferContext,
        replicas: impl Fn(u16) -> AwaitedReplicas<'d>,
    ) -> Result<(), TransferError> {
        for (group, conn) in &mut self.0 {
            if is_marked(conn).await? {
                conn.expect(&[b"FUNCTION", b"DELETE", IMPORT_MARK.as_bytes()]).await?;
                // The wait may end without a confirmation: if a replica takes over without this
                // change, its driver removes the mark again.
                let keeps_waiting = |time, _: &str| time < REPLICA_TIME_MAX;
                let _ = await_replicas(conn, context, || replicas(group.id), keeps_waiting).await?;
            }
        }
        Ok(())
    }
}

async fn is_marked(conn: &mut ServerConn) -> Result<bool, ServerError> {
    let answer =
        list(conn, &[b"FUNCTION", b"LIST", b"LIBRARYNAME", IMPORT_MARK.as_bytes()]).await?;
    Ok(answer.as_array().is_some_and(|all| !all.is_empty()))
}
