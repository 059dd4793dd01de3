//! Whether a server is fit for a role. This module does no I/O.
//!
//! Invariants: O-4 only [`flaws`] decides whether a server is fit for a role. A flaw never blocks an
//! automatic failover: it only ranks equally current candidates.

mod clients;
mod restarts;

use admin_api::problems::ProblemKind;
use net::tls::Validity;
use transfer::{CLOCK_DIFFERENCE_MAX, megabytes};

use self::clients::{low_client_memory, small_replica_buffer};
use self::restarts::{failed_rewrite, fast_sync, old_snapshot};
use super::profile::{Disk, Profile};
use super::server_state::ServerState;

/// A certificate is reported this many seconds before it expires, but only in the last quarter of its life.
const EXPIRY_SECONDS: u64 = 14 * 24 * 3600;

/// The kinds of the problems that are flaws.
pub const FLAW_KINDS: [ProblemKind; 17] = [
    ProblemKind::UnknownSentinel,
    ProblemKind::ExpiringCertificate,
    ProblemKind::FailingDisk,
    ProblemKind::SmallServer,
    ProblemKind::DifferentSettings,
    ProblemKind::DifferentClock,
    ProblemKind::MissingModule,
    ProblemKind::MissingIndex,
    ProblemKind::MixedVersions,
    ProblemKind::FastSync,
    ProblemKind::OldSnapshot,
    ProblemKind::LowClientMemory,
    ProblemKind::SmallReplicaBuffer,
    ProblemKind::TooFewReplicas,
    ProblemKind::ReplicationPort,
    ProblemKind::FixedRole,
    ProblemKind::UncheckedServer,
];

/// A server with its address.
#[derive(Clone, Copy)]
pub(crate) struct Server<'a> {
    pub(crate) addr: &'a str,
    pub(crate) state: &'a ServerState,
}

/// What a server is, or is going to be.
#[derive(Clone, Copy)]
pub(crate) enum Role<'a> {
    /// The first server of a group.
    Primary,
    /// The server may take over from this primary. `None` if the primary does not answer.
    Replica(Option<Server<'a>>),
    /// The server serves slots beside this primary, or gets slots with this many bytes from it.
    Peer(Server<'a>, u64),
}

/// What the product expects of its servers.
#[derive(Clone, Copy, Default)]
pub(crate) struct Demands {
    /// The replicas in the group of the server.
    pub(crate) replicas: usize,
    /// The Sentinels of the product.
    pub(crate) sentinels: usize,
    /// The dashboard sets `min-replicas-to-write`.
    pub(crate) limits_writes: bool,
    /// Seconds since 1970.
    pub(crate) now: u64,
}

/// How serious a flaw is, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    /// The server does not tell whether it is fit.
    Unknown,
    Warning,
    /// Another program may change the role of the server at any time.
    Contested,
    /// As a primary, the server would evict keys or refuse writes where the current primary does not.
    Loss,
    /// The server cannot belong to a group.
    Unusable,
}

/// A reason why a server is not known to be fit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Flaw {
    pub(crate) kind: ProblemKind,
    pub(crate) severity: Severity,
    /// Describes the flaw, and how to correct it.
    pub(crate) text: String,
}

impl Flaw {
    fn new(kind: ProblemKind, severity: Severity, text: String) -> Self {
        debug_assert!(severity == Severity::Unusable || FLAW_KINDS.contains(&kind), "{kind:?}");
        Self { kind, severity, text }
    }

    /// The flaw of a server that does not answer.
    pub(crate) fn silent(addr: &str) -> Self {
        let text = format!(
            "{addr} does not answer, so it is unknown whether it is fit: see `status` when it does"
        );
        Self::new(ProblemKind::UncheckedServer, Severity::Unknown, text)
    }

    fn warning(kind: ProblemKind, text: String) -> Self {
        Self::new(kind, Severity::Warning, text)
    }
}

/// All flaws of a server in a role. It is fit if there is none.
pub(crate) fn flaws(server: Server<'_>, role: Role<'_>, demands: Demands) -> Vec<Flaw> {
    if let Some(flaw) = unusable(server) {
        return vec![flaw];
    }
    let mut flaws = Vec::new();
    match role {
        Role::Primary => {
            flaws.extend(own_flaws(server, demands));
            flaws.extend(fast_sync(server, demands.replicas));
            flaws.extend(old_snapshot(server));
            flaws.extend(low_client_memory(server));
            flaws.extend(small_replica_buffer(server));
        }
        Role::Replica(primary) => {
            flaws.extend(own_flaws(server, demands));
            flaws.extend(as_successor(server, primary, demands));
            flaws.extend(primary.and_then(|primary| other_software(server, primary)));
            flaws.extend(primary.and_then(|primary| other_clock(server, primary)));
            flaws.extend(primary.into_iter().flat_map(|primary| other_settings(server, primary)));
        }
        Role::Peer(other, bytes) => {
            flaws.extend(no_room_for_slots(server, bytes));
            flaws.extend(other_settings(server, other));
            flaws.extend(missing_features(server, other));
        }
    }
    flaws
}

/// The texts of all flaws in one string. `None` if there is no flaw.
pub(crate) fn joined(flaws: impl IntoIterator<Item = Flaw>) -> Option<String> {
    flaws.into_iter().map(|flaw| flaw.text).reduce(|all, text| format!("{all}; {text}"))
}

/// Whether a replica would evict keys or refuse writes as a primary, whatever the old one did.
pub(super) fn would_lose(state: &ServerState) -> bool {
    let flaws = as_successor(
        Server { addr: "", state },
        None,
        Demands { limits_writes: true, ..Demands::default() },
    );
    flaws.iter().any(|flaw| flaw.severity == Severity::Loss)
}

/// The flaw of a certificate that ends soon.
pub(crate) fn expiring(
    owner: &str,
    Validity { start, end }: Validity,
    now: u64,
    remedy: &str,
) -> Option<Flaw> {
    let left = end.saturating_sub(now);
    let time = match left {
        0 => "has expired".to_owned(),
        // Less than two days.
        1..172_800 => format!("expires in less than {} h", left / 3600 + 1),
        _ => format!("expires in {} days", left / 86_400),
    };
    let text = format!("the certificate that {owner} presents {time}: renew it, and {remedy}");
    (left < EXPIRY_SECONDS.min(end.saturating_sub(start) / 4))
        .then(|| Flaw::warning(ProblemKind::ExpiringCertificate, text))
}

fn unusable(Server { addr, state }: Server<'_>) -> Option<Flaw> {
    let text = match state.profile {
        Profile { is_proxy: true, .. } => {
            format!("{addr} is a proxy, not a server: name a Redis or Valkey server")
        }
        Profile { is_cluster_node: true, .. } => {
            format!("{addr} is a node of a Redis Cluster, which has slots of its own")
        }
        _ => return None,
    };
    Some(Flaw::new(ProblemKind::UnusableServer, Severity::Unusable, text))
}

/// The flaws of a server that do not depend on its role.
fn own_flaws(Server { addr, state }: Server<'_>, demands: Demands) -> Vec<Flaw> {
    let unknown = |text: String| Flaw::new(ProblemKind::UncheckedServer, Severity::Unknown, text);
    let mut flaws = Vec::new();
    match state.profile.sentinels.map(|count| count.saturating_sub(demands.sentinels as u64)) {
        Some(0) => {}
        Some(count) => flaws.push(Flaw::new(
            ProblemKind::UnknownSentinel,
            Severity::Contested,
            format!(
                "Sentinels that the product does not know watch {addr} ({count}). Their failover \
                 would lose writes: send SENTINEL REMOVE to each (docs/switching/sentinels.md)"
            ),
        )),
        None if state.is_loading => {}
        None => flaws.push(unknown(format!(
            "it is unknown whether Sentinels watch {addr}: permit PUBSUB to the dashboard"
        ))),
    }
    let reload = "send CONFIG SET tls-cert-file FILE to the server, which does not read its \
                  files again by itself";
    flaws.extend(
        state
            .profile
            .certificate
            .and_then(|validity| expiring(addr, validity, demands.now, reload)),
    );
    flaws.extend(failed_rewrite(Server { addr, state }));
    if demands.replicas == 0 {
        return flaws;
    }
    flaws.extend(
        state.port_mismatch.clone().map(|text| Flaw::warning(ProblemKind::ReplicationPort, text)),
    );
    if let Some(refusal) = &state.role_refusal {
        flaws.push(Flaw::warning(
            ProblemKind::FixedRole,
            format!("the dashboard cannot change the role of {addr}: permit REPLICAOF ({refusal})"),
        ));
    }
    if state.sync_delay.is_none() && !state.is_loading {
        flaws.push(unknown(format!(
            "{addr} refuses CONFIG: check its masterauth and its repl-diskless-sync-delay yourself"
        )));
    }
    flaws
}

/// The flaws that a replica would have as the primary. Until its promotion, a replica ignores its
/// `maxmemory`.
fn as_successor(
    Server { addr, state }: Server<'_>,
    primary: Option<Server<'_>>,
    demands: Demands,
) -> Vec<Flaw> {
    let own = &state.profile;
    let theirs = primary.map(|primary| &primary.state.profile);
    // The dataset of a replica that is not connected, or that evicts keys, says little. So its own
    // overhead is added to the dataset of the primary.
    let needed = match primary {
        Some(primary)
            if !state.replicates(primary.addr, primary.state) || state.evicts_as_replica =>
        {
            own.memory
                .used
                .saturating_sub(own.dataset)
                .saturating_add(primary.state.profile.dataset)
        }
        _ => own.memory.used,
    };
    // The replicas of a full cache are all a little above or below their limits, so only their policies matter.
    let has_other_policy = theirs
        .is_some_and(|theirs| theirs.memory.limit > 0 && Overflow::of(own) != Overflow::of(theirs));
    let needed_at_limit = match theirs {
        _ if has_other_policy => needed.saturating_add(needed / 10),
        None if own.memory.evicts => needed - needed / 10,
        None => needed.saturating_add(needed / 10),
        Some(_) => needed,
    };
    // A full cache does the same with either server.
    let is_stricter = has_other_policy
        || theirs.is_none_or(|theirs| {
            theirs.memory.limit == 0 || own.memory.limit < theirs.memory.limit
        });
    let mut flaws = Vec::new();
    // The range begins at 1, because a `maxmemory` of 0 means no limit.
    if (1..needed_at_limit).contains(&own.memory.limit) && is_stricter {
        let wanted = theirs.map_or(0, |theirs| theirs.memory.limit);
        let command = match theirs {
            Some(theirs) if has_other_policy && wanted <= own.memory.limit => {
                format!("maxmemory-policy {}", theirs.policy)
            }
            _ => format!("maxmemory {wanted}"),
        };
        flaws.push(Flaw::new(
            ProblemKind::SmallServer,
            Severity::Loss,
            format!(
                "as the primary, {addr} would {}: it needs {}, and its maxmemory is {}. Send \
                 CONFIG SET {command} to it",
                Overflow::of(own).text(),
                megabytes(needed),
                megabytes(own.memory.limit)
            ),
        ));
    }
    if own.disk != Disk::Harmless && theirs.is_none_or(|theirs| theirs.disk == Disk::Harmless) {
        flaws.push(Flaw::new(
            ProblemKind::FailingDisk,
            Severity::Loss,
            format!(
                "as the primary, {addr} would refuse writes, because it cannot write to its \
                 disk: its log has the reason"
            ),
        ));
    }
    if own.disk == Disk::Fatal {
        flaws.push(Flaw::warning(
            ProblemKind::FailingDisk,
            format!(
                "{addr} cannot write to its disk, and as a replica it aborts at the next write: \
                 repair the disk, or send CONFIG SET replica-ignore-disk-write-errors yes to it"
            ),
        ));
    }
    if !demands.limits_writes && state.min_replicas >= demands.replicas.max(1) as u64 {
        flaws.push(Flaw::warning(
            ProblemKind::TooFewReplicas,
            format!(
                "after a failover, {addr} would refuse writes with NOREPLICAS: add a replica, or \
                 lower its min-replicas-to-write"
            ),
        ));
    }
    flaws
}

fn no_room_for_slots(Server { addr, state }: Server<'_>, bytes: u64) -> Option<Flaw> {
    let room = state.profile.memory.room().filter(|room| *room < bytes)?;
    Some(Flaw::warning(
        ProblemKind::SmallServer,
        format!(
            "{addr} has room for {}, and would {}: its share of the keys is about {}. Raise \
             its maxmemory",
            megabytes(room),
            Overflow::of(&state.profile).text(),
            megabytes(bytes)
        ),
    ))
}

fn other_software(
    Server { addr: other, state }: Server<'_>,
    Server { addr, state: primary }: Server<'_>,
) -> Option<Flaw> {
    let text = if !primary.format.reads(state.format) {
        format!("after a promotion of the newer server {other}, {addr} cannot load its snapshots")
    } else if state.is_linked() && !state.format.reads(primary.format) {
        format!(
            "{other} is older than {addr}, may refuse its commands, and cannot synchronize \
             again after a long interruption"
        )
    } else if state.software.may_refuse(&primary.software) {
        format!(
            "{other} is older than {addr} or lacks one of its modules, and may refuse its commands"
        )
    } else {
        return None;
    };
    Some(Flaw::warning(ProblemKind::MixedVersions, text))
}

/// The flaw of a replica whose clock differs from that of its primary. Keys keep their deadlines, so they
/// expire by the clock of whichever server is the primary.
fn other_clock(server: Server<'_>, primary: Server<'_>) -> Option<Flaw> {
    let own = &server.state.profile;
    let theirs = &primary.state.profile;
    let (difference, effect, severity) = match own.clock_lead_over(theirs) {
        Some(lead) => (lead, "early", Severity::Loss),
        None => (theirs.clock_lead_over(own)?, "late", Severity::Warning),
    };
    let text = format!(
        "as the primary, {} would expire keys {:.1} s too {effect}, because its clock differs \
         from that of {}: synchronize the clocks of their machines",
        server.addr,
        difference.as_secs_f64(),
        primary.addr
    );
    (difference > CLOCK_DIFFERENCE_MAX)
        .then(|| Flaw::new(ProblemKind::DifferentClock, severity, text))
}

/// The settings of `other` that clients would miss on `server`.
fn other_settings(server: Server<'_>, other: Server<'_>) -> Vec<Flaw> {
    let own = &server.state.profile;
    let theirs = &other.state.profile;
    let higher = |own: Option<u64>, theirs: Option<u64>| {
        theirs.filter(|theirs| own.is_some_and(|own| own < *theirs))
    };
    let has_other_policy =
        (own.memory.evicts || theirs.memory.evicts) && own.policy != theirs.policy;
    let missed_events = if own.has_events_of(theirs) { None } else { theirs.events.as_ref() };
    let differences = [
        missed_events.map(|events| {
            (
                "publishes fewer keyspace events than",
                format!("send CONFIG SET notify-keyspace-events {events} to it"),
            )
        }),
        has_other_policy.then(|| {
            (
                "treats a full memory differently from",
                format!("send CONFIG SET maxmemory-policy {} to it", theirs.policy),
            )
        }),
        higher(own.databases, theirs.databases).map(|count| {
            ("has fewer databases than", format!("restart it with databases {count}"))
        }),
        higher(own.value_bytes_max, theirs.value_bytes_max).map(|bytes| {
            (
                "accepts smaller values than",
                format!("send CONFIG SET proto-max-bulk-len {bytes} to it"),
            )
        }),
    ];
    let flaw = |(difference, remedy)| {
        Flaw::warning(
            ProblemKind::DifferentSettings,
            format!("{} {difference} {}: {remedy}", server.addr, other.addr),
        )
    };
    differences.into_iter().flatten().map(flaw).collect()
}

/// The modules and search indexes of `other` that a server lacks. Replicas get the indexes of their primary,
/// but no move of slots carries them.
fn missing_features(Server { addr, state }: Server<'_>, other: Server<'_>) -> Vec<Flaw> {
    let modules = other
        .state
        .software
        .modules()
        .filter(|name| state.software.modules().all(|own| own != *name));
    // Valkey 9 lists its engine for scripts as the module `lua`. Other servers have that engine
    // without a module, so they do not lack it.
    let modules = modules.filter(|name| *name != "lua").map(|name| {
        Flaw::warning(
            ProblemKind::MissingModule,
            format!(
                "{addr} lacks the module {name} of {}: upgrade it, or restart it with loadmodule",
                other.addr
            ),
        )
    });
    let indexes = other.state.profile.indexes.difference(&state.profile.indexes).map(|name| {
        Flaw::warning(
            ProblemKind::MissingIndex,
            format!(
                "{addr} lacks the search index {name:.100} of {}: send its FT.CREATE to it",
                other.addr
            ),
        )
    });
    modules.chain(indexes).collect()
}

/// What a server does when it reaches its `maxmemory`.
#[derive(PartialEq, Eq)]
enum Overflow {
    Evicts,
    EvictsVolatile,
    Refuses,
}

impl Overflow {
    fn of(profile: &Profile) -> Self {
        if !profile.memory.evicts {
            Self::Refuses
        } else if profile.policy.starts_with("volatile") {
            Self::EvictsVolatile
        } else {
            Self::Evicts
        }
    }

    fn text(self) -> &'static str {
        match self {
            Self::Evicts => "evict keys",
            Self::EvictsVolatile => "evict keys with deadlines, and then refuse writes",
            Self::Refuses => "refuse writes",
        }
    }
}

#[cfg(test)]
mod tests;
