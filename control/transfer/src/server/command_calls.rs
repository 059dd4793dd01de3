//! Whether a server has executed a command, by its statistics.

use net::client::{has_info_section, info_field};

use crate::server::{ServerConn, ServerError};

/// What a server reports about the calls of one command. The value changes with each call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CommandCalls {
    /// The INFO of the server has no section Commandstats.
    Unknown,
    Never,
    /// The line of the command.
    Counted(String),
}

impl CommandCalls {
    /// Asks a server about the calls of `command`, which must be in lower case. INFO is converted to lower
    /// case, because the commands of modules may have other spellings there.
    pub(crate) async fn of(conn: &mut ServerConn, command: &str) -> Result<Self, ServerError> {
        let info = conn.info("commandstats").await?.to_lowercase();
        Ok(match info_field(&info, &format!("cmdstat_{command}")) {
            Some(line) => Self::Counted(line.to_owned()),
            None if has_info_section(&info, "Commandstats") => Self::Never,
            None => Self::Unknown,
        })
    }
}
