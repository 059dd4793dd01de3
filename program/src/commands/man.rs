//! `keyway man`: prints a manual page in roff.

use std::path::Path;

use anyhow::Context as _;
use clap::{CommandFactory as _, ValueEnum as _};
use clap_mangen::Man;

use crate::cli::{Cli, Page};
use crate::process::output;
use crate::process::output::Failure;

/// Writes the pages of all commands.
pub(crate) fn write_all(directory: &Path) -> Result<(), Failure> {
    let written = clap_mangen::generate_to(Cli::command(), directory);
    Ok(written.with_context(|| format!("write to `{}`", directory.display()))?)
}

/// Prints the page of a command, or of the program.
pub(crate) fn run(page: Option<Page>) -> Result<(), Failure> {
    let mut command = Cli::command();
    command.build();
    if let Some(page) = page.and_then(|page| page.to_possible_value()) {
        let name = page.get_name();
        let found = command.find_subcommand(name).context("find the command")?;
        // The page of `keyway proxy` is `keyway-proxy`.
        command = found.clone().name(format!("keyway-{name}"));
    }
    let mut text = Vec::new();
    Man::new(command).render(&mut text)?;
    Ok(output::print(&text)?)
}
