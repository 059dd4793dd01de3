//! Asks servers whether they are fit for a step. `product/fitness.rs` decides.
//!
//! A step that would lose keys needs a confirmation. Every other flaw, and what is unknown, is a warning in the event log.

use std::collections::BTreeSet;

use admin_api::product::{WARNING_PREFIX, WARNING_SECONDS};

use super::Control;
use super::guard::{self, Consent};
use crate::error::{DashboardError, Result};
use crate::events::now;
use crate::product::fitness::{Demands, Flaw, Role, Server, Severity, flaws};
use crate::product::{Refusal, ServerState};

impl Control {
    /// What the product expects of the servers of a group with so many replicas.
    pub(crate) fn demands(&self, replicas: usize) -> Demands {
        Demands {
            replicas,
            sentinels: self.read(|product| product.sentinels().servers.len()),
            limits_writes: self.settings.min_replicas_to_write > 0,
            now: now(),
        }
    }

    /// The state of a server with its current settings, which an operator may just have corrected.
    pub(crate) async fn examine(&self, addr: &str) -> Result<ServerState, String> {
        self.servers.expire_settings(addr);
        self.servers.state(addr).await
    }

    /// Refuses a server that has a flaw of this severity, whatever its role.
    pub(crate) async fn refuse_flaw(&self, addr: &str, severity: Severity) -> Result<()> {
        let state = self.examine(addr).await.map_err(DashboardError::Server)?;
        let all = flaws(Server { addr, state: &state }, Role::Primary, self.demands(0));
        let found = all.into_iter().find(|flaw| flaw.severity == severity);
        found.map_or(Ok(()), |flaw| Err(Refusal::new(flaw.text).into()))
    }

    /// Before a planned promotion.
    pub(crate) async fn check_successor(
        &self,
        group: u16,
        addr: &str,
        consent: Consent,
    ) -> Result<()> {
        let replicas = self.read(|product| {
            product.existing_group(group).map(|group| group.servers.len().saturating_sub(1))
        })?;
        let old = self.primary(group).unwrap_or_default();
        let (of_old, of_new) = tokio::join!(self.examine(&old), self.examine(addr));
        let primary = Server { addr: &old, state: &of_old.map_err(DashboardError::Server)? };
        let successor = Server { addr, state: &of_new.map_err(DashboardError::Server)? };
        let mut all = flaws(successor, Role::Replica(Some(primary)), self.demands(replicas));
        let losses = all.extract_if(.., |flaw| flaw.severity == Severity::Loss);
        guard::check(consent, joined(losses))?;

        // Clients only notice these. `status` has the others.
        all.retain(|flaw| flaw.kind == "different_settings");
        self.warn(joined(all)).await;
        Ok(())
    }

    /// Before slots move between these groups. The transfer measures whether their keys fit.
    pub(crate) async fn warn_of_targets(&self, routes: impl Iterator<Item = (u16, u16)>) {
        let routes = Vec::from_iter(
            routes.filter_map(|(source, target)| self.primary(source).zip(self.primary(target))),
        );
        let addrs = BTreeSet::from_iter(
            routes.iter().flat_map(|(source, target)| [source.clone(), target.clone()]),
        );
        addrs.iter().for_each(|addr| self.servers.expire_settings(addr));
        self.servers.refresh(addrs.into_iter().collect()).await;
        let of_route = |(source, target): &(String, String)| {
            let last = self.servers.last();
            let server = |addr| Some(Server { addr, state: last.get(addr)?.state.as_ref()? });
            Some(flaws(
                server(target.as_str())?,
                Role::Peer(server(source.as_str())?, 0),
                self.demands(0),
            ))
        };
        let text = joined(routes.iter().filter_map(of_route).flatten());
        self.warn(text).await;
    }

    /// Adds a warning for the command line to the event log, unless it has just been added.
    pub(crate) async fn warn(&self, text: Option<String>) {
        let Some(warning) = text.map(|text| format!("{WARNING_PREFIX}{text}")) else { return };
        if self
            .events
            .all()
            .iter()
            .all(|event| event.action != warning || event.time + WARNING_SECONDS <= now())
        {
            self.report(warning).await;
        }
    }
}

fn joined(flaws: impl IntoIterator<Item = Flaw>) -> Option<String> {
    flaws.into_iter().map(|flaw| flaw.text).reduce(|all, text| format!("{all}; {text}"))
}
