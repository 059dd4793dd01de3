//! The commands of the program.

mod admin;
mod backups;
mod check;
mod completions;
mod dashboard;
mod default_config;
mod ha;
mod hash_password;
mod import;
mod man;
mod metrics;
mod placement;
mod product;
mod proxy;
mod serve;
mod slots;

use crate::cli::{Cli, Command};
use crate::process::output::{self, Failure};

/// Runs the command.
pub(crate) fn run(cli: Cli) -> Result<(), Failure> {
    match cli.command {
        None => default_config::run(),
        Some(Command::Proxy(args)) if args.default_config => default_config::run(),
        Some(Command::Proxy(args)) => proxy::run(&args),
        Some(Command::Serve(args)) => serve::run(&args),
        Some(Command::Setup(args)) => Ok(output::print(crate::setup::run(&args)?.as_bytes())?),
        Some(Command::Dashboard(args)) => dashboard::run(&args),
        Some(Command::Ha(args)) => ha::run(&args),
        Some(Command::Admin(args)) => admin::run(*args),
        Some(Command::HashPassword) => hash_password::run(),
        Some(Command::Check { file, topology, dashboard }) => {
            check::run(&file, topology.as_deref(), dashboard)
        }
        Some(Command::Completions { shell }) => completions::run(shell),
        Some(Command::Metrics { .. }) => metrics::run(),
        Some(Command::Man { directory: Some(directory), .. }) => man::write_all(&directory),
        Some(Command::Man { command, directory: None }) => man::run(command),
    }
}
