//! The command line of `keyway setup`.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args};

use super::settings::usage_error_of;
use super::values;
use crate::setup::{Fsync, Host, PASSWORD_VARIABLE, Program, Rotated};

/// Create and maintain a site of three or more machines
///
/// It writes the certificates, settings and services: a folder for each machine, and the files for
/// HAProxy, Prometheus and `keyway admin`. Then it prints the remaining steps. With --run, it also
/// executes them, through your `ssh`.
///
/// Run it again for each task of the upkeep. It remembers the machines and options, and keeps all
/// passwords.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct SetupArgs {
    /// The directory for all files. Keep it, and keep it secret
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) task: SiteTask,
    /// The Debian package of Keyway. Machines with an earlier version are upgraded, and the directory
    /// keeps a copy for new machines
    #[arg(long, value_name = "FILE")]
    pub(crate) package: Option<PathBuf>,
    /// Also replace files that you have edited; they are kept as FILE.edited. Also drop the load balancers
    /// that --balancer omits
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) execution: Execution,
}

/// What a run of `keyway setup` changes.
#[derive(Args, Clone, Debug, Default, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "flags")]
pub(crate) struct SiteTask {
    /// The IP addresses or names of new machines. The first three get etcd
    #[arg(value_name = "HOST")]
    pub(crate) hosts: Vec<Host>,
    /// The `maxmemory` of each server, such as `4gb`. A machine has one server more than a group has
    /// replicas, and needs twice their memory [default: 1gb]
    #[arg(long, value_name = "BYTES", value_parser = values::bytes)]
    pub(crate) memory: Option<u64>,
    /// The replicas of each group [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=4))]
    pub(crate) replicas: Option<u16>,
    /// A Redis whose keys move to the machines, as `redis://:PASSWORD@HOST:PORT`. Repeat this for its replicas
    #[arg(long, value_name = "URL", env = "KEYWAY_SETUP_EXISTING", hide_env_values = true)]
    pub(crate) existing: Vec<String>,
    /// The keys are a cache: full servers evict them, and nothing is saved
    #[arg(long)]
    pub(crate) cache: bool,
    /// When the servers write to their disks. With `always`, a power failure of all machines loses no
    /// acknowledged write, and writes are slower [default: everysec]
    #[arg(long, value_name = "WHEN", ignore_case = true)]
    pub(crate) fsync: Option<Fsync>,
    /// A file with the variables of restic, such as `RESTIC_REPOSITORY=s3:URL`. Each backup is then copied there
    #[arg(long, value_name = "FILE")]
    pub(crate) restic: Option<PathBuf>,
    /// The program of the servers [default: redis]
    #[arg(long, value_name = "NAME", ignore_case = true)]
    pub(crate) server: Option<Program>,
    /// The address or name to which applications connect. Repeat this for each one, also for those that
    /// the site has already [default: 127.0.0.1, for an HAProxy on each machine of the application]
    #[arg(long, value_name = "HOST")]
    pub(crate) balancer: Vec<Host>,
    /// The password that the applications have today, for a new site; prefer the variable. With --rotate, the flag gives their next one. Empty: they have none [default: a random one]
    #[arg(long, value_name = "PASSWORD")]
    #[arg(env = PASSWORD_VARIABLE, hide_env_values = true)]
    pub(crate) client_password: Option<String>,
    /// Applications connect without TLS, as they do today. For a new site; all other connections keep TLS
    #[arg(long)]
    pub(crate) no_client_tls: bool,
    /// The name of the product [default: keyway]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Renew the certificates of all machines, for two years
    #[arg(long)]
    pub(crate) renew: bool,
    /// The machine that HOST replaces. Both may have the same address
    #[arg(long, value_name = "OLD")]
    pub(crate) replace: Option<Host>,
    /// Move the keys away from a machine, and remove it
    #[arg(long, value_name = "OLD", conflicts_with_all = ["hosts", "replace"])]
    pub(crate) remove: Option<Host>,
    /// Reboot a machine, after other servers have taken over from it
    #[arg(
        long,
        value_name = "HOST",
        conflicts_with_all = ["hosts", "remove", "restart", "upgrade"]
    )]
    pub(crate) reboot: Option<Host>,
    /// Restart the servers, etcd and Keyway, on one machine after the other
    #[arg(long)]
    pub(crate) restart: bool,
    /// Install the newest packages of the servers and of etcd, and restart them, on one machine after the other
    #[arg(long)]
    pub(crate) upgrade: bool,
    /// Change passwords and private keys, with a time in which the old and the new ones work. Without a list: all
    #[arg(
        long,
        value_name = "LIST",
        num_args = 0..=1,
        require_equals = true,
        value_delimiter = ','
    )]
    #[arg(
        ignore_case = true,
        conflicts_with_all = ["hosts", "remove", "reboot", "restart", "upgrade"]
    )]
    #[arg(conflicts_with_all = ["memory", "replicas", "fsync", "server"])]
    pub(crate) rotate: Option<Vec<Rotated>>,
}

/// Whether and how `keyway setup` executes its steps.
#[derive(Args)]
#[command(next_help_heading = "Execution")]
#[expect(clippy::struct_excessive_bools, reason = "flags")]
pub(crate) struct Execution {
    /// Show the steps, ask, and execute them. It stops at the first failure; repeat the command to continue
    #[arg(long)]
    pub(crate) run: bool,
    /// Do not ask
    #[arg(long, requires = "run")]
    pub(crate) no_confirm: bool,
    /// The applications have switched to the new address or secrets: go on with the next steps
    #[arg(long = "continue", conflicts_with_all = ["supersede", "done", "undo"])]
    pub(crate) continues: bool,
    /// Leave out the command that has failed, because you have done its work
    #[arg(long, requires = "run", conflicts_with_all = ["supersede", "done"])]
    pub(crate) skip: bool,
    /// Go on even if the site is not healthy, for example because its certificates have expired
    #[arg(long, requires = "run")]
    pub(crate) no_health_checks: bool,
    /// Begin this task although the last one is not finished. It takes over the remaining work
    #[arg(long, conflicts_with_all = ["done", "undo"])]
    pub(crate) supersede: bool,
    /// You have run the remaining steps of the last task yourself
    #[arg(long, conflicts_with = "undo")]
    pub(crate) done: bool,
    /// Take back the last task, of which no step has changed a machine
    #[arg(long, conflicts_with_all = ["run", "package"])]
    pub(crate) undo: bool,
}

/// Words that would follow a switch such as `--cache` if it took a value.
const SWITCH_VALUES: [&str; 6] = ["yes", "no", "true", "false", "on", "off"];

/// Options that can be repeated, and so seem to take a list.
const REPEATED_OPTIONS: [&str; 2] = ["balancer", "existing"];

/// So many hosts in a row are the machines of a new site, wherever they stand.
const MACHINES_MIN: usize = 3;

impl SetupArgs {
    /// Refuses a word that would become a machine or the directory, although it was probably meant as something else.
    pub(super) fn check_words(&self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let doubt = self
            .value_of_switch()
            .or_else(|| self.second_value_of_option(matches))
            .or_else(|| self.machine_as_directory());
        doubt.map_or(Ok(()), |text| Err(usage_error_of("setup", &text)))
    }

    fn value_of_switch(&self) -> Option<String> {
        let word = self.task.hosts.iter().find(|host| SWITCH_VALUES.contains(&host.as_str()))?;
        Some(format!(
            "`{word}` would become a machine: a switch such as --cache takes no value, so give it \
             alone or leave it out"
        ))
    }

    fn second_value_of_option(&self, matches: &ArgMatches) -> Option<String> {
        let positions: Vec<usize> = matches.indices_of("hosts")?.collect();
        for option in REPEATED_OPTIONS {
            if matches.value_source(option) != Some(ValueSource::CommandLine) {
                continue;
            }
            for value in matches.indices_of(option).into_iter().flatten() {
                // One or two hosts right after the value were probably meant as further values.
                let following = (value + 1..).take_while(|next| positions.contains(next)).count();
                if (1..MACHINES_MIN).contains(&following) {
                    let place = positions.iter().position(|position| *position == value + 1)?;
                    return Some(format!(
                        "`{}` would become a machine: repeat --{option} for each value, or name \
                         the machines before the options",
                        self.task.hosts.get(place)?
                    ));
                }
            }
        }
        None
    }

    /// Finds `r1` in `keyway setup r1 r2 r3 r4`.
    fn machine_as_directory(&self) -> Option<String> {
        let name = self.dir.to_str()?;
        let without_digits = |text: &str| text.replace(|letter: char| letter.is_ascii_digit(), "");
        let domain_of = |text: &str| text.split_once('.').map(|(_, domain)| domain.to_owned());
        let is_alike = |host: &Host| {
            without_digits(host.as_str()) == without_digits(name)
                || domain_of(name).is_some_and(|domain| domain_of(host.as_str()) == Some(domain))
        };
        let is_machine = name.parse::<Host>().is_ok() && self.task.hosts.iter().any(is_alike);
        (is_machine && !self.dir.exists()).then(|| {
            format!(
                "the first argument is the directory for the files, but `{name}` looks like a \
                 machine. If it is the directory, write `./{name}`"
            )
        })
    }
}
