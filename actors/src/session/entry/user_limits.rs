//! The stages that enforce `user_max_requests` and count the requests of each user. On the fast path,
//! `user_filter.rs` does both.

use tokio::time::sleep;

use super::permissions::hold_briefly;
use super::{Outcome, Request, Stage};
use crate::session::SessionActor;

/// Holds a request while its user is above its limit.
pub(super) struct RateLimit;

impl Stage for RateLimit {
    #[inline]
    fn may_skip(_: &SessionActor) -> bool {
        true
    }

    #[inline]
    fn run(session: &mut SessionActor, _: &mut Request<'_>) -> Outcome {
        Outcome::wait_if(session.client.is_acl_user() && wait_for_credit(session))
    }
}

#[inline(never)]
fn wait_for_credit(session: &mut SessionActor) -> bool {
    let login = session.client.record.login();
    let clock = &session.worker.clock;
    let account = login.as_ref().and_then(|login| login.account());
    let Some(account) = account.filter(|account| !account.has_credit(clock.now_us())) else {
        return false;
    };
    // The worker's clock is a cached time, which is late after a pause without input. With the
    // current time, the user may have credit again.
    clock.refresh();
    if account.has_credit(clock.now_us()) {
        return false;
    }
    let delay = account.delay(clock.now_us());
    hold_briefly(session, sleep(delay));
    true
}

/// Counts a request for its user.
pub(super) struct UserCount;

impl Stage for UserCount {
    #[inline]
    fn may_skip(_: &SessionActor) -> bool {
        true
    }

    #[inline]
    fn run(session: &mut SessionActor, _: &mut Request<'_>) -> Outcome {
        if session.client.is_acl_user()
            && let Some(login) = session.client.record.login()
            && let Some(account) = login.account()
        {
            account.pay(session.worker.clock.now_us());
            account.count(1);
        }
        Outcome::Continue
    }
}
