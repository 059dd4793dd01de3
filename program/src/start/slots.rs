//! The initial slot table, from the command line or the setting `servers`.

use actors::worker::Settings;
use admin_api::{SlotForm, slots};
use std::sync::Arc;

use anyhow::Context as _;
use config::{BackendUrl, BackendUrlError, Config};
use net::Credentials;
use routing::placement::RuleSet;
use routing::{BackendAddr, KeySpace, SlotTable, TLS_SCHEME, host_and_port};

use crate::cli::ProxyArgs;
use crate::cli::settings::{read, usage_error};
use crate::process::output::Failure;
use crate::process::security::Security;

/// The key space of all proxies without a Redis Cluster.
pub(crate) const KEY_SPACE: KeySpace = KeySpace::Codis;

/// Where the initial slots come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The slots are distributed over servers.
    Servers,
    /// A slot file.
    File,
    /// The nodes of a Redis Cluster know the slots.
    Cluster,
    /// A dashboard or an operator assigns the slots later.
    Dashboard,
}

/// The initial slots of a proxy.
#[derive(Debug)]
pub(crate) enum Slots {
    /// Evenly distributed over servers, in their order.
    Spread {
        /// At least one server, without duplicates.
        servers: Vec<BackendUrl>,
        /// The initial database of clients: that of all server URLs.
        database: u32,
    },
    /// Read from a file.
    Filled(Vec<SlotForm>, RuleSet),
    /// These nodes of a Redis Cluster know the slots. There is at least one node.
    Cluster(Vec<BackendUrl>),
    /// None: a dashboard assigns the slots later.
    Offline,
}

impl Slots {
    /// Where the slots come from.
    pub(crate) fn source(&self) -> Source {
        match self {
            Self::Spread { .. } => Source::Servers,
            Self::Filled(..) => Source::File,
            Self::Cluster(_) => Source::Cluster,
            Self::Offline => Source::Dashboard,
        }
    }

    /// If a node of a Redis Cluster has TLS, all have: they name each other without a scheme.
    pub(crate) fn share_tls(&mut self, config: &mut Config) {
        let Self::Cluster(nodes) = self else { return };
        for node in nodes {
            config.backend_tls |= node.addr.starts_with(TLS_SCHEME);
            node.addr = host_and_port(&node.addr).to_owned();
        }
    }

    /// The settings for the actors and the initial slot table.
    pub(crate) fn apply(
        self,
        config: Config,
        security: Security,
    ) -> anyhow::Result<(Settings, SlotTable)> {
        let mut settings = Settings {
            session_credentials: Credentials {
                user: config.session_user.clone(),
                password: config.session_auth.clone(),
            },
            product_credentials: Credentials {
                user: config.product_user.clone(),
                password: config.product_auth.clone(),
            },
            backend_credentials: Vec::new(),
            database_initial: 0,
            redis_version: String::new(),
            is_primary_only: config.backend_primary_only,
            cluster_databases: Arc::default(),
            acl_file: security.acl_file,
            files: security.files,
            audit: security.audit,
            config,
        };
        let mut rules = settings.config.initial_rules();
        let mut table = match self {
            Self::Spread { servers, database } => {
                settings.database_initial = u16::try_from(database).context("use the database")?;
                spread(&servers, &mut settings)?
            }
            Self::Filled(forms, of_file) => {
                rules = if of_file.is_empty() { rules } else { of_file };
                filled(&forms)?
            }
            Self::Cluster(nodes) => {
                let splits =
                    settings.config.cross_slot_transactions == config::CrossSlotTransactions::Split;
                anyhow::ensure!(
                    rules.is_empty() && !splits,
                    "`placement` and `cross_slot_transactions` cannot be used with a Redis Cluster"
                );
                register_servers(&nodes, &mut settings)?;
                settings.config.cluster = nodes;
                SlotTable::offline_in(KeySpace::Cluster)
            }
            Self::Offline => SlotTable::offline_in(KEY_SPACE),
        };
        // The addresses are not needed here: the call also stores the logins in `settings`.
        register_servers(&settings.config.server_logins.clone(), &mut settings)?;
        table.set_rules(rules);
        Ok((settings, table))
    }
}

/// Distributes the slots over servers.
fn spread(servers: &[BackendUrl], settings: &mut Settings) -> anyhow::Result<SlotTable> {
    Ok(SlotTable::spread(&register_servers(servers, settings)?)?)
}

/// Returns the addresses of servers, and adds the logins of their URLs to `settings`, where they
/// take precedence over `product_auth`.
fn register_servers(
    servers: &[BackendUrl],
    settings: &mut Settings,
) -> anyhow::Result<Vec<BackendAddr>> {
    let mut addresses = Vec::with_capacity(servers.len());
    for server in servers {
        let addr: BackendAddr = server.addr.parse()?;
        if !server.password.is_empty() {
            let user = server.user.clone().unwrap_or_default();
            let credentials = Credentials { user, password: server.password.clone() };
            settings.backend_credentials.push((addr.clone(), credentials));
        }
        addresses.push(addr);
    }
    Ok(addresses)
}

fn filled(forms: &[SlotForm]) -> anyhow::Result<SlotTable> {
    let mut table = SlotTable::offline_in(KEY_SPACE);
    table.fill(1, slots::assignments(forms, KEY_SPACE)?)?;
    Ok(table)
}

/// Reads the initial slots. Errors name a server by its position, because a URL may contain a password.
pub(crate) fn load(args: &ProxyArgs, config: &Config) -> Result<Slots, Failure> {
    check_source(args, config)?;
    if let Some(path) = &args.fillslots {
        let name = path.display().to_string();
        let text = read(path)?;
        let slots = slots::parse_file(&name, &text, KEY_SPACE)
            .map_err(|error| Failure::Settings(error.into()))?;
        return Ok(Slots::Filled(
            slots,
            slots::saved_rules(&text).context(name).map_err(Failure::Settings)?,
        ));
    }
    // The command line takes precedence over the settings.
    let is_given = args.slots_argument().is_some();
    let cluster = if is_given { urls(&args.cluster)? } else { config.cluster.clone() };
    if !cluster.is_empty() {
        let database = config.check_backends(&cluster);
        return match database.map_err(|error| Failure::Usage(usage_error(&error.to_string())))? {
            0 => Ok(Slots::Cluster(cluster)),
            _ => Err(Failure::Usage(usage_error(
                "remove the database from the URL: clients of a Redis Cluster choose it with \
                 SELECT",
            ))),
        };
    }
    let servers = if is_given { urls(&args.servers)? } else { config.servers.clone() };
    if servers.is_empty() {
        return Ok(Slots::Offline);
    }
    let database = config
        .check_backends(&servers)
        .map_err(|error| Failure::Usage(usage_error(&error.to_string())))?;
    Ok(Slots::Spread { servers, database })
}

/// Servers of the command line.
pub(crate) fn urls(servers: &[String]) -> Result<Vec<BackendUrl>, Failure> {
    let read = |(index, text): (usize, &str)| {
        text.parse().map_err(|error: BackendUrlError| {
            let text = format!("server {}: {error}", index + 1);
            Failure::Usage(usage_error(&text))
        })
    };
    // A password may contain the separators of a list, so an argument with `@` is never split.
    let items =
        servers.iter().flat_map(|text| match config::addr_items(text).collect::<Vec<_>>() {
            items if items.is_empty() || text.contains('@') => vec![text.as_str()],
            items => items,
        });
    items.enumerate().map(read).collect()
}

/// Checks that there is exactly one source of slots: a coordinator, the command line, the settings, or a
/// dashboard if a settings file is given.
fn check_source(args: &ProxyArgs, config: &Config) -> Result<(), Failure> {
    let topology = config.topology;
    match args.slots_argument() {
        Some(argument) if topology.is_in_coordinator() => {
            Err(Failure::Usage(usage_error(&format!(
                "{argument} cannot be used with topology `{topology}`: the slots come from the \
                 coordinator"
            ))))
        }
        None if !topology.is_in_coordinator()
            && args.config.is_none()
            && config.servers.is_empty()
            && config.cluster.is_empty()
            && config.dashboards.is_empty() =>
        {
            Err(Failure::Usage(usage_error(
                "no servers given: try `keyway proxy HOST:PORT HOST:PORT`, set KEYWAY_SERVERS, or \
                 use --cluster, --fillslots, --dashboard, --filesystem, --zookeeper, --etcd, \
                 --topology or --config",
            )))
        }
        _ => Ok(()),
    }
}
