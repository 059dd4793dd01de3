//! The `keyway` program.
//!
//! Exit status: 0 on success, 1 on failure, 2 if the command line or the settings of the proxy are invalid.
//! The help of some commands lists further values, and docs/operating/upgrade.md the one after a hot restart.

mod admin;
mod cli;
mod commands;
mod dashboard;
mod hot_restart;
mod process;
mod proxy;
mod samaritan_services;
mod serve;
mod setup;
mod start;
mod state;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use crate::cli::Cli;
use crate::hot_restart::detach;
use crate::process::output;
use crate::process::output::Failure;

/// The exit status for invalid settings. An invalid command line has this status too.
const STATUS_INVALID_SETTINGS: u8 = 2;

/// Other programs that a link to this program can replace, and the commands that do their work.
const REPLACED: &[(&str, &str)] = &[
    ("codis-proxy", "proxy"),
    ("reborn-proxy", "proxy"),
    ("codis-dashboard", "dashboard"),
    ("codis-ha", "ha"),
];

/// Runs the command of the arguments of the process. `version` is the text of `--version`.
pub fn main(version: &'static str) -> ExitCode {
    let given: Vec<OsString> = std::env::args_os().collect();
    let result = match given.split_first() {
        Some((name, command)) if name == detach::HELPER => {
            detach::run_helper(command).map_err(Failure::Other)
        }
        _ => cli::program()
            .version(version)
            .try_get_matches_from(arguments(given))
            .map_err(cli::redaction::without_passwords)
            .and_then(|matches| Cli::read(&matches))
            .map_err(Failure::Usage)
            .and_then(commands::run),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure::Usage(error)) => error.exit(),
        Err(Failure::Status(status)) => ExitCode::from(status),
        Err(Failure::Settings(error)) => failed(&error, ExitCode::from(STATUS_INVALID_SETTINGS)),
        Err(Failure::Other(error)) => failed(&error, ExitCode::FAILURE),
    }
}

fn failed(error: &anyhow::Error, status: ExitCode) -> ExitCode {
    output::report("error", &format!("{error:#}"));
    status
}

/// The command line. With the name of another program, this one runs the command that replaces it.
fn arguments(mut arguments: Vec<OsString>) -> Vec<OsString> {
    if let Some(translated) = cli::samaritan::translated(&arguments) {
        return translated;
    }
    let name = arguments.first().and_then(|program| Path::new(program).file_name());
    let replaced = name.and_then(|name| REPLACED.iter().find(|(known, _)| name == *known));
    // `--version` is a flag of the program, so no command is inserted before it.
    if let Some((_, command)) = replaced
        && arguments.get(1).is_none_or(|first| first != "--version")
    {
        arguments.insert(1, command.into());
    }
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(given: &str, expected: &str) {
        let given = given.split(' ').map(OsString::from).collect();
        let expected: Vec<OsString> = expected.split(' ').map(OsString::from).collect();
        assert_eq!(arguments(given), expected);
    }

    #[test]
    fn a_link_with_the_name_of_another_program_replaces_it() {
        check("/opt/bin/codis-proxy --ncpu=4", "/opt/bin/codis-proxy proxy --ncpu=4");
        check("codis-proxy", "codis-proxy proxy");
        check("codis-proxy --version", "codis-proxy --version");
        check("codis-dashboard --ncpu=4", "codis-dashboard dashboard --ncpu=4");
        check("codis-ha --interval=5", "codis-ha ha --interval=5");
        check("keyway proxy h:1", "keyway proxy h:1");
    }
}
