//! The help: the commands of `keyway admin` by task, and its general options only once. Only `--help` has what Codis needs.

use std::fmt::Write as _;

use clap::{Arg, Command};

const GENERAL_OPTIONS: &str = "General options";

/// The headings and their commands.
const TASKS: [(&str, &[&str]); 8] = [
    ("Look at a proxy", &["stats", "backends", "ping"]),
    ("Look at keys, with or without a dashboard", &["find", "hotkeys"]),
    ("Move slots, with or without a dashboard", &["slots", "readiness", "placement"]),
    ("Control a proxy", &["shutdown", "loglevel", "reset"]),
    (
        "Manage servers and proxies, with a dashboard",
        &["status", "events", "apply", "group", "proxies", "rebalance", "migrations", "assign"],
    ),
    (
        "Replace primaries, with a dashboard",
        &["promote", "maintenance", "drill", "health", "durability", "sentinels"],
    ),
    ("Measure, save, load and import keys, with a dashboard", &["keys", "import"]),
    ("Save the state of a dashboard", &["state", "recover"]),
];

/// The commands that `-h` leaves out, under their headings.
const RARE_TASKS: [(&str, &[&str]); 2] = [
    ("As in Codis", &["model", "fill", "start", "migrate"]),
    ("Earlier names", &["backup", "restore"]),
];

const CODIS_EXAMPLE: &str =
    "  keyway proxy --config proxy.toml --fillslots slots.json    like codis-proxy 3.2";

/// The flags of `keyway proxy` and `keyway serve` that `-h` leaves out, besides those under the heading Codis.
const CODIS_FLAGS: [&str; 8] = [
    "fillslots",
    "filesystem",
    "ulimit",
    "product_auth",
    "session_auth",
    "topology",
    "coordinator",
    "proxy_id",
];

/// Changes the help of the program, but not what it accepts.
pub(super) fn shortened(program: Command) -> Command {
    let short = |arg: Arg| {
        let is_rare =
            CODIS_FLAGS.contains(&arg.get_id().as_str()) || arg.get_help_heading() == Some("Codis");
        arg.hide_short_help(is_rare)
    };
    let examples = format!("{}\n{CODIS_EXAMPLE}", super::EXAMPLES);
    let more = format!("{}\n{examples}", listed(&program, &[("For Codis", &["ha"])]).trim_start());
    program
        .after_long_help(more)
        .mut_subcommand("ha", |ha| ha.hide(true))
        .mut_subcommand("serve", |serve| with_own_names(serve.mut_args(short)))
        .mut_subcommand("proxy", |proxy| proxy.mut_args(short).after_long_help(examples))
        .mut_subcommand("admin", by_task)
}

/// `keyway serve` still accepts the flags of Codis for passwords, but only shows its own.
fn with_own_names(serve: Command) -> Command {
    serve.mut_args(|arg| match arg.get_id().as_str() {
        "product_auth" | "session_auth" => arg.hide(true),
        "product_name" => {
            arg.help("Name of the product. The page shows it, unless it is the default")
        }
        _ => arg,
    })
}

/// Changes the help of `keyway admin`, but not what it accepts.
fn by_task(admin: Command) -> Command {
    let general =
        |arg: Arg| if arg.is_global_set() { arg.help_heading(GENERAL_OPTIONS) } else { arg };
    let admin = admin.mut_args(general);
    // Each subcommand gets hidden copies of the general options, so its help does not repeat them.
    let hidden: Vec<Arg> = admin.get_arguments().map(|arg| arg.clone().hide(true)).collect();
    let template = template(&admin);
    let examples = admin.get_after_help().cloned().unwrap_or_default();
    let more = format!("{}\n{examples}", listed(&admin, &RARE_TASKS).trim_start());
    admin
        .help_template(template)
        .after_long_help(more)
        .mut_subcommands(|command| with_hint(command.args(&hidden)))
}

fn with_hint(command: Command) -> Command {
    let hint =
        "`keyway admin --help` has the general options, such as --proxy, --dashboard and --json.";
    command.after_help(hint).mut_subcommands(with_hint)
}

fn template(admin: &Command) -> String {
    let header = super::STYLES.get_header();
    let tasks = listed(admin, &TASKS);
    format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n{tasks}\n\
         {header}{GENERAL_OPTIONS}:{header:#}\n{{options}}{{after-help}}"
    )
}

/// Some subcommands under their headings.
fn listed(parent: &Command, tasks: &[(&str, &[&str])]) -> String {
    let header = super::STYLES.get_header();
    let literal = super::STYLES.get_literal();
    let mut text = String::new();
    for (task, names) in tasks {
        // Writing to a string cannot fail.
        let _ = write!(text, "\n{header}{task}:{header:#}\n");
        for command in names.iter().filter_map(|name| parent.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().cloned();
            let _ = writeln!(text, "  {literal}{name:12}{literal:#} {}", about.unwrap_or_default());
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_long_help_has_what_codis_needs() {
        for (command, rare) in [
            ("", "\n  ha "),
            ("serve", "--topology"),
            ("proxy", "--http-addr"),
            ("admin", "\n  backup "),
        ] {
            let has = |flag| {
                let words = ["keyway"].into_iter().chain(command.split_whitespace()).chain([flag]);
                crate::cli::program()
                    .try_get_matches_from(words)
                    .unwrap_err()
                    .to_string()
                    .contains(rare)
            };
            assert_eq!((has("-h"), has("--help")), (false, true), "{command}");
        }
    }

    #[test]
    fn serve_shows_its_own_names_and_accepts_those_of_codis() {
        let parse = |words: &[&str]| crate::cli::program().try_get_matches_from(words);
        let help = parse(&["keyway", "serve", "--help"]).unwrap_err().to_string();
        assert!(
            help.contains("--server-password")
                && !help.contains("_auth")
                && !help.contains("codis-demo"),
            "{help}"
        );
        parse(&["keyway", "serve", "--product_auth", "a", "--session-auth", "b"]).unwrap();
    }

    #[test]
    fn each_command_is_listed_once() {
        let program = crate::cli::program();
        let commands = program.find_subcommand("admin").unwrap().get_subcommands();
        let mut names: Vec<_> = commands.map(Command::get_name).collect();
        let mut listed: Vec<_> =
            TASKS.iter().chain(&RARE_TASKS).flat_map(|(_, names)| names.to_vec()).collect();
        names.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, names);
    }
}
