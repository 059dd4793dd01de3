//! What the fast path checks for the user of a client: its permissions, its limit of requests, and whether its values are compressed.

use command::{Args, Command, KeyAccess};

use crate::auth::grants::Grants;
use crate::users::accounts::Account;
use crate::worker::Worker;

/// Selects the requests with one key that may use the fast path. The stages decide about the others.
pub(super) trait Filter {
    /// What each key of a series of requests needs. `None`: no request is admitted.
    fn needs(&self, worker: &Worker, command: &Command, args: usize) -> Option<KeyAccess>;

    /// Whether a request enters now.
    fn admit(
        &self,
        worker: &Worker,
        request: (&Command, &Args<'_>),
        key: &[u8],
        needed: KeyAccess,
    ) -> bool;

    /// Counts the admitted requests of a series.
    fn count(&self, requests: u64);
}

/// The user of the proxy may do everything.
pub(super) struct ProxyUser<const COMPRESSES: bool>;

impl<const COMPRESSES: bool> Filter for ProxyUser<COMPRESSES> {
    #[inline(always)]
    fn needs(&self, _: &Worker, _: &Command, _: usize) -> Option<KeyAccess> {
        Some(KeyAccess::ALL)
    }

    #[inline(always)]
    fn admit(
        &self,
        worker: &Worker,
        request: (&Command, &Args<'_>),
        _: &[u8],
        _: KeyAccess,
    ) -> bool {
        !COMPRESSES || is_unchanged(worker, request)
    }

    #[inline(always)]
    fn count(&self, _: u64) {}
}

/// Whether compression leaves this request as it is, so that the fast path can forward it.
#[inline]
fn is_unchanged(worker: &Worker, (command, args): (&Command, &Args<'_>)) -> bool {
    worker.value_codec.as_ref().is_none_or(|codec| codec.passes(command, args))
}

/// A user with rules.
pub(super) struct AclUser<'a> {
    pub(super) grants: &'a Grants,
    pub(super) account: &'a Account,
}

impl Filter for AclUser<'_> {
    #[inline]
    fn needs(&self, worker: &Worker, command: &Command, args: usize) -> Option<KeyAccess> {
        self.grants.covers(worker, command.id()).then(|| command.only_key_access(args))
    }

    #[inline]
    fn admit(
        &self,
        worker: &Worker,
        request: (&Command, &Args<'_>),
        key: &[u8],
        needed: KeyAccess,
    ) -> bool {
        let now_us = worker.clock.now_us();
        let is_admitted = is_unchanged(worker, request)
            && self.grants.allows_key(request.0.id(), key, needed)
            && self.account.has_credit(now_us);
        if is_admitted {
            self.account.pay(now_us);
        }
        is_admitted
    }

    #[inline]
    fn count(&self, requests: u64) {
        self.account.count(requests);
    }
}
