//! The questions that only the leader answers. They change nothing.
//!
//! Bounds: the HTTP server limits their number, and each request to a proxy or a server has a time limit.

use std::rc::Rc;

use actix::prelude::*;
use admin_api::client_load::ClientsReport;
use admin_api::hot_keys::HotKeysReport;
use admin_api::safety::SafetyFacts;
use admin_api::servers::KeyReport;

use super::{Current, DashboardActor};
use crate::clients::proxies::SlotRequests;
use crate::error::{DashboardError, Result};
use crate::leader::key_lookup::KeyAccess;
use crate::leader::term::Leader;
use crate::operations::keys::usage::Measured;

/// Asks for the sum of the requests of each slot, over all proxies.
#[derive(Message)]
#[rtype(result = "Result<SlotRequests>")]
pub struct QueryLoad;

/// Asks for the last measurement of the memory, for one group or for all.
#[derive(Message)]
#[rtype(result = "Result<Option<Measured>>")]
pub struct QueryMemory(pub Option<u16>);

/// Asks for the keys with the most requests, over all proxies.
#[derive(Message)]
#[rtype(result = "Result<HotKeysReport>")]
pub struct QueryHotKeys {
    /// The most keys in the answer.
    pub count: usize,
    /// The time over which requests are counted.
    pub window_seconds: u64,
}

/// Asks for the load of each user and client name, over all proxies. The answer takes a second.
#[derive(Message)]
#[rtype(result = "Result<ClientsReport>")]
pub struct QueryClients;

/// Looks up a key.
#[derive(Message)]
#[rtype(result = "Result<KeyReport>")]
pub struct QueryKey {
    /// Its name.
    pub key: Vec<u8>,
    /// Its database.
    pub database: u16,
    /// What the reader may learn.
    pub access: KeyAccess,
}

/// Asks what the site depends on.
#[derive(Message)]
#[rtype(result = "Result<SafetyFacts>")]
pub struct QuerySafety;

impl DashboardActor {
    fn leader(&self) -> Result<Rc<Leader>> {
        match &*self.0.current.borrow() {
            Current::Leading(leader) => Ok(Rc::clone(leader)),
            Current::Searching(_) | Current::Following(_) => Err(DashboardError::NoLeader),
        }
    }
}

impl Handler<QueryLoad> for DashboardActor {
    type Result = ResponseFuture<Result<SlotRequests>>;

    fn handle(&mut self, _: QueryLoad, _: &mut Self::Context) -> Self::Result {
        let leader = self.leader();
        Box::pin(async move { Ok(leader?.control.slot_requests().await) })
    }
}

impl Handler<QueryMemory> for DashboardActor {
    type Result = Result<Option<Measured>>;

    fn handle(&mut self, QueryMemory(group): QueryMemory, _: &mut Self::Context) -> Self::Result {
        Ok(self.leader()?.operations.usage.report(group)?)
    }
}

impl Handler<QueryHotKeys> for DashboardActor {
    type Result = ResponseFuture<Result<HotKeysReport>>;

    fn handle(&mut self, query: QueryHotKeys, _: &mut Self::Context) -> Self::Result {
        let leader = self.leader();
        Box::pin(
            async move { Ok(leader?.control.hot_keys(query.count, query.window_seconds).await) },
        )
    }
}

impl Handler<QueryClients> for DashboardActor {
    type Result = ResponseFuture<Result<ClientsReport>>;

    fn handle(&mut self, _: QueryClients, _: &mut Self::Context) -> Self::Result {
        let leader = self.leader();
        Box::pin(async move { Ok(leader?.control.client_load().await) })
    }
}

impl Handler<QueryKey> for DashboardActor {
    type Result = ResponseFuture<Result<KeyReport>>;

    fn handle(&mut self, query: QueryKey, _: &mut Self::Context) -> Self::Result {
        let leader = self.leader();
        Box::pin(async move { Ok(leader?.look_up(&query.key, query.database, query.access).await) })
    }
}

impl Handler<QuerySafety> for DashboardActor {
    type Result = Result<SafetyFacts>;

    fn handle(&mut self, _: QuerySafety, _: &mut Self::Context) -> Self::Result {
        Ok(self.leader()?.safety())
    }
}
