//! The types for policies: how the proxy handles a command. The policies themselves are in
//! [`table`].
//!
//! Every command of the data file has exactly one policy, which a test checks. Commands without a
//! policy are never forwarded: clients share backend connections, and a command that changes the
//! state of a *connection* would affect all of them.

mod all_servers;
mod cluster;
mod operator;
mod proxy;
mod pubsub;
pub(crate) mod table;

pub use all_servers::AllServersCommand;
pub use cluster::ClusterCommand;
pub use operator::OperatorCommand;
pub use operator::OperatorPolicy;
pub use proxy::ProxyCommand;
pub use pubsub::{PubSubCommand, TopicKind};

/// How the proxy handles a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// Has only subcommands, which have their own policies.
    Container,
    /// Forwarded to the slot of its keys, which must all be in the same slot. Slot 0 if there are
    /// no keys.
    Keyed,
    /// May block: runs on a connection for this client alone. All keys in the same slot.
    Blocking,
    /// As [`Policy::Keyed`]. The proxy first loads the script if the server does not have it.
    EvalSha,
    /// As [`Policy::Blocking`] with the option `BLOCK`, otherwise as [`Policy::Keyed`].
    KeyedUnlessBlocking,
    /// Forwarded like [`Policy::Keyed`] if its BY and GET patterns only match keys in the same
    /// slot.
    Sort,
    /// Split over the backends of its keys. The replies are merged.
    FanOut(FanOutKind),
    /// Answered by the session.
    Local(LocalCommand),
    /// Forwarded to the slot of its channel. The reply is the number of subscribers of this proxy.
    Publish(TopicKind),
    /// Has no key: forwarded to the primary of slot 0.
    AnyBackend,
    /// The first argument is a slot number: forwarded to the primary of this slot.
    NamedSlot,
    /// The first argument is the address of a backend: forwarded there, without this argument.
    NamedBackend,
    /// Refused, unless the setting `operator_commands` is on.
    Operator(OperatorPolicy),
    /// Answered like a Redis server without cluster mode, unless the setting `cluster_clients` is on.
    Cluster(ClusterCommand),
    /// The second argument is a slot of a Redis Cluster: forwarded to the primary of this slot, if the setting
    /// `cluster_clients` is on and the servers are a cluster.
    ClusterSlot,
    /// Answered like a Redis server without cluster mode.
    ClusterDisabled,
    /// Never forwarded.
    Refused(RefusalReason),
}

impl Policy {
    /// Whether clients can use the command or some of its subcommands.
    pub(crate) const fn is_supported(self) -> bool {
        match self {
            Self::Container
            | Self::Keyed
            | Self::Blocking
            | Self::EvalSha
            | Self::KeyedUnlessBlocking
            | Self::Sort
            | Self::FanOut(_)
            | Self::Local(_)
            | Self::Publish(_)
            | Self::AnyBackend
            | Self::NamedSlot
            | Self::NamedBackend => true,
            Self::Operator(_)
            | Self::Cluster(_)
            | Self::ClusterSlot
            | Self::ClusterDisabled
            | Self::Refused(_) => false,
        }
    }

    /// The description of the policy in docs/reference/commands.md.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Container => "see its subcommands",
            Self::Keyed | Self::EvalSha => "forwarded; all keys in one slot",
            Self::Blocking => "on a dedicated connection; all keys in one slot",
            Self::KeyedUnlessBlocking => {
                "forwarded, with BLOCK on a dedicated connection; all keys in one slot"
            }
            Self::Sort => "forwarded; all keys and patterns in one slot",
            Self::FanOut(FanOutKind::Msetex) => {
                "any keys; split over the backends. With NX or XX: forwarded; all keys in one slot"
            }
            Self::FanOut(_) => "any keys; split over the backends, replies merged",
            Self::Local(LocalCommand::AllServers(_) | LocalCommand::ScriptShow) => {
                "sent to all servers, replies merged"
            }
            Self::Local(LocalCommand::ConfigGet) => {
                "answered with [some parameters](#parameters) of the proxy and of the servers"
            }
            Self::Local(_) => "answered by the proxy",
            Self::Publish(_) => "forwarded to the slot of its channel",
            Self::AnyBackend => "forwarded to one backend",
            Self::NamedSlot => "forwarded to the primary of the given slot",
            Self::NamedBackend => "forwarded to the given backend",
            Self::Operator(operator) => operator.describe(),
            Self::Cluster(_) => {
                "answered like a server without cluster mode; with `cluster_clients`: as its \
                 only node"
            }
            Self::ClusterSlot => {
                "answered like a server without cluster mode; with `cluster_clients` and a \
                 Redis Cluster: forwarded to the primary of the slot"
            }
            Self::ClusterDisabled => "answered like a server without cluster mode",
            Self::Refused(refusal) => refusal.describe_refused(),
        }
    }
}

/// The version of RESP that a client uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    /// The default of new connections.
    #[default]
    Resp2,
    /// After `HELLO 3`.
    Resp3,
}

impl Protocol {
    /// The number of the version: 2 or 3.
    #[must_use]
    pub const fn version(self) -> u8 {
        match self {
            Self::Resp2 => 2,
            Self::Resp3 => 3,
        }
    }
}

/// The multi-key commands that are split over backends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FanOutKind {
    /// `MGET key...`: values in the order of the keys.
    Mget,
    /// `MSET key value...`: `OK`. Not atomic over several backends.
    Mset,
    /// `MSETEX count key value... [option...]`: 1. Not with NX or XX, which need all keys on one server.
    Msetex,
    /// `JSON.MGET key... path`, a command of a module: values in the order of the keys.
    JsonMget,
    /// `DEL key...`: the sum.
    Del,
    /// `UNLINK key...`: the sum.
    Unlink,
    /// `EXISTS key...`: the sum. Duplicate keys are counted several times.
    Exists,
    /// `TOUCH key...`: the sum.
    Touch,
}

/// A command that the session answers itself. Its arity has been checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalCommand {
    /// `PING [message]`, with at most one message
    Ping,
    /// `ECHO message`
    Echo,
    /// `ACL WHOAMI`: the user of the client, not that of the proxy
    WhoAmI,
    /// `QUIT`
    Quit,
    /// `RESET`
    Reset,
    /// `SELECT index`
    Select,
    /// `AUTH [username] password`
    Auth,
    /// `HELLO [protover [AUTH username password] [SETNAME name]]`
    Hello,
    /// `TIME`
    Time,
    /// `ROLE`
    Role,
    /// `SLOTSMAPPING [slot]`, of Codis
    SlotsMapping,
    /// `SLOTSHASHKEY key...`, of Codis
    SlotsHashKey,
    /// `LOLWUT [VERSION version]`
    Lolwut,
    /// `INFO [section...]`
    Info,
    /// A command for all servers.
    AllServers(AllServersCommand),
    /// A command that may block, such as `BLPOP`.
    Blocking,
    /// A read of keys on several servers: see [`crate::CommandTable::plan_merged`].
    MergedKeys,
    /// `MULTI`, `EXEC` and related commands.
    Transaction(TransactionCommand),
    /// `COMMAND` and its subcommands: [`crate::CommandTable::answer_command`].
    Command,
    /// `SCRIPT SHOW sha1`, of Valkey: any server may have the script.
    ScriptShow,
    /// `CONFIG GET pattern...`
    ConfigGet,
    /// `CONFIG SET` of [`crate::ServerParameter`]s without `operator_commands`, which only compares. No command has this policy.
    ConfigCompare,
    /// `CONFIG HELP`: [`crate::CommandTable::answer_help`].
    ConfigHelp,
    /// A subcommand of `CLIENT`.
    Client(ClientCommand),
    /// A subcommand of `SLOWLOG`.
    SlowLog(SlowLogCommand),
    /// A subcommand of `LATENCY`.
    Latency(LatencyCommand),
    /// `MONITOR`
    Monitor,
    /// `CLIENT TRACKING` and related commands.
    Tracking(TrackingCommand),
    /// `SUBSCRIBE` and related commands.
    PubSub(PubSubCommand),
    /// `HOTKEYS [count]`, and `HOTKEYS START` and others of Redis 8.6
    HotKeys,
    /// `HOTKEY`, the report of Samaritan
    HotKeyReport,
    /// A subcommand of `PROXY`.
    Proxy(ProxyCommand),
    /// A command about the nodes of a cluster, which the setting `cluster_clients` allows.
    Cluster(ClusterCommand),
    /// A command for operators, which the setting `operator_commands` allows.
    Operator(OperatorCommand),
}

impl LocalCommand {
    /// Whether the command sends requests to servers itself. It then runs alone: after the replies to all
    /// earlier requests of the client, and before any later one.
    #[must_use]
    pub const fn runs_alone(self) -> bool {
        match self {
            Self::AllServers(_)
            | Self::Blocking
            | Self::MergedKeys
            | Self::HotKeys
            | Self::ConfigGet
            | Self::ConfigCompare
            | Self::ScriptShow
            | Self::Transaction(
                TransactionCommand::Exec | TransactionCommand::Watch | TransactionCommand::Script,
            )
            | Self::Tracking(TrackingCommand::Change)
            | Self::PubSub(PubSubCommand::Subscribe(_)) => true,
            Self::Operator(operator) => operator.runs_alone(),
            _ => false,
        }
    }
}

/// The commands of transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionCommand {
    /// `MULTI`
    Multi,
    /// `EXEC`
    Exec,
    /// `DISCARD`
    Discard,
    /// `WATCH key...`
    Watch,
    /// `UNWATCH`
    Unwatch,
    /// A script of a restricted user, which runs as a transaction of its own. No command has this policy.
    Script,
}

/// The subcommands of `SLOWLOG`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlowLogCommand {
    /// `SLOWLOG GET [count] [PARTS]`
    Get,
    /// `SLOWLOG LEN`
    Len,
    /// `SLOWLOG RESET`
    Reset,
    /// `SLOWLOG HELP`: [`crate::CommandTable::answer_help`].
    Help,
}

/// The subcommands of `LATENCY` that the session answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LatencyCommand {
    /// `LATENCY LATEST`
    Latest,
    /// `LATENCY HISTORY event`
    History,
    /// `LATENCY RESET [event...]`
    Reset,
    /// `LATENCY HISTOGRAM [command...]`
    Histogram,
    /// `LATENCY DOCTOR`
    Doctor,
    /// `LATENCY HELP`: [`crate::CommandTable::answer_help`].
    Help,
}

/// The subcommands of `CLIENT` that the session answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCommand {
    /// `CLIENT ID`
    Id,
    /// `CLIENT SETNAME name`
    SetName,
    /// `CLIENT GETNAME`
    GetName,
    /// `CLIENT SETINFO LIB-NAME|LIB-VER text`, since 7.2
    SetInfo,
    /// `CLIENT INFO`
    Info,
    /// `CLIENT LIST [TYPE type] [ID id...]`
    List,
    /// `CLIENT KILL ...`
    Kill,
    /// `CLIENT UNBLOCK id [TIMEOUT|ERROR]`
    Unblock,
    /// `CLIENT REPLY ON|OFF|SKIP`
    Reply,
    /// `CLIENT NO-EVICT ON|OFF`, and `CLIENT NO-TOUCH ON|OFF` (since 7.2), which is answered in the same way
    NoEvict,
    /// `CLIENT CAPA capability...`, of Valkey. It has no effect, because the proxy never redirects.
    Capabilities,
    /// `CLIENT HELP`: [`crate::CommandTable::answer_help`].
    Help,
}

/// The commands for client-side caching.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrackingCommand {
    /// `CLIENT TRACKING ON|OFF [option...]`
    Change,
    /// `CLIENT CACHING YES|NO`
    Caching,
    /// `CLIENT GETREDIR`
    Redirection,
    /// `CLIENT TRACKINGINFO`
    Info,
}

/// Why a command is never forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    /// It applies to a single server, and the client cannot specify which one.
    OneServer,
    /// It is only used between servers, for example for replication.
    ServerLink,
    /// It changes the program of a server, so it must be sent to that server.
    OperatorOnly,
    /// It would affect all clients of the proxy, and the setting `operator_commands` is off.
    OperatorCommands,
    /// Like [`Self::OperatorCommands`], for a CONFIG SET that would have succeeded if the servers
    /// already had its values.
    OtherValue,
    /// It changes or blocks its connection to the server.
    SharedConnection,
    /// The proxy whose behavior Keyway imitates (setting `compat`) refuses it.
    Dialect,
    /// Scripts are disabled by the setting `session_scripts`.
    Scripts,
    /// The setting `refused_commands` lists it.
    Listed,
    /// It would see compressed values (setting `compression`).
    Compression,
}

impl RefusalReason {
    /// The reason in error texts for clients.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::OneServer => "it applies to a single server",
            Self::ServerLink => "it is only used between servers",
            Self::OperatorOnly => "it is for server administrators",
            Self::OperatorCommands => "the setting operator_commands allows it",
            Self::OtherValue => {
                "a server has another value: set it on all servers, or use the setting \
                 operator_commands"
            }
            Self::SharedConnection => "it may change or block connections that clients share",
            Self::Dialect => "disabled by the setting compat",
            Self::Scripts => "scripts are disabled",
            Self::Listed => "disabled by the setting refused_commands",
            Self::Compression => "it does not work with the setting compression",
        }
    }

    const fn describe_refused(self) -> &'static str {
        match self {
            Self::OneServer => "refused: it applies to a single server",
            Self::ServerLink => "refused: it is only used between servers",
            Self::OperatorOnly => "refused: it is for server administrators",
            Self::OperatorCommands | Self::OtherValue => {
                "refused without the setting operator_commands"
            }
            Self::SharedConnection => "refused: it may change or block shared connections",
            Self::Dialect => "refused: disabled by the setting compat",
            Self::Scripts => "refused: scripts are disabled",
            Self::Listed => "refused: disabled by the setting refused_commands",
            Self::Compression => "refused: it does not work with the setting compression",
        }
    }
}
