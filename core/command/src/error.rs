//! Errors of building the command table. They can only be caused by a mistake in the embedded data,
//! which a test finds.

use thiserror::Error;

/// The embedded data or the policies are invalid.
#[derive(Debug, Error)]
pub enum TableError {
    /// The data file is not JSON.
    #[error("the command data is not valid JSON")]
    Json(#[from] serde_json::Error),
    /// A part of the data file has an unexpected format.
    #[error("the command data has no valid `{part}` in `{command}`")]
    Form {
        /// The command with the invalid entry.
        command: String,
        /// The invalid part.
        part: &'static str,
    },
    /// A command of the data file has no policy.
    #[error("command `{command}` has no policy")]
    NoPolicy {
        /// The command's name.
        command: String,
    },
    /// A policy is for a command that is not in the data file.
    #[error("the policy of `{command}` has no command")]
    NoCommand {
        /// The name in the policy table.
        command: String,
    },
    /// A command has several policies or entries.
    #[error("command `{command}` is defined twice")]
    Duplicate {
        /// The command's name.
        command: String,
    },
    /// There are more commands than the table can contain.
    #[error("too many commands")]
    TooMany,
}
