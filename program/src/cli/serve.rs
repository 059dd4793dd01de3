//! The command line of `keyway serve`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::SettingArgs;

/// Run a proxy and its dashboard
///
/// The first start spreads the slots over the servers, and finds their replicas. If one server has
/// keys, it gets all slots. Later starts use the stored product, and `keyway admin` changes it.
///
/// With --etcd or --zookeeper, several machines serve one product. A product in the state
/// directory of this machine then moves to that coordinator.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct ServeArgs {
    /// Servers for the first start, as for `keyway proxy`
    #[arg(value_name = "SERVER")]
    pub(crate) servers: Vec<String>,
    /// Address of the dashboard and its page [default: 127.0.0.1:18080]
    #[arg(long, value_name = "ADDR", value_parser = NonEmptyStringValueParser::new())]
    dashboard_listen: Option<String>,
    /// etcd (version 3) that stores the product, `host:port,host:port`
    #[arg(long, value_name = "ADDRS", value_parser = NonEmptyStringValueParser::new())]
    etcd: Option<String>,
    /// ZooKeeper that stores the product, `host:port,host:port`
    #[arg(long, value_name = "ADDRS", value_parser = NonEmptyStringValueParser::new())]
    zookeeper: Option<String>,
    /// Password of the servers; prefer the file or KEYWAY_SERVER_PASSWORD
    #[arg(long, value_name = "PASSWORD", value_parser = NonEmptyStringValueParser::new())]
    server_password: Option<String>,
    /// Password that clients must send; prefer the file or KEYWAY_CLIENT_PASSWORD
    #[arg(long, value_name = "PASSWORD", value_parser = NonEmptyStringValueParser::new())]
    client_password: Option<String>,
    /// Configuration file for both the proxy and the dashboard
    #[arg(short, long, value_name = "FILE", env = "KEYWAY_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    /// Hot restart: take over the clients of the process with the same addresses, if one runs
    #[arg(long)]
    pub(crate) replace: bool,
    /// Print a commented configuration file, and exit
    #[arg(long)]
    pub(crate) default_config: bool,
    #[command(flatten)]
    settings: SettingArgs,
}

impl ServeArgs {
    /// The given flags: flag, setting, value.
    pub(crate) fn given(&self) -> impl Iterator<Item = (&'static str, &'static str, &str)> {
        [
            ("--dashboard-listen", "dashboard_listen", &self.dashboard_listen),
            ("--etcd", "etcd", &self.etcd),
            ("--zookeeper", "zookeeper", &self.zookeeper),
            ("--server-password", "server_password", &self.server_password),
            ("--client-password", "client_password", &self.client_password),
        ]
        .into_iter()
        .filter_map(|(flag, key, value)| Some((flag, key, value.as_deref()?)))
        .chain(self.settings.given())
    }
}
