//! The interface to the admin APIs of proxies. The crate `web` implements it with HTTP.

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;

use admin_api::SlotForm;
use admin_api::SlotSet;
use admin_api::moves::{Included, LockForm};
use admin_api::placement::{NO_RULES, PlacementReport};
use admin_api::readiness::ReadinessReport;
use routing::placement::RuleSet;
use routing::slot_lock::{LockOrder, LockState};
use thiserror::Error;

/// The answer to a request, on the mover's thread.
pub type Asked<'a, T> = Pin<Box<dyn Future<Output = Result<T, ControlError>> + 'a>>;

/// Why a request to a proxy failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ControlError {
    /// The proxy refused. Nothing has changed.
    #[error("{0}")]
    Refused(String),
    /// No answer: the request may have been executed, or may be executed later.
    #[error("{0}")]
    Failed(String),
}

/// The state of a proxy's mover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MoverState {
    /// The proxy saves its slots, so it has them after a crash.
    pub keeps_slots: bool,
    /// The slots of the proxy's moves that have not ended.
    pub moving: SlotSet,
    /// The keys of moves that the proxy has adopted from lost proxies.
    pub adopted: Vec<String>,
    /// The sequence of the newest lock that the proxy has seen.
    pub lock_sequence: u64,
}

/// A proxy of the fleet. Every request has a time limit.
pub trait ProxyControl {
    /// The name of the proxy in messages.
    fn name(&self) -> &str;

    /// Fills slots. Returns when no request uses the old assignments and the new ones are saved.
    fn fill(&self, slots: Vec<SlotForm>) -> Asked<'_, ()>;

    /// Changes a lock. Returns its new state, which is saved by then.
    fn change_lock(&self, order: LockOrder, lock: LockForm) -> Asked<'_, LockState>;

    /// Renews the lease of a lock.
    fn renew_lock(&self, id: String) -> Asked<'_, ()>;

    /// Asks the proxy to include a restarted one in all its moves.
    fn include(&self, addr: &str) -> Asked<'_, Included>;

    /// The slot table.
    fn slots(&self) -> Asked<'_, Vec<SlotForm>>;

    /// The state of the proxy's mover.
    fn mover(&self) -> Asked<'_, MoverState>;

    /// What the proxy's clients use. Refused by versions that cannot share locks.
    fn readiness(&self) -> Asked<'_, ReadinessReport>;

    /// The proxy's placement rules, and the keys that its clients use together.
    fn placement(&self) -> Asked<'_, PlacementReport> {
        Box::pin(std::future::ready(Err(ControlError::Refused(NO_RULES.to_owned()))))
    }

    /// Sets the proxy's placement rules. Returns when they are in effect and saved.
    fn set_placement(&self, _rules: RuleSet) -> Asked<'_, ()> {
        Box::pin(std::future::ready(Err(ControlError::Refused(NO_RULES.to_owned()))))
    }
}

/// The proxies of a product.
pub trait Fleet {
    /// The proxy of this process.
    fn own(&self) -> Rc<dyn ProxyControl>;

    /// The admin address by which other proxies reach this one.
    fn own_addr(&self) -> String;

    /// The proxy whose admin API has this address.
    fn proxy(&self, addr: &str) -> Rc<dyn ProxyControl>;
}
