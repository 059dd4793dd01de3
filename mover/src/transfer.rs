//! Moves the keys of slots from one server to another, and checks the result.
//!
//! [`KeyTransfer`] only talks to these two servers. Its driver decides which slots move and informs the
//! proxies: the mover of a proxy (`work.rs`), or a control plane.
//!
//! ```text
//! driver: prepare() ─► slots are locked, then migrate on all proxies ─► move_keys() ─► check_source()
//!                                                                           ▲ Keys ────────┘
//! ```
//!
//! | file                 | content                                                              |
//! |----------------------|----------------------------------------------------------------------|
//! | `checks.rs`          | refuses transfers and rollbacks that would lose keys                 |
//! | `prepare.rs`         | checks the roles of both servers, and finds the method               |
//! | `trial.rs`           | moves a trial key                                                    |
//! | `memory.rs`          | whether the keys fit into the target; evictions                      |
//! | `migrate_command.rs` | checks whether a source supports the needed options of MIGRATE       |
//! | `stray.rs`           | keys on the target that it should not have                           |
//! | `functions.rs`       | copies function libraries to the target                              |
//! | `bulk.rs`            | moves keys with SCAN and MIGRATE; `batch_size.rs`, `rate_limiter.rs` |
//! | `blocking.rs`        | keys that block both servers for long                                |
//! | `census.rs`          | counts the keys of each slot on a server                             |
//! | `confirm.rs`         | waits for a replica of the target or of the source                   |
//! | `source_user.rs`     | lets the target refuse late keys of a replaced source                |
//! | `codis.rs`           | moves keys between Codis servers                                     |
//! | `compare.rs`         | compares keys on both servers                                        |
//! | `look.rs`            | searches servers for keys; `scan.rs`                                 |
//! | `observer.rs`        | what the driver decides and learns while keys move                   |
//! | `server.rs`          | a connection to a server                                             |
//!
//! Every operation can be repeated, also after a crash: see [`TransferContext::name`].
//!
//! Bounds: one connection to each server for moving keys. Every request has a time limit.

mod batch_size;
mod blocking;
mod bulk;
mod census;
pub(crate) mod checks;
mod codis;
mod compare;
mod confirm;
mod functions;
pub(crate) mod look;
mod memory;
mod migrate_command;
mod observer;
pub(crate) mod prepare;
mod rate_limiter;
mod scan;
pub(crate) mod server;
mod source_user;
pub(crate) mod stray;
mod trial;

use std::rc::Rc;
use std::time::Duration;

use admin_api::SlotSet;
use admin_api::moves::MoveOptions;
use routing::{BackendAddr, KeySpace};
use slog::Logger;
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout};

pub use blocking::BlockingKeys;
pub use census::{KeyCensus, KeyCount};
pub use checks::{check_clients, check_request, reason_to_turn, rollback_refusal};
pub use confirm::Replicas;
pub use memory::{Obstacle, ObstacleKind, TransferNotes};
pub use observer::{ComparedKey, TransferObserver};
pub use rate_limiter::TransferLimits;
use server::{CredentialsOf, ServerConn, ServerError};
pub use source_user::SourceUser;
pub use stray::{StrayAdvice, StrayDeletion};

use prepare::Method;

/// Time limit for a PING to the target, before the source sends keys to it.
const TARGET_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a transfer that pauses checks whether it must stop.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Which keys move, and how.
#[derive(Clone, Debug)]
pub struct TransferRequest {
    /// The server that has the keys.
    pub source: BackendAddr,
    /// The server that receives them.
    pub target: BackendAddr,
    /// The slots of the keys.
    pub slots: SlotSet,
    /// Method, batch sizes and rate limits. `slots_at_once` and `concurrency` are up to the driver.
    pub options: MoveOptions,
    /// Where both servers have a key, the target's copy is the current one. This is
    /// [`Prepared::keeps_target`], and proxies must use the same value. For a rollback it is false.
    pub keeps_target: bool,
}

/// What a transfer needs from its driver.
#[derive(Clone)]
pub struct TransferContext {
    /// Maps keys to slots.
    pub key_space: KeySpace,
    /// Returns the credentials of a server.
    pub credentials_of: CredentialsOf,
    /// The name of the connections that move keys, without spaces.
    ///
    /// [`KeyTransfer::move_keys`] first closes old connections with this name, so that the source no
    /// longer executes their commands. So a repeated transfer needs the same name as before, also after
    /// a crash or in another process, and transfers that run at the same time need different names.
    pub name: String,
    /// The log.
    pub log: Logger,
}

/// The result of checking the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prepared {
    /// How proxies must move the keys of requests meanwhile, as a number of the slot forms.
    pub forward_method: u8,
    /// The target has no keys of the slots: see [`TransferRequest::keeps_target`].
    pub keeps_target: bool,
}

/// How a transfer ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transferred {
    /// All keys were moved, except those larger than `max_key_bytes`.
    Finished,
    /// [`TransferObserver::must_stop`] has returned true.
    Interrupted,
}

/// The keys that the source still has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remaining {
    /// No key of the slots.
    Nothing,
    /// Keys to move: call [`KeyTransfer::move_keys`] again.
    Keys,
    /// Only keys that are larger than `max_key_bytes`, in these slots.
    OnlySkipped(SlotSet),
    /// [`TransferObserver::must_stop`] has returned true.
    Interrupted,
}

/// Why a transfer failed. The text names the server and says what to do.
#[derive(Clone, Debug, Error)]
pub enum TransferError {
    /// The servers do not meet a condition. Repeating the operation does not help.
    #[error("{text}")]
    Unfit {
        /// Which condition, and what to do.
        text: String,
    },
    /// A request to a server failed. The operation can be repeated.
    #[error("{text}")]
    Failed {
        /// Which request, why, and what to do.
        text: String,
    },
}

impl From<ServerError> for TransferError {
    fn from(error: ServerError) -> Self {
        match error {
            ServerError::Unfit(text) => Self::Unfit { text },
            error => Self::Failed { text: error.with_advice() },
        }
    }
}

/// Moves the keys of slots from one server to another.
#[derive(Clone)]
pub struct KeyTransfer {
    request: TransferRequest,
    context: TransferContext,
    observer: Rc<dyn TransferObserver>,
    limits: Rc<TransferLimits>,
    notes: Rc<TransferNotes>,
    /// The keys return to the server from which they came.
    is_rollback: bool,
    /// The source logs in as its [`SourceUser`].
    has_source_user: bool,
    /// The target has no slots yet.
    is_target_new: bool,
    /// What an operator can do about stray keys.
    stray_advice: StrayAdvice,
}

impl KeyTransfer {
    /// A transfer with the rate limits of its options.
    #[must_use]
    pub fn new(
        request: TransferRequest,
        context: TransferContext,
        observer: Rc<dyn TransferObserver>,
    ) -> Self {
        let limits = Rc::new(TransferLimits::new(&request.options));
        Self {
            request,
            context,
            observer,
            limits,
            notes: Rc::default(),
            is_rollback: false,
            has_source_user: false,
            is_target_new: false,
            stray_advice: StrayAdvice::default(),
        }
    }

    /// A transfer that is only checked.
    #[must_use]
    pub fn planned(request: TransferRequest, context: TransferContext) -> Self {
        Self::new(request, context, Rc::new(observer::Unobserved))
    }

    /// Which keys move, and how.
    #[must_use]
    pub fn request(&self) -> &TransferRequest {
        &self.request
    }

    /// Shares rate limits with other transfers.
    #[must_use]
    pub fn with_limits(self, limits: Rc<TransferLimits>) -> Self {
        Self { limits, ..self }
    }

    /// Shares notes with the earlier transfers of the same migration.
    #[must_use]
    pub fn with_notes(self, notes: Rc<TransferNotes>) -> Self {
        Self { notes, ..self }
    }

    /// Sets whether the source logs in as its [`SourceUser`], which the driver has created.
    #[must_use]
    pub fn with_source_user(self, has_source_user: bool) -> Self {
        Self { has_source_user, ..self }
    }

    /// Sets whether the target has no slots yet. Then it keeps no function libraries that the source does not have.
    #[must_use]
    pub fn with_new_target(self, is_target_new: bool) -> Self {
        Self { is_target_new, ..self }
    }

    /// Sets the end of the error for stray keys, for a driver that has other commands than `slots move`.
    #[must_use]
    pub fn with_stray_advice(self, stray_advice: StrayAdvice) -> Self {
        Self { stray_advice, ..self }
    }

    /// Marks the transfer as a rollback, with source and target exchanged. If the configured method is not
    /// possible, another one is used: requests have moved keys by a method that the proxies chose.
    #[must_use]
    pub fn as_rollback(self) -> Self {
        Self { is_rollback: true, ..self }
    }

    /// Checks both servers before slots are locked. Copies functions to the target, and deletes its stray keys
    /// if the options say so.
    ///
    /// Only for slots that do not migrate yet: otherwise, the keys on the target are not stray.
    ///
    /// # Errors
    /// A server is unreachable, or a check of `checks.rs` fails; or the target has stray keys and the options do not say
    /// what to do with them.
    pub async fn prepare(&self) -> Result<Prepared, TransferError> {
        let method = checks::check_batch(self).await?;
        let is_clean = stray::is_clean(self, &self.request.slots).await?;
        self.copy_functions(method).await?;
        let keeps_target = is_clean && method == Method::Migrate;
        Ok(Prepared { forward_method: method.forward_method(), keeps_target })
    }

    /// Copies the functions of the source, before the target gets requests. Codis servers have none.
    pub(crate) async fn copy_functions(&self, method: Method) -> Result<(), TransferError> {
        if method == Method::Migrate {
            let (mut source, mut target) = self.connect_both().await?;
            functions::copy(&mut source, &mut target, self).await?;
        }
        Ok(())
    }

    /// Finds the method that the source supports, and checks the options that it needs.
    pub(crate) async fn method(&self) -> Result<Method, TransferError> {
        let TransferRequest { source, target, options, .. } = &self.request;
        let credentials = (self.context.credentials_of)(target);
        let mut conn = self.connect(source).await?;
        prepare::checked_method(&mut conn, options.method, target, &credentials).await
    }

    /// Moves all keys of the slots. Clients may use them meanwhile.
    ///
    /// # Errors
    /// A server does not answer or refuses a request. Some keys may have moved.
    pub async fn move_keys(&self) -> Result<Transferred, TransferError> {
        let TransferRequest { source, target, options, .. } = &self.request;
        let mut conn = self.connect(source).await?;
        let method = if self.is_rollback {
            let credentials = (self.context.credentials_of)(target);
            prepare::method_back(&mut conn, options.method, target, &credentials).await?
        } else {
            prepare::method(&mut conn, options.method).await?
        };
        let moved = match method {
            Method::Migrate => bulk::move_keys(self).await?,
            Method::CodisSync => codis::move_keys(self, false).await?,
            Method::CodisAsync => codis::move_keys(self, true).await?,
        };
        Ok(moved)
    }

    /// Searches the source, in all databases, for keys of the slots that still have to move.
    ///
    /// # Errors
    /// The source does not answer or refuses a request.
    pub async fn check_source(&self) -> Result<Remaining, TransferError> {
        Ok(look::check_source(self).await?)
    }

    /// Counts the keys of the slots on the source. `None` if it was interrupted.
    ///
    /// # Errors
    /// The source does not answer or refuses a request.
    pub async fn count_on_source(&self) -> Result<Option<u64>, TransferError> {
        self.count_on(&self.request.source).await
    }

    /// Counts the keys of the slots on the target. `None` if it was interrupted.
    ///
    /// # Errors
    /// The target does not answer or refuses a request.
    pub async fn count_on_target(&self) -> Result<Option<u64>, TransferError> {
        self.count_on(&self.request.target).await
    }

    async fn count_on(&self, addr: &BackendAddr) -> Result<Option<u64>, TransferError> {
        let mut conn = self.connect(addr).await?;
        let (key_space, slots) = (self.context.key_space, &self.request.slots);
        Ok(look::count(&mut conn, key_space, slots, || self.must_stop()).await?)
    }

    async fn connect(&self, addr: &BackendAddr) -> Result<ServerConn, ServerError> {
        let credentials = (self.context.credentials_of)(addr);
        ServerConn::connect(addr, &credentials, None).await
    }

    /// Connections to the source and to the target.
    async fn connect_both(&self) -> Result<(ServerConn, ServerConn), ServerError> {
        Ok((self.connect(&self.request.source).await?, self.connect(&self.request.target).await?))
    }

    /// Before a rollback, waits until the target has executed all commands of the transfer in the other
    /// direction. Call it while the slots are locked. A late `MIGRATE` could otherwise move keys away from
    /// the target after requests have found them there.
    ///
    /// The transfer in the other direction must have the same [`TransferContext::name`].
    ///
    /// # Errors
    /// The target does not answer or refuses a request.
    pub async fn fence_target(&self) -> Result<(), TransferError> {
        Ok(self.fence(&self.request.target).await?)
    }

    /// Closes old connections of this transfer at a server, and waits until the server has executed
    /// their commands.
    async fn fence(&self, addr: &BackendAddr) -> Result<(), ServerError> {
        fence_server(addr, &self.context).await
    }

    /// A connection to the source for moving keys.
    async fn connect_source(&self) -> Result<ServerConn, ServerError> {
        let source = &self.request.source;
        self.fence(source).await?;
        let credentials = (self.context.credentials_of)(source);
        ServerConn::connect(source, &credentials, Some(&self.context.name)).await
    }

    /// A connection to the target, after a PING. If the target hung, MIGRATE would block the source
    /// for all of its clients.
    async fn connect_target(&self) -> Result<ServerConn, ServerError> {
        let target = &self.request.target;
        let mut conn = self.connect(target).await?;
        let late = || ServerError::Lost {
            addr: target.clone(),
            command: "PING".to_owned(),
            reason: format!("no answer within {TARGET_TIMEOUT:?}"),
        };
        timeout(TARGET_TIMEOUT, conn.expect(&[b"PING"])).await.unwrap_or_else(|_| Err(late()))?;
        Ok(conn)
    }

    fn must_stop(&self) -> bool {
        self.observer.must_stop()
    }

    /// Waits for the rate limits. Returns early if the transfer must stop.
    async fn wait_for_rate_limit(&self) {
        loop {
            let delay = self.limits.delay(Instant::now());
            if delay.is_zero() || self.must_stop() {
                return;
            }
            self.pause(delay).await;
        }
    }

    /// Waits for some time, or until the transfer must stop.
    async fn pause(&self, delay: Duration) {
        let end = Instant::now() + delay;
        while !self.must_stop() {
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            sleep(left.min(STOP_CHECK_INTERVAL)).await;
        }
    }

    fn note_moved(&self, keys: u64, bytes: u64) {
        self.limits.moved(keys, bytes, Instant::now());
        self.observer.moved(keys, bytes);
    }

    fn note_big_key(&self, database: u32, key: &[u8], bytes: u64, was_moved: bool) {
        self.notes.blocking.note(database, key, bytes, was_moved);
        let slot = self.context.key_space.slot_of(key);
        self.observer.found_big_key(slot, database, &key_text(key), bytes, was_moved);
    }

    fn note_compared(&self, database: u32, key: &[u8], result: ComparedKey) {
        let slot = self.context.key_space.slot_of(key);
        self.observer.compared(slot, database, &key_text(key), result);
    }
}

async fn fence_server(addr: &BackendAddr, context: &TransferContext) -> Result<(), ServerError> {
    let credentials = (context.credentials_of)(addr);
    ServerConn::connect(addr, &credentials, None).await?.fence(&context.name).await
}

/// Waits until a server has executed all commands that it has received, and closes the connections of transfers with
/// this name.
///
/// # Errors
/// The server does not answer or refuses a request.
pub async fn fence(addr: &BackendAddr, context: &TransferContext) -> Result<(), TransferError> {
    Ok(fence_server(addr, context).await?)
}

/// A key as text. Bytes that are not text are written as `\xNN`.
fn key_text(key: &[u8]) -> String {
    match std::str::from_utf8(key) {
        Ok(text) if !text.chars().any(char::is_control) => text.to_owned(),
        _ => key.escape_ascii().to_string(),
    }
}
