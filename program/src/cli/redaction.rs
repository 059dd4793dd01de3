//! Removes passwords from the errors of clap, which quote whole arguments. The errors of a service end up in its log.

use std::error::Error as _;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use routing::quotable;

/// Returns `error` with only the harmless part of an argument that may be a URL or a connection
/// string.
pub(crate) fn without_passwords(mut error: clap::Error) -> clap::Error {
    let kind = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        _ => ContextKind::InvalidValue,
    };
    if let Some(ContextValue::String(given)) = error.get(kind) {
        // Our parsers never quote a password. So if the cause contains the whole input, the input
        // is harmless, and stays.
        let is_quoted = error.source().is_some_and(|cause| cause.to_string().contains(given));
        if !is_quoted && given.contains([':', '=', '@']) {
            let shown = quotable(given).into_owned();
            error.insert(kind, ContextValue::String(shown));
        }
    }
    error
}
