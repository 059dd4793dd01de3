//! The table of the settings of a dashboard.
//!
//! Settings that exist in the `dashboard.toml` of Codis 3.2 have the same names, defaults and formats, except
//! that the dashboard listens on the loopback interface by default.

use std::time::Duration;

use crate::admin;
use crate::choices::{
    ClientCertificates, EarlyFailover, FailoverMode, LogFormat, LogLevel, MigrationMethod,
    StoreName,
};
use crate::secret::Secret;
use crate::state_path::StatePath;
use crate::table::{Section, Table, settings};
use crate::typed_addr::Peer;
use crate::types::{ByteCount, Count, FilePath, List, Period, Servers, Switch, Text};
use crate::users::Users;
use crate::validate::Findings;

const MB: usize = 1 << 20;

settings! {
    /// The settings of a dashboard.
    DashboardConfig

    ["Names and passwords"]

    /// The name of the product: letters, digits, `_`, `.` and `-`. Must not be empty.
    product_name: Text = "codis-demo".to_owned();
    /// ACL user for the Redis servers (Redis 6 or later). Empty: only the password is sent.
    product_user: Text = String::new();
    /// Password for the Redis servers, and for the admin APIs of the proxies unless `proxy_auth` is set.
    /// Empty: no authentication.
    product_auth: Secret = Secret::default();
    /// Servers with another user or password, as URLs: `["redis://:PASSWORD@HOST:PORT"]`. List
    /// their replicas, too.
    server_logins: Servers = Vec::new();
    /// Password for the admin APIs of the proxies: their `admin_auth`. Empty: `product_auth`.
    proxy_auth: Secret = Secret::default();
    /// Token with which Prometheus may read `/metrics` although there are `users`, sent as
    /// `Authorization: Bearer TOKEN`.
    admin_read_token: Secret = Secret::default();

    ["While passwords change"]

    /// Other processes may also have this password as their `proxy_auth`. If the user `admin` has
    /// `proxy_auth` as its password, it may also sign in with this one.
    second_admin_password: Secret = Secret::default();
    /// Other processes may also have this password as their `product_auth`. It is never sent to a
    /// server.
    second_server_password: Secret = Secret::default();
    /// Prometheus may also send this token.
    second_read_token: Secret = Secret::default();

    ["Addresses"]

    /// Address on which the dashboard accepts requests, `host:port`. Use `0.0.0.0:18080` to listen on
    /// all interfaces.
    admin_addr: Text = "127.0.0.1:18080".to_owned();
    /// Advertised address, if proxies and other dashboards cannot connect to `admin_addr`. Empty:
    /// `admin_addr`.
    host_admin: Text = String::new();
    /// Additional host names of the dashboard, separated by commas: `dashboard.example.org`, or
    /// `.example.org` for all names in a domain. Requests with other host names are rejected. IP
    /// addresses, `localhost`, the names of the machine, and the host of `host_admin` are always
    /// accepted.
    admin_hosts: List = String::new();
    /// The load balancer in front of the proxies, `host:port` or `rediss://host:port`. It is only
    /// shown on the page, as the address for applications. Empty: the page shows a proxy.
    client_addr: Text = String::new();

    /// Users of the dashboard: `["alice:operator:PASSWORD", "bob:viewer:PASSWORD"]`. In
    /// `KEYWAY_DASHBOARD_USERS`, separate them with commas or spaces, without quotes. Viewers may only
    /// read. A password can be a hash from `keyway hash-password`. Empty: everyone who can connect
    /// controls the product.
    users: Users = Vec::new();
    /// Whether Codis' tools may use the dashboard although there are users. They cannot sign in.
    codis_tools: Switch = false;

    @tls

    ["Where the product is stored"]

    /// `directory`: `state_dir`, for a single dashboard. `zookeeper` or `etcd` (version 3): for any
    /// number of dashboards, of which one leads.
    coordinator_name: StoreName = StoreName::Directory;
    /// Addresses of the coordinator, `host:port`, separated by commas.
    coordinator_addr: List = String::new();
    /// `user:password` for the coordinator. Empty: no authentication.
    coordinator_auth: Secret = Secret::default();
    /// Time without contact after which another dashboard takes over.
    coordinator_session_timeout: Period = Duration::from_secs(5);
    /// Directory of the product with `coordinator_name = "directory"`. `auto`: a directory for this
    /// `product_name`, below `$STATE_DIRECTORY` (which systemd sets), `$XDG_STATE_HOME/keyway` or
    /// `~/.local/state/keyway`.
    state_dir: StatePath = StatePath::Auto;
    /// Placement rules for a new product, such as `["preset:celery", "cart:{*}:*"]`: keys that lie
    /// together (docs/clients/frameworks.md). Later, `keyway admin placement` changes them.
    placement: List = String::new();

    ["Slot migrations"]

    /// `migrate`: keys always move one by one. With `auto`, and with `sync` and `semi-async` of
    /// Codis, slots are copied unless both servers are Codis servers.
    migration_method: MigrationMethod = MigrationMethod::Auto;
    /// Maximum number of slots whose keys move one by one at the same time. A copy takes all
    /// slots of its source.
    migration_parallel_slots: Count = 100;
    /// Maximum number of pairs of groups between which slots migrate at the same time.
    migration_parallel_groups: Count = 4;
    /// Time for a replica to receive the last writes of its primary before a promotion. Clients of the
    /// group wait for so long.
    promotion_timeout: Period = Duration::from_secs(2);

    ["Failover (docs/operating/failover.md)"]

    /// What happens when a primary is dead. `off`: nothing. `advise`: the dashboard reports it and
    /// names the best replica. `on`: it promotes that replica. Then proxies stop sending requests
    /// when they reach neither the coordinator nor a majority of the dashboards.
    failover: FailoverMode = FailoverMode::Advise;
    /// A primary is dead when most dashboards and proxies have had no answer for so long.
    failover_after: Period = Duration::from_secs(5);
    /// `on`: a process that has ended is replaced, or leaves the in-sync set, without that time, if
    /// waiting would save no write. `auto`: the same, unless `failover_after` is above 5 seconds. `off`.
    failover_early: EarlyFailover = EarlyFailover::Auto;
    /// How long proxies hold new requests for a primary that is lost or silent, if a replica can take
    /// over. At most 30 seconds; 12 cover the loss of a machine. 0: nothing is held or repeated, which
    /// suits a cache.
    failover_hold: Period = Duration::from_secs(1);
    /// Minimum time between two automatic failovers of a group. With durable writes, a group may have
    /// three within this time.
    failover_pause: Period = Duration::from_secs(60);
    /// Connected replicas that a primary needs to accept writes (`min-replicas-to-write`), so that
    /// an isolated one refuses them. Always lower than the number of its replicas. 0: the dashboard
    /// does not change this setting of the servers.
    min_replicas_to_write: Count = 0;
    /// A timer saves the keys. Until its first success, `status` warns. An alert fires
    /// after 26 hours without one.
    backup_scheduled: Switch = false;

    ["Redis Sentinels (docs/operating/sentinel.md)"]

    /// Password of the Sentinels. Empty: they have none.
    sentinel_auth: Secret = Secret::default();
    /// Their ACL user. Empty: the default user.
    sentinel_user: Text = String::new();
    /// Timeout for the configuration of a Sentinel.
    sentinel_client_timeout: Period = Duration::from_secs(10);
    /// Sentinels that must agree that a primary is dead.
    sentinel_quorum: Count = 2;
    /// Replicas that follow a new primary at the same time.
    sentinel_parallel_syncs: Count = 1;
    /// Time without an answer after which a server is dead for a Sentinel.
    sentinel_down_after: Period = Duration::from_secs(30);
    /// Timeout of a failover. After twice this time, the Sentinels try again.
    sentinel_failover_timeout: Period = Duration::from_secs(300);
    /// Script on the machines of the Sentinels, which they run for events. They refuse it unless their
    /// configuration has `sentinel deny-scripts-reconfig no`.
    sentinel_notification_script: Text = String::new();
    /// Script on the machines of the Sentinels, which they run after a failover. They refuse it unless
    /// their configuration has `sentinel deny-scripts-reconfig no`.
    sentinel_client_reconfig_script: Text = String::new();

    ["Process"]

    /// Log file. Empty: standard error. SIGHUP reopens it.
    log_file: FilePath = None;
    /// Minimum log level: `error`, `warn`, `info`, `debug` or `none`.
    log_level: LogLevel = LogLevel::Info;
    /// Log format: `term` (text) or `json` (one object per line).
    log_format: LogFormat = LogFormat::Term;
    /// File to append the audit log to: all requests for changes, and refused sign-ins. Empty: none.
    audit_log_file: FilePath = None;

    ["Codis settings without effect (the servers and proxies determine the method)"]

    /// Codis only: elements of a key to send at once.
    migration_async_maxbulks: Count = 200;
    /// Codis only: bytes to send at once.
    migration_async_maxbytes: ByteCount = 32 * MB;
    /// Codis only: keys per command.
    migration_async_numkeys: Count = 500;
    /// Codis only: timeout of a command that moves keys.
    migration_timeout: Period = Duration::from_secs(30);
}

impl Table for DashboardConfig {
    const PREFIX: &'static str = "KEYWAY_DASHBOARD_";
    const SHORT_VARIABLES: &'static [(&'static str, &'static str)] = &[("listen", "admin_addr")];
    const HAS_EARLIER_NAMES: bool = false;
    const DEFAULT_CONFIG: &'static str = "keyway dashboard --default-config";
    const COMMON: &'static [&'static str] = &[
        "admin_addr",
        "users",
        "product_name",
        "product_auth",
        "proxy_auth",
        "failover",
        "coordinator_name",
        "coordinator_addr",
        "state_dir",
        "log_level",
    ];
    const HEAD: &'static str = "\
# Settings of a Keyway dashboard, with their defaults.
#
# Durations: a string with the unit ns, us, ms, s, m, h or d: \"30s\". A number is in seconds.
# Sizes: a string with the unit b, kb, mb, gb, tb or pb: \"64mb\". A number is in bytes.
#
# Flags of `keyway dashboard` override environment variables, which override this file. The variable
# of a setting is KEYWAY_DASHBOARD_ and its name in upper case, such as KEYWAY_DASHBOARD_USERS.
# `keyway check --dashboard FILE` validates a file.
";

    fn sections() -> &'static [Section<Self>] {
        SECTIONS
    }

    fn check(&mut self) -> Findings {
        let mut findings = Findings::default();
        findings.require_product_name(&self.product_name);
        self.parse_addresses(&mut findings);
        self.tls().check(&mut findings);
        crate::placement::check_rules(&self.placement, &mut findings);
        let needs_addr = self.coordinator_name != StoreName::Directory;
        findings.require(
            !needs_addr || !self.coordinator_addr.is_empty(),
            "coordinator_addr",
            || format!("is required with `coordinator_name = \"{}\"`", self.coordinator_name),
        );
        let is_too_short = self.coordinator_session_timeout < SESSION_TIMEOUT_MIN;
        findings.require(!is_too_short, "coordinator_session_timeout", || {
            "must be at least 2s".to_owned()
        });
        let is_hasty = self.failover_after < FAILOVER_AFTER_MIN;
        findings.require(!is_hasty, "failover_after", || "must be at least 2s".to_owned());
        let is_bounded = self.failover_hold <= FAILOVER_HOLD_MAX;
        findings.require(is_bounded, "failover_hold", || "must be at most 30s".to_owned());
        for (key, value) in [
            ("migration_parallel_slots", self.migration_parallel_slots),
            ("migration_parallel_groups", self.migration_parallel_groups),
        ] {
            findings.require((1..=1024).contains(&value), key, || "must be 1 to 1024".to_owned());
        }
        for (key, value) in [
            ("sentinel_quorum", self.sentinel_quorum),
            ("sentinel_parallel_syncs", self.sentinel_parallel_syncs),
        ] {
            findings.require(value > 0, key, || "must be at least 1".to_owned());
        }
        for (key, value) in [
            ("sentinel_client_timeout", self.sentinel_client_timeout),
            ("sentinel_down_after", self.sentinel_down_after),
            ("sentinel_failover_timeout", self.sentinel_failover_timeout),
        ] {
            findings.require(!value.is_zero(), key, || "must not be 0".to_owned());
        }
        findings
    }
}

impl DashboardConfig {
    fn parse_addresses(&mut self, findings: &mut Findings) {
        let own = Peer::DASHBOARD;
        findings.parse_addr("admin_addr", &mut self.admin_addr, |text| own.listen_addr(text));
        let own = own.like(&self.admin_addr);
        findings.parse_optional_addr("host_admin", &mut self.host_admin, |text| own.addr(text));
        findings.parse_optional_addr("client_addr", &mut self.client_addr, |text| {
            Peer::SERVER.secure_addr(text)
        });
        self.admin_hosts = admin::host_list(&self.admin_hosts);
        let coordinator = match self.coordinator_name {
            StoreName::ZooKeeper => Peer::ZOOKEEPER,
            StoreName::Etcd => Peer::ETCD,
            StoreName::Directory | StoreName::Filesystem => return,
        };
        let parse = |text: &str| coordinator.addrs(text);
        findings.parse_optional_addr("coordinator_addr", &mut self.coordinator_addr, parse);
    }
}

/// Shorter sessions would end during normal delays.
const SESSION_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// A live server may not answer for a moment, for example while it forks. With a shorter time, it
/// could count as dead.
const FAILOVER_AFTER_MIN: Duration = Duration::from_secs(2);

/// The default of `backend_recv_timeout`: a held request should not wait longer than one that waits
/// for the reply of its server.
const FAILOVER_HOLD_MAX: Duration = Duration::from_secs(30);
