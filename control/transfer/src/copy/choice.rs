//! Decides whether the slots of a transfer are copied, and checks its servers for that.
//!
//! | method  | a copy is possible                                    | it is not                   |
//! |---------|-------------------------------------------------------|-----------------------------|
//! | `copy`  | copy                                                  | refused, with the reason    |
//! | `auto`  | copy, except between Codis servers without rules      | key by key, with the reason |
//! | others  | key by key                                            | key by key                  |

use std::collections::BTreeSet;
use std::slice;
use std::time::Duration;

use admin_api::moves::{MethodChoice, StrayKeys};
use net::client::info_field;
use net::migrate::ServerMemory;
use tokio::time::Instant;

use super::source::{CopySource, Marking, ServerVersion, server_time};
use crate::checks::prepare::{Method, check_roles, method};
use crate::checks::{ESTIMATE_TIME, check_databases};
use crate::checks::{memory, stray};
use crate::error::TransferError;
use crate::key_transfer::KeyTransfer;
use crate::server::{Questions, ServerConn, ServerError};
use crate::shared::functions;

/// Deadlines are copied as they are, so keys expire earlier or later by the difference of the clocks.
pub const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(1);

impl KeyTransfer {
    /// Chooses between a copy and moving keys one by one, for slots that do not migrate yet.
    ///
    /// # Errors
    /// A server does not answer, or the options demand a copy that is not possible.
    pub async fn with_chosen_method(self) -> Result<Self, TransferError> {
        let choice = self.request.options.method;
        if !matches!(choice, MethodChoice::Auto | MethodChoice::Copy) {
            return Ok(self);
        }
        let (mut source, mut target) = self.connect_both().await?;
        check_roles(&mut source, &mut target).await?;
        if choice == MethodChoice::Auto
            && !self.context.placement.has_rules()
            && is_codis(&mut source).await?
            && is_codis(&mut target).await?
        {
            return Ok(self);
        }
        let reason = match check_possible(&self, source, &mut target).await {
            Ok(()) => return Ok(Self { is_copy: true, ..self }),
            Err(ServerError::Unfit(reason)) => reason,
            Err(error) => return Err(error.into()),
        };
        let text = format!("the slots cannot be copied: {reason}");
        match choice {
            MethodChoice::Copy => Err(TransferError::Unfit { text }),
            _ => Ok(Self { copy_refusal: Some(text), ..self }),
        }
    }

    /// Whether [`Self::with_chosen_method`] has chosen a copy.
    #[must_use]
    pub fn is_copy(&self) -> bool {
        self.is_copy
    }

    /// Why [`Self::with_chosen_method`] has not chosen a copy, although the options allow one.
    #[must_use]
    pub fn copy_refusal(&self) -> Option<&str> {
        self.copy_refusal.as_deref()
    }

    /// Checks both servers before a copy starts. Copies functions to the target, and deletes its stray keys if the options
    /// say so.
    ///
    /// # Errors
    /// A server does not answer, the keys do not fit into the target, or the target has stray keys.
    pub async fn prepare_copy(&self) -> Result<(), TransferError> {
        self.check_not_stopped()?;
        let (mut source, mut target) = self.connect_both().await?;
        check_databases(&mut source, &mut target, 0).await?;
        stray::is_clean(self, &self.request.slots).await?;
        memory::check_fit(slice::from_ref(self), Some(ESTIMATE_TIME)).await?;
        // The search for stray keys may have taken longer than a server keeps an idle connection.
        let (mut source, mut target) = self.connect_both().await?;
        let libraries = functions::copy(&mut source, &mut target, self, BTreeSet::new()).await?;
        self.attempts(|attempts| attempts.libraries = libraries);
        Ok(())
    }

    /// The error for a copy that has turned out to be impossible. Unless the keys come from outside
    /// of the product, the next [`Self::with_chosen_method`] does not choose a copy.
    pub(crate) fn cannot_copy(&self, reason: String) -> TransferError {
        if self.is_inbound {
            return TransferError::Unfit { text: reason };
        }
        let text = format!("the slots cannot be copied: {reason}");
        self.exclude_copy(reason);
        TransferError::Unfit { text }
    }

    /// Lets the next [`Self::with_chosen_method`] find that a copy is not possible.
    pub fn exclude_copy(&self, reason: String) {
        self.attempts(|attempts| attempts.refusal = Some(reason));
    }
}

async fn is_codis(conn: &mut ServerConn) -> Result<bool, ServerError> {
    match method(conn, MethodChoice::CodisSync).await {
        Err(ServerError::Unfit(_)) => Ok(false),
        found => found.map(|method| method != Method::Migrate),
    }
}

/// Fails with [`ServerError::Unfit`] if a copy is not possible.
async fn check_possible(
    transfer: &KeyTransfer,
    mut source: ServerConn,
    target: &mut ServerConn,
) -> Result<(), ServerError> {
    let unfit = |text: &str| Err(ServerError::Unfit(text.to_owned()));
    let options = &transfer.request.options;
    if let Some(reason) = transfer.attempts(|attempts| attempts.refusal.take()) {
        return unfit(&reason);
    }
    if options.stray == StrayKeys::Keep {
        return unfit("with `--stray keep`, a copy that has failed could not be deleted");
    }
    if options.max_key_bytes > 0 {
        return unfit("with `--max-key-bytes`, some keys stay on the source");
    }
    if options.allow_eviction && ServerMemory::parse(&target.info("memory").await?).evicts {
        return unfit("a target that evicts keys would keep parts of their values");
    }
    let version = ServerVersion::of(&mut source).await?;
    if version.redis < (3, 2) {
        return unfit(&format!("{} is older than Redis 3.2", source.addr()));
    }
    // Before Redis 5, a server replicates scripts instead of their effects by default, which a copy
    // cannot repeat. A Codis server is not refused for that: it has no other way to a stock server,
    // and its operator may have changed the default as `script_refusal` advises.
    if version.redis < (5, 0) && !is_codis(&mut source).await? {
        let calls = source.info("commandstats").await?;
        if ["cmdstat_eval", "cmdstat_evalsha"].iter().any(|name| info_field(&calls, name).is_some())
        {
            return unfit(&format!("{} has run scripts, and is older than Redis 5", source.addr()));
        }
    }
    let probed = async {
        check_clocks(&mut source, target).await?;
        // These calls close no connection. They only show whether the commands of a fence are
        // permitted.
        target.fence_if(|_| false).await?;
        source.fence_if(|_| false).await?;
        CopySource::connect(transfer, Marking::Messages).await?;
        check_sync(source).await
    };
    probed.await.map_err(|error| match &error {
        ServerError::Refused { reply, .. } if !is_temporary(reply) => {
            ServerError::Unfit(error.to_string())
        }
        _ => error,
    })
}

/// Whether a server may accept a refused request later.
pub(crate) fn is_temporary(reply: &str) -> bool {
    let codes = [
        "BUSY",
        "LOADING",
        "MASTERDOWN",
        "MISCONF",
        "NOMASTERLINK",
        "NOREPLICAS",
        "OOM",
        "READONLY",
    ];
    reply.split(' ').next().is_some_and(|code| codes.contains(&code))
}

pub(crate) async fn check_clocks(
    source: &mut ServerConn,
    target: &mut ServerConn,
) -> Result<(), ServerError> {
    let begun = Instant::now();
    let difference = server_time(source).await?.abs_diff(server_time(target).await?);
    if Duration::from_millis(difference) <= CLOCK_DIFFERENCE_MAX + begun.elapsed() {
        return Ok(());
    }
    Err(ServerError::Unfit(format!(
        "the clocks of {} and {} differ by {difference} ms, so keys would expire at the wrong time",
        source.addr(),
        target.addr()
    )))
}

/// Checks the permission for `SYNC` without a snapshot: a server refuses it while an earlier reply is not sent yet.
async fn check_sync(mut source: ServerConn) -> Result<(), ServerError> {
    let mut questions = Questions::new("SYNC");
    questions.push(&[b"REPLCONF", b"capa", b"eof"]);
    questions.push(&[b"SYNC"]);
    // If the requests have arrived separately, a snapshot begins instead of a reply.
    let replies = source.ask_all(&questions).await.unwrap_or_default();
    for (command, reply) in [b"REPLCONF".as_slice(), b"SYNC"].iter().zip(replies) {
        if let Some(error) = reply.as_error().filter(|error| !error.contains("pending output")) {
            return Err(source.refused(&[command], error));
        }
    }
    Ok(())
}
