//! The help of `keyway admin`: its commands by task, and its general options only once.

use std::fmt::Write as _;

use clap::{Arg, Command};

const GENERAL_OPTIONS: &str = "General options";

/// The headings and their commands.
const TASKS: [(&str, &[&str]); 7] = [
    ("Look at a proxy", &["stats", "backends", "find", "hotkeys", "model", "ping"]),
    ("Move slots, with or without a dashboard", &["slots", "readiness", "placement"]),
    ("Control a proxy", &["fill", "start", "shutdown", "loglevel", "reset"]),
    (
        "Manage servers and proxies, with a dashboard",
        &[
            "status",
            "events",
            "apply",
            "group",
            "proxies",
            "rebalance",
            "migrate",
            "migrations",
            "assign",
        ],
    ),
    (
        "Replace primaries, with a dashboard",
        &["promote", "maintenance", "drill", "durability", "sentinels"],
    ),
    ("Measure, save, load and import keys, with a dashboard", &["keys", "import"]),
    ("Save the state of a dashboard", &["backup", "restore", "recover"]),
];

/// Changes the help of `keyway admin`, but not what it accepts.
pub(super) fn by_task(admin: Command) -> Command {
    let general = |arg: Arg| match arg.is_global_set() {
        true => arg.help_heading(GENERAL_OPTIONS),
        false => arg,
    };
    let admin = admin.mut_args(general);
    let hidden: Vec<Arg> = admin.get_arguments().map(|arg| arg.clone().hide(true)).collect();
    let template = template(&admin);
    admin.help_template(template).mut_subcommands(|command| with_hint(command.args(&hidden)))
}

fn with_hint(command: Command) -> Command {
    let hint =
        "`keyway admin --help` has the general options, such as --proxy, --dashboard and --json.";
    command.after_help(hint).mut_subcommands(with_hint)
}

fn template(admin: &Command) -> String {
    let (header, literal) = (super::STYLES.get_header(), super::STYLES.get_literal());
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (task, names) in TASKS {
        // Writing to a string cannot fail.
        let _ = write!(text, "\n{header}{task}:{header:#}\n");
        for command in names.iter().filter_map(|name| admin.find_subcommand(name)) {
            let (name, about) = (command.get_name(), command.get_about().cloned());
            let _ = writeln!(text, "  {literal}{name:12}{literal:#} {}", about.unwrap_or_default());
        }
    }
    format!("{text}\n{header}{GENERAL_OPTIONS}:{header:#}\n{{options}}{{after-help}}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_listed_once() {
        let program = crate::cli::program();
        let commands = program.find_subcommand("admin").unwrap().get_subcommands();
        let mut names: Vec<_> = commands.map(Command::get_name).collect();
        let mut listed: Vec<_> = TASKS.iter().flat_map(|(_, names)| names.to_vec()).collect();
        names.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, names);
    }
}
