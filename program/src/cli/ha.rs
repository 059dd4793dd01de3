//! The command line of `keyway ha`.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use routing::BackendAddr;

use super::{LogArgs, values};

const EXAMPLES: &str = "\
Examples:
  keyway ha --codis-config 10.0.0.1:18087 --productName shop
  keyway ha --dashboard 10.0.0.1:18080 --listen 10.0.0.7:18088 --other 10.0.0.8:18088";

/// Replace dead primaries of a product with an old dashboard, like codis-ha
///
/// Run three of these processes on different machines, each with the addresses of the others. A
/// replica is promoted only if a majority of these processes and of the Keyway proxies gets no
/// answer from the primary. `keyway dashboard` has failover built in, and does not need this
/// command. See docs/switching/codis-ha.md.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct HaArgs {
    /// Dashboard of Codis 1.9, Codis 2.0 or RebornDB
    #[arg(
        long,
        value_name = "ADDR",
        default_value = "localhost:18087",
        value_parser = values::old_dashboard
    )]
    pub(crate) codis_config: BackendAddr,
    /// Dashboard of Codis 3
    #[arg(
        long,
        value_name = "ADDR",
        conflicts_with_all = ["codis_config", "zookeeper"],
        value_parser = values::codis_dashboard
    )]
    pub(crate) dashboard: Option<BackendAddr>,
    /// ZooKeeper of the product of --codis-config, to find stale fences before they block a promotion
    #[arg(long, value_name = "ADDRS", value_parser = values::zookeeper)]
    pub(crate) zookeeper: Option<String>,
    /// Expected name of the product; the name that the dashboard reports is used
    #[arg(
        long = "productName", alias = "product-name", value_name = "NAME",
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) product_name: Option<String>,
    /// Password of the servers and of the proxies; prefer the environment variable
    #[arg(
        long,
        value_name = "PASSWORD",
        env = "KEYWAY_PRODUCT_AUTH",
        default_value = "",
        hide_env_values = true,
        hide_default_value = true
    )]
    pub(crate) product_auth: String,
    /// Address for requests of the other `keyway ha` processes; they must pass the same address as
    /// --other
    #[arg(long, value_name = "ADDR", value_parser = values::ha)]
    pub(crate) listen: Option<BackendAddr>,
    /// `--listen` address of another process; can be repeated
    #[arg(
        long,
        value_name = "ADDR",
        requires = "listen",
        value_delimiter = ',',
        value_parser = values::ha
    )]
    pub(crate) other: Vec<BackendAddr>,
    /// A primary is dead after so many seconds without an answer
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = after)]
    pub(crate) after: Duration,
    /// Minimum time between two failovers of a group
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = values::seconds)]
    pub(crate) pause: Duration,
    /// Only report dead primaries, and change nothing
    #[arg(long, conflicts_with = "zookeeper")]
    pub(crate) no_maintains: bool,
    /// Ignored with a warning: see --after
    #[arg(long, value_name = "SECONDS", value_parser = values::seconds)]
    pub(crate) interval: Option<Duration>,
    #[command(flatten)]
    pub(crate) logs: LogArgs,
}

/// Parses `--after`, which must be at least 2 s: a server may not answer for a moment, for example while it
/// forks.
fn after(text: &str) -> Result<Duration, values::InvalidValue> {
    let time = values::seconds(text)?;
    if time.as_secs() < 2 {
        return Err(values::InvalidValue::new("it must be at least 2s"));
    }
    Ok(time)
}
