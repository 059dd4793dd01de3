//! The reservation with which a dashboard keeps slots and rules as they are.
//!
//! Bounds: [`WAIT_MAX`] for its beginning, and [`SILENCE_MAX`] without a dashboard.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use admin_api::keys::{KeyFacts, KeyHold, KeyLayout, KeyMoment};
use anyhow::{Context as _, Result, ensure};
use dashboard::{KeysResult, Order};
use tokio::time::{Instant, sleep};

use super::Client;
use super::report::Waiting;
use crate::admin::error::RequestError;

const WAIT_MAX: Duration = Duration::from_mins(10);
const EXTENSION_PERIOD: Duration = Duration::from_secs(1);

/// How long the dashboard may fail to extend the reservation. This is longer than the election of a leader.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// A reservation at the dashboard, which keeps slots and rules as they are while keys are saved or
/// loaded.
pub(super) struct Reservation<'a> {
    dashboard: &'a Client<'a>,
    id: String,
    is_load: bool,
}

impl<'a> Reservation<'a> {
    /// A reservation that has not begun yet. Its id is random, because each `RandomState` hashes
    /// with random keys.
    pub(super) fn new(dashboard: &'a Client<'a>, is_load: bool) -> Self {
        Self { dashboard, id: format!("{:016x}", RandomState::new().hash_one(0)), is_load }
    }

    /// Begins the reservation, after waiting for running migrations and promotions.
    pub(super) async fn begin(&self) -> Result<KeyLayout> {
        when_possible(|| self.extend()).await
    }

    pub(super) async fn extend(&self) -> Result<KeyLayout> {
        let order = Order::ReserveKeys { id: self.id.clone(), is_load: self.is_load };
        admin_api::from_json(&self.dashboard.order(&order).await?)
            .context("read where the keys are")
    }

    /// Extends the reservation, and fails if the keys are no longer where `layout` says.
    pub(super) async fn check(&self, layout: &KeyLayout) -> Result<()> {
        let end = Instant::now() + SILENCE_MAX;
        loop {
            match self.extend().await {
                Ok(now) => {
                    ensure!(now == *layout, "a group has got another primary, or other slots");
                    return Ok(());
                }
                // A busy dashboard has lost the reservation: a new leader has begun something else,
                // so the keys may be changing their place. Other errors are retried until `end`.
                Err(error) if obstacle(&error).is_some() || Instant::now() >= end => {
                    return Err(error);
                }
                Err(_) => sleep(EXTENSION_PERIOD).await,
            }
        }
    }

    /// Extends the reservation periodically while `work` runs.
    pub(super) async fn keeping<T>(
        &self,
        layout: &KeyLayout,
        work: impl Future<Output = T>,
    ) -> Result<T> {
        let extended = async {
            loop {
                sleep(EXTENSION_PERIOD).await;
                self.check(layout).await?;
            }
        };
        tokio::select! {
            biased;
            failure = extended => failure,
            result = work => Ok(result),
        }
    }

    /// What a backup records of the product. `None` if that is unknown, as with a dashboard of
    /// 0.3.0.
    pub(super) async fn facts(&self) -> Option<KeyFacts> {
        facts_of(self.dashboard).await
    }

    /// Asks for a hold, during which the primaries fork.
    pub(super) async fn hold(&self) -> Result<KeyHold> {
        debug_assert!(!self.is_load, "only a backup may hold the clients");
        admin_api::from_json(&self.dashboard.order(&Order::HoldKeys { id: self.id.clone() }).await?)
            .context("read the hold")
    }

    /// Ends the hold, and returns its moment.
    pub(super) async fn resume(&self) -> Result<KeyMoment> {
        admin_api::from_json(
            &self.dashboard.order(&Order::ResumeKeys { id: self.id.clone() }).await?,
        )
        .context("read the moment")
    }

    /// Chooses the moment of a backup that records changes.
    pub(super) async fn mark(&self, layout: &KeyLayout) -> Result<KeyMoment, String> {
        let marked = async {
            // A new leader does not know the reservation, and `check` makes it again. The second
            // `check` shows that the keys are still in the same place after the moment.
            self.check(layout).await?;
            let moment = self.dashboard.order(&Order::MarkKeys { id: self.id.clone() }).await?;
            self.check(layout).await?;
            admin_api::from_json(&moment).context("read the moment")
        };
        marked.await.map_err(|error| format!("{error:#}"))
    }

    /// Closes the product for clients, and returns when no client uses keys any more.
    pub(super) async fn close_product(&self) -> Result<()> {
        debug_assert!(self.is_load, "only a load that writes keys may close the product");
        let order = Order::CloseKeys { id: Some(self.id.clone()) };
        self.dashboard.order(&order).await.map(drop).context("close the product")
    }

    /// Ends the reservation without a result. If the dashboard does not answer, the reservation
    /// soon ends by itself.
    pub(super) async fn abandon(&self) {
        let _ = self.release(None).await;
    }

    pub(super) async fn release(&self, result: Option<KeysResult>) -> Result<()> {
        self.dashboard.order(&Order::ReleaseKeys { id: self.id.clone(), result }).await.map(drop)
    }
}

/// What a backup records of a product. `None` with a dashboard of 0.3.0.
pub(super) async fn facts_of(dashboard: &Client<'_>) -> Option<KeyFacts> {
    admin_api::from_json(&dashboard.order(&Order::DescribeKeys).await.ok()?).ok()
}

/// Repeats a request while the dashboard refuses it because of an operation that will end.
pub(super) async fn when_possible<T, F: Future<Output = Result<T>>>(
    request: impl Fn() -> F,
) -> Result<T> {
    let end = Instant::now() + WAIT_MAX;
    let mut waiting = Waiting::default();
    loop {
        let error = match request().await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        match obstacle(&error) {
            Some(reason) if Instant::now() < end => waiting.because(reason),
            _ => return Err(error),
        }
        sleep(EXTENSION_PERIOD).await;
    }
}

/// The operation that a refused request has to wait for.
fn obstacle(error: &anyhow::Error) -> Option<&str> {
    let RequestError::Busy(text) = error.downcast_ref()? else { return None };
    Some(text.rsplit_once(": ").map_or(text, |(obstacle, _advice)| obstacle))
}
