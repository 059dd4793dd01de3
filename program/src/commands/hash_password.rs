//! `keyway hash-password`: hashes the password of a user of a dashboard.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};

use anyhow::{Context as _, anyhow};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::process::output;
use crate::process::output::Failure;

const PASSWORD_BYTES_MAX: u64 = 4096;

/// Reads one line from standard input, and prints its hash.
pub(crate) fn run() -> Result<(), Failure> {
    let stdin = io::stdin();
    let terminal = if stdin.is_terminal() { tcgetattr(&stdin).ok() } else { None };
    if let Some(mut silent) = terminal.clone() {
        silent.local_modes = (silent.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
        tcsetattr(&stdin, OptionalActions::Now, &silent).context("hide the input")?;
        let _ = write!(io::stderr(), "Password: ");
    }
    let mut line = String::new();
    let read = stdin.lock().take(PASSWORD_BYTES_MAX + 1).read_line(&mut line);
    if let Some(before) = terminal {
        let _ = tcsetattr(&stdin, OptionalActions::Now, &before);
    }
    let password = line.trim_end_matches(['\r', '\n']);
    if read.context("read the password")? as u64 > PASSWORD_BYTES_MAX || password.is_empty() {
        return Err(anyhow!(
            "standard input must have a password of at most {PASSWORD_BYTES_MAX} bytes"
        )
        .into());
    }
    let hash = web::hash_password(password).map_err(anyhow::Error::msg)?;
    Ok(output::print(format!("{hash}\n").as_bytes())?)
}
