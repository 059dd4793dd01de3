//! The rules that decide where a request of a transaction is executed: at once, by the proxy, or by the
//! server.

use command::{
    AllServersCommand, Args, LocalCommand, OperatorCommand, Plan, Planned, PubSubCommand,
    Rejection, TrackingCommand, TransactionCommand,
};

use crate::auth::secret_parameters::may_get_secret;
use crate::worker::Thresholds;

/// Whether a request is executed at once, even if a transaction is open.
pub(super) fn is_immediate(planned: &Planned<'_>) -> bool {
    use TransactionCommand::{Discard, Exec, Multi, Watch};
    matches!(
        planned.plan,
        Plan::Local(
            LocalCommand::Transaction(Multi | Exec | Discard | Watch)
                | LocalCommand::Quit
                | LocalCommand::Reset
        )
    )
}

/// Whether the proxy answers a queued command itself. This includes SCAN, because the client has a cursor of
/// the proxy.
pub(super) fn is_step_of_proxy(local: LocalCommand) -> bool {
    !local.runs_alone()
        || matches!(
            local,
            LocalCommand::HotKeys
                | LocalCommand::ConfigGet
                | LocalCommand::ConfigCompare
                | LocalCommand::AllServers(AllServersCommand::Scan)
        )
}

/// Whether a command changes the connection of the client.
pub(super) fn changes_connection(local: LocalCommand) -> bool {
    use PubSubCommand::{Subscribe, Unsubscribe};
    matches!(
        local,
        LocalCommand::Hello
            | LocalCommand::Auth
            | LocalCommand::Monitor
            | LocalCommand::Tracking(TrackingCommand::Change)
            | LocalCommand::PubSub(Subscribe(_) | Unsubscribe(_))
            | LocalCommand::Operator(OperatorCommand::Replicate)
    )
}

/// Whether a command for operators concerns the state of the proxy or passwords, so that the only server cannot
/// answer it alone.
pub(super) fn needs_proxy(command: OperatorCommand, args: &Args<'_>) -> bool {
    match command {
        OperatorCommand::AclLog => true,
        OperatorCommand::ConfigGet => {
            may_get_secret(args) || args.iter().skip(2).any(Thresholds::matches)
        }
        OperatorCommand::ConfigSet => args.iter().skip(2).step_by(2).any(Thresholds::matches),
        _ => false,
    }
}

pub(super) fn is_config(command: OperatorCommand) -> bool {
    matches!(command, OperatorCommand::ConfigGet | OperatorCommand::ConfigSet)
}

/// Whether a request of DEBUG is DEBUG SLEEP. In a transaction, it pauses the server of the transaction, not
/// all servers.
pub(super) fn is_sleep(args: &Args<'_>) -> bool {
    args.get(1).is_some_and(|subcommand| subcommand.eq_ignore_ascii_case(b"sleep"))
}

/// Whether Redis queues the request, and returns this error when the transaction runs.
pub(super) fn is_found_later(rejection: &Rejection, args: &Args<'_>) -> bool {
    match rejection {
        Rejection::ClusterDisabled => true,
        // MSET with a key that lacks its value has enough arguments to be queued. Redis only
        // notices the odd number when it runs the command.
        Rejection::WrongArity { command } => &**command == "mset" && args.len() > 2,
        _ => false,
    }
}

/// The argument of SELECT, if there is such a database. Otherwise the proxy answers the request.
pub(super) fn database(args: &Args<'_>, databases: usize) -> Option<u16> {
    let text = std::str::from_utf8(args.get(1)?).ok()?;
    let index: u16 = text.parse().ok()?;
    // A server refuses a sign and leading zeros.
    (usize::from(index) < databases && index.to_string() == text).then_some(index)
}
