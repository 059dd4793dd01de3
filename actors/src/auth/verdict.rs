//! Whether an ACL user may send a request: by the rules of `acl_file`, or by asking the servers with ACL DRYRUN.
//!
//! | request                      | servers that must allow it                |
//! |------------------------------|-------------------------------------------|
//! | with keys                    | the primaries of its keys                 |
//! | a command for all servers    | all of them                               |
//! | EXEC                         | those of its requests                     |
//! | others                       | the first one that answers                |
//!
//! The rules and ACL DRYRUN both only see the arguments. Requests that can do more than their arguments show
//! need a [`UserScope`].
//!
//! Bounds: the deadlines of all requests on shared connections.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use acl::{AclPermissions, UserScope};
use bytes::Bytes;
use command::{Args, Command, CommandTable, LocalCommand, OperatorCommand, Policy};
use resp::value::Value;
use routing::BackendAddr;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::secret_parameters::sets_password;
use crate::auth::login::{Login, LoginStatus};
use crate::message::client_error::text;
use crate::servers::Servers;
use crate::stats::slow_log::argv::is_secret;
use crate::users::acl_log::shown;
use crate::worker::Worker;

const PLACEHOLDER: &[u8] = b"(redacted)";

/// After this time, all servers are asked about a request without keys.
const FIRST_SERVER_PATIENCE: Duration = Duration::from_millis(250);

/// The options follow `MIGRATE host port key database timeout`.
const MIGRATE_OPTIONS_START: usize = 6;

/// What the servers have decided about a request.
pub(crate) enum Verdict {
    Allowed,
    Denied(Denial),
    /// The request is AUTH or HELLO with the name of an ACL user.
    Login(Login, LoginStatus),
}

/// Receives a verdict, with the time at which the servers have answered.
pub(crate) type PendingVerdict = Rc<Cell<Option<(Box<Verdict>, Instant)>>>;

/// Why a request is not executed.
pub(crate) struct Denial {
    /// The error for the client.
    pub(crate) error: String,
    /// The reason and the object for ACL LOG; `None` if the check has failed.
    pub(crate) logged: Option<(&'static str, String)>,
}

/// The check of one request.
pub(crate) struct DryRun {
    request: Bytes,
    /// The database of the request. Users of Valkey can be restricted to some databases.
    pub(crate) database: u16,
    /// The servers that must allow the request. If empty, the server of the login is asked first.
    servers: Vec<BackendAddr>,
    command: String,
    scope: UserScope,
}

impl Verdict {
    /// Whether the servers have not decided.
    pub(crate) fn is_unchecked(&self) -> bool {
        match self {
            Self::Allowed => false,
            Self::Denied(denial) => denial.error == text::ACL_UNCHECKED,
            Self::Login(_, status) => *status == LoginStatus::Unknown,
        }
    }
}

impl Denial {
    /// A denial without an entry in the ACL log.
    pub(crate) fn unlogged(error: &str) -> Self {
        Self { error: error.to_owned(), logged: None }
    }

    /// Why the rules of `acl_file` do not allow a request.
    pub(crate) fn by_rules(
        permissions: &AclPermissions,
        commands: &CommandTable,
        command: Option<&Command>,
        args: &Args<'_>,
    ) -> Option<Self> {
        let name = || {
            shown(
                command
                    .map_or(args.get(0).unwrap_or_default(), |command| command.name().as_bytes()),
            )
        };
        let (reason, object) = match permissions.check(commands, command, args) {
            Ok(()) => {
                let scope = scope_of(commands, command, args);
                return (permissions.scope() < scope).then(|| Self::of_scope(name(), scope));
            }
            Err(acl::Denial::Command) => ("command", name()),
            Err(acl::Denial::Key(key)) => ("key", shown(key)),
            Err(acl::Denial::Channel(channel)) => ("channel", shown(channel)),
        };
        Some(Self { error: text::no_permission(reason, &object), logged: Some((reason, object)) })
    }

    fn of_scope(command: String, scope: UserScope) -> Self {
        let rules = if scope == UserScope::AllKeys { "~*" } else { "+@all ~* &*" };
        Self { error: text::needs_rules(&command, rules), logged: Some(("command", command)) }
    }

    /// Parses a reply such as `This user has no permissions to access the 'k' key`.
    fn of_server(text: &[u8]) -> Self {
        let mut reasons = ["key", "channel"].into_iter();
        let reason = reasons.find(|reason| text.ends_with(reason.as_bytes())).unwrap_or("command");
        let is_quote = |byte: &u8| *byte == b'\'';
        let quotes = text.iter().position(is_quote).zip(text.iter().rposition(is_quote));
        let (reason, object) = match quotes.and_then(|(first, last)| text.get(first + 1..last)) {
            Some(object) => (reason, shown(object)),
            // Valkey: `User u has no permissions to access database 1`.
            None => {
                ("database", shown(text.rsplit(|byte| *byte == b' ').next().unwrap_or_default()))
            }
        };
        Self { error: text::no_permission(reason, &object), logged: Some((reason, object)) }
    }
}

impl DryRun {
    pub(crate) fn new(worker: &Worker, login: &Login, args: &Args<'_>, database: u16) -> Self {
        let commands = &worker.commands;
        let command = commands.plan(args).command;
        let keys = commands.request_keys(args);
        let mut servers = Vec::new();
        for key in &keys {
            let owner = worker.servers.slot_owners.of(worker.current_slot_of(database, key));
            let addr = owner.and_then(|id| worker.stats.backends.addr_of(id));
            if let Some(addr) = addr
                && !servers.contains(&addr)
            {
                servers.push(addr);
            }
        }
        if let Some(Policy::Local(LocalCommand::AllServers(_) | LocalCommand::Operator(_))) =
            command.map(Command::policy)
        {
            servers.clone_from(&worker.servers.with_slots.borrow());
        }
        let name =
            command.map_or(args.get(0).unwrap_or_default(), |command| command.name().as_bytes());
        let scope = scope_of(commands, command, args);
        // SELECT does not depend on the current database, which the server may not have. So it is
        // checked in database 0.
        let database = if name == b"select" { 0 } else { database };
        let request = login.dry_run(without_passwords(command, args).into_iter());
        Self { request, database, servers, command: shown(name), scope }
    }

    /// Lets one server of a transaction check the requests of the transaction that have no keys.
    pub(crate) fn join(checks: &mut [Self]) {
        let Some(server) = checks.iter().find_map(|check| check.servers.first().cloned()) else {
            return;
        };
        for check in checks {
            if check.servers.is_empty() {
                check.servers.push(server.clone());
            }
        }
    }

    /// Succeeds only if all responsible servers allow the request.
    pub(crate) async fn ask(mut self, servers: &Servers, login: &Login) -> Result<(), Denial> {
        let replies = if self.servers.is_empty() {
            Vec::from_iter(ask_any(servers, login, &self.request).await)
        } else {
            servers.ask_all(&self.servers, &self.request).await
        };
        if replies.is_empty() {
            return Err(Denial::unlogged(text::ACL_UNCHECKED));
        }
        for reply in replies {
            match Value::decode(&reply).ok().flatten().map(|(value, _)| value) {
                Some(Value::Simple(status)) if status == "OK" => {}
                Some(Value::Bulk(text)) => return Err(Denial::of_server(&text)),
                // The server does not know the command, so only the proxy has it, and no rule can
                // allow it. It needs a user that may do everything. CLIENT SETINFO is exempt,
                // because libraries send it when they connect.
                Some(Value::Error(error)) if error.starts_with("ERR Command '") => {
                    if self.command != "client|setinfo" {
                        self.scope = UserScope::Everything;
                    }
                }
                Some(Value::Error(error)) if error.starts_with("ERR User '") => {
                    login.revoke();
                    return Err(Denial::unlogged(text::ACL_REVOKED));
                }
                _ => return Err(Denial::unlogged(text::ACL_UNCHECKED)),
            }
        }
        if login.scope.get() >= self.scope {
            return Ok(());
        }
        Err(Denial::of_scope(self.command, self.scope))
    }
}

/// Asks the server of the login, and also the other servers if it is slow or cannot decide.
async fn ask_any(servers: &Servers, login: &Login, request: &Bytes) -> Option<Bytes> {
    let mut running = JoinSet::new();
    let ask = |addr: BackendAddr| {
        let servers = servers.clone();
        let request = request.clone();
        async move { servers.ask(&addr, &request).await }
    };
    let decides = |reply: &Bytes| {
        ["+", "$", "-ERR Command '", "-ERR User '"]
            .iter()
            .any(|start| reply.starts_with(start.as_bytes()))
    };
    let first = login.server.borrow().clone()?;
    running.spawn_local(ask(first.clone()));
    if let Ok(Some(Ok(reply))) = timeout(FIRST_SERVER_PATIENCE, running.join_next()).await
        && decides(&reply)
    {
        return Some(reply);
    }
    for other in servers.worker().servers.with_slots.borrow().iter().filter(|addr| **addr != first)
    {
        running.spawn_local(ask(other.clone()));
    }
    loop {
        if let Ok(reply) = running.join_next().await?
            && decides(&reply)
        {
            return Some(reply);
        }
    }
}

/// The words of a request with a placeholder for each password: the slow log of a server shows all arguments of
/// ACL DRYRUN. The server must find the same keys as in the original.
fn without_passwords<'a>(command: Option<&Command>, args: &Args<'a>) -> Vec<&'a [u8]> {
    let mut words: Vec<&[u8]> = args.iter().collect();
    match command.filter(|command| command.hides_arguments()) {
        Some(command) if command.name() == "migrate" => {
            let mut options = words.iter_mut().skip(MIGRATE_OPTIONS_START);
            while let Some(option) = options.next() {
                // The server reads an option up to its first NUL byte.
                let name = option.split(|byte| *byte == 0).next().unwrap_or_default();
                let count = match &name.to_ascii_lowercase()[..] {
                    b"copy" | b"replace" => 0,
                    b"auth" => 1,
                    b"auth2" => 2,
                    _ => break,
                };
                for word in options.by_ref().take(count) {
                    *word = PLACEHOLDER;
                }
            }
        }
        // The other commands with passwords have no keys.
        Some(command) => {
            for (index, word) in words.iter_mut().enumerate() {
                if is_secret(args, command, index) {
                    *word = PLACEHOLDER;
                }
            }
        }
        None => {}
    }
    words
}

fn scope_of(commands: &CommandTable, command: Option<&Command>, args: &Args<'_>) -> UserScope {
    match command {
        Some(command) => required_scope(command, args),
        // A command of a module or of a newer server. Without keys, it may search all of them.
        None if commands.request_keys(args).is_empty() => UserScope::AllKeys,
        None => UserScope::Limited,
    }
}

/// What a request can access beyond its arguments. The server executes it as the user of the proxy.
pub(crate) fn required_scope(command: &Command, args: &Args<'_>) -> UserScope {
    match command.policy() {
        // Only proxies have these commands, which show the keys of all users.
        _ if ["proxy", "hotkey", "slots"].iter().any(|start| command.name().starts_with(start)) => {
            UserScope::Everything
        }
        // The following requests of the client go directly to the server.
        Policy::Local(LocalCommand::Operator(OperatorCommand::Replicate)) => UserScope::Everything,
        // With the password of the proxy, a client may do everything.
        Policy::Local(LocalCommand::Operator(OperatorCommand::ConfigSet))
            if sets_password(args) =>
        {
            UserScope::Everything
        }
        // A pattern of BY or GET reads keys that the arguments do not name.
        Policy::Sort if args.iter().skip(2).any(|arg| arg.contains(&b'*')) => UserScope::AllKeys,
        _ => UserScope::Limited,
    }
}
