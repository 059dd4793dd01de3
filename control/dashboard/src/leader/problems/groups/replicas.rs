//! The problems of the servers that should be replicas.

use admin_api::problems::ProblemKind;
use coordinator::codis3::SyncState;

use super::{GroupFacts, Problem, Remedy, synchronization};
use crate::order::Order;
use crate::product::{PARKED, PrimaryState, ReplicaState, Standing};

impl GroupFacts<'_> {
    pub(super) fn replica(&self, addr: &str, verdict: &ReplicaState) -> Option<Problem> {
        let primary = self.addr();
        let keys = self.keys(addr);
        let is_requested = self
            .group
            .servers
            .iter()
            .any(|one| one.addr == addr && one.action.state == SyncState::Pending);
        let failure = self.failure(addr);
        let (kind, text) = match verdict {
            ReplicaState::Unasked | ReplicaState::Waiting | ReplicaState::Following => return None,
            ReplicaState::Silent | ReplicaState::Astray(None) if (self.is_maintained)(addr) => {
                return None;
            }
            ReplicaState::Loading => {
                let text = format!("the replica {addr} loads its data, and cannot take over yet");
                return Some(Problem::new(ProblemKind::LoadingReplica, text).warning());
            }
            ReplicaState::Disconnected if failure.is_empty() && self.has_new_role(addr) => {
                let text =
                    format!("the replica {addr} connects to {primary}, and cannot take over yet");
                return Some(Problem::new(ProblemKind::LoadingReplica, text).warning());
            }
            ReplicaState::Astray(_) if is_requested && failure.is_empty() => return None,
            ReplicaState::Silent => (
                ProblemKind::SilentReplica,
                format!(
                    "the replica {addr} does not answer ({}): start it again, or remove it",
                    self.cause(addr)
                ),
            ),
            ReplicaState::Behind => (
                ProblemKind::ReplicaBehind,
                format!(
                    "the replica {addr} is more than 10 seconds behind, and cannot take over: \
                     check its connection to {primary}, or remove it"
                ),
            ),
            ReplicaState::Disconnected => (
                ProblemKind::DisconnectedReplica,
                format!(
                    "the replica {addr} has no connection to {primary}{failure}. If that \
                     lasts, its log has the reason, such as a wrong masterauth: correct that, or \
                     remove it"
                ),
            ),
            ReplicaState::Astray(followed) => {
                let text = match followed.as_deref() {
                    None => format!("{addr} should be a replica, but does not follow the primary"),
                    Some(PARKED) => {
                        format!("the replica {addr} does not follow the primary again yet")
                    }
                    Some(other) => {
                        format!("the replica {addr} follows {other} instead of {primary}")
                    }
                };
                (ProblemKind::WrongRole, text + &failure)
            }
            ReplicaState::Incomplete => return self.incomplete(addr),
            ReplicaState::Refusing => return self.refusing(addr),
            ReplicaState::OnlyCopy => return Some(self.only_copy(addr)),
            ReplicaState::TooOld => (
                ProblemKind::OldReplica,
                format!(
                    "{addr} cannot load the snapshots of the newer primary {primary}, and keeps \
                     its {keys} keys: upgrade it, or remove it"
                ),
            ),
            ReplicaState::Twin(other) => {
                (ProblemKind::SameServer, format!("{addr} is the same server as {other}"))
            }
        };
        let remedy = self.replica_remedy(addr, verdict);
        if *verdict == ReplicaState::Silent && self.may_have_only_copy(addr) {
            let text = text + ". It may have the only copy of some writes";
            return Some(Problem::new(kind, text).with_choices(remedy));
        }
        Some(Problem { remedy, ..Problem::new(kind, text) })
    }

    /// Whether a server that does not answer may have the only copy of keys (INVARIANT W-3).
    fn may_have_only_copy(&self, addr: &str) -> bool {
        let known = self.compared.lineage.server(addr);
        let has_followed = !known.run_id.is_empty();
        has_followed
            && (self.compared.primary != PrimaryState::Serving || known.standing == Standing::Kept)
    }

    fn incomplete(&self, addr: &str) -> Option<Problem> {
        let text = format!(
            "the replica {addr} has {} of {} keys, and cannot take over",
            self.keys(addr),
            self.keys(self.addr())
        );
        Some(if self.state(addr)?.evicts_as_replica {
            Problem::new(
                ProblemKind::EvictingReplica,
                text + ": it evicts keys. Set its replica-ignore-maxmemory to yes",
            )
        } else {
            Problem::new(ProblemKind::IncompleteReplica, text).with_remedy(synchronization(addr))
        })
    }

    fn refusing(&self, addr: &str) -> Option<Problem> {
        let text = format!(
            "the replica {addr} has refused commands of its primary, and lacks their writes. Its \
             log names them"
        );
        let is_older = self.state(addr)?.software.may_refuse(&self.state(self.addr())?.software);
        let (advice, remedy) = if is_older {
            (
                "Restart it with the version and the modules of the primary, or remove it",
                self.replica_remedy(addr, &ReplicaState::Refusing)?,
            )
        } else {
            (
                "Correct the cause, such as a renamed command or a limit of memory, and \
                 synchronize it",
                synchronization(addr),
            )
        };
        Some(
            Problem::new(ProblemKind::RefusingReplica, format!("{text}. {advice}"))
                .with_remedy(remedy),
        )
    }

    /// The problem of a server that may have the only copy of keys. It offers choices but no remedy, because
    /// nothing shows that the primary has this server's writes (INVARIANT W-3).
    fn only_copy(&self, addr: &str) -> Problem {
        let primary = self.addr();
        let mut text = format!(
            "{addr} should be a replica, but does not follow the primary: its {} keys may have \
             data that {primary} ({} keys) lacks. Save what you need, by connecting to it \
             directly",
            self.keys(addr),
            self.keys(primary)
        );
        let mut choices = [synchronization(addr), self.promotion(addr)];
        if self.compared.rescuer.as_deref() == Some(addr) {
            text += ". The primary has lost data, and had far fewer keys afterwards";
            choices.reverse();
        }
        text += ". A synchronization deletes its keys, and a promotion hides the writes that \
             only the primary has";
        if self.receives_keys {
            text += ". Slots migrate to this group, so a promotion also loses each of their keys \
                 that a client has used meanwhile, however old it is";
        }
        Problem::new(ProblemKind::OnlyCopy, text).with_choices(choices)
    }

    fn replica_remedy(&self, addr: &str, verdict: &ReplicaState) -> Option<Remedy> {
        let group = self.group.id;
        let addr = addr.to_owned();
        Some(match verdict {
            ReplicaState::Silent | ReplicaState::Disconnected if !self.has_failed_long(&addr) => {
                return None;
            }
            ReplicaState::Astray(_) => synchronization(&addr),
            _ => Remedy {
                label: format!("Remove {addr}"),
                command: format!("group remove-server {addr}"),
                order: Order::RemoveServer { group, addr },
            },
        })
    }
}
