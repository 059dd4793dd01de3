//! The error texts for requests that the proxy refuses.
//!
//! If Redis has an error text for the same problem, it is used unchanged, because clients compare
//! it. Names and arguments from the client are truncated and have no line breaks, as in Redis.

#[cfg(test)]
mod tests;

use crate::Args;
use crate::Command;
use crate::Dialect;
use crate::named_slot::SlotFault;
use crate::policy::RefusalReason;

/// Maximum size of a name, and of the list of arguments, in error texts. The same as in Redis.
const SHOWN_BYTES_MAX: usize = 128;

/// Commands whose arity a Codis 2.0 proxy checks itself, in addition to PING and MSET.
const CODIS2_OWN: [&str; 2] = ["auth", "select"];

/// Commands whose arity a Codis 3.2 proxy checks itself.
const CODIS3_OWN: [&str; 8] =
    ["auth", "del", "exists", "mget", "mset", "select", "slotsinfo", "slotsscan"];

/// The reply to a fan-out if a part has an invalid reply.
pub(crate) const UNEXPECTED_PART_REPLY: &str =
    "ERR unexpected reply from a backend to a part of the request";

/// Appended to the error of a part if other parts of the same request may have succeeded.
pub(crate) const OTHER_PARTS: &str = "; other parts of this request may have been executed";

/// The error for a pattern of SORT, after the name of its option. It begins like that of a Redis Cluster.
const SORT_PATTERN: &str = " option of SORT denied: its pattern can select keys on other servers, \
                            give it the hash tag of the sorted key";

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// Unknown command.
    UnknownCommand {
        /// The name, truncated.
        name: Box<[u8]>,
        /// The first arguments, quoted and truncated.
        args: Box<[u8]>,
    },
    /// The command is not in the table, and no server has answered the request to describe it.
    Undescribed,
    /// Unknown subcommand of a container.
    UnknownSubcommand {
        /// The name of the container in upper case.
        container: Box<[u8]>,
        /// The name of the subcommand, truncated.
        name: Box<[u8]>,
    },
    /// Wrong number of arguments.
    WrongArity {
        /// The full name of the command.
        command: Box<str>,
    },
    /// The keys are in several slots, and the command cannot be split.
    CrossSlot,
    /// The BY pattern of SORT may read keys in other slots.
    SortBy,
    /// A GET pattern of SORT may read keys in other slots.
    SortGet,
    /// The command is for Redis Cluster.
    ClusterDisabled,
    /// Invalid slot number.
    NamedSlot {
        /// The argument, truncated.
        given: Box<[u8]>,
        /// Why it is invalid.
        fault: SlotFault,
    },
    /// Syntax error in a command that the proxy answers itself.
    Syntax,
    /// `COMMAND GETKEYS` with an unknown command.
    GetKeysUnknownCommand,
    /// `COMMAND GETKEYS` with a command without keys.
    GetKeysNoKeys,
    /// `COMMAND GETKEYS` with a wrong number of arguments for the command.
    GetKeysWrongArity,
    /// `COMMAND GETKEYS` with a request whose keys cannot be found.
    GetKeysInvalidArguments,
    /// The table does not contain the command, and its keys are unknown.
    UnknownKeys {
        /// The full name of the command.
        command: Box<str>,
    },
    /// The command uses keys that the request does not name, such as those of an index.
    UnnamedKeys {
        /// The full name of the command.
        command: Box<str>,
    },
    /// The script builds keys that may be on another server than its declared ones.
    UncoveredScript,
    /// The proxy never forwards the command.
    Refused {
        /// The full name of the command.
        command: Box<str>,
        /// The reason.
        refusal: RefusalReason,
    },
}

impl Rejection {
    pub(crate) fn unknown_command(args: &Args<'_>) -> Self {
        let mut shown = Vec::new();
        for arg in args.iter().skip(1) {
            let remaining = SHOWN_BYTES_MAX.saturating_sub(shown.len());
            if remaining == 0 {
                break;
            }
            shown.push(b'\'');
            shown.extend_from_slice(c_text(arg, remaining));
            shown.extend_from_slice(b"' ");
        }
        let name = c_text(args.get(0).unwrap_or_default(), SHOWN_BYTES_MAX);
        Self::UnknownCommand { name: name.into(), args: shown.into() }
    }

    /// Refuses a subcommand that its container does not have.
    #[must_use]
    pub fn unknown_subcommand(container: &[u8], name: &[u8]) -> Self {
        let container = container.to_ascii_uppercase().into();
        Self::UnknownSubcommand { container, name: c_text(name, SHOWN_BYTES_MAX).into() }
    }

    pub(crate) fn wrong_arity(command: &Command) -> Self {
        Self::WrongArity { command: command.spelled_name() }
    }

    pub(crate) fn refused(command: &Command, refusal: RefusalReason) -> Self {
        Self::Refused { command: command.name.clone(), refusal }
    }

    pub(crate) fn named_slot(given: &[u8], fault: SlotFault) -> Self {
        Self::NamedSlot { given: c_text(given, SHOWN_BYTES_MAX).into(), fault }
    }

    /// Whether the request is valid if one server has all slots.
    #[must_use]
    pub const fn is_about_slots(&self) -> bool {
        matches!(
            self,
            Self::CrossSlot
                | Self::SortBy
                | Self::SortGet
                | Self::UnknownKeys { .. }
                | Self::UnnamedKeys { .. }
        )
    }

    /// Whether Redis returns this error even if the client has not authenticated.
    #[must_use]
    pub const fn precedes_auth(&self) -> bool {
        match self {
            Self::UnknownCommand { .. }
            | Self::UnknownSubcommand { .. }
            | Self::WrongArity { .. } => true,
            Self::CrossSlot
            | Self::SortBy
            | Self::SortGet
            | Self::ClusterDisabled
            | Self::NamedSlot { .. }
            | Self::Syntax
            | Self::Undescribed
            | Self::GetKeysUnknownCommand
            | Self::GetKeysNoKeys
            | Self::GetKeysWrongArity
            | Self::GetKeysInvalidArguments
            | Self::UnknownKeys { .. }
            | Self::UnnamedKeys { .. }
            | Self::UncoveredScript
            | Self::Refused { .. } => false,
        }
    }

    /// Returns the error text with its prefix. May contain invalid UTF-8 from the client.
    #[must_use]
    pub fn to_client(&self) -> Vec<u8> {
        match self {
            Self::UnknownCommand { name, args } => {
                one_line(&[b"ERR unknown command '", name, b"', with args beginning with: ", args])
            }
            Self::UnknownSubcommand { container, name } => {
                one_line(&[b"ERR unknown subcommand '", name, b"'. Try ", container, b" HELP."])
            }
            // Redis also reports that the transaction was discarded.
            Self::WrongArity { command } if &**command == "exec" => one_line(&[
                b"EXECABORT Transaction discarded because of: wrong number of arguments for '",
                command.as_bytes(),
                b"' command",
            ]),
            Self::WrongArity { command } => one_line(&[
                b"ERR wrong number of arguments for '",
                command.as_bytes(),
                b"' command",
            ]),
            Self::CrossSlot => b"CROSSSLOT Keys in request don't hash to the same slot".to_vec(),
            Self::SortBy => one_line(&[b"ERR BY", SORT_PATTERN.as_bytes()]),
            Self::SortGet => one_line(&[b"ERR GET", SORT_PATTERN.as_bytes()]),
            Self::ClusterDisabled => b"ERR This instance has cluster support disabled".to_vec(),
            Self::NamedSlot { given, fault } => {
                one_line(&[b"ERR parse slotnum '", given, b"' failed, ", &fault.describe(given)])
            }
            Self::Syntax => b"ERR syntax error".to_vec(),
            Self::Undescribed => b"ERR backend is down, the request was not sent".to_vec(),
            Self::GetKeysUnknownCommand => b"ERR Invalid command specified".to_vec(),
            Self::GetKeysNoKeys => b"ERR The command has no key arguments".to_vec(),
            Self::GetKeysWrongArity => {
                b"ERR Invalid number of arguments specified for command".to_vec()
            }
            Self::GetKeysInvalidArguments => {
                b"ERR Invalid arguments specified for command".to_vec()
            }
            Self::UnknownKeys { command } => one_line(&[
                b"ERR command '",
                command.as_bytes(),
                b"' works only if one server has all slots, because the proxy does not know its \
                  keys",
            ]),
            Self::UnnamedKeys { command } => one_line(&[
                b"ERR command '",
                command.as_bytes(),
                b"' works only if one server has all slots, because it uses keys that the \
                  request does not name",
            ]),
            Self::UncoveredScript => b"CROSSSLOT the script uses keys that it does not declare, \
                and no rule keeps them together: see `keyway admin placement suggest`"
                .to_vec(),
            Self::Refused { command, refusal } => one_line(&[
                b"ERR command '",
                command.as_bytes(),
                b"' is not allowed through this proxy (",
                refusal.reason().as_bytes(),
                b")",
            ]),
        }
    }

    /// Appends the error as a reply to the request `args`, with the error text of the dialect if it
    /// has its own. This applies to forbidden commands, and to the arity of commands that these
    /// proxies check themselves.
    pub fn encode_in(&self, dialect: Dialect, args: &Args<'_>, out: &mut Vec<u8>) {
        match dialect {
            Dialect::Redis => return self.encode(out),
            Dialect::Samaritan => return encode_line(&self.to_samaritan_client(args), out),
            Dialect::Codis1 | Dialect::Codis2 | Dialect::Codis3 | Dialect::Reborn => {}
        }
        let is_forbidden = matches!(self, Self::Refused { .. }) || dialect.forbids(args);
        let has_own_arity = match (dialect, self) {
            (Dialect::Codis3, Self::WrongArity { command }) => CODIS3_OWN.contains(&&**command),
            (Dialect::Codis2, Self::WrongArity { command }) => {
                // Codis 2.0 only checks MSET if it has more than one pair. A shorter one gets the
                // error of the server.
                CODIS2_OWN.contains(&&**command) || (&**command == "mset" && args.len() > 3)
            }
            _ => false,
        };
        let name = c_text(args.get(0).unwrap_or_default(), SHOWN_BYTES_MAX).to_ascii_uppercase();
        let text = match dialect {
            Dialect::Codis3 if is_forbidden => {
                one_line(&[b"ERR handle request, command '", &name, b"' is not allowed"])
            }
            // Codis 1.9 and 2.0 close the connection without an error, so there is no text to
            // imitate.
            Dialect::Codis1 | Dialect::Codis2 if is_forbidden => {
                one_line(&[b"ERR command '", &name, b"' is not allowed"])
            }
            Dialect::Reborn if is_forbidden => one_line(&[&name, b" not allowed"]),
            _ if has_own_arity => {
                one_line(&[b"ERR wrong number of arguments for '", &name, b"' command"])
            }
            _ => self.to_client(),
        };
        encode_line(&text, out);
    }

    /// The error text of Samaritan. Other errors of its clients are those of the servers.
    fn to_samaritan_client(&self, args: &Args<'_>) -> Vec<u8> {
        let name = c_text(args.get(0).unwrap_or_default(), SHOWN_BYTES_MAX);
        match self {
            Self::Refused { refusal: RefusalReason::Compression, .. } => one_line(&[
                b"ERR command '",
                &name.to_ascii_lowercase(),
                b"' is disabled in compress mode",
            ]),
            Self::UnknownCommand { .. } | Self::UnknownSubcommand { .. } | Self::Refused { .. } => {
                one_line(&[b"ERR unsupported command '", name, b"'"])
            }
            Self::WrongArity { command } if args.len() < 2 || &**command == "mset" => {
                b"invalid request".to_vec()
            }
            _ => self.to_client(),
        }
    }

    /// Appends the error as a reply.
    pub fn encode(&self, out: &mut Vec<u8>) {
        encode_line(&self.to_client(), out);
    }
}

fn encode_line(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'-');
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}

/// Returns at most `max` bytes up to the first zero byte, as Redis prints them.
fn c_text(bytes: &[u8], max: usize) -> &[u8] {
    let shown = bytes.get(..max).unwrap_or(bytes);
    shown.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// Joins the pieces and replaces line breaks, which would end the error reply.
fn one_line(pieces: &[&[u8]]) -> Vec<u8> {
    let mut text = pieces.concat();
    for byte in &mut text {
        if matches!(byte, b'\r' | b'\n') {
            *byte = b' ';
        }
    }
    text
}
