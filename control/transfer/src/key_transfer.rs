//! A transfer: its settings, its connections, and its reports to the driver.

use std::rc::Rc;
use std::time::Duration;

use admin_api::keys::KeyGroup;
use admin_api::moves::MoveOptions;
use routing::BackendAddr;
use tokio::time::{Instant, sleep, timeout};

use crate::checks::memory::TransferNotes;
use crate::checks::stray::StrayAdvice;
use crate::error::{TransferError, key_text, unfit};
use crate::observer::{self, ComparedKey, TransferObserver};
use crate::request::{TransferContext, TransferRequest};
use crate::server::{ServerConn, ServerError};
use crate::shared::rate_limiter::TransferLimits;

/// Time limit for a PING to the target, before the source sends keys to it.
const TARGET_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a transfer that pauses checks whether it must stop.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Moves the keys of slots from one server to another.
#[derive(Clone)]
pub struct KeyTransfer {
    pub(crate) request: TransferRequest,
    pub(crate) context: TransferContext,
    pub(crate) observer: Rc<dyn TransferObserver>,
    pub(crate) limits: Rc<TransferLimits>,
    pub(crate) notes: Rc<TransferNotes>,
    /// The keys return to the server from which they came.
    pub(crate) is_rollback: bool,
    /// The source logs in as its [`SourceUser`](crate::SourceUser).
    pub(crate) has_source_user: bool,
    /// The target has no slots yet.
    pub(crate) is_target_new: bool,
    /// What an operator can do about stray keys.
    pub(crate) stray_advice: StrayAdvice,
    /// The keys come from outside of the product.
    pub(crate) is_inbound: bool,
    /// The slots are copied.
    pub(crate) is_copy: bool,
    /// Why the slots are not copied, although the options allow it.
    pub(crate) copy_refusal: Option<String>,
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
            is_inbound: false,
            is_copy: false,
            copy_refusal: None,
        }
    }

    /// A transfer that is only checked.
    #[must_use]
    pub fn planned(request: TransferRequest, context: TransferContext) -> Self {
        Self::new(request, context, Rc::new(observer::Unobserved))
    }

    /// A transfer that only writes to a group. Without a source, the keys come from files.
    pub(crate) fn inbound(
        source: Option<&BackendAddr>,
        group: &KeyGroup,
        context: &TransferContext,
        observer: Rc<dyn TransferObserver>,
    ) -> Result<Self, TransferError> {
        let target = primary_of(group)?;
        let request = TransferRequest {
            source: source.unwrap_or(&target).clone(),
            target,
            slots: group.slots.clone(),
            options: MoveOptions::default(),
            keeps_target: false,
        };
        Ok(Self { is_inbound: true, ..Self::new(request, context.clone(), observer) })
    }

    /// The verb for what the keys of this transfer do, as used in errors.
    pub(crate) fn verb(&self) -> &'static str {
        if self.is_inbound { "be written" } else { "move" }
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

    /// Sets whether the source logs in as its [`SourceUser`](crate::SourceUser), which the driver has created.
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

    /// A clone of this transfer with source and target exchanged.
    #[must_use]
    pub fn reversed(&self) -> Self {
        let mut back = self.clone();
        std::mem::swap(&mut back.request.source, &mut back.request.target);
        back
    }

    pub(crate) async fn connect(&self, addr: &BackendAddr) -> Result<ServerConn, ServerError> {
        self.context.connect_unfenced(addr).await
    }

    /// Connections to the source and to the target.
    pub(crate) async fn connect_both(&self) -> Result<(ServerConn, ServerConn), ServerError> {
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
    pub(crate) async fn fence(&self, addr: &BackendAddr) -> Result<(), ServerError> {
        fence_server(addr, &self.context).await
    }

    /// A connection to the source for moving keys.
    pub(crate) async fn connect_source(&self) -> Result<ServerConn, ServerError> {
        let source = &self.request.source;
        self.fence(source).await?;
        self.context.connect(source, Some(&self.context.name)).await
    }

    /// A connection to the target, after a PING. If the target hung, MIGRATE would block the source
    /// for all of its clients.
    pub(crate) async fn connect_target(&self) -> Result<ServerConn, ServerError> {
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

    pub(crate) fn must_stop(&self) -> bool {
        self.observer.must_stop()
    }

    /// Waits for the rate limits. Returns early if the transfer must stop.
    pub(crate) async fn wait_for_rate_limit(&self) {
        loop {
            let delay = self.limits.delay(Instant::now());
            if delay.is_zero() || self.must_stop() {
                return;
            }
            self.pause(delay).await;
        }
    }

    /// Waits for some time, or until the transfer must stop.
    pub(crate) async fn pause(&self, delay: Duration) {
        let end = Instant::now() + delay;
        while !self.must_stop() {
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            sleep(left.min(STOP_CHECK_INTERVAL)).await;
        }
    }

    pub(crate) fn note_moved(&self, keys: u64, bytes: u64) {
        self.limits.moved(keys, bytes, Instant::now());
        self.observer.moved(keys, bytes);
    }

    pub(crate) fn note_big_key(&self, database: u32, key: &[u8], bytes: u64, was_moved: bool) {
        self.notes.blocking.note(database, key, bytes, was_moved);
        let slot = self.context.placement.of(database).slot_of(key);
        self.observer.found_big_key(slot, database, &key_text(key), bytes, was_moved);
    }

    pub(crate) fn note_compared(&self, database: u32, key: &[u8], result: ComparedKey) {
        let slot = self.context.placement.of(database).slot_of(key);
        self.observer.compared(slot, database, &key_text(key), result);
    }
}

pub(crate) fn primary_of(group: &KeyGroup) -> Result<BackendAddr, TransferError> {
    group.primary.parse().map_err(|error| unfit(format!("group {}: {error}", group.id)))
}

async fn fence_server(addr: &BackendAddr, context: &TransferContext) -> Result<(), ServerError> {
    context.connect(addr, None).await?.fence(&context.name).await
}

/// Waits until a server has executed all commands that it has received, and closes the connections of transfers with
/// this name.
///
/// # Errors
/// The server does not answer or refuses a request.
pub async fn fence(addr: &BackendAddr, context: &TransferContext) -> Result<(), TransferError> {
    Ok(fence_server(addr, context).await?)
}
