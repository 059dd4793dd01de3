//! Whether a server has executed a command, by its statistics.

use net::client::{has_info_section, info_field};

use crate::server::{ServerConn, ServerError};

/// What a server reports about the calls of one command. The value changes with each call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CommandCalls {
    /// Its INFO has no section Commandstats.
    Unknown,
    Never,
    /// The line of the command.
    Counted(String),
}

impl CommandCalls {
    /// `command` is in lower case. The names of a module's commands are not.
    pub(crate) async fn of(conn: &mut ServerConn, command: &str) -> Result<Self, ServerError> {
        let info = conn.info("commandstats").await?.to_lowercase();
        Ok(match info_field(&info, &format!("cmdstat_{command}")) {
            Some(line) => Self::Counted(line.to_owned()),
            None if has_info_section(&info, "Commandstats") => Self::Never,
            None => Self::Unknown,
        })
    }
}
