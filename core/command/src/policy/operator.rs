//! The commands for operators. They concern all clients of the servers, so the proxy refuses them
//! unless the setting `operator_commands` is on.

/// How the proxy handles a command for operators if the setting allows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorPolicy {
    /// Forwarded to the slot of its key.
    Keyed,
    /// All servers would return the same, so one of them is asked.
    AnyServer,
    /// The session runs it.
    Local(OperatorCommand),
}

/// A command for operators that the session runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorCommand {
    /// Sent to all servers. The replies are merged.
    AllServers,
    /// `DEBUG subcommand ...`: sent to all servers, or to the server of its key.
    Debug,
    /// `CONFIG GET pattern...`, with the parameters of the servers
    ConfigGet,
    /// `CONFIG SET parameter value...`
    ConfigSet,
    /// `CONFIG RESETSTAT`, for the servers and for the proxy
    ResetStat,
    /// `REPLCONF`, `PSYNC` and `SYNC`: the client gets the replication stream of all servers
    Replicate,
    /// `ACL LOG [count|RESET]`, for the servers and for the proxy
    AclLog,
    /// `CLIENT PAUSE ms [WRITE|ALL]`, for the clients of this proxy
    Pause,
    /// `CLIENT UNPAUSE`
    Unpause,
}

impl OperatorPolicy {
    /// The description of the policy in docs/reference/commands.md.
    pub(crate) const fn describe(self) -> &'static str {
        match self {
            Self::Keyed => "refused; with `operator_commands`: forwarded",
            Self::AnyServer => "refused; with `operator_commands`: forwarded to one backend",
            Self::Local(OperatorCommand::Debug) => {
                "refused; with `operator_commands`: sent to all servers, or to that of its key"
            }
            Self::Local(OperatorCommand::ConfigSet) => {
                "refused, unless it [changes nothing](#parameters); with `operator_commands`: \
                 sent to all servers"
            }
            Self::Local(OperatorCommand::Replicate) => {
                "refused; with `operator_commands`: one replication stream for all servers"
            }
            Self::Local(command) if command.runs_alone() => {
                "refused; with `operator_commands`: sent to all servers, replies merged"
            }
            Self::Local(_) => "refused; with `operator_commands`: answered by the proxy",
        }
    }
}

impl OperatorCommand {
    /// Whether the command sends requests to servers.
    pub(crate) const fn runs_alone(self) -> bool {
        match self {
            Self::AllServers
            | Self::AclLog
            | Self::Debug
            | Self::ConfigGet
            | Self::ConfigSet
            | Self::ResetStat
            | Self::Replicate => true,
            Self::Pause | Self::Unpause => false,
        }
    }
}
