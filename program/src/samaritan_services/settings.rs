//! The settings of the services in a `samaritan.yaml`.
//!
//! Each service for Redis becomes a proxy with the normal settings, in this order of precedence:
//!
//! ```text
//! defaults  <  samaritan.yaml  <  environment  <  flags
//! ```
//!
//! Environment variables and flags apply to all services, so they cannot set what only one service may have
//! ([`PER_SERVICE`]).

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use config::{
    BackendUrl, ClusterReads, Compat, Compression, Config, ConfigError, Loader, LogLevel, Origin,
    Problem, ProtoType, Secret, StatePath,
};
use discovery::samaritan_services::IS_SUPPORTED;
use samaritan::{Address, Bootstrap, Endpoint, EndpointType, Protocol, ReadStrategy, parse_for};

use crate::cli::ProxyArgs;
use crate::cli::settings;
use crate::cli::settings::{environment, refused, usage_error};
use crate::process::limits::CLIENTS_UNLIMITED;
use crate::process::output::Failure;

/// The extensions of these files. All other settings files are in TOML or INI.
const EXTENSIONS: [&str; 2] = ["yaml", "yml"];

/// The address of the admin API of each service: the system chooses the port, which the log contains.
const ADMIN_ADDR: &str = "127.0.0.1:0";

/// Samaritan counts requests that take longer as slow.
const SLOW_REQUEST_US: i64 = 50_000;

/// Returns a setting as text.
type TextOf = fn(&Config) -> String;

/// Settings that differ between the services.
const PER_SERVICE: [(&str, TextOf); 9] = [
    ("proxy_addr", |config| config.proxy_addr.clone()),
    ("admin_addr", |config| config.admin_addr.clone()),
    ("host_proxy", |config| config.host_proxy.clone()),
    ("host_admin", |config| config.host_admin.clone()),
    ("product_name", |config| config.product_name.clone()),
    ("topology", |config| config.topology.to_string()),
    ("cluster", |config| addresses(&config.cluster)),
    ("servers", |config| addresses(&config.servers)),
    ("jodis_addr", |config| config.jodis_addr.clone()),
];

/// The services of a file.
pub(crate) struct Loaded {
    pub(crate) bootstrap: Bootstrap,
    pub(crate) common: Common,
    /// The settings of the process: log, limits and passwords.
    pub(crate) process: Config,
    pub(crate) warnings: Vec<Problem>,
}

/// The settings that all services have in common.
pub(crate) struct Common {
    log_level: samaritan::LogLevel,
    environment: Vec<(String, String)>,
    /// Flag, setting, value.
    flags: Vec<(&'static str, &'static str, String)>,
}

impl Common {
    /// Adds the environment and the flags to the settings of a service.
    fn load(&self, own: Config) -> Result<config::Loaded, ConfigError> {
        let mut loader =
            Loader::from_config(own).reading_secrets(crate::cli::settings::read_secret);
        loader.environment(self.environment.iter().map(|(name, value)| (name, value)));
        for (flag, key, value) in &self.flags {
            loader.flag(flag, key, value);
        }
        loader.finish()
    }

    /// The settings of a service that shares the cores with others. `services`: the number of all.
    pub(super) fn config_of(
        &self,
        service: &samaritan::Service,
        services: usize,
    ) -> Result<Config, ConfigError> {
        let mut config = self.load(config_of(service, self.log_level, services))?.config;
        // The process has one pidfile, not one for each service.
        config.pidfile = None;
        Ok(config)
    }
}

/// Whether a settings file contains services.
pub(crate) fn is_services_file(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known))
}

/// Loads the services and their settings.
pub(crate) fn load(args: &ProxyArgs, path: &Path) -> Result<Loaded, Failure> {
    let refused_argument = match args.slots_argument() {
        None => args.earlier.given().next().map(|(flag, ..)| flag),
        argument => argument,
    };
    if let Some(argument) = refused_argument {
        return Err(Failure::Usage(usage_error(&format!(
            "{argument} cannot be used with {}, which contains several services",
            path.display()
        ))));
    }
    let text = settings::read(path)?;
    let belong = args.samaritan.service.as_deref();
    let (mut bootstrap, mut warnings) =
        read(&path.display().to_string(), &text, belong).map_err(refused)?;
    if let (Some(discovery), Some(id)) = (&mut bootstrap.discovery, &args.settings.proxy_id) {
        discovery.id = Some(id.clone());
    }
    // Here, this flag is the id for the management server (see above), and no setting of a service.
    let flags = args.settings.given().filter(|(_, key, _)| *key != "proxy_id");
    let flags = flags.map(|(flag, key, value)| (flag, key, value.to_owned()));
    let common = Common {
        log_level: bootstrap.log_level,
        environment: environment()?,
        flags: flags.collect(),
    };
    let mut proxies: Vec<_> = bootstrap.services.iter().collect();
    proxies.retain(|service| service.config.protocol == Protocol::Redis);
    let own = proxies.iter().map(|service| config_of(service, bootstrap.log_level, proxies.len()));
    let mut process = None;
    // The settings of the process come last, so `process` has them after the loop.
    for own in own.chain([process_config(bootstrap.log_level)]) {
        let loaded = common.load(own.clone()).map_err(refused)?;
        if let Some((name, _)) = PER_SERVICE.iter().find(|(_, of)| of(&own) != of(&loaded.config)) {
            return Err(Failure::Usage(usage_error(&format!(
                "the setting `{name}` differs between services: remove its flag or environment \
                 variable"
            ))));
        }
        if let Some(name) = unsupported(&loaded.config) {
            return Err(Failure::Usage(usage_error(&format!(
                "{name} cannot be used with {}: start a proxy with `--cluster` for each service",
                path.display()
            ))));
        }
        for warning in loaded.warnings {
            // A problem in the environment is the same for all services.
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
        process = Some(loaded.config);
    }
    Ok(Loaded { bootstrap, common, process: process.unwrap_or_default(), warnings })
}

/// The name of a configured protection that services do not support. Such a setting must not be ignored.
fn unsupported(config: &Config) -> Option<&'static str> {
    [
        ("TLS", config.tls() != Config::default().tls()),
        ("`acl_file`", config.acl_file.is_some()),
        ("`audit_log_file`", config.audit_log_file.is_some()),
        ("`unix_socket`", config.unix_socket.is_some()),
    ]
    .into_iter()
    .find_map(|(name, is_set)| is_set.then_some(name))
}

/// Reads the text of a file. `name` appears in errors, and `belong` replaces `instance.belong`.
pub(crate) fn read(
    name: &str,
    text: &str,
    belong: Option<&str>,
) -> Result<(Bootstrap, Vec<Problem>), ConfigError> {
    let place = |problem: samaritan::Problem| {
        let samaritan::Problem { line, column, text } = problem;
        Problem { origin: Origin::File { name: name.to_owned(), line, column }, text }
    };
    let parsed = parse_for(text, IS_SUPPORTED, belong);
    let warnings = parsed.findings.warnings.into_iter().map(place).collect();
    match parsed.bootstrap {
        Some(bootstrap) => Ok((bootstrap, warnings)),
        None => {
            let problems = parsed.findings.errors.into_iter().map(place).collect();
            Err(ConfigError { problems, warnings })
        }
    }
}

/// `host:port`, an IPv6 address in brackets.
pub(super) fn text(address: Address) -> String {
    SocketAddr::from(address).to_string()
}

fn addresses(servers: &[BackendUrl]) -> String {
    servers.iter().map(|server| server.addr.as_str()).collect::<Vec<_>>().join(",")
}

/// The servers that a service uses: those of the type `BACKUP` only if there are no others.
pub(super) fn servers(service: &samaritan::Service) -> impl Iterator<Item = String> {
    let has_main = service.endpoints.iter().any(|endpoint| endpoint.kind == EndpointType::Main);
    let is_used = move |endpoint: &&Endpoint| (endpoint.kind == EndpointType::Main) == has_main;
    service.endpoints.iter().filter(is_used).map(|endpoint| text(endpoint.address))
}

/// The settings of the process.
fn process_config(log_level: samaritan::LogLevel) -> Config {
    Config { admin_addr: ADMIN_ADDR.to_owned(), log_level: level(log_level), ..Config::default() }
}

fn level(log_level: samaritan::LogLevel) -> LogLevel {
    match log_level {
        samaritan::LogLevel::Debug => LogLevel::Debug,
        samaritan::LogLevel::Info => LogLevel::Info,
        samaritan::LogLevel::Warning => LogLevel::Warn,
        samaritan::LogLevel::Error => LogLevel::Error,
        samaritan::LogLevel::Quiet => LogLevel::None,
    }
}

/// The settings of a service. Its endpoints become the nodes of a cluster.
fn config_of(
    service: &samaritan::Service,
    log_level: samaritan::LogLevel,
    services: usize,
) -> Config {
    let option = service.config.redis_option.unwrap_or_default();
    let node = |addr| BackendUrl { addr, user: None, password: Secret::default(), database: 0 };
    let default = Config::default();
    Config {
        product_name: product_name(&service.name),
        proxy_addr: text(service.config.listener.address),
        proto_type: ProtoType::Tcp,
        admin_addr: ADMIN_ADDR.to_owned(),
        workers: workers_per_service(services),
        proxy_max_clients: match service.config.listener.connection_limit {
            0 => CLIENTS_UNLIMITED,
            limit => usize::try_from(limit).unwrap_or(CLIENTS_UNLIMITED),
        },
        state_dir: StatePath::Off,
        log_level: level(log_level),
        // Samaritan never disconnects idle clients of Redis.
        session_recv_timeout: Duration::ZERO,
        cluster: servers(service).map(node).collect(),
        cluster_reads: match option.read_strategy {
            ReadStrategy::Primary => ClusterReads::Primary,
            ReadStrategy::Replica => ClusterReads::Replica,
            ReadStrategy::Both => ClusterReads::Both,
        },
        compression: match option.compression {
            None => Compression::Off,
            Some(compression) if compression.enable => Compression::Snappy,
            Some(_) => Compression::Read,
        },
        // Samaritan only refuses commands while it compresses. With the strict setting, a service
        // that merely reads compressed values would refuse them, too.
        compression_strict: false,
        compression_threshold: option
            .compression
            .and_then(|compression| usize::try_from(compression.threshold).ok())
            .unwrap_or(default.compression_threshold),
        backend_connect_timeout: service.config.connect_timeout,
        backend_number_databases: 1,
        compat: Compat::Samaritan,
        slowlog_log_slower_than: SLOW_REQUEST_US,
        ..default
    }
}

/// The name of a service with the letters that `product_name` allows.
fn product_name(service: &str) -> String {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "_.-".contains(letter);
    let name = service.replace(|letter| !is_allowed(letter), "_");
    if name.starts_with(['.', '-']) { format!("_{name}") } else { name }
}

/// The services share the cores, and each has at least one worker.
fn workers_per_service(services: usize) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    (cores / services.max(1)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "
admin: {bind: {ip: 127.0.0.1, port: 12345}}
log: {level: QUIET}
static_services:
  - name: 'a b'
    config:
      listener: {address: {ip: '::1', port: 6379}, connection_limit: 7}
      connect_timeout: 1s
      protocol: Redis
      redis_option: {read_strategy: BOTH, compression: {enable: true, threshold: 100}}
    endpoints:
      - {address: {ip: 10.0.0.1, port: 7000}}
      - {address: {ip: 10.0.0.2, port: 7000}, type: BACKUP}
";

    #[test]
    fn a_service_becomes_a_proxy() {
        let (bootstrap, warnings) = read("a.yaml", FILE, None).unwrap();
        assert_eq!(warnings, []);
        let config = config_of(&bootstrap.services[0], bootstrap.log_level, 1);
        let config = Loader::from_config(config).finish().unwrap().config;
        assert_eq!(
            (config.product_name.as_str(), config.proxy_addr.as_str()),
            ("a_b", "[::1]:6379")
        );
        assert_eq!(addresses(&config.cluster), "10.0.0.1:7000");
        assert_eq!(config.proxy_max_clients, 7);
        assert_eq!(config.backend_connect_timeout, Duration::from_secs(1));
        assert_eq!((config.compat, config.log_level), (Compat::Samaritan, LogLevel::None));
        assert_eq!((config.compression, config.compression_threshold), (Compression::Snappy, 100));
        assert_eq!(config.cluster_reads, ClusterReads::Both);
    }

    #[test]
    fn protections_that_services_lack_are_refused() {
        assert_eq!(unsupported(&Config::default()), None);
        assert_eq!(unsupported(&Config { backend_tls: true, ..Config::default() }), Some("TLS"));
        let with_users = Config { acl_file: Some("users.acl".into()), ..Config::default() };
        assert_eq!(unsupported(&with_users), Some("`acl_file`"));
    }

    #[test]
    fn errors_have_the_name_and_the_line_of_the_file() {
        let error = read("a.yaml", "admin:\n  bin: 1\n", None).unwrap_err();
        assert!(error.to_string().starts_with("a.yaml:"), "{error}");
    }

    #[test]
    fn yaml_files_contain_services() {
        for (path, is_yaml) in
            [("a.yaml", true), ("b/c.YML", true), ("a.toml", false), ("yaml", false)]
        {
            assert_eq!(is_services_file(Path::new(path)), is_yaml, "{path}");
        }
    }
}
