//! Output and exit status of commands.

use std::io::{self, ErrorKind, IsTerminal as _, Write as _};

use crate::process::logging::escaped;

/// The reason why a command failed.
pub(crate) enum Failure {
    /// The command line is invalid: exit status 2.
    Usage(clap::Error),
    /// The settings are invalid: exit status 2.
    Settings(anyhow::Error),
    /// Other errors: exit status 1.
    Other(anyhow::Error),
    /// An exit status without a message.
    Status(u8),
}

impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Other(error.into())
    }
}

/// Whether standard output shows colours.
pub(crate) fn has_colours() -> bool {
    io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none()
}

/// Prints to standard output. A closed pipe, such as that of `head`, is not an error.
pub(crate) fn print(text: &[u8]) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

/// Prints lines to standard error with a prefix such as `warning`. Control characters are escaped, because the
/// text may come from a server.
pub(crate) fn report(word: &str, text: &str) {
    let mut stderr = io::stderr().lock();
    for line in text.lines() {
        // Standard error may be closed.
        let _ = writeln!(stderr, "{word}: {}", escaped(line));
    }
}
