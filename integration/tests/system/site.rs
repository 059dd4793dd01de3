//! The processes of a site.
//!
//! | layout     | processes                                                                                     |
//! |------------|-----------------------------------------------------------------------------------------------|
//! | `one-host` | separate proxies and dashboards. The last group has no slots at first                         |
//! | `machines` | those of the production page: each machine has `serve`, etcd, and servers of different groups |
//!
//! A site with machines also has the HAProxy of `keyway setup`.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use integration::network::{BALANCER, Host, MACHINES, Network};
use integration::ports::free_port;
use integration::process::Process;
use integration::proxy::{ProxyOptions, command};
use integration::redis_server::{RedisOptions, SEARCH_MODULE};
use integration::{
    Authority, DEADLINE, Ensemble, Etcd, Gate, KeywayDashboard, KeywayProxy, PemFiles, RedisServer,
    wait_until,
};
use serde_json::json;
use tempfile::TempDir;

use crate::clients::{Entrance, ask};
use crate::findings::time_of_hour;
use crate::haproxy;
use crate::interruptions::Steps;
use crate::plan::{Plan, Rows, SPLIT_TRANSACTIONS, WITHOUT_PAUSE};

/// The user of the clients. The reference server has it, too.
const USER: &str = "app on >app ~own:* %R~read:* &own:* +@all -@admin -strlen";

/// Gives the keys of a client one slot.
pub(crate) const RULES: &str = "own:{*}:*";

/// It follows the other rules of a site, and gives some old keys the slots of others.
const JOIN: &str = "@join:old:2{*}=old:3";

/// The error of a proxy that stops before a server has answered its pops.
pub(crate) const UNANSWERED_POPS: &str = "a server has not answered blocking commands";

/// The proxy that dashboards reach through a gate, if the site has gates.
pub(crate) const GATED_PROXY: usize = 1;

/// The gates of a site whose steps are counted. The servers have their own.
struct Gates {
    store: Gate,
    proxy: Gate,
}

pub(crate) enum Coordinator {
    None,
    Etcd(Vec<Etcd>),
    ZooKeeper(Ensemble),
}

/// A process of a site, with its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Victim {
    Server(usize),
    Proxy(usize),
    Dashboard(usize),
    Member(usize),
}

pub(crate) struct Site {
    pub(crate) rows: Rows,
    pub(crate) proxies: Vec<KeywayProxy>,
    /// Empty with `serve`.
    pub(crate) dashboards: Vec<KeywayDashboard>,
    pub(crate) dashboard_addrs: Vec<SocketAddr>,
    pub(crate) coordinator: Coordinator,
    /// Group by group.
    pub(crate) servers: Vec<RedisServer>,
    /// The plain server with which replies and contents are compared.
    pub(crate) reference: RedisServer,
    /// Where a dashboard reaches it.
    pub(crate) source_port: u16,
    /// The processes that do not answer at the moment.
    pub(crate) down: BTreeSet<Victim>,
    /// The servers whose files have lost their ends. An operator finds them by comparing the files.
    pub(crate) shortened: BTreeSet<usize>,
    /// The logs of the processes that were replaced.
    pub(crate) old_logs: Vec<String>,
    pub(crate) network: Option<Network>,
    balancer: Option<Process>,
    gates: Option<Gates>,
    hosts: [Host; MACHINES],
    /// For clients, the admin API and TLS.
    proxy_ports: Vec<[u16; 3]>,
    tls: Option<(PemFiles, Authority)>,

    dir: TempDir,
}

/// The program of a group.
pub(crate) fn version(rows: &Rows, group: usize) -> RedisOptions {
    if rows.has("servers=module") {
        return RedisServer::options().redis7().with_search();
    }
    let named = ["servers=redis7|servers=upgrading", "servers=redis8", "servers=valkey"]
        .iter()
        .position(|row| rows.has(row));
    [RedisOptions::redis7, RedisOptions::redis8, RedisOptions::valkey][named.unwrap_or(group % 3)](
        RedisServer::options(),
    )
}

impl Site {
    pub(crate) fn start(plan: &Plan) -> Self {
        let rows = &plan.site;
        let network = rows.has("layout=machines").then(Network::create);
        let hosts = std::array::from_fn(|at| {
            network.as_ref().map_or_else(Host::default, |all| all.host(at))
        });
        let tls =
            rows.has("tls=on").then(Authority::make).map(|it| (it.issue_for("site", &hosts), it));
        let reference_tls = free_port();
        let reference = version(rows, 0).option("user", USER);
        let reference =
            tls.iter().fold(reference, |it, (files, _)| it.tls_port(reference_tls, files)).start();
        let mut site = Self {
            source_port: if tls.is_some() { reference_tls } else { reference.addr().port() },
            rows: rows.clone(),
            proxies: Vec::new(),
            dashboards: Vec::new(),
            dashboard_addrs: (0..rows.number("dashboards="))
                .map(|at| hosts[at].addr(free_port()))
                .collect(),
            old_logs: Vec::new(),
            network,
            balancer: None,
            gates: None,
            hosts,
            coordinator: match () {
                () if plan.steps.is_some() => Coordinator::Etcd(vec![Etcd::start()]),
                () if rows.has("store=etcd") => Coordinator::Etcd(Etcd::cluster_on(hosts).into()),
                () if rows.has("store=zookeeper") => Coordinator::ZooKeeper(Ensemble::start()),
                () => Coordinator::None,
            },
            servers: Vec::new(),
            reference,
            down: BTreeSet::new(),
            shortened: BTreeSet::new(),
            proxy_ports: (0..rows.number("proxies="))
                .map(|_| [(); 3].map(|()| free_port()))
                .collect(),
            tls,

            dir: TempDir::new().unwrap(),
        };
        site.gates = plan.steps.as_ref().map(|steps| site.gates(steps));
        site.start_servers(plan);
        if site.network.is_none() && !rows.has("store=own") {
            site.dashboards =
                (0..site.dashboard_addrs.len()).map(|at| site.dashboard(at)).collect();
            site.create_product();
        }
        site.proxies = (0..site.proxy_ports.len()).map(|at| site.proxy(at).start()).collect();
        site.balancer = site.start_balancer();
        site.recover();
        if rows.has("settings=uneven replicas=1|replicas=2") {
            wait_until("Y-4: an unfit replica is reported", DEADLINE, || {
                let warnings = site.status()?["warnings"].to_string();
                warnings.contains("proto-max-bulk-len").then_some(()).ok_or(warnings)
            });
        }
        if rows.has("reads=replicas") {
            site.admin("group replica-reads on").unwrap();
        }
        for mode in ["on", "strict"].iter().filter(|mode| rows.has(&format!("durability={mode}"))) {
            site.admin(&format!("durability {mode}")).unwrap();
        }
        match &plan.import {
            Some(round) => crate::keys::import(&mut site, round),
            None => crate::round::write_old_keys(&site.rows, site.proxies[0].client()),
        }
        site.recover();
        site
    }

    fn start_balancer(&self) -> Option<Process> {
        let host = self.network.as_ref()?.host(BALANCER);
        let proxies = self.proxies.iter().map(|proxy| (proxy.addr(), proxy.admin_addr().port()));
        Some(haproxy::start_for(host, self.dir.path(), &Vec::from_iter(proxies)))
    }

    /// The address of the load balancer, if the site has one.
    pub(crate) fn balancer_addr(&self) -> Option<SocketAddr> {
        Some(self.network.as_ref()?.host(BALANCER).addr(haproxy::PORT))
    }

    fn gates(&self, steps: &Arc<Steps>) -> Gates {
        let Coordinator::Etcd(all) = &self.coordinator else { panic!("gates need etcd") };
        let proxy = Host::default().addr(self.proxy_ports[GATED_PROXY][1]);
        let [store, proxy] = [all[0].addr(), proxy].map(|addr| Gate::watched(addr, steps.clone()));
        Gates { store, proxy }
    }

    pub(crate) fn note(&self, text: &str) {
        eprintln!("{}  {text}", time_of_hour(SystemTime::now()));
    }

    pub(crate) fn group_size(&self) -> usize {
        1 + self.rows.number("replicas=")
    }

    pub(crate) fn machine_of(&self, server: usize) -> usize {
        (server / self.group_size() + server % self.group_size()) % MACHINES
    }

    pub(crate) fn password(&self) -> &'static str {
        if self.rows.has("users=on") { "of-servers" } else { "" }
    }

    /// The directory for the state of a process.
    pub(crate) fn dir_of(&self, process: Victim) -> PathBuf {
        let dir = self.dir.path().join(format!("{process:?}"));
        fs::create_dir_all(&dir).unwrap();
        dir
    }

    /// Writes a file of the operator, and returns its path.
    pub(crate) fn write_file(&self, name: &str, text: &str) -> String {
        let path = self.dir.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    fn start_servers(&mut self, plan: &Plan) {
        let size = self.group_size();
        let first_version = usize::try_from(plan.seed % 3).unwrap();
        for index in 0..self.rows.number("groups=") * size {
            // A dashboard stores the role in this file.
            let file = self.dir_of(Victim::Server(index)).join("redis.conf");
            let role = self
                .servers
                .get(index - index % size)
                .map(|it| format!("replicaof {} {}\n", it.addr().ip(), it.addr().port()));
            let user = self.rows.has("users=on-servers").then(|| format!("user {USER}\n"));
            // As an argument, the module would be loaded twice after a rewrite of the file.
            let module =
                self.rows.has("servers=module").then(|| format!("loadmodule {SEARCH_MODULE}\n"));
            let program = match module {
                Some(_) => RedisServer::options().redis7(),
                None => version(&self.rows, first_version + index / size),
            };
            fs::write(&file, String::from_iter([role, user, module].into_iter().flatten()))
                .unwrap();
            let mut options = program.file(&file).on(self.hosts[self.machine_of(index)]);
            if self.rows.has("servers=upgrading") && index % size > 0 {
                options = options.redis8();
            }
            for (row, name, value) in [
                ("", "enable-debug-command", "local"),
                ("persistence=aof", "appendonly", "yes"),
                ("persistence=aof-always", "appendfsync", "always"),
                ("memory=limited|memory=cache", "maxmemory", "128mb"),
                ("memory=cache", "maxmemory-policy", "allkeys-lru"),
                ("users=on", "masterauth", self.password()),
            ] {
                options = if self.rows.has(row) { options.option(name, value) } else { options };
            }
            if self.rows.has("users=on") {
                options = options.password(self.password());
            }
            if self.rows.has("persistence=aof-always") {
                options = options.recording_syncs();
            }
            if let Some((files, _)) = &self.tls {
                options = options.tls(files);
            }
            let watched =
                plan.steps.iter().fold(options, |options, steps| options.watched(steps.clone()));
            self.servers.push(watched.start());
        }
        self.wait_for_replicas();
        self.configure_servers();
    }

    fn configure_servers(&mut self) {
        let size = self.group_size();
        // The default, which a dashboard needs to protect replicas. Otherwise it would only make copies slow.
        let delay = if self.rows.has("replicas=0|store=own") { "1" } else { "5" };
        for (index, server) in self.servers.iter_mut().enumerate() {
            server.configure("repl-diskless-sync-delay", delay);
            if self.rows.has("settings=uneven") && index == 0 {
                server.configure("proto-max-bulk-len", "1gb");
            }
            if self.rows.has("memory=evicting") && index % size > 0 {
                ask(
                    &mut server.client(),
                    "CONFIG SET replica-ignore-maxmemory no maxmemory-policy allkeys-lru maxmemory 2mb",
                );
            }
        }
        // So each of them has evicted a key, also if the site has few.
        for primary in
            self.servers.iter().step_by(size).filter(|_| self.rows.has("memory=evicting"))
        {
            for line in ["SETRANGE large 3000000 x", "DEL large"] {
                ask(&mut primary.client(), line);
            }
        }
    }

    /// The first primaries of the groups that get slots, and that of the last one.
    fn first_primaries(&self) -> [Vec<String>; 2] {
        let mut addrs = Vec::from_iter(
            self.servers.iter().step_by(self.group_size()).map(|it| it.addr().to_string()),
        );
        let last = addrs.split_off(addrs.len() - 1);
        [addrs, last]
    }

    fn create_product(&self) {
        wait_until("a dashboard leads", DEADLINE, || self.status());
        for addrs in self.first_primaries() {
            self.dashboards[0].expect(&json!({"order": "add_servers", "addrs": addrs}));
        }
    }

    /// The settings that proxies and dashboards share.
    pub(crate) fn settings(&self) -> String {
        let tls = self
            .tls
            .as_ref()
            .map(|(files, _)| files.settings("backend_tls") + "backend_tls = true\n");
        format!("product_auth = '{}'\n{}", self.password(), tls.unwrap_or_default())
    }

    fn rules(&self) -> String {
        if self.rows.has("rules=on") {
            format!("placement = ['{RULES}', '{JOIN}']\n")
        } else {
            String::new()
        }
    }

    /// Restarts the dashboards with an empty store.
    pub(crate) fn replace_store(&mut self) {
        let all = Vec::from_iter((0..self.dashboards.len()).map(Victim::Dashboard));
        all.iter().for_each(|dashboard| self.kill(*dashboard));
        let (etcd, gate) = (Etcd::start(), &self.gates.as_ref().unwrap().store);
        gate.lead_to(etcd.addr());
        self.coordinator = Coordinator::Etcd(vec![etcd]);
        all.iter().for_each(|dashboard| self.restart(*dashboard));
        self.down.clear();
        wait_until("a dashboard leads", DEADLINE, || self.leader().ok_or(()));
    }

    fn store_argument(&self) -> Option<String> {
        if let Some(gates) = &self.gates {
            return Some(format!("--etcd={}", gates.store.addr()));
        }
        match &self.coordinator {
            Coordinator::None => None,
            Coordinator::Etcd(all) => Some(format!(
                "--etcd={}",
                Vec::from_iter(all.iter().map(|it| it.addr().to_string())).join(",")
            )),
            Coordinator::ZooKeeper(all) => Some(format!("--zookeeper={}", all.addrs())),
        }
    }

    /// The settings that only dashboards have.
    fn dashboard_settings(&self) -> String {
        let failover = if self.rows.has("failover=on") { "failover = 'on'\n" } else { "" };
        let method =
            if self.rows.has("method=migrate") { "migration_method = 'migrate'\n" } else { "" };
        let pause = if self.rows.has(WITHOUT_PAUSE) { "failover_pause = 0\n" } else { "" };
        let hold =
            if self.rows.has("failures=disconnect") { "failover_hold = '12s'\n" } else { "" };
        self.rules() + failover + method + pause + hold
    }

    pub(crate) fn dashboard(&self, index: usize) -> KeywayDashboard {
        let dir = self.dir_of(Victim::Dashboard(index));
        let addr = self.dashboard_addrs[index].to_string();
        let store = self.store_argument();
        fs::write(dir.join("dashboard.toml"), self.settings() + &self.dashboard_settings())
            .unwrap();
        let arguments =
            ["--config", "dashboard.toml", "--listen", &addr].into_iter().chain(store.as_deref());
        KeywayDashboard::launch(command(&dir), &Vec::from_iter(arguments))
            .may_resign()
            .expect_error("a promotion is incomplete")
    }

    pub(crate) fn proxy(&self, index: usize) -> ProxyOptions {
        let ([clients, admin, tls], dir) =
            (self.proxy_ports[index], self.dir_of(Victim::Proxy(index)));
        let mut options = KeywayProxy::options()
            .ports(clients, admin)
            .state_dir(&dir.join("state"))
            .config(&self.settings());
        if let Some(gates) = self.gates.as_ref().filter(|_| index == GATED_PROXY) {
            options = options.argument(&format!("--host-admin={}", gates.proxy.addr()));
        }
        if self.network.is_some() {
            options = self.with_dashboard(options, index);
        }
        if let Some((files, _)) = &self.tls {
            options = options.tls(tls, files);
        }
        if self.rows.has("users=on-servers") {
            options = options.config("session_acl_users = true");
        }
        if self.rows.has("users=on") {
            let file = dir.join("users.acl");
            if !file.exists() {
                let user = self.rows.has("users=on-proxies").then(|| format!("user {USER}"));
                fs::write(
                    &file,
                    format!("user default on nopass ~* &* +@all\n{}", user.unwrap_or_default()),
                )
                .unwrap();
            }
            options = options.config(&format!("acl_file = '{}'", file.display()));
        }
        if self.rows.has("failures=disconnect") {
            options = options.config("server_failures = 'disconnect'");
        }
        if self.rows.has("limits=tight") {
            options = options
                .config("proxy_max_clients = 300")
                .config("proxy_max_offheap_size = '64mb'")
                .config("session_request_bytes_max = '64mb'")
                .config("session_bulk_bytes_max = '64mb'");
        }
        if self.rows.has(SPLIT_TRANSACTIONS) {
            options = options.config("cross_slot_transactions = 'split'");
        }
        if self.rows.has("compression=on") {
            options = options.config("compression = 'zstd'");
        }
        options = options.config("operator_commands = true").expect_error("slots cannot be saved");
        // The judge decides whether these jobs may be lost.
        options = options.expect_error(UNANSWERED_POPS);
        match self.dashboards.first() {
            Some(_) => options.argument(&self.dashboard_argument()),
            None if self.network.is_some() => options,
            None => self.first_primaries()[0]
                .iter()
                .fold(options.config(&self.rules()), |all, addr| all.argument(addr)),
        }
    }

    fn with_dashboard(&self, options: ProxyOptions, machine: usize) -> ProxyOptions {
        options
            .serve(self.hosts[machine], self.dashboard_addrs[machine].port())
            .argument(&self.store_argument().unwrap())
            .config(&self.dashboard_settings())
            .config(&format!("servers = {:?}", self.first_primaries().concat()))
            .expect_error("this dashboard resigns as the leader")
            .expect_error("a promotion is incomplete")
            .expect_error("SIGKILL")
    }

    pub(crate) fn dashboard_argument(&self) -> String {
        format!(
            "--dashboard={}",
            Vec::from_iter(self.dashboard_addrs.iter().map(ToString::to_string)).join(",")
        )
    }

    /// How applications reach each proxy.
    pub(crate) fn entrances(&self) -> Vec<Entrance> {
        let entrance = |(&[clients, _, tls], host): (&[u16; 3], Host)| Entrance {
            plain: host.addr(clients),
            tls: self.tls.as_ref().map(|(files, _)| (host.addr(tls), files.clone())),
        };
        self.proxy_ports.iter().zip(self.hosts).map(entrance).collect()
    }

    /// The index of the server with this address.
    pub(crate) fn server_at(&self, addr: &str) -> usize {
        self.servers
            .iter()
            .position(|server| addr.ends_with(&server.addr().to_string()))
            .expect(addr)
    }

    /// The index of the primary of each group, while all roles are right.
    pub(crate) fn primaries(&self) -> Vec<usize> {
        let is_primary =
            |at: &usize| self.servers[*at].info("replication", "role").unwrap() == "master";
        let primaries = Vec::from_iter((0..self.servers.len()).filter(is_primary));
        assert_eq!(primaries.len(), self.rows.number("groups="), "Y-4: each group has one primary");
        primaries
    }

    pub(crate) fn wait_for_replicas(&self) {
        let replicas = self.group_size() - 1;
        for primary in self.primaries().into_iter().filter(|_| replicas > 0) {
            wait_until("the replicas have all writes", DEADLINE, || {
                let mut client = self.servers[primary].client();
                client.try_command(&["PUBLISH", "test", ""])?;
                match client.try_command(&["WAIT", &replicas.to_string(), "1000"])? {
                    reply if reply[0] == b':' && usize::from(reply[1] - b'0') >= replicas => Ok(()),
                    reply => Err(std::io::Error::other(reply.escape_ascii().to_string())),
                }
            });
        }
    }
}
