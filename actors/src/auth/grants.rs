//! The permissions of a login, as far as the proxy can evaluate them.
//!
//! For a user of `acl_file`, the proxy decides everything. For a user of the servers, the proxy allows a
//! request without asking them only while all of these conditions hold:
//!
//! * all servers have answered recently, and the proxy understands all their rules;
//! * no user has been changed through this proxy since;
//! * a server has allowed the same command before. So if a server's version puts a command into
//!   other ACL categories than the proxy does, the proxy still allows nothing that the server
//!   denies.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use acl::{AclPermissions, AclUser};
use command::{Args, Command, CommandId, KeyAccess};
use routing::BackendAddr;

use crate::worker::Worker;

/// How long the rules of the servers are used after they were asked for.
const VALID_MS: u64 = 3000;

/// The rules of a user on each server that has answered.
pub(crate) type RulesByServer = Vec<(BackendAddr, Vec<Vec<u8>>)>;

/// The permissions of a login: from the ACL file, or as the servers have reported them.
pub(crate) enum Grants {
    File(Arc<AclUser>),
    Servers(ServerGrants),
}

/// A user whose scripts have to be restricted: see `script_user.rs`.
pub(crate) struct ScriptUser {
    pub(crate) name: Box<str>,
    /// The permissions of the user; `None` if they are not known.
    pub(crate) grants: Option<Rc<Grants>>,
}

/// The permissions of a user of the servers.
pub(crate) struct ServerGrants {
    pub(super) rules: RulesByServer,
    /// The permissions on the servers, without duplicates. `None` if a rule is not understood.
    permissions: Option<Vec<AclPermissions>>,
    /// Whether a server has allowed a command before, by the id of the command.
    confirmed: Box<[Cell<bool>]>,
    /// When all servers were last asked and have answered.
    pub(super) asked: Cell<Option<Moment>>,
}

/// A time of the worker's clock, and the number of changes of users until then.
#[derive(Clone, Copy)]
pub(crate) struct Moment {
    ms: u64,
    changes: u64,
}

impl Moment {
    pub(super) fn now(worker: &Worker) -> Self {
        Self { ms: worker.clock.now_ms(), changes: worker.shared.users.changes() }
    }
}

impl ServerGrants {
    pub(super) fn new(rules: RulesByServer, worker: &Worker) -> Self {
        let mut permissions: Option<Vec<_>> =
            rules.iter().map(|(_, rules)| AclPermissions::of(rules)).collect();
        if let Some(permissions) = &mut permissions {
            permissions.dedup();
        }
        let confirmed = vec![Cell::new(false); worker.commands.len()].into();
        Self { rules, permissions, confirmed, asked: Cell::default() }
    }

    /// Whether the proxy may allow requests with this command.
    #[inline]
    fn covers(&self, worker: &Worker, command: CommandId) -> bool {
        let now = Moment::now(worker);
        self.confirmed.get(command.index()).is_some_and(Cell::get)
            && self
                .asked
                .get()
                .is_some_and(|asked| asked.changes == now.changes && now.ms < asked.ms + VALID_MS)
    }

    /// Whether a request needs no check by a server.
    pub(crate) fn allows(&self, worker: &Worker, command: &Command, args: &Args<'_>) -> bool {
        let allows =
            |one: &AclPermissions| one.check(&worker.commands, Some(command), args).is_ok();
        self.covers(worker, command.id())
            && self.permissions.as_ref().is_some_and(|all| all.iter().all(allows))
    }

    /// Notes that a server has allowed a request with this command. Commands for administrators are never
    /// confirmed, so the servers always check them.
    pub(crate) fn confirm(&self, command: &Command) {
        if let Some(confirmed) = self.confirmed.get(command.id().index()) {
            confirmed.set(!command.is_for_administrators());
        }
    }
}

impl Grants {
    /// Whether [`Self::allows_key`] may be used for a command.
    #[inline]
    pub(crate) fn covers(&self, worker: &Worker, command: CommandId) -> bool {
        match self {
            Self::File(_) => true,
            Self::Servers(grants) => grants.covers(worker, command),
        }
    }

    /// Whether a request with one key is allowed.
    #[inline]
    pub(crate) fn allows_key(&self, command: CommandId, key: &[u8], needed: KeyAccess) -> bool {
        let allows = |one: &AclPermissions| one.allows_key(command, key, needed);
        match self {
            Self::File(user) => allows(&user.permissions),
            Self::Servers(grants) => {
                grants.permissions.as_ref().is_some_and(|all| all.iter().all(allows))
            }
        }
    }

    /// The arguments of `ACL SETUSER` for the same permissions on a server.
    pub(crate) fn rules_on(&self, server: &BackendAddr) -> Option<&[Vec<u8>]> {
        match self {
            Self::File(user) => Some(&user.rules),
            Self::Servers(grants) => {
                grants.rules.iter().find(|(addr, _)| addr == server).map(|(_, rules)| &rules[..])
            }
        }
    }
}
