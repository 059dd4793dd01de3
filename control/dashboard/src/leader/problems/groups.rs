//! The problems of a group: the texts that describe a [`Comparison`].

mod refusals;
mod replicas;
mod restarts;

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::problems::ProblemKind;
use admin_api::product::SilentPrimaryReport;
use coordinator::codis3::{Group, PromotingState};

use crate::clients::proxies::Unanswered;
use crate::clients::servers::{LastAnswer, WriteRefusal};
use crate::operations::roles::Roles;
use crate::order::Order;
use crate::problem::{Problem, Remedy};
use crate::product::fitness::{Demands, Role, Server, flaws};
use crate::product::{Comparison, Observation, PARKED, PrimaryState, ServerState, slot_set};

/// For how long a loss is a problem. Afterwards, only the event log and the metrics show the loss.
const LOSS_SECONDS: u64 = 3600;

/// A server that fails for a shorter time needs no remedy: it may be restarting, or this dashboard is overloaded.
const PATIENCE: Duration = Duration::from_secs(10);

/// What is known of a group.
pub(super) struct GroupFacts<'a> {
    pub(super) group: &'a Group,
    pub(super) compared: &'a Comparison,
    pub(super) last: &'a BTreeMap<String, LastAnswer>,
    pub(super) roles: &'a Roles,
    pub(super) slots: &'a [u16],
    /// The group has or receives slots.
    pub(super) is_used: bool,
    /// A copy has left keys in the group.
    pub(super) has_leftovers: bool,
    /// Keys are arriving one by one, also through the requests of clients.
    pub(super) receives_keys: bool,
    pub(super) demands: Demands,
    pub(super) silent: Option<&'a SilentPrimaryReport>,
    /// Why the group's primary executes no writes.
    pub(super) write_refusal: Option<WriteRefusal>,
    /// The bytes by which the memory of the group's primary grows in a second.
    pub(super) growth: Option<u64>,
    /// A proxy whose requests to the group's primary fail, and the cause.
    pub(super) proxy_refusal: Option<(&'a str, &'a str)>,
    /// Why the group's primary is not replaced.
    pub(super) hindrance: Option<String>,
    /// Another group whose primary serves.
    pub(super) spare: Option<u16>,
    pub(super) is_maintained: &'a dyn Fn(&str) -> bool,
    /// The current time, in seconds since 1970.
    pub(super) now: u64,
}

impl GroupFacts<'_> {
    /// The problem of the primary, and all others.
    pub(super) fn problems(&self) -> (Option<Problem>, Vec<Problem>) {
        let id = self.group.id;
        let named = |problem: Problem| {
            Problem { text: format!("group {id}: {}", problem.text), ..problem }.of_group(id)
        };
        let mut others: Vec<Problem> = self.loss().into_iter().map(named).collect();
        if self.group.promoting.state != PromotingState::Nothing {
            let text = format!("group {id} promotes a replica: its requests wait");
            others.push(Problem::new(ProblemKind::Promotion, text).of_group(id));
            return (None, others);
        }
        let replicas =
            self.compared.replicas.iter().filter_map(|(addr, verdict)| self.replica(addr, verdict));
        others.extend(
            replicas
                .chain(self.hidden_keys())
                .chain(self.expected_restore())
                .chain(self.risks())
                .map(named),
        );
        let is_restoring = self.compared.lineage.restores_until.is_some()
            && self.compared.primary != PrimaryState::Serving;
        let text = format!(
            "an operator restores it from a file: start the primary {} with that file{}",
            self.addr(),
            self.effect("are not served until it has loaded it")
        );
        // During a restore, the problem loses its usual text and remedies, because each of those
        // would undo the restore.
        let primary = self
            .primary()
            .map(|problem| if is_restoring { Problem::new(problem.kind, text) } else { problem });
        (primary.map(named), others)
    }

    /// The address of the group's primary.
    fn addr(&self) -> &str {
        self.group.servers.first().map_or("", |server| &server.addr)
    }

    fn state(&self, addr: &str) -> Option<&ServerState> {
        self.last.get(addr)?.state.as_ref()
    }

    fn keys(&self, addr: &str) -> u64 {
        self.state(addr).map_or(0, |state| state.keys)
    }

    /// Why a server has not answered. Empty if it has.
    fn cause(&self, addr: &str) -> String {
        let error = self.last.get(addr).and_then(|last| last.observed.answer.as_ref().err());
        error.map(Unanswered::cause).unwrap_or_default()
    }

    /// Whether a server has been silent, or without a connection to its primary, for more than [`PATIENCE`].
    fn has_failed_long(&self, addr: &str) -> bool {
        match self.last.get(addr).map(LastAnswer::observation) {
            Some(Observation::Silent(time)) => time > PATIENCE,
            Some(Observation::Answer(state)) => {
                state.link.as_ref().and_then(|link| link.down_for).unwrap_or(state.uptime)
                    > PATIENCE
            }
            Some(Observation::Unasked) | None => false,
        }
    }

    /// Whether a server has got its role less than [`PATIENCE`] ago. A replica needs a moment to connect.
    fn has_new_role(&self, addr: &str) -> bool {
        self.roles.attempt(addr).is_some_and(|attempt| attempt.first_at.elapsed() < PATIENCE)
    }

    /// Why the last change of a role has failed, for the end of a text.
    fn failure(&self, addr: &str) -> String {
        let error = self.roles.attempt(addr).and_then(|attempt| attempt.error);
        error.map(|error| format!(" ({error})")).unwrap_or_default()
    }

    fn primary(&self) -> Option<Problem> {
        let addr = self.addr();
        let why = self.hindrance.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
        if let Some(SilentPrimaryReport { silent, observers, .. }) =
            self.silent.filter(|one| one.is_dead)
        {
            let advice = self
                .compared
                .candidate
                .as_ref()
                .map(|best| format!(": promote {}, it has the most data", best.addr));
            let text = format!(
                "the primary {addr} is dead for {silent} of {observers} dashboards and \
                 proxies{}{why}{}",
                advice.unwrap_or_default(),
                self.effect("are not served")
            );
            return Some(self.with_successor(Problem::new(ProblemKind::DeadPrimary, text)));
        }
        Some(match &self.compared.primary {
            PrimaryState::Unasked => return None,
            PrimaryState::Serving => self
                .refusing_primary()
                .or_else(|| self.refused_clients())
                .or_else(|| self.nearly_full_primary())
                .or_else(|| self.unchecked_primary())?,
            PrimaryState::Silent => self.blocked_primary().unwrap_or_else(|| self.silent_primary()),
            PrimaryState::Demoted(None) if self.state(addr)?.follows(PARKED) => {
                self.parked_primary()
            }
            PrimaryState::Demoted(other) => {
                let followed = self.state(addr)?.link.as_ref().map(|link| &link.primary)?;
                let text = format!(
                    "the primary {addr} is a replica of {followed} and refuses writes{}",
                    self.failure(addr)
                );
                Problem::new(ProblemKind::WrongRole, text)
                    .with_remedy(self.promotion(other.as_deref().unwrap_or(addr)))
            }
            PrimaryState::Undecided if self.state(addr)?.is_loading => {
                let text = format!(
                    "the primary {addr} loads its data{why}{}",
                    self.effect("are not served")
                );
                let best = match &self.compared.candidate {
                    Ok(best) if self.has_failed_long(addr) => Some(best),
                    _ => None,
                };
                Problem {
                    remedy: best.map(|best| self.promotion(&best.addr)),
                    ..Problem::new(ProblemKind::RestartedPrimary, text)
                }
            }
            PrimaryState::Undecided if self.compared.lineage.run_id.is_empty() => return None,
            PrimaryState::Undecided => self.waiting_primary(),
            PrimaryState::Lost => self.lost_primary(self.successor()?, &why),
        })
    }

    /// A primary that does not answer this dashboard, and is not dead.
    fn silent_primary(&self) -> Problem {
        let addr = self.addr();
        let text = format!("the primary {addr} does not answer ({})", self.cause(addr));
        match self.silent.filter(|one| one.observers > 0).map(|one| (one.silent, one.observers)) {
            Some((silent, all)) if silent * 2 <= all => {
                let others = all - silent;
                Problem::new(
                    ProblemKind::UnreachablePrimary,
                    format!(
                        "{text}, but {others} of {all} dashboards and proxies do not confirm this"
                    ),
                )
            }
            Some(_) => self.with_successor(Problem::new(
                ProblemKind::SilentPrimary,
                text + &self.effect("are not served"),
            )),
            None => self.with_successor(Problem::new(
                ProblemKind::SilentPrimary,
                text + &self.effect("may not be served"),
            )),
        }
    }

    /// What a problem means for the slots, for the end of a text.
    fn effect(&self, what: &str) -> String {
        match self.slots.len() {
            0 => String::new(),
            count => format!("; its {count} slots {what}"),
        }
    }

    /// The best replacement for the primary: the candidate, or else a member of the in-sync set, or else the
    /// server with the most data.
    fn successor(&self) -> Option<&str> {
        if let Ok(candidate) = &self.compared.candidate {
            return Some(&candidate.addr);
        }
        let answering = self
            .compared
            .replicas
            .iter()
            .map(|(addr, _)| addr.as_str())
            .filter(|addr| self.state(addr).is_some());
        answering.max_by_key(|addr| {
            let coverage = if self.compared.lineage.is_incomplete(addr) {
                None
            } else {
                self.compared.coverages.get(*addr)
            };
            let is_member = self.compared.members.contains(*addr) && self.keys(addr) > 0;
            (is_member, coverage.map(|coverage| coverage.offset), self.keys(addr))
        })
    }

    /// Adds the remedy or the choices for a primary that does not serve.
    fn with_successor(&self, mut problem: Problem) -> Problem {
        let is_dead = self.silent.is_some_and(|one| one.is_dead);
        if self.compared.primary == PrimaryState::Silent
            && !is_dead
            && !self.has_failed_long(self.addr())
        {
            return problem;
        }
        if let Some(best) = self.compared.lossless_successor() {
            return problem.with_remedy(self.promotion(best));
        }
        if let Some(best) = self.successor() {
            if self.state(self.addr()).is_none() {
                // Without the history of the group, the server may have just moved here from another group.
                let doubt = if self.compared.coverages.contains_key(best) {
                    "may lack writes"
                } else {
                    "they may be old, or those of another group"
                };
                problem.text = format!(
                    "{}. Start it again with its data. If that is lost, {best} has {} keys, but \
                     {doubt}",
                    problem.text,
                    self.keys(best)
                );
            }
            return problem.with_choices([self.promotion(best)]);
        }
        if !self.group.servers.iter().all(|one| self.has_failed_long(&one.addr)) {
            problem.text += ". Start it again";
            return problem;
        }
        let spare = if self.slots.is_empty() { None } else { self.spare };
        let Some(spare) = spare else {
            problem.text += ". Start it again. If its data is lost, add an empty replica and \
                 promote that with force";
            return problem;
        };
        problem.text = format!(
            "{}. Start it again. If its data is lost, group {spare} can serve the slots, without \
             their keys",
            problem.text
        );
        problem.with_choices([Remedy {
            label: "Give up its keys".to_owned(),
            command: format!("assign --slots {} --to {spare}", slot_set(self.slots)),
            order: Order::Assign { slots: self.slots.iter().map(|slot| (*slot, spare)).collect() },
        }])
    }

    /// The remedy that promotes a server. Its command has no `--force`, so that it first shows what it would
    /// lose.
    fn promotion(&self, addr: &str) -> Remedy {
        Remedy {
            label: format!("Promote {addr}"),
            command: format!("promote {addr}"),
            order: Order::Promote { group: self.group.id, addr: addr.to_owned() },
        }
    }

    fn loss(&self) -> Option<Problem> {
        let loss = self
            .compared
            .lineage
            .loss
            .as_ref()
            .filter(|loss| self.now < loss.time + LOSS_SECONDS)?;
        Some(Problem::new(ProblemKind::LostData, loss.to_string()))
    }

    fn expected_restore(&self) -> Option<Problem> {
        self.compared.lineage.restores_until?;
        let group = self.group.id;
        let text = format!("no replica takes over until {} has restarted from a file", self.addr());
        Some(Problem::new(ProblemKind::ExpectedRestore, text).warning().with_remedy(Remedy {
            label: "Cancel the restore".to_owned(),
            command: format!("group expect-restore {group} --cancel"),
            order: Order::ExpectRestore { group, is_expected: false },
        }))
    }

    fn hidden_keys(&self) -> Option<Problem> {
        let addr = self.addr();
        let keys = self.keys(self.addr());
        let text = format!(
            "{addr} has {keys} keys, but no slots, so clients do not find them: assign the slots \
             of these keys to it"
        );
        (!self.is_used && !self.has_leftovers && keys > 0)
            .then(|| Problem::new(ProblemKind::KeysWithoutSlots, text))
    }

    /// The problems that do no harm yet, such as a missing replica or a role that was not saved.
    fn risks(&self) -> Vec<Problem> {
        let server = |addr| Some(Server { addr, state: self.state(addr)? });
        let primary = server(self.addr());
        let mut risks = Vec::new();
        if self.compared.replicas.is_empty() && self.is_used {
            risks.push(
                Problem::new(
                    ProblemKind::NoReplica,
                    format!("{} has no replica, so nothing can replace it", self.addr()),
                )
                .warning(),
            );
        }
        for addr in self.group.servers.iter().map(|server| server.addr.as_str()) {
            let Some(own) = server(addr) else { continue };
            let role = if addr == self.addr() { Role::Primary } else { Role::Replica(primary) };
            risks.extend(flaws(own, role, self.demands).into_iter().map(Problem::from));
            if let Some(error) = self.roles.attempt(addr).and_then(|attempt| attempt.unsaved) {
                let text = format!(
                    "{addr} cannot save its role in its configuration file ({error}), so it has \
                     the old one after a restart"
                );
                risks.push(Problem::new(ProblemKind::UnsavedRole, text).warning());
            }
        }
        risks
    }
}

fn synchronization(addr: &str) -> Remedy {
    Remedy {
        label: format!("Synchronize {addr}"),
        command: format!("group synchronize {addr}"),
        order: Order::Synchronize { addr: addr.to_owned() },
    }
}
