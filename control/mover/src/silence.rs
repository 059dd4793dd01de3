//! Detects proxies that hang while slots are locked.
//!
//! Clients wait while slots are locked. A proxy may need time for a lock, because it waits for
//! requests in flight. So it is asked for its state in the meantime. If it does not answer, it
//! hangs: the lock fails, and the other proxies unlock their slots.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::control::{ControlError, ProxyControl};

/// The pause before each question.
const ASK_PAUSE: Duration = Duration::from_millis(250);

/// How long a proxy may take to answer while slots are locked.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Waits for a lock order as long as the proxy answers other requests.
pub(crate) async fn unless_silent<T>(
    proxy: &dyn ProxyControl,
    order: impl Future<Output = Result<T, ControlError>>,
) -> Result<T, ControlError> {
    tokio::select! {
        biased;
        answer = order => answer,
        () = silence(proxy) => Err(ControlError::Failed(format!(
            "no answer within {SILENCE_MAX:?} while slots are locked"
        ))),
    }
}

/// Returns when the proxy no longer answers.
async fn silence(proxy: &dyn ProxyControl) {
    loop {
        sleep(ASK_PAUSE).await;
        if timeout(SILENCE_MAX, proxy.mover()).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use admin_api::SlotForm;
    use routing::slot_lock::{LockOrder, LockState};
    use tokio::time::Instant;

    use super::*;
    use crate::control::{Asked, MoverState};
    use admin_api::moves::{Included, LockForm};
    use admin_api::readiness::ReadinessReport;

    /// A proxy that answers requests, or hangs.
    struct FakeProxy {
        answers: bool,
    }

    impl ProxyControl for FakeProxy {
        fn name(&self) -> &str {
            "fake"
        }

        fn fill(&self, _: Vec<SlotForm>) -> Asked<'_, ()> {
            Box::pin(pending())
        }

        fn change_lock(&self, _: LockOrder, _: LockForm) -> Asked<'_, LockState> {
            Box::pin(pending())
        }

        fn renew_lock(&self, _: String) -> Asked<'_, ()> {
            Box::pin(pending())
        }

        fn include(&self, _: &str) -> Asked<'_, Included> {
            Box::pin(pending())
        }

        fn slots(&self) -> Asked<'_, Vec<SlotForm>> {
            Box::pin(pending())
        }

        fn readiness(&self) -> Asked<'_, ReadinessReport> {
            Box::pin(pending())
        }

        fn mover(&self) -> Asked<'_, MoverState> {
            if self.answers {
                Box::pin(ready(Ok(MoverState::default())))
            } else {
                Box::pin(pending())
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lock_waits_for_busy_proxies_but_not_for_hanging_ones() {
        let locks_after = Duration::from_secs(9);
        let lock = || async {
            // Never completes, so the paused clock advances.
            let _ = timeout(locks_after, pending::<()>()).await;
            Ok(())
        };
        let begun = Instant::now();
        unless_silent(&FakeProxy { answers: true }, lock()).await.unwrap();
        assert_eq!(begun.elapsed(), locks_after);
        let begun = Instant::now();
        let error = unless_silent(&FakeProxy { answers: false }, lock()).await.unwrap_err();
        assert!(matches!(error, ControlError::Failed(_)), "{error}");
        assert!(begun.elapsed() < Duration::from_secs(3));
    }
}
