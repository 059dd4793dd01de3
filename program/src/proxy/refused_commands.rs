//! Warnings about the setting `refused_commands`, when a proxy starts.

use command::{CommandTable, Dialect};
use slog::{Logger, warn};

/// Commands that Samaritan refuses. It has no passwords, so its operators rely on that refusal.
const UNSAFE_AFTER_SAMARITAN: [&str; 3] = ["flushall", "flushdb", "keys"];

/// Warns if the setting may protect less than the operator expects.
pub(crate) fn warn_about(commands: &CommandTable, log: &Logger) {
    for name in commands.unknown_refused() {
        warn!(
            log,
            "`refused_commands` has an unknown name: check its spelling, unless a module has this \
             command";
            "command" => name
        );
    }
    let allowed = Vec::from_iter(
        UNSAFE_AFTER_SAMARITAN.into_iter().filter(|name| !commands.is_refused(name)),
    );
    if commands.dialect() == Dialect::Samaritan && !allowed.is_empty() {
        warn!(
            log,
            "clients may use commands that Samaritan refuses: to refuse them, list them in \
             KEYWAY_REFUSED_COMMANDS";
            "commands" => allowed.join(",")
        );
    }
}
