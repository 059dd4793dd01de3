//! Asks servers whether they are fit for a step. `product/fitness.rs` decides.
//!
//! A step that would lose keys needs a confirmation. Every other flaw, and what is unknown, is a warning in the event log.

use std::collections::BTreeSet;

use admin_api::problems::ProblemKind;
use admin_api::product::{WARNING_PREFIX, WARNING_SECONDS};
use futures_util::future::join_all;

use super::Control;
use super::guard::{self, Consent};
use crate::clients::servers::StateError;
use crate::error::Result;
use crate::events::now;
use crate::product::fitness::{Demands, Flaw, Role, Server, Severity, flaws, joined};
use crate::product::{Refusal, ServerState};

impl Control {
    /// What the product expects of the servers of a group with this many replicas.
    pub(crate) fn demands(&self, replicas: usize) -> Demands {
        Demands {
            replicas,
            sentinels: self.read(|product| product.sentinels().servers.len()),
            limits_writes: self.settings.min_replicas_to_write > 0,
            now: now(),
        }
    }

    /// The state of a server with its current settings, which an operator may just have corrected.
    pub(crate) async fn examine(&self, addr: &str) -> Result<ServerState, StateError> {
        self.servers.expire_settings(addr);
        self.servers.state(addr).await
    }

    /// Refuses a server that has a flaw of this severity, whatever its role.
    pub(crate) async fn refuse_flaw(&self, addr: &str, severity: Severity) -> Result<()> {
        let state = self.examine(addr).await?;
        let all = flaws(Server { addr, state: &state }, Role::Primary, self.demands(0));
        let found = all.into_iter().find(|flaw| flaw.severity == severity);
        found.map_or(Ok(()), |flaw| Err(Refusal::new(flaw.text).into()))
    }

    /// Checks the successor before a planned promotion. A flaw that would lose keys needs the consent of the
    /// operator.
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
        let primary = Server { addr: &old, state: &of_old? };
        let successor = Server { addr, state: &of_new? };
        let mut all = flaws(successor, Role::Replica(Some(primary)), self.demands(replicas));
        let losses = all.extract_if(.., |flaw| flaw.severity == Severity::Loss);
        guard::check(consent, joined(losses))?;

        // Of the remaining flaws, clients only notice different settings, so only these cause a
        // warning here. `status` reports the others.
        all.retain(|flaw| flaw.kind == ProblemKind::DifferentSettings);
        self.warn(joined(all)).await;
        self.warn(self.unwritten_file(group, successor)).await;
        Ok(())
    }

    /// A warning if the disk of a successor still has the file from before its full synchronization.
    fn unwritten_file(&self, group: u16, Server { addr, state }: Server<'_>) -> Option<String> {
        let is_marked = self.histories.of(group).is_in_first_rewrite(addr, &state.run_id);
        (is_marked && state.is_rewriting).then(|| {
            format!(
                "{addr} still writes its first file after a full synchronization, so its crash \
                 would lose its data: stop no other server of group {group} until `keyway admin \
                 health` succeeds"
            )
        })
    }

    /// Warns of the flaws of servers that were just added to groups. Warnings that clients do not notice are
    /// only reported by `status`.
    pub(crate) async fn warn_of_members(&self, addrs: &[String]) {
        let examine = async |addr: &String| {
            let primary =
                self.read(|product| product.group_of_server(addr)?.servers.first().cloned())?.addr;
            let (own, of_primary) = tokio::join!(self.examine(addr), self.examine(&primary));
            let Ok(state) = &own else { return Some(vec![Flaw::silent(addr)]) };
            let role = if primary == *addr {
                Role::Primary
            } else {
                Role::Replica(
                    of_primary.as_ref().ok().map(|state| Server { addr: &primary, state }),
                )
            };
            Some(flaws(Server { addr, state }, role, self.demands(0)))
        };
        let all = join_all(addrs.iter().map(examine)).await.into_iter().flatten().flatten();
        let is_noticed = |flaw: &Flaw| {
            flaw.severity != Severity::Warning || flaw.kind == ProblemKind::DifferentSettings
        };
        self.warn(joined(all.filter(is_noticed))).await;
    }

    /// Warns of the flaws of the targets before slots move between these groups. The transfer measures
    /// whether the keys fit.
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
            match [source, target].map(|addr| server(addr.as_str())) {
                [Some(source), Some(target)] => {
                    flaws(target, Role::Peer(source, 0), self.demands(0))
                }
                [None, _] => vec![Flaw::silent(source)],
                [_, None] => vec![Flaw::silent(target)],
            }
        };
        let text = joined(routes.iter().flat_map(of_route));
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
