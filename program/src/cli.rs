//! The command line.
//!
//! Flags for settings are strings here. The crate `config` parses them, so flags, environment variables and
//! the settings file accept the same values.

mod admin;
mod backups;
mod dashboard;
mod ha;
mod help;
mod keys;
mod placement;
mod product;
pub(crate) mod redaction;
pub(crate) mod samaritan;
mod serve;
pub(crate) mod settings;
mod setup;
#[cfg(test)]
mod tests;
mod tls;
pub(crate) mod values;

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::builder::styling::{AnsiColor, Styles};
use clap::parser::ValueSource;
use clap::{
    ArgMatches, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum,
};
use routing::BackendAddr;

pub(crate) use admin::{AdminArgs, AdminCommand, MoveArgs, SlotsCommand};
pub(crate) use backups::BackupCommand;
pub(crate) use dashboard::{DashboardArgs, DashboardCommand, ImportArgs};
pub(crate) use ha::HaArgs;
pub(crate) use keys::{
    CheckArgs, Duplicates, ImportCommand, KeysCommand, LoadArgs, SaveArgs, UsageArgs,
};
pub(crate) use placement::{ChangeArgs, PlacementCommand};
pub(crate) use product::{
    ApplyArgs, GroupCommand, HealthArgs, MigrationsCommand, ProductCommand, ProxiesCommand,
    SentinelsCommand,
};
pub(crate) use serve::ServeArgs;
pub(crate) use setup::{Execution, SetupArgs, SiteTask};
pub(crate) use tls::TlsArgs;

const STYLES: Styles = Styles::styled()
    .header(AnsiColor::Green.on_default().bold())
    .usage(AnsiColor::Green.on_default().bold())
    .literal(AnsiColor::Cyan.on_default().bold())
    .placeholder(AnsiColor::Cyan.on_default());

const EXAMPLES: &str = "\
Examples:
  keyway serve 127.0.0.1:6379 127.0.0.1:6380    two servers behind one address, with a dashboard
  keyway proxy 127.0.0.1:6379 127.0.0.1:6380    the same without a dashboard
  keyway admin slots move --slots 0-99 --to 127.0.0.1:6381    move slots to a third server
  keyway admin status                           servers, proxies and problems
  keyway proxy --cluster 127.0.0.1:7000         a Redis Cluster behind one address";

/// Keyway: many Redis or Valkey servers behind one address
///
/// A proxy that shards keys over Redis or Valkey servers. Clients see a single server.
/// All servers and proxies behind one address are a product, and a dashboard manages it.
#[derive(Parser)]
#[command(
    name = "keyway",
    verbatim_doc_comment,
    version,
    styles = STYLES,
    after_help = EXAMPLES,
    arg_required_else_help = true,
    args_conflicts_with_subcommands = true
)]
pub(crate) struct Cli {
    /// Print a commented configuration file with every setting, and exit
    #[arg(long)]
    pub(crate) default_config: bool,
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

impl Cli {
    /// Reads the arguments. For commands that both a proxy and a dashboard can execute, a flag overrides an
    /// environment variable.
    pub(crate) fn read(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut cli = Self::from_arg_matches(matches)?;
        if let (Some(Command::Setup(args)), Some((_, setup))) = (&cli.command, matches.subcommand())
        {
            args.check_words(setup)?;
        }
        if let (Some(Command::Admin(args)), Some((_, admin))) =
            (&mut cli.command, matches.subcommand())
        {
            let is_flag = |name| admin.value_source(name) == Some(ValueSource::CommandLine);
            args.is_config_inherited = !is_flag("config");
            if let AdminCommand::Product(command) = &args.command {
                // Only an explicit `--proxy` without `--dashboard` names a proxy here. The
                // subcommands of `proxies` have their own argument `proxy`, whose value clap also
                // puts into this global one, so it is cleared for them, too.
                if !is_flag("proxy")
                    || is_flag("dashboard")
                    || matches!(command, ProductCommand::Proxies { .. })
                {
                    args.proxy.clear();
                }
            } else if args.command.may_be_for_dashboards()
                && is_flag("dashboard")
                && !is_flag("proxy")
                && !is_flag("config")
            {
                args.proxy.clear();
                args.skips_proxy = true;
            }
        }
        Ok(cli)
    }
}

/// The command line with the help that users see. Completions and manual pages list all options of each command.
pub(crate) fn program() -> clap::Command {
    help::shortened(Cli::command())
}

/// A command of the program.
#[derive(Subcommand)]
pub(crate) enum Command {
    Serve(Box<ServeArgs>),
    Setup(Box<SetupArgs>),
    Proxy(Box<ProxyArgs>),
    Dashboard(Box<DashboardArgs>),
    Ha(Box<HaArgs>),
    Admin(Box<AdminArgs>),
    /// Check a configuration file
    ///
    /// Prints errors with their line. The exit status is 0 if the file is valid, else 1.
    /// Environment variables are ignored. Files of Samaritan end with .yaml or .yml. For a file of
    /// twemproxy or predixy, the error explains whether Keyway can replace that proxy.
    Check {
        /// The file; `-` reads standard input
        file: PathBuf,
        /// The `--topology` of the proxy, for old files without this setting
        #[arg(long, value_name = "KIND", value_parser = NonEmptyStringValueParser::new())]
        topology: Option<String>,
        /// Check the file as the settings of a dashboard, not of a proxy
        #[arg(long, conflicts_with = "topology")]
        dashboard: bool,
    },
    /// Hash the password of a user of a dashboard
    ///
    /// Reads one line from standard input. The result can replace the password in the setting `users`.
    HashPassword,
    /// Describe the metrics of a proxy
    ///
    /// The admin API of a running proxy provides them to Prometheus at /metrics.
    Metrics {
        /// Print name, type, labels and description of every metric in Markdown
        #[arg(long, required = true)]
        describe: bool,
    },
    /// Print the completion script of a shell
    ///
    /// For bash: keyway completions bash > /etc/bash_completion.d/keyway
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Print a manual page
    ///
    /// To view it: keyway man proxy | man -l -
    Man {
        /// A command [default: the page of keyway itself]
        command: Option<Page>,
        /// Write the pages of all commands into this directory instead
        #[arg(long, value_name = "DIR", conflicts_with = "command")]
        directory: Option<PathBuf>,
    },
}

/// Commands with a manual page.
#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Page {
    Serve,
    Setup,
    Proxy,
    Dashboard,
    Ha,
    Admin,
    Check,
    Metrics,
    Completions,
    Man,
}

/// Run the proxy
///
/// Settings come from flags, environment variables and a file, in this order of precedence. The
/// name of an environment variable is KEYWAY_ and the setting in upper case, such as
/// KEYWAY_SESSION_AUTH.
///
/// Other users of the machine can see passwords on the command line: prefer the file or the
/// environment.
#[derive(Args)]
#[command(after_help = EXAMPLES, verbatim_doc_comment)]
pub(crate) struct ProxyArgs {
    #[arg(
        value_name = "SERVER",
        help = "Servers, over which the slots are distributed evenly: host:port or\n\
                redis://[user:password@]host[:port][/database], with TLS rediss://, or the path of a\n\
                Unix socket. Other users of the machine can see\n\
                passwords given here: prefer the setting `servers` or KEYWAY_SERVERS"
    )]
    pub(crate) servers: Vec<String>,
    #[arg(
        long, value_name = "NODE", num_args = 1.., conflicts_with = "servers",
        help = "Nodes of a Redis or Valkey Cluster, in the same form. One is sufficient: the \
            proxy finds\n\
                the others. Prefer the setting `cluster` or KEYWAY_CLUSTER for passwords"
    )]
    pub(crate) cluster: Vec<String>,
    /// JSON file with the server of each slot, in the format of Codis
    #[arg(long, value_name = "FILE", conflicts_with_all = ["servers", "cluster"])]
    pub(crate) fillslots: Option<PathBuf>,
    /// Dashboards that assign the slots, separated by commas; the proxy waits for one of them
    #[arg(
        long,
        value_name = "ADDR",
        conflicts_with_all = ["servers", "cluster", "fillslots", "filesystem"],
        value_delimiter = ',',
        value_parser = values::dashboard
    )]
    pub(crate) dashboard: Vec<BackendAddr>,
    /// Directory of a filesystem coordinator with the address of the dashboard
    #[arg(long, value_name = "DIR", conflicts_with_all = ["servers", "cluster", "fillslots"])]
    pub(crate) filesystem: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) stored_dashboard: StoredDashboardArgs,
    /// Configuration file. A file of Samaritan (.yaml, .yml) contains several services
    #[arg(short, long, value_name = "FILE", env = "KEYWAY_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    /// Hot restart: take over the clients of the proxy that runs with the same addresses. If no
    /// proxy runs, this is a normal start. SIGUSR2 also starts a hot restart
    #[arg(long)]
    pub(crate) replace: bool,
    /// Print a commented configuration file with every setting, and exit
    #[arg(long)]
    pub(crate) default_config: bool,
    #[command(flatten)]
    pub(crate) settings: SettingArgs,
    #[command(flatten)]
    pub(crate) earlier: EarlierArgs,
    /// Ignored with a warning: the number of workers does not change while the proxy runs
    #[arg(long, value_name = "N", help_heading = "Codis")]
    pub(crate) max_ncpu: Option<usize>,
    /// Ignored with a warning: the proxy does not rotate its log; SIGHUP reopens the file
    #[arg(long, value_name = "SIZE", help_heading = "Codis")]
    pub(crate) log_filesize: Option<String>,
    /// Ignored with a warning: the proxy writes no dumps
    #[arg(long, value_name = "DIR", help_heading = "Codis")]
    pub(crate) dump_path: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) samaritan: samaritan::SamaritanArgs,
}

impl ProxyArgs {
    /// Warnings for flags of Codis that are accepted but ignored.
    pub(crate) fn ignored(&self) -> impl Iterator<Item = &'static str> {
        [
            (
                self.max_ncpu.is_some(),
                "--max-ncpu is ignored: the number of workers does not change, set --workers",
            ),
            (
                self.log_filesize.is_some(),
                "--log-filesize is ignored: the proxy does not rotate its log, use logrotate and \
                 send SIGHUP",
            ),
            (self.dump_path.is_some(), "--dump-path is ignored: the proxy writes no dumps"),
        ]
        .into_iter()
        .filter_map(|(is_given, notice)| is_given.then_some(notice))
    }

    /// The first argument that contains a password.
    pub(crate) fn password_argument(&self) -> Option<&'static str> {
        [
            (self.servers.iter().any(|server| server.contains('@')), "SERVER"),
            (self.cluster.iter().any(|node| node.contains('@')), "--cluster"),
            (self.settings.product_auth.is_some(), "--product_auth"),
            (self.settings.session_auth.is_some(), "--session_auth"),
            (self.earlier.proxy_auth.is_some(), "--proxy-auth"),
            (self.stored_dashboard.zookeeper_auth.is_some(), "--zookeeper-auth"),
            (self.stored_dashboard.etcd_auth.is_some(), "--etcd-auth"),
        ]
        .into_iter()
        .find_map(|(is_given, argument)| is_given.then_some(argument))
    }

    /// The first argument that is a source of slots.
    pub(crate) fn slots_argument(&self) -> Option<&'static str> {
        [
            (!self.servers.is_empty(), "SERVER"),
            (!self.cluster.is_empty(), "--cluster"),
            (self.fillslots.is_some(), "--fillslots"),
            (!self.dashboard.is_empty(), "--dashboard"),
            (self.filesystem.is_some(), "--filesystem"),
            (self.stored_dashboard.zookeeper.is_some(), "--zookeeper"),
            (self.stored_dashboard.etcd.is_some(), "--etcd"),
        ]
        .into_iter()
        .find_map(|(is_given, argument)| is_given.then_some(argument))
    }
}

/// Flags of older Codis proxies for settings.
#[derive(Args)]
#[command(next_help_heading = "Codis")]
pub(crate) struct EarlierArgs {
    /// Same as --listen; `:9000` is port 9000 on all interfaces
    #[arg(
        long, value_name = "ADDR", conflicts_with = "listen",
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) addr: Option<String>,
    /// Same as --admin; `:9001` is port 9001 on all interfaces
    #[arg(
        long, value_name = "ADDR", conflicts_with = "admin",
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) http_addr: Option<String>,
    /// Timeout to connect to a server, to write to it and to read from it
    #[arg(long, value_name = "SECONDS", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) net_timeout: Option<String>,
    /// Address family for clients: tcp, tcp4 or tcp6 [default: tcp4]
    #[arg(long, value_name = "FAMILY", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) proto: Option<String>,
    /// Same as --session_auth
    #[arg(
        long, value_name = "PASSWORD", conflicts_with = "session_auth",
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) proxy_auth: Option<String>,
}

impl EarlierArgs {
    /// The given flags: flag, key in the files of those proxies, value.
    pub(crate) fn given(&self) -> impl Iterator<Item = (&'static str, &'static str, &str)> {
        [
            ("--addr", "addr", &self.addr),
            ("--http-addr", "http_addr", &self.http_addr),
            ("--net-timeout", "net_timeout", &self.net_timeout),
            ("--proto", "proto", &self.proto),
            ("--proxy-auth", "proxy_auth", &self.proxy_auth),
        ]
        .into_iter()
        .filter_map(|(flag, key, value)| Some((flag, key, value.as_deref()?)))
    }
}

/// Coordinators with the address of a dashboard.
#[derive(Args)]
pub(crate) struct StoredDashboardArgs {
    /// ZooKeeper with the address of the dashboard, `host:port,host:port`
    #[arg(
        long, value_name = "ADDRS", value_parser = values::zookeeper,
        conflicts_with_all = ["servers", "cluster", "fillslots", "dashboard", "filesystem"]
    )]
    pub(crate) zookeeper: Option<String>,
    /// `user:password` for that ZooKeeper
    #[arg(
        long, value_name = "AUTH", value_parser = NonEmptyStringValueParser::new(),
        requires = "zookeeper",
        conflicts_with_all = ["servers", "cluster", "fillslots", "dashboard", "filesystem", "etcd"]
    )]
    pub(crate) zookeeper_auth: Option<String>,
    /// etcd (version 3) with the address of the dashboard, `host:port,host:port`
    #[arg(
        long, value_name = "ADDRS", value_parser = values::etcd,
        conflicts_with_all = [
            "servers", "cluster", "fillslots", "dashboard", "filesystem", "zookeeper",
        ]
    )]
    pub(crate) etcd: Option<String>,
    /// `user:password` for that etcd
    #[arg(
        long, value_name = "AUTH", value_parser = NonEmptyStringValueParser::new(),
        requires = "etcd",
        conflicts_with_all = [
            "servers", "cluster", "fillslots", "dashboard", "filesystem", "zookeeper",
        ]
    )]
    pub(crate) etcd_auth: Option<String>,
}

/// Flags for the log, of proxies and dashboards.
#[derive(Args)]
pub(crate) struct LogArgs {
    /// Log file [default: standard error]
    #[arg(
        short, long, value_name = "FILE", visible_short_alias = 'L',
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) log: Option<String>,
    /// Minimum log level: error, warn, info, debug or none [default: info]
    #[arg(long, value_name = "LEVEL", value_parser = values::log_level)]
    pub(crate) log_level: Option<String>,
    /// Log format: term (text) or json (one object per line) [default: term]
    #[arg(long, value_name = "FORMAT", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) log_format: Option<String>,
}

/// Flags for settings.
#[derive(Args)]
#[command(next_help_heading = "Settings")]
pub(crate) struct SettingArgs {
    /// Address for clients [default: 127.0.0.1:19000]
    #[arg(long, value_name = "ADDR", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) listen: Option<String>,
    /// Address of the admin API [default: 127.0.0.1:11080]
    #[arg(long, value_name = "ADDR", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) admin: Option<String>,
    /// Number of worker threads; 0: one per core [default: 0]
    #[arg(
        long,
        value_name = "N",
        visible_aliases = ["ncpu", "cpu"],
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) workers: Option<String>,
    #[command(flatten)]
    pub(crate) logs: LogArgs,
    /// File for the process id while the proxy runs
    #[arg(long, value_name = "FILE", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) pidfile: Option<String>,
    /// Exit at the start if the limit of open files is lower than this number
    #[arg(long, value_name = "N", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) ulimit: Option<String>,
    /// Advertised address of the admin API
    #[arg(long, value_name = "ADDR", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) host_admin: Option<String>,
    /// Advertised address for clients
    #[arg(long, value_name = "ADDR", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) host_proxy: Option<String>,
    /// Name of the product [default: codis-demo]
    #[arg(
        long = "product_name", alias = "product-name", value_name = "NAME",
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) product_name: Option<String>,
    /// Password of the servers; prefer the file or KEYWAY_PRODUCT_AUTH
    #[arg(
        long = "product_auth", alias = "product-auth", value_name = "PASSWORD",
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) product_auth: Option<String>,
    /// Password for clients; prefer the file or KEYWAY_SESSION_AUTH
    #[arg(
        long = "session_auth", alias = "session-auth", value_name = "PASSWORD",
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) session_auth: Option<String>,
    /// codis1, codis2 or reborn: the slots come from a coordinator [default: codis3]
    #[arg(long, value_name = "KIND", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) topology: Option<String>,
    /// Addresses of that coordinator, separated by commas
    #[arg(long, value_name = "ADDRS", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) coordinator: Option<String>,
    /// Name of this proxy in that coordinator
    #[arg(
        long, value_name = "NAME", visible_alias = "id",
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) proxy_id: Option<String>,
}

impl SettingArgs {
    /// The given flags: flag, setting, value.
    pub(crate) fn given(&self) -> impl Iterator<Item = (&'static str, &'static str, &str)> {
        [
            ("--listen", "proxy_addr", &self.listen),
            ("--admin", "admin_addr", &self.admin),
            ("--workers", "workers", &self.workers),
            ("--log", "log_file", &self.logs.log),
            ("--log-level", "log_level", &self.logs.log_level),
            ("--log-format", "log_format", &self.logs.log_format),
            ("--pidfile", "pidfile", &self.pidfile),
            ("--ulimit", "open_files_min", &self.ulimit),
            ("--host-admin", "host_admin", &self.host_admin),
            ("--host-proxy", "host_proxy", &self.host_proxy),
            ("--product_name", "product_name", &self.product_name),
            ("--product_auth", "product_auth", &self.product_auth),
            ("--session_auth", "session_auth", &self.session_auth),
            ("--topology", "topology", &self.topology),
            ("--coordinator", "coordinator_addr", &self.coordinator),
            ("--proxy-id", "proxy_id", &self.proxy_id),
        ]
        .into_iter()
        .filter_map(|(flag, key, value)| Some((flag, key, value.as_deref()?)))
    }
}
