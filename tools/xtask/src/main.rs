//! Self-checks and generators of the repository: `cargo run -p keyway-xtask -- <task>`.
//!
//! Each task is a module with one entry point.

#[cfg(test)]
mod demo_tests;
mod format;
mod gen_commands;
mod gen_docs;
mod gen_rules;
mod repository;
mod tidy;

use clap::Parser;
use clap::Subcommand;

/// Self-checks and generators of the repository.
#[derive(Parser)]
#[command(name = "xtask")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Checks that the code is formatted, and that rustfmt skips none of it.
    Format,
    /// Queries the commands of Redis and Valkey servers and writes them to `core/command/data`.
    GenCommands(gen_commands::Options),
    /// Writes `docs/reference/commands.md` from the command table.
    GenDocs(gen_docs::Options),
    /// Writes `docs/internals/rules.md` from the comments and documents that state numbered rules.
    GenRules,
    /// Checks the repository's own rules, which other tools do not check.
    Tidy,
}

fn main() -> anyhow::Result<()> {
    match Cli::parse().task {
        Task::Format => format::run(),
        Task::GenCommands(options) => gen_commands::run(&options),
        Task::GenDocs(options) => gen_docs::run(&options),
        Task::GenRules => gen_rules::run(),
        Task::Tidy => tidy::run(),
    }
}
