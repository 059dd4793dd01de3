//! Imports and backups: as parts of a site, and in `keys/` with plain products.

mod backups;
mod busy_servers;
mod forks;
mod imports;
mod object_storage;
mod omissions;
mod recoveries;
mod safeguards;
mod site_import;
mod sources;
mod trials;
mod unusual_sources;

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use integration::proxy::program;
use integration::random::Random;
use integration::redis_server::RedisOptions;
use integration::wait::let_pass;
use integration::{DEADLINE, KeywayDashboard, KeywayProxy, RawClient, RedisServer, wait_until};
use serde_json::Value;
use tempfile::TempDir;

use crate::clients::contents::{Contents, large_values};
use crate::clients::ledger::Ledger;
use crate::clients::{ask, exchange, words};
use crate::commands::Family;
use crate::judge::check_moment;
use crate::plan::Rows;
use crate::round::{check_old_keys, in_old_database, may_lose_old_keys, old_keys};
pub(crate) use site_import::import;

/// What a managed service permits.
const WITHOUT_SYNC: &str =
    "on >secret ~* &* +@all -sync -psync -replconf -config -migrate -memory -command -wait";

const COMPRESSION: &str = "compression = 'zstd'";

/// A product with one proxy, and groups without replicas.
struct Plain {
    proxy: KeywayProxy,
    dashboard: KeywayDashboard,
    servers: Vec<RedisServer>,
    dir: TempDir,
}

impl Plain {
    fn start(groups: usize, options: &RedisOptions) -> Self {
        let dir = TempDir::new().unwrap();
        let servers = Vec::from_iter(
            (0..groups).map(|_| options.clone().option("repl-diskless-sync-delay", "0").start()),
        );
        let dashboard = KeywayDashboard::in_directory(dir.path());
        dashboard.wait_product("it leads", DEADLINE, |_| true);
        dashboard.add_servers(&Vec::from_iter(servers.iter().map(RedisServer::addr)));
        let product = Self { proxy: proxy_of(&dashboard), dashboard, servers, dir };
        product.wait_serving();
        product
    }

    /// A copy of the store.
    fn copy_store(&self) -> TempDir {
        let copy = TempDir::new().unwrap();
        let status =
            Command::new("cp").arg("-a").arg(self.dir.path().join(".")).arg(copy.path()).status();
        assert!(status.unwrap().success());
        copy
    }

    /// Replaces the dashboard by one with this store, and the proxy by one that knows nothing later.
    fn restart_with(&mut self, store: TempDir) {
        self.proxy.kill();
        self.dashboard.kill();
        self.dashboard = KeywayDashboard::in_directory(store.path());
        self.dir = store;
        let old =
            wait_until("it leads", DEADLINE, || self.dashboard.product())["proxies"][0].take();
        self.expect(&format!("proxies remove {} --force", old["admin_addr"].as_str().unwrap()), "");
        self.proxy = proxy_of(&self.dashboard);
    }

    /// Replaces the proxy by one with this setting.
    fn configure_proxy(&mut self, line: &str) {
        self.proxy.kill();
        self.expect(&format!("proxies remove {} --force", self.proxy.admin_addr()), "");
        let dashboard = format!("--dashboard={}", self.dashboard.addr());
        self.proxy = KeywayProxy::options().argument(&dashboard).config(line).start();
        self.wait_serving();
    }

    fn wait_serving(&self) {
        wait_until("the proxy serves", DEADLINE, || {
            let reply = RawClient::try_connect(self.proxy.addr())?.try_command(&["GET", "a"])?;
            (reply[0] == b'$').then_some(()).ok_or(std::io::Error::other("it is offline"))
        });
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(program());
        command
            .env_clear()
            .current_dir(self.dir.path())
            .arg("admin")
            .arg(format!("--dashboard={}", self.dashboard.addr()));
        command.args(line.split(' ')).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Runs `keyway admin`. Returns all its output, as an error if it fails.
    fn admin(&self, line: &str) -> Result<String, String> {
        let output = self.command(line).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        eprintln!("keyway admin {line}: {}", text.trim());
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    #[track_caller]
    fn expect(&self, line: &str, part: &str) {
        let text = self.admin(line).unwrap();
        assert!(text.contains(part), "{text}");
    }

    #[track_caller]
    fn refuse(&self, line: &str, part: &str) {
        let text = self.admin(line).unwrap_err();
        assert!(text.contains(part), "{text}");
    }

    /// The kinds of the current problems and warnings.
    fn findings(&self) -> Vec<String> {
        let product = self.dashboard.product().unwrap();
        let details = product["details"].as_array().unwrap();
        details.iter().map(|finding| finding["kind"].as_str().unwrap().to_owned()).collect()
    }

    #[track_caller]
    fn assert_finding(&self, kind: &str, is_expected: bool) {
        let findings = self.findings();
        assert_eq!(findings.iter().any(|found| found == kind), is_expected, "{findings:?}");
    }

    /// The reply of the proxy.
    fn reply(&self, line: &str) -> String {
        self.proxy.client().text(&words(line))
    }

    #[track_caller]
    fn wait_reply(&self, line: &str, start: &str) {
        wait_until(line, DEADLINE, || {
            Some(self.reply(line)).filter(|it| !it.starts_with(start)).map_or(Ok(()), Err)
        });
    }

    /// Waits until the import follows, after at least so many full copies.
    fn wait_following(&self, copies: u64) -> Value {
        wait_until("the import follows", DEADLINE, || {
            let import = self.dashboard.product()?["import"].take();
            let follows = import["phase"] == "following"
                && import["error"].is_null()
                && import["copies"].as_u64() >= Some(copies);
            if follows { Ok(import) } else { Err(import.to_string()) }
        })
    }

    /// The keys of all servers in all databases.
    fn keys(&self) -> usize {
        let count = |server: &RedisServer| {
            let info = server.client().text(&["INFO", "keyspace"]);
            info.split("keys=")
                .skip(1)
                .filter_map(|it| it.split(',').next()?.parse::<usize>().ok())
                .sum::<usize>()
        };
        self.servers.iter().map(count).sum()
    }
}

fn proxy_of(dashboard: &KeywayDashboard) -> KeywayProxy {
    KeywayProxy::options().argument(&format!("--dashboard={}", dashboard.addr())).start()
}

/// Families of keys that get all write commands. The first one has large values.
struct Writer {
    families: Vec<Family>,
    generators: Vec<&'static str>,
    random: Random,
}

impl Writer {
    /// Without a hash tag, a command has keys of several groups.
    fn new(prefixes: &[&str], generators: Vec<&'static str>, seed: u64) -> Self {
        let families = prefixes.iter().map(|prefix| Family::new((*prefix).to_owned(), 0)).collect();
        Self { families, generators, random: Random::new(seed) }
    }

    fn fill(&mut self, client: &mut RawClient) {
        exchange(client, &large_values(&self.families[0])).unwrap();
        (0..20).for_each(|_| self.write(client));
    }

    fn write(&mut self, client: &mut RawClient) {
        let at = usize::try_from(self.random.below(self.families.len() as u64)).unwrap();
        let requests = (0..30).map(|_| {
            self.families[at].request(self.random.pick::<&str>(&self.generators), &mut self.random)
        });
        // In a transaction, nothing blocks.
        exchange(client, &[vec![words("MULTI")], requests.collect(), vec![words("EXEC")]].concat())
            .unwrap();
    }

    /// Writes to a server while something happens.
    fn write_while(&mut self, addr: SocketAddr, happening: impl FnOnce()) {
        let mut client = RawClient::connect(addr);
        repeat_while(|| self.write(&mut client), happening);
    }

    fn contents(&self, client: &mut RawClient) -> Vec<Contents> {
        let read =
            |family| Contents::read(family, &self.generators, |all| exchange(client, all).unwrap());
        self.families.iter().map(read).collect()
    }

    #[track_caller]
    fn compare(&self, client: &mut RawClient, expected: &[Contents]) {
        for (found, expected) in self.contents(client).iter().zip(expected) {
            assert_eq!(found.difference(expected), None);
        }
    }
}

/// Repeats some work in another thread while something happens.
fn repeat_while(mut work: impl FnMut() + Send, happening: impl FnOnce()) {
    let has_ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !has_ended.load(Ordering::SeqCst) {
                work();
                let_pass(Duration::from_millis(5));
            }
        });
        let happened = std::panic::catch_unwind(std::panic::AssertUnwindSafe(happening));
        has_ended.store(true, Ordering::SeqCst);
        happened.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}

/// A writer returns as soon as the load has begun, and creates each saved key that it does not find.
fn load_beside_writer(product: &Plain, rows: &Rows, load: &str) {
    let mut client = in_old_database(product.proxy.client());
    let mut keys = old_keys(rows).into_iter().cycle();
    let mut has_begun = false;
    let write = || {
        let key = keys.next().unwrap();
        has_begun |= client.text(&["EXISTS", &key]).starts_with("-LOADING");
        if has_begun {
            client.command(&["SET", &key, "wrong", "NX"]);
        }
    };
    repeat_while(write, || product.expect(&format!("{load} --exclusive"), "keys were loaded"));
}

/// Loads the backup of a site into another product, and checks that it shows one moment.
pub(crate) fn check_backup(rows: &Rows, dir: &Path, start: SystemTime, ledgers: &[Ledger]) {
    // Redis 8 has the types and the commands of all others, except for one of Valkey that is replicated as DEL.
    let options = if rows.has("servers=mixed|servers=upgrading") {
        RedisServer::options().redis8()
    } else {
        crate::site::version(rows, 0)
    };
    let mut product = Plain::start(2, &options);
    if rows.has("compression=on") {
        product.configure_proxy(COMPRESSION);
    }
    let load = format!("keys load {}", dir.display());
    if rows.has("client:workers") {
        load_beside_writer(&product, rows, &load);
    } else {
        product.expect(&load, "keys were loaded");
    }
    if rows.has("client:large-values|client:commands") {
        let scratch = options.start();
        let check = format!("keys check {} --load-into {}", dir.display(), scratch.addr());
        product.expect(&check, "the restore is proven");
    }
    if !may_lose_old_keys(rows) {
        check_old_keys(rows, product.proxy.client());
    }
    let mut client = product.proxy.client();
    for Ledger { form, database, writes } in ledgers {
        ask(&mut client, &format!("SELECT {database}"));
        let is_saved = form.find(writes, |looks| exchange(&mut client, looks).unwrap());
        assert_eq!(
            check_moment(writes, &is_saved, start),
            Ok(()),
            "Y-1: a backup shows one moment"
        );
    }
}
