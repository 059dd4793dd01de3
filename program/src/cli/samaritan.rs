//! The command line and the environment of Samaritan. Its flags have one dash or two.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;

/// The flags of Samaritan that have a value.
const FLAGS: [&str; 5] = ["config", "data", "pidfile", "id", "service"];

const DEFAULT_FILE: &str = "/etc/samaritan.yaml";
const DEFAULT_DATA: &str = "/data/run/samaritan";
const PIDFILE_NAME: &str = "samaritan.pid";

/// The script for hot restarts sets this to the id of the running process.
const PARENT_VARIABLE: &str = "__Samaritan_Parent__";

/// For how long a replaced process serves its TCP connections.
const DRAIN_VARIABLE: &str = "__Samaritan_Parent_Terminate_Time__";
const DRAIN_DEFAULT: Duration = Duration::from_mins(6);

/// Flags for a file with services.
#[derive(Args)]
#[command(next_help_heading = "Samaritan")]
pub(crate) struct SamaritanArgs {
    /// Directory for samaritan.pid, unless there is --pidfile
    #[arg(long, value_name = "DIR", hide_short_help = true)]
    pub(crate) data: Option<PathBuf>,
    /// Replaces `instance.belong` of the file, as --id replaces `instance.id`
    #[arg(
        long,
        value_name = "NAME",
        hide_short_help = true,
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) service: Option<String>,
    /// The command line was that of Samaritan, so the file has services whatever its name is.
    #[arg(long = "as-samaritan", hide = true)]
    pub(crate) is_chosen: bool,
}

impl SamaritanArgs {
    /// The file with the services, if the command line is that of Samaritan and names none.
    pub(crate) fn default_file(&self) -> Option<&Path> {
        self.is_chosen.then_some(Path::new(DEFAULT_FILE))
    }

    /// The pidfile if the command line names none. The default directory is only used if it exists.
    pub(crate) fn default_pidfile(&self) -> anyhow::Result<Option<PathBuf>> {
        if let Some(data) = &self.data {
            std::fs::create_dir_all(data)
                .with_context(|| format!("create `{}`", data.display()))?;
            return Ok(Some(data.join(PIDFILE_NAME)));
        }
        let data = Path::new(DEFAULT_DATA);
        let is_usable =
            self.is_chosen && rustix::fs::access(data, rustix::fs::Access::WRITE_OK).is_ok();
        Ok(is_usable.then(|| data.join(PIDFILE_NAME)))
    }
}

/// Whether Samaritan's script for hot restarts has started this process to replace another one.
pub(crate) fn has_parent() -> bool {
    std::env::var(PARENT_VARIABLE).is_ok_and(|pid| pid.parse::<u32>().is_ok_and(|pid| pid > 0))
}

/// For how long this process serves its TCP connections when it is replaced. An invalid value is ignored, as in Samaritan.
pub(crate) fn drain_time() -> Duration {
    let given = std::env::var(DRAIN_VARIABLE).ok();
    given
        .and_then(|text| config::parse_duration_in(&text, Duration::from_secs(1)).ok())
        .unwrap_or(DRAIN_DEFAULT)
}

/// Translates a command line of Samaritan into the arguments of `keyway proxy`, with the program in front.
/// Returns `None` for any other command line.
pub(crate) fn translated(arguments: &[OsString]) -> Option<Vec<OsString>> {
    let (program, given) = arguments.split_first()?;
    let is_link = Path::new(program).file_name().is_some_and(|name| name == "samaritan");
    let flags = match given {
        [command, flags @ ..] if command == "proxy" => flags,
        [first, ..] if !first.as_encoded_bytes().starts_with(b"-") => return None,
        flags => flags,
    };
    if (is_link && flags.iter().any(|flag| flag == "--version"))
        || flags.iter().any(|flag| flag == "-version")
    {
        return Some(vec![program.clone(), "--version".into()]);
    }
    if !is_link && !flags.iter().any(has_one_dash) {
        return None;
    }
    let mut translated = vec![program.clone(), "proxy".into(), "--as-samaritan".into()];
    for flag in flags {
        // clap needs two dashes: `-config` becomes `--config`.
        let mut word = OsString::from(if has_one_dash(flag) { "-" } else { "" });
        word.push(flag);
        translated.push(word);
    }
    Some(translated)
}

/// Whether an argument is a flag of Samaritan with one dash, such as `-config` or `-config=FILE`.
fn has_one_dash(argument: &OsString) -> bool {
    let argument = argument.to_string_lossy();
    let name = argument.split('=').next().and_then(|flag| flag.strip_prefix('-'));
    name.is_some_and(|name| FLAGS.contains(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(given: &str, expected: Option<&str>) {
        let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        assert_eq!(translated(&words(given)), expected.map(words));
    }

    #[test]
    fn only_command_lines_of_samaritan_are_translated() {
        check("/bin/samaritan", Some("/bin/samaritan proxy --as-samaritan"));
        check(
            "samaritan --config a -id=b",
            Some("samaritan proxy --as-samaritan --config a --id=b"),
        );
        check(
            "keyway --replace -config a",
            Some("keyway proxy --as-samaritan --replace --config a"),
        );
        check("keyway proxy -pidfile p -c a", Some("keyway proxy --as-samaritan --pidfile p -c a"));
        check("samaritan -version", Some("samaritan --version"));
        for other in
            ["keyway", "keyway --version", "keyway proxy --config a.yaml", "keyway admin find -id"]
        {
            check(other, None);
        }
    }
}
