//! The command line of `keyway dashboard`.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use routing::BackendAddr;

use super::{LogArgs, values};

const EXAMPLES: &str = "\
Examples:
  keyway dashboard                                     the product is stored in a local directory
  keyway dashboard --zookeeper 10.0.0.1:2181,10.0.0.2:2181 --listen 0.0.0.0:18080
  keyway dashboard --config dashboard.toml             like codis-dashboard 3.2
  keyway proxy --dashboard 127.0.0.1:18080             a proxy of this product
  keyway admin --dashboard 127.0.0.1:18080 group add 10.0.0.5:6379 10.0.0.6:6379";

/// Run the control plane of a product: groups, slots and proxies
///
/// With a coordinator, any number of dashboards can run for a product. One leads, and the others pass
/// requests on to it.
#[derive(Args)]
#[command(after_help = EXAMPLES, verbatim_doc_comment, args_conflicts_with_subcommands = true)]
pub(crate) struct DashboardArgs {
    #[command(subcommand)]
    pub(crate) command: Option<DashboardCommand>,
    /// Address of the dashboard [default: 127.0.0.1:18080]
    #[arg(long, value_name = "ADDR", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) listen: Option<String>,
    /// Name of the product [default: codis-demo]
    #[arg(
        long = "product-name", alias = "product_name", value_name = "NAME",
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) product_name: Option<String>,
    /// Password of the servers; prefer the file or KEYWAY_DASHBOARD_PRODUCT_AUTH
    #[arg(
        long = "product-auth", alias = "product_auth", value_name = "PASSWORD",
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) product_auth: Option<String>,
    /// ZooKeeper that stores the product, `host:port,host:port`
    #[arg(
        long, value_name = "ADDRS", conflicts_with_all = ["etcd", "filesystem"],
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) zookeeper: Option<String>,
    /// etcd (version 3) that stores the product, `host:port,host:port`
    #[arg(
        long, value_name = "ADDRS", conflicts_with = "filesystem",
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) etcd: Option<String>,
    /// Directory that stores the product in the format of Codis
    #[arg(long, value_name = "DIR", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) filesystem: Option<String>,
    /// Advertised address of the dashboard
    #[arg(long, value_name = "ADDR", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) host_admin: Option<String>,
    /// Configuration file
    #[arg(short, long, value_name = "FILE", env = "KEYWAY_DASHBOARD_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) logs: LogArgs,
    /// File for the process id while the dashboard runs
    #[arg(long, value_name = "FILE")]
    pub(crate) pidfile: Option<PathBuf>,
    /// Print a commented configuration file with every setting, and exit
    #[arg(long)]
    pub(crate) default_config: bool,
    /// Ignored with a warning: a dashboard needs one thread
    #[arg(long, value_name = "N", help_heading = "Codis")]
    pub(crate) ncpu: Option<usize>,
    /// Not needed: the lock of a dashboard that does not answer is replaced
    #[arg(long, help_heading = "Codis")]
    pub(crate) remove_lock: bool,
}

/// A command that needs no settings of the dashboard.
#[derive(Subcommand)]
pub(crate) enum DashboardCommand {
    Import(ImportArgs),
}

/// Import groups and slots of a Codis 1.9, Codis 2.0 or RebornDB product
///
/// Reads the product from ZooKeeper and sends it to a running dashboard. The old proxies continue to serve. The old
/// dashboard must be stopped. docs/switching/import-product.md describes the change-over.
#[derive(Args)]
pub(crate) struct ImportArgs {
    /// ZooKeeper with the old product, `host:port,host:port`
    #[arg(long, value_name = "ADDRS", value_parser = values::zookeeper)]
    pub(crate) zookeeper: String,
    /// `user:password` for that ZooKeeper
    #[arg(long, value_name = "AUTH", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) zookeeper_auth: Option<String>,
    /// Name of the old product
    #[arg(
        long = "product-name", alias = "product_name", value_name = "NAME",
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) product_name: String,
    /// Address of the dashboard that receives the product [default: 127.0.0.1:18080]
    #[arg(long, value_name = "ADDR", env = "KEYWAY_DASHBOARD", value_parser = values::dashboard)]
    pub(crate) dashboard: Option<BackendAddr>,
    /// `USER:PASSWORD` for a dashboard with users; prefer the environment variable
    #[arg(long, value_name = "LOGIN", env = "KEYWAY_LOGIN", hide_env_values = true)]
    pub(crate) login: Option<String>,
    #[command(flatten)]
    pub(crate) tls: super::TlsArgs,
}

impl DashboardArgs {
    /// The given flags: flag, setting, value.
    pub(crate) fn given(&self) -> impl Iterator<Item = (&'static str, &'static str, &str)> {
        let store = |flag, kind, addr: &Option<String>| addr.as_ref().map(|_| (flag, kind));
        let kind = store("--zookeeper", "zookeeper", &self.zookeeper)
            .or_else(|| store("--etcd", "etcd", &self.etcd))
            .or_else(|| store("--filesystem", "filesystem", &self.filesystem));
        let kind = kind.map(|(flag, kind)| (flag, "coordinator_name", kind));
        [
            ("--listen", "admin_addr", &self.listen),
            ("--product-name", "product_name", &self.product_name),
            ("--product-auth", "product_auth", &self.product_auth),
            ("--zookeeper", "coordinator_addr", &self.zookeeper),
            ("--etcd", "coordinator_addr", &self.etcd),
            ("--filesystem", "coordinator_addr", &self.filesystem),
            ("--host-admin", "host_admin", &self.host_admin),
            ("--log", "log_file", &self.logs.log),
            ("--log-level", "log_level", &self.logs.log_level),
            ("--log-format", "log_format", &self.logs.log_format),
        ]
        .into_iter()
        .filter_map(|(flag, key, value)| Some((flag, key, value.as_deref()?)))
        .chain(kind)
    }
}
