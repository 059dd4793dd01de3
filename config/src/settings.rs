//! The table of all settings: name, type, default and documentation.
//!
//! The macro in `table.rs` generates the fields of [`Config`], its `Default`, and the data for the parser,
//! the default file and docs/reference/settings.md. The doc comment of a setting is its documentation
//! for users.
//!
//! Settings that exist in the `proxy.toml` of Codis 3.2 have the same names, defaults and formats,
//! except that the proxy listens on the loopback interface by default. The last section contains
//! settings that have no effect and exist only so that such a file can be loaded.

use std::time::Duration;

use crate::choices::{
    ClientCertificates, ClusterReads, Compat, Compression, CoordinatorLoss, CoordinatorName,
    CrossSlot, CrossSlotTransactions, KeyNames, LogFormat, LogLevel, MigrationMethod, ProtoType,
    ReplicaReads, ServerFailures, Topology,
};
use crate::secret::Secret;
use crate::state_path::StatePath;
use crate::table::settings;
use crate::types::{
    ByteCount, Count, FilePath, List, Microseconds, Milliseconds, Period, Servers, Switch, Text,
    Url,
};

const KB: usize = 1024;
const MB: usize = 1024 * KB;
const GB: usize = 1024 * MB;

settings! {
    /// The settings of a proxy.
    Config

    ["Names and passwords"]

    /// The name of the cluster: letters, digits, `_`, `.` and `-`. Must not be empty.
    product_name: Text = "codis-demo".to_owned();
    /// ACL user for the Redis servers (Redis 6 or later). Empty: only the password is sent.
    product_user: Text = String::new();
    /// Password for the Redis servers. The proxy sends it on every backend connection. Empty: no
    /// authentication.
    product_auth: Secret = Secret::default();
    /// Servers with another user or password, as URLs: `["redis://:PASSWORD@HOST:PORT"]`. List
    /// their replicas, too.
    server_logins: Servers = Vec::new();
    /// User name that clients may use in `AUTH user password`. Empty: `default`.
    session_user: Text = String::new();
    /// Password that clients must send with AUTH. Empty: no password is required.
    session_auth: Secret = Secret::default();
    /// Clients may also log in as ACL users of the servers (Redis 7 or later), with the permissions
    /// of these users. Always on with `operator_commands` if `session_auth` is empty.
    session_acl_users: Switch = false;
    /// File with users for clients, in the format of the `aclfile` of Redis. It is read again when it
    /// changes. The servers need not know these users.
    acl_file: FilePath = None;
    /// Maximum number of connections of ACL users to this proxy: `batch=10, *=100`. `*` is each other
    /// user. 0: no limit.
    user_max_connections: List = String::new();
    /// Maximum number of requests per second of ACL users to this proxy, in the same form. Further
    /// requests wait.
    user_max_requests: List = String::new();

    ["While passwords change"]

    /// Clients may also send this password, so that they can change to it one after the other.
    second_client_password: Secret = Secret::default();
    /// The admin API also accepts this password.
    second_admin_password: Secret = Secret::default();
    /// The admin API also accepts this password, from processes that have it as the password of the
    /// servers. It is never sent to a server.
    second_server_password: Secret = Secret::default();
    /// The admin API also accepts this token in place of `admin_read_token`.
    second_read_token: Secret = Secret::default();

    @tls

    /// Address on which the proxy accepts clients with TLS, `host:port`. Empty: none.
    tls_listen: Text = String::new();
    /// Whether clients of `tls_listen` need a certificate: `off`, `optional` or `required`.
    tls_auth_clients: ClientCertificates = ClientCertificates::Off;
    /// A client is logged in as the ACL user that is the common name (CN) of its certificate.
    tls_auth_clients_user: Switch = false;

    ["Addresses"]

    /// Address on which the proxy accepts clients, `host:port`. Use `0.0.0.0:19000` to listen on
    /// all interfaces. Empty: only `tls_listen`.
    proxy_addr: Text = "127.0.0.1:19000".to_owned();
    /// Unix socket on which the proxy also accepts clients. Empty: none.
    unix_socket: FilePath = None;
    /// Its permissions, in octal digits.
    unix_socket_mode: Text = "660".to_owned();
    /// Addresses or networks of load balancers that begin each connection with a header of the PROXY
    /// protocol, version 1 or 2: `192.0.2.0/24`. Others may not send one.
    proxy_protocol_from: List = String::new();
    /// Address family of `proxy_addr`: `tcp`, `tcp4` or `tcp6`. With an IPv6 address, `tcp4`
    /// becomes `tcp`.
    proto_type: ProtoType = ProtoType::Tcp4;
    /// Address of the admin API, `host:port`. Unless `admin_auth` or `product_auth` is set, anyone
    /// who can connect to it controls the proxy.
    admin_addr: Text = "127.0.0.1:11080".to_owned();
    /// Password for changes through the admin API, and for its pages with names of keys.
    /// It is never sent to Redis servers. Empty: the admin API uses
    /// `product_auth`. If both are set, both are accepted, because codis-dashboard only sends
    /// `product_auth`.
    admin_auth: Secret = Secret::default();
    /// Token for read-only access to the admin API, sent as `Authorization: Bearer TOKEN`. Empty:
    /// anyone can read metrics and statistics. Requires `admin_auth` or `product_auth`.
    admin_read_token: Secret = Secret::default();
    /// Additional host names of the admin API, separated by commas: `proxy.example.org`, or
    /// `.example.org` for all names in a domain. Requests with other host names are rejected. IP
    /// addresses, `localhost`, the names of the machine, and the hosts of `admin_addr` and
    /// `host_admin` are always accepted.
    admin_hosts: List = String::new();
    /// Advertised address for clients, if they cannot connect to `proxy_addr`. Empty: `proxy_addr`.
    host_proxy: Text = String::new();
    /// Advertised address of the admin API. Empty: `admin_addr`.
    host_admin: Text = String::new();
    /// A name by which dashboards recognize this proxy when it returns with other network
    /// interfaces, such as the name of its pod. No two proxies with the same ports may have the
    /// same one. Empty: the hardware addresses of the machine identify it.
    machine_id: Text = String::new();
    /// Data center of this proxy. The admin API returns it, and `cluster_reads = "datacenter"` prefers
    /// its nodes.
    proxy_datacenter: Text = String::new();

    ["Process"]

    /// Number of threads that serve clients. 0: one per CPU core.
    workers: Count = 0;
    /// Maximum number of connected clients. More connections get an error and are closed. 0: all
    /// clients are rejected.
    proxy_max_clients: Count = 1000;
    /// Maximum memory for the requests and replies of all clients. When it is exceeded, the proxy
    /// closes clients: first those that have left, then the largest ones, and last those that wait for
    /// the reply to a pop. It closes none that uses less than an equal share. If it is not set, it
    /// is at most half of the memory limit of the container or the service.
    /// 0: the default.
    proxy_max_offheap_size: ByteCount = GB;
    /// Minimum number of open files that the system must allow. The proxy first raises its own
    /// limit as far as possible, and does not start if the limit is still lower than this. 0: no
    /// minimum.
    open_files_min: Count = 0;
    /// Maximum time to finish requests in flight when the proxy stops. 0: do not wait.
    shutdown_timeout: Period = Duration::from_secs(10);
    /// Password of the Sentinels. Empty: they have none.
    sentinel_auth: Secret = Secret::default();
    /// Their ACL user. Empty: the default user.
    sentinel_user: Text = String::new();
    /// Dashboards that assign the slots, `host:port`, separated by commas. Any one of them is enough.
    /// Servers, slots or a dashboard on the command line override this setting.
    dashboards: List = String::new();
    /// Delay between attempts to register with a dashboard, which then brings the proxy online. It
    /// is up to four times as long while the dashboard refuses the proxy.
    dashboard_retry_delay: Period = Duration::from_secs(3);
    /// Directory for state that survives a restart: the slots and the slot migrations. Every proxy
    /// needs its own directory. `auto`: a directory for this `product_name` and `admin_addr`, below
    /// `$STATE_DIRECTORY` (which systemd sets), `$XDG_STATE_HOME/keyway` or
    /// `~/.local/state/keyway`. It is only created if the command line or the settings assign the
    /// slots. Empty: nothing is saved, and this proxy cannot migrate slots.
    state_dir: StatePath = StatePath::Auto;
    /// File to write the process id to while the proxy runs. Empty: none.
    pidfile: FilePath = None;

    ["Coordinator (ZooKeeper or etcd) that assigns the slots"]

    /// Where slot assignments come from. `codis3`: the admin API (codis-dashboard 3.x or `keyway
    /// admin`), a file, or the command line. `codis1`, `codis2`, `reborn`: the coordinator, as in
    /// Codis 1.9, Codis 2.0 and RebornDB; the proxy registers there and follows their dashboards.
    topology: Topology = Topology::Codis3;
    /// Type of the coordinator: `zookeeper` or `etcd` (version 3).
    coordinator_name: CoordinatorName = CoordinatorName::ZooKeeper;
    /// Addresses of the coordinator, `host:port`, separated by commas. Required unless `topology`
    /// is
    /// `codis3`.
    coordinator_addr: List = String::new();
    /// Credentials for the coordinator, `user:password`. Empty: no authentication.
    coordinator_auth: Secret = Secret::default();
    /// Session timeout: the coordinator considers the proxy offline after this time without
    /// contact.
    coordinator_session_timeout: Period = Duration::from_secs(30);
    /// What the proxy does when its session has expired, until it has registered again. `serve`: it
    /// continues with the last known slots. `lock`: requests wait, so that none goes to an outdated
    /// server.
    on_coordinator_loss: CoordinatorLoss = CoordinatorLoss::Serve;
    /// Unique name of this proxy in the product. Required unless `topology` is `codis3`.
    proxy_id: Text = String::new();
    /// Address of the dashboard that brings the proxy online, with `topology = "codis2"`. Empty: an
    /// operator has to do it.
    dashboard_addr: Text = String::new();
    /// Maximum time that a request waits for a slot whose migration is about to start, or whose
    /// assignment is outdated because the session has expired. After that, the client gets a
    /// TRYAGAIN error. If `topology` is `codis3`, it applies to all locked slots, but only
    /// while the dashboard replaces dead primaries. 0: no limit.
    pre_migrate_timeout: Period = Duration::from_secs(30);

    ["Registration for Jodis clients"]

    /// Type of the coordinator in which Jodis clients look for proxies: `zookeeper` or `etcd`
    /// (version 3). Required if `jodis_addr` is set.
    jodis_name: Text = String::new();
    /// Addresses of that coordinator, `host:port`, separated by commas. Empty: the proxy does not
    /// register.
    jodis_addr: List = String::new();
    /// Credentials for that coordinator, `user:password`. Empty: no authentication.
    jodis_auth: Secret = Secret::default();
    /// Session timeout: the coordinator removes the registration after this time without contact.
    jodis_timeout: Period = Duration::from_secs(20);
    /// Register under the path that Codis 2 uses.
    jodis_compatible: Switch = false;

    ["Log"]

    /// File to append the log to. Empty: standard error. The proxy does not rotate the file. After
    /// rotating it, send SIGHUP to reopen it.
    log_file: FilePath = None;
    /// Minimum log level: `error`, `warn`, `info` or `debug`. `none` disables the log.
    log_level: LogLevel = LogLevel::Info;
    /// Log format: `term` for people, `json` for one JSON object per line.
    log_format: LogFormat = LogFormat::Term;
    /// File to append the audit log to: changes through the admin API, commands for operators, and
    /// refused logins and requests. Empty: none.
    audit_log_file: FilePath = None;
    /// How metrics and pages show the names of keys: `show`, `hash` or `hide`.
    key_names: KeyNames = KeyNames::Show;

    ["Client connections"]

    /// Idle timeout: a client that sends no request for this time is disconnected. 0: no limit.
    session_recv_timeout: Period = Duration::from_secs(30 * 60);
    /// Maximum time to authenticate if `session_auth` is set. After that, the client is
    /// disconnected. 0: no limit.
    session_auth_timeout: Period = Duration::from_secs(10);
    /// Maximum pause within a request. A client that sends only a part of a request and then
    /// nothing for this time is disconnected. 0: only `session_recv_timeout` applies.
    session_partial_timeout: Period = Duration::from_secs(60);
    /// A client that reads nothing for this time while replies are waiting is disconnected. 0: no
    /// limit.
    session_send_timeout: Period = Duration::from_secs(30);
    /// Maximum number of requests in flight per client. At the limit, the proxy stops reading from
    /// the client until replies arrive.
    session_max_pipeline: Count = 10_000;
    /// Maximum total size of the requests in flight per client. At the limit, the proxy stops
    /// reading from the client. A single larger request is accepted when no other is in flight.
    session_window_bytes_max: ByteCount = 64 * MB;
    /// Maximum size of a request, below 4gb. A client that sends a larger one gets an error and is
    /// disconnected.
    session_request_bytes_max: ByteCount = GB;
    /// Maximum size of one argument of a request. A client that sends a larger one gets an error
    /// and is disconnected.
    session_bulk_bytes_max: ByteCount = 512 * MB;
    /// Maximum number of arguments of a request. A client that sends more gets an error and is
    /// disconnected.
    session_elements_max: Count = 1_048_576;
    /// Maximum size of an inline command (a request in plain text, as typed in telnet). A client
    /// that sends a longer one gets an error and is disconnected.
    session_inline_bytes_max: ByteCount = 64 * KB;
    /// The proxy executes no requests of a client while its unsent replies, together with the expected
    /// replies to its requests in flight, are larger than this. A single larger reply is sent
    /// normally.
    session_output_pause_bytes: ByteCount = 512 * KB;
    /// Maximum size of the unsent replies of a client, together with the requests that it writes
    /// before it reads them. At the limit, the client is disconnected.
    session_output_bytes_max: ByteCount = 600 * MB;
    /// Interval of TCP keepalive on client connections. 0: off.
    session_keepalive_period: Period = Duration::from_secs(75);
    /// What clients see if a server fails for longer than requests are held. `error`: an error that
    /// says whether the request may have been executed. `disconnect`: a closed connection or
    /// LOADING, as when one Redis restarts. The workers of job queues need that
    /// (docs/clients/failovers.md). It has no effect with the dialects of `compat`.
    server_failures: ServerFailures = ServerFailures::Error;
    /// Disconnect a client after an error reply that the proxy itself caused, for example because a
    /// backend is down.
    session_break_on_failure: Switch = false;

    ["Backends (the Redis servers)"]

    /// The Redis servers, each `host:port`, the path of a Unix socket, or
    /// `redis://[user:password@]host[:port][/database]` (with TLS: `rediss://`):
    /// `["10.0.0.1:6379", "10.0.0.2:6379"]`. The 1024 slots are distributed evenly in this order.
    /// In `KEYWAY_SERVERS`, separate them with commas or spaces. Servers, slots or a dashboard on
    /// the command line override this setting. Empty: the slots are assigned in another way.
    servers: Servers = Vec::new();
    /// Start even if some of these servers have keys of slots that another one would get. Clients
    /// cannot access such keys. The servers are only checked while no slots are saved in
    /// `state_dir`.
    allow_stray_keys: Switch = false;
    /// Maximum time to connect to a backend, including authentication and database selection.
    backend_connect_timeout: Period = Duration::from_secs(5);
    /// Maximum time for a backend to reply. After that, the client gets an error and the proxy
    /// replaces the connection. 0: no limit.
    backend_recv_timeout: Period = Duration::from_secs(30);
    /// If a backend reads nothing for this time while requests are waiting to be written, the proxy
    /// replaces the connection. 0: no limit.
    backend_send_timeout: Period = Duration::from_secs(30);
    /// Delay before the first attempt to reconnect to a backend. It doubles after every failure.
    backend_retry_delay_min: Period = Duration::from_millis(50);
    /// Maximum delay between attempts to reconnect.
    backend_retry_delay_max: Period = Duration::from_secs(5);
    /// Interval of PING on idle backend connections, at least 1s. 0: off.
    backend_ping_period: Period = Duration::from_secs(5);
    /// Interval of TCP keepalive on backend connections. 0: off.
    backend_keepalive_period: Period = Duration::from_secs(75);
    /// Pass values of 32 KB or more from servers to clients without copying them, with the system
    /// call splice of Linux.
    backend_splice: Switch = true;
    /// Send equal reads of a hot key to their server once. No client gets an older value than
    /// without it.
    merge_hot_reads: Switch = true;
    /// Maximum number of requests in flight per backend connection. More requests wait.
    backend_max_pipeline: Count = 20_480;
    /// Maximum number of requests that wait for a backend connection. More requests get an error
    /// immediately.
    backend_waiting_max: Count = 65_536;
    /// Maximum total size of the requests that wait for a backend connection. The same limit
    /// applies to requests that the connection has accepted but not yet written. More requests get
    /// an error immediately.
    backend_waiting_bytes_max: ByteCount = 256 * MB;
    /// Number of databases of the Redis servers. `SELECT` accepts 0 up to this number minus 1.
    /// A Redis Cluster is asked for its number, and this is the limit.
    backend_number_databases: Count = 16;
    /// Codis only: number of connections per server and database. Keyway opens one per worker,
    /// server and database. Values other than 1 cause a warning; use `workers` instead.
    backend_primary_parallel: Count = 1;
    /// Codis only: the same as `backend_primary_parallel`, for replicas.
    backend_replica_parallel: Count = 1;

    ["Commands"]

    /// Allow scripts and functions (EVAL, EVALSHA, FCALL). A script can call commands that the
    /// proxy refuses, such as FLUSHALL, unless an ACL on the servers forbids them.
    session_scripts: Switch = true;
    /// Allow commands for operators: CONFIG SET, ACL, DEBUG, SAVE, CLIENT PAUSE and others. The
    /// proxy sends them to all servers and merges the replies. Every client may then use them.
    operator_commands: Switch = false;
    /// Commands that the proxy refuses, such as `flushall, flushdb, keys`. Write a subcommand as in
    /// an ACL, with a vertical bar after its command. Scripts can still call these commands.
    refused_commands: List = String::new();
    /// Compatibility with another proxy: its replies to PING, AUTH and SELECT, its error texts, and
    /// the commands that it refuses. `redis`: none, the proxy behaves like a Redis server. `codis`:
    /// Codis 3.2. `codis1`: Codis 1.9. `codis2`: Codis 2.0. `reborn`: RebornDB. `samaritan`:
    /// Samaritan. `auto`: the same as `topology`, and `redis` if that is `codis3`.
    compat: Compat = Compat::Auto;
    /// Requests with keys in several slots that cannot be split, such as SUNION, RENAME or a
    /// transaction. `auto`: allowed while one server has all slots. `strict`: always refused with a
    /// CROSSSLOT error, so that an application is ready for several servers. With several servers, so is
    /// a script that builds keys which no placement rule covers. `merge`: as `auto`, and
    /// with several servers, the proxy itself computes SUNION, SINTER, SDIFF, SINTERCARD, ZUNION,
    /// ZINTER, ZDIFF, PFCOUNT, XREAD and SORT.
    cross_slot: CrossSlot = CrossSlot::Auto;
    /// Transactions with keys on several servers. `refuse`: they get a CROSSSLOT error. `split`: those
    /// without WATCH run as one transaction per server, so they are atomic per server only.
    cross_slot_transactions: CrossSlotTransactions = CrossSlotTransactions::Refuse;
    /// Placement rules for a first start, such as `["preset:celery", "cart:{*}:*"]`: keys that lie
    /// together (docs/clients/frameworks.md). Later, `keyway admin placement` changes them.
    placement: List = String::new();

    ["Reads from replicas"]

    /// Send reads to primaries only, even if a slot has replicas.
    backend_primary_only: Switch = false;
    /// Reads that go to replicas, if a slot has any. `any`: all reads; a client may not see its own
    /// latest writes. `own-writes`: all reads except those of slots that the client has recently
    /// written to.
    replica_reads: ReplicaReads = ReplicaReads::Any;
    /// The longest replication lag. With `own-writes`, a client reads the slot from the primary for
    /// this time after a write. Replicas of a Redis Cluster that are further behind are not used.
    replica_lag_max: Period = Duration::from_secs(5);

    ["Slot updates and migrations"]

    /// Maximum time that a slot update waits for requests in flight. After that, the update fails
    /// and the slots do not change. Should be longer than `backend_recv_timeout`.
    fill_timeout: Period = Duration::from_secs(40);
    /// Maximum number of requests per worker that wait while their slots are updated or locked.
    /// More requests get a TRYAGAIN error immediately. While requests wait for a failover, too,
    /// updated slots have a quarter more.
    slot_parked_max: Count = 65_536;
    /// Maximum total size of these requests per worker. More requests get a TRYAGAIN error
    /// immediately.
    slot_parked_bytes_max: ByteCount = 256 * MB;
    /// Commands that move a single key when a client uses it during a slot migration. `auto`: the
    /// best method that the source supports. `migrate`: MIGRATE, for unmodified servers. `sync`,
    /// `semi-async`: the commands of Codis servers.
    migration_method: MigrationMethod = MigrationMethod::Auto;
    /// Maximum time to move such a key. The source is blocked meanwhile. Should be shorter than
    /// `backend_recv_timeout`.
    migration_timeout: Period = Duration::from_secs(3);
    /// Maximum time to retry a request while the source is still moving its key. After that, the
    /// client gets a TRYAGAIN error. A source refuses writes to a large key until it has moved the
    /// whole key.
    migration_retry_timeout: Period = Duration::from_secs(30);

    ["Redis Cluster"]

    /// Nodes of a Redis or Valkey Cluster, in the format of `servers`. The cluster decides which node
    /// has which slots, and one reachable node is sufficient to find the others. Replaces `servers`.
    cluster: Servers = Vec::new();
    /// Which nodes of the cluster serve reads: `primary`, `replica` (the primary if no replica is
    /// available), `both`, `nearest` (the lowest latency), or `datacenter` (first the nodes in
    /// `proxy_datacenter`). Replicas can return old values.
    cluster_reads: ClusterReads = ClusterReads::Primary;
    /// Repeat a read on the primary if a replica may not have its key, and send scripts and reads with
    /// several keys of one slot there at once. Replicas do not know that a key has migrated, except
    /// those of Valkey 8 and later. If disabled, they can miss keys when a resharding begins.
    cluster_check_misses: Switch = true;
    /// The data centres of the nodes of the cluster: `10.0.1.*=east, 10.0.2.*=west`. Other nodes are in
    /// the `availability-zone` that they report themselves (Valkey).
    cluster_datacenters: List = String::new();
    /// Also accept clients that expect a Redis Cluster: the proxy appears as its only node.
    cluster_clients: Switch = false;
    /// Send a request to the cluster only after the replies to the client's earlier requests with the
    /// same key. Then no request fails because a node begins to serve its slot in the middle of a
    /// pipeline. Pipelines that repeat a key become slower.
    cluster_strict_order: Switch = false;
    /// Send each script to the cluster between MULTI and EXEC. Then an error that it returns is never
    /// taken for a redirection. `false` saves the nodes two commands per script.
    cluster_script_transactions: Switch = true;

    ["Compression"]

    /// Store large values of strings and hashes compressed: `snappy` (as Samaritan) or `zstd`
    /// (smaller, but more CPU time). `read` only expands values that are compressed already. All
    /// proxies need the same setting. Scripts and commands for parts of a value are refused.
    compression: Compression = Compression::Off;
    /// Values of at least this size are compressed.
    compression_threshold: ByteCount = KB;
    /// With `compression = "read"`, refuse scripts and commands for parts of a value. With `false`
    /// they are allowed, and see the stored bytes of values that are still compressed.
    compression_strict: Switch = true;

    ["Slow log"]

    /// Threshold in microseconds, from the arrival of a request until its reply is written. Slower
    /// requests are recorded for SLOWLOG. 0: record all requests. -1: disabled.
    slowlog_log_slower_than: Microseconds = 10_000;
    /// Number of requests in the slow log, at most 10000. A new entry replaces the oldest.
    slowlog_max_len: Count = 128;
    /// Threshold in milliseconds for LATENCY LATEST, HISTORY and DOCTOR. Only requests in the slow log
    /// are considered. 0: disabled.
    latency_monitor_threshold: Milliseconds = 0;

    ["Metrics that the proxy sends"]

    /// URL to send metrics to as JSON with HTTP POST, `http://host:port/path`. Empty: off.
    metrics_report_server: Url = String::new();
    /// Interval of these reports, at least 1s.
    metrics_report_period: Period = Duration::from_secs(1);
    /// URL of an InfluxDB server (API version 1) to write metrics to, `http://host:8086`. All
    /// fields are integers except `rusage_cpu`. This includes `runtime_gc_total_pausems`, which is
    /// a string in Codis. Empty: off.
    metrics_report_influxdb_server: Url = String::new();
    /// Interval of these reports, at least 1s.
    metrics_report_influxdb_period: Period = Duration::from_secs(1);
    /// User name for InfluxDB. Empty: no authentication.
    metrics_report_influxdb_username: Text = String::new();
    /// Password for InfluxDB.
    metrics_report_influxdb_password: Secret = Secret::default();
    /// Database in InfluxDB. Required if `metrics_report_influxdb_server` is set.
    metrics_report_influxdb_database: Text = String::new();
    /// Address of a StatsD server to send metrics to as gauges, `host:port`. Empty: off.
    metrics_report_statsd_server: Text = String::new();
    /// Interval of these reports, at least 1s.
    metrics_report_statsd_period: Period = Duration::from_secs(1);
    /// Prefix of the gauge names, without the dot that follows it. Empty: no prefix.
    metrics_report_statsd_prefix: Text = String::new();

    ["Codis settings without effect (Keyway sizes its buffers automatically)"]

    /// Codis only: memory reserved to tune the garbage collector.
    proxy_heap_placeholder: ByteCount = 256 * MB;
    /// Codis only: size of the receive buffer of a backend connection.
    backend_recv_bufsize: ByteCount = 128 * KB;
    /// Codis only: size of the send buffer of a backend connection.
    backend_send_bufsize: ByteCount = 128 * KB;
    /// Codis only: size of the receive buffer of a client connection.
    session_recv_bufsize: ByteCount = 128 * KB;
    /// Codis only: size of the send buffer of a client connection.
    session_send_bufsize: ByteCount = 64 * KB;
}
