//! The operations of a leader, and the faults that interrupt them.

/// What all sites have. The last group has no slots.
pub(super) const SITE: &str =
    "store=etcd dashboards=2 proxies=2 groups=3 replicas=1 persistence=aof failover=on";

/// Commands are those of `keyway admin`, with the words that `Case::filled` replaces.
pub(super) struct Operation {
    pub(super) name: &'static str,
    /// Further rows of its site.
    pub(super) rows: &'static str,
    pub(super) start: Start,
    pub(super) before: &'static [&'static str],
    /// It is interrupted, and repeated if it fails.
    pub(super) command: &'static str,
    /// A part of the name of its first step. Earlier steps are late effects of the commands before it.
    pub(super) first_step: &'static str,
    /// Parts of the refusals that mean that the interrupted command has reached its goal.
    pub(super) done: &'static [&'static str],
    pub(super) after: &'static [&'static str],
    /// A command, and a part of its output in the end.
    pub(super) result: (&'static str, &'static str),
    pub(super) sides: &'static [Side],
}

/// Where the old keys and the state are at first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    Serving,
    /// The keys are only on the reference server, and in its snapshot.
    WithoutKeys,
    /// The dashboards get an empty store after the first commands.
    WithoutStore,
}

/// A server that takes part.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    /// The primary of the first group, which has slots.
    Source,
    /// The primary of the second one.
    Target,
    /// The replica of the first one.
    Successor,
}

const PLAIN: Operation = Operation {
    name: "",
    rows: "durability=on client:ledger",
    start: Start::Serving,
    before: &[],
    command: "",
    first_step: "",
    done: &[],
    after: &[],
    result: ("status", "durability: on"),
    sides: &[Side::Target],
};

const MOVE: Operation = Operation {
    name: "move-by-copy",
    rows: "durability=on client:ledger move",
    command: "slots move --slots 0-499 --slots-at-once 500 --to $target --yes --wait",
    result: ("status", "0-499,512-1023"),
    sides: &[Side::Source, Side::Target],
    ..PLAIN
};

const RULES: Operation = Operation {
    name: "rules",
    rows: "durability=on client:ledger placement",
    command: "placement add $rules --yes",
    result: ("placement list", "old:1*"),
    ..MOVE
};

const IMPORT: Operation = Operation {
    name: "import-start",
    rows: "durability=on",
    start: Start::WithoutKeys,
    command: "import start $reference --wait",
    after: &["import start $reference --wait", "import finish"],
    ..PLAIN
};

const RESTORE: Operation = Operation {
    name: "restore",
    before: &["backup $dir/state.json", "group replica-reads on"],
    command: "restore $dir/state.json",
    // A failover before this step makes the backup outdated, and the restore is rightly refused.
    first_step: "group+",
    ..PLAIN
};

pub(super) const OPERATIONS: &[Operation] = &[
    MOVE,
    Operation {
        name: "move-by-key",
        rows: "durability=on client:ledger move method=migrate",
        ..MOVE
    },
    Operation {
        name: "promotion",
        rows: "durability=on client:ledger promotion-planned",
        command: "promote $successor",
        done: &["is already the primary"],
        sides: &[Side::Source, Side::Successor],
        ..PLAIN
    },
    RULES,
    IMPORT,
    Operation {
        name: "import-finish",
        before: &["import start $reference --wait"],
        command: "import finish",
        done: &["no import runs"],
        after: &[],
        ..IMPORT
    },
    Operation {
        name: "import-cancel",
        before: &["import start $reference --wait"],
        command: "import cancel --yes",
        done: &["no import runs"],
        ..IMPORT
    },
    Operation {
        name: "save",
        rows: "durability=on client:ledger backup-by-forks",
        command: "keys save $dir/keys --config $settings",
        sides: &[Side::Source],
        ..PLAIN
    },
    Operation {
        name: "load",
        start: Start::WithoutKeys,
        command: "keys load $snapshot --replace --config $settings",
        ..PLAIN
    },
    Operation {
        name: "durability-on",
        rows: "durability=off client:ledger",
        command: "durability on",
        ..PLAIN
    },
    Operation {
        name: "durability-off",
        rows: "durability=off client:ledger",
        before: &["durability on"],
        command: "durability off",
        result: ("status --json", r#""durability":"off""#),
        ..PLAIN
    },
    RESTORE,
    // Nobody watches the servers before it.
    Operation {
        name: "restore-lost",
        rows: "durability=on",
        start: Start::WithoutStore,
        sides: &[],
        ..RESTORE
    },
];

/// What happens while a step is held.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The step arrives afterwards.
    LeaderDies,
    /// It is suspended. The step arrives when its successor has settled the product, and then the old leader continues.
    LeaderIsCutOff,
    ProxyDies,
    /// The server is down until it has been replaced.
    Dies(Side),
    /// It returns without data before the operation continues.
    RestartsEmpty(Side),
}

impl Operation {
    pub(super) fn faults(&self) -> Vec<Fault> {
        let of_servers =
            self.sides.iter().flat_map(|side| [Fault::Dies(*side), Fault::RestartsEmpty(*side)]);
        [Fault::LeaderDies, Fault::LeaderIsCutOff, Fault::ProxyDies]
            .into_iter()
            .chain(of_servers)
            .collect()
    }
}

impl Fault {
    /// Its name, and the event of the system test.
    pub(super) fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::LeaderDies => ("leader-dies", "dashboard:kill"),
            Self::LeaderIsCutOff => ("leader-is-cut-off", "dashboard:freeze"),
            Self::ProxyDies => ("proxy-dies", "proxy:kill"),
            Self::Dies(Side::Source) => ("source-dies", "primary:kill"),
            Self::Dies(Side::Target) => ("target-dies", "primary:kill"),
            Self::Dies(Side::Successor) => ("successor-dies", "replica:kill"),
            Self::RestartsEmpty(Side::Source) => ("source-restarts-empty", "primary:wipe"),
            Self::RestartsEmpty(Side::Target) => ("target-restarts-empty", "primary:wipe"),
            Self::RestartsEmpty(Side::Successor) => ("successor-restarts-empty", "replica:wipe"),
        }
    }
}
