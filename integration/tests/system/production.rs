//! Runs the commands of the production page, on three addresses of the loopback interface, and then loses each machine in turn.

use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use integration::ports::free_port;
use integration::{DEADLINE, RedisServer, wait_until};
use tempfile::TempDir;

const PAGE: &str = include_str!("../../../docs/operating/production.md");

/// A shell with all processes that it has started.
struct Machine(Child);

impl Drop for Machine {
    fn drop(&mut self) {
        // The dashboard has its own process group.
        let script = format!("kill -9 -- -{0} $(pgrep -P $(pgrep -d, -g {0}))", self.0.id());
        let _ = Command::new("bash").args(["-c", &script]).stderr(Stdio::null()).status();
        let _ = self.0.wait();
    }
}

struct Site {
    dir: TempDir,
    /// The page, with local addresses and free ports.
    page: String,
    /// Those for clients, the admin API, the dashboard and the load balancer.
    ports: [u16; 4],
}

impl Site {
    fn new(old: &RedisServer) -> Self {
        let ports = [(); 4].map(|()| free_port());
        let known = ["19000", "11080", "18080", "6379"].into_iter().zip(ports);
        let new = std::collections::BTreeMap::from_iter(
            known.chain(["2379", "2380", "6381", "6382"].map(|it| (it, free_port()))),
        );
        let page = PAGE.replace("10.0.0.9:6379", "OLD-SERVER").replace("10.0.0.", "127.0.0.");
        let words = page
            .as_bytes()
            .chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit())
            .map(|it| std::str::from_utf8(it).unwrap());
        let page = String::from_iter(
            words.map(|it| new.get(it).map_or(it.to_owned(), ToString::to_string)),
        );
        let addrs = format!(
            "proxy_addr = '$HOST:{}'\nadmin_addr = '$HOST:{}'\ndashboard_listen = '$HOST:{}'\nhost =",
            ports[0], ports[1], ports[2]
        );
        // On the loopback interface, all connections come from one address, which etcd compares with the certificate.
        let page = page
            .replace("OLD-SERVER", &old.addr().to_string())
            .replace("host =", &addrs)
            .replace("IP:$HOST", "IP:$HOST,IP:127.0.0.1");
        Self { dir: TempDir::new().unwrap(), page, ports }
    }

    fn blocks(&self, place: &str) -> String {
        self.page
            .split("```")
            .filter_map(|block| block.strip_prefix(&format!("sh\n# {place}\n")))
            .collect()
    }

    fn shell(&self, machine: usize, script: &str) -> Command {
        let dir = self.dir.path().join(machine.to_string());
        std::fs::create_dir_all(&dir).unwrap();
        let mut command = Command::new("bash");
        let script = format!(
            "keyway() {{ \"$0\" \"$@\"; }}\n{}",
            script.replace("HOST=127.0.0.1", &format!("HOST=127.0.0.{machine}"))
        );
        command
            .args(["-ec", &script])
            .arg(integration::proxy::program())
            .current_dir(&dir)
            .stdin(Stdio::null());
        command
            .env_clear()
            .env("HOME", dir)
            .env("PATH", std::env::var("PATH").unwrap() + ":/usr/sbin");
        command
    }

    fn run(&self, machine: usize, script: &str) -> Result<String, String> {
        let output = self.shell(machine, script).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn start(&self, machine: usize, place: &str) -> Machine {
        Machine(
            self.shell(machine, &format!("cp ../0/ca.* .\n{}wait", self.blocks(place)))
                .process_group(0)
                .spawn()
                .unwrap(),
        )
    }

    /// Sends lines through the load balancer.
    fn ask(&self, lines: &str) -> String {
        let client = format!(
            "REDISCLI_AUTH=CLIENT-SECRET timeout 30 redis-cli --tls --cacert ca.crt -h 127.0.0.10 -p {}",
            self.ports[3]
        );
        self.run(0, &format!("{client} <<< '{lines}'")).unwrap_or_else(|text| text)
    }

    fn wait_whole(&self, in_sync: usize) {
        wait_until("all machines take part", 2 * DEADLINE, || {
            integration::wait::let_pass(crate::operator::LOOK_PERIOD);
            let text = self
                .run(1, "test -s keyway.toml; keyway admin --config keyway.toml --json status")?;
            let product: serde_json::Value = serde_json::from_str(&text).unwrap();
            let counts = ["problems", "dashboards", "proxies", "in_sync"]
                .map(|name| product[name].as_array().unwrap().len());
            (counts == [0, 3, 3, in_sync]).then_some(()).ok_or(text)
        });
    }
}

/// Keys in all groups.
fn keys(number: u32) -> impl Iterator<Item = String> {
    (0..12).map(move |tag| format!("{{{tag}}}{number}"))
}

#[test]
fn the_page_has_few_settings_and_commands() {
    let file = PAGE.split("keyway.toml <<EOF\n").nth(1).unwrap().split("EOF").next().unwrap();
    assert!(file.lines().count() <= 12);
    assert!((1..=6).contains(&PAGE.lines().filter(|line| line.starts_with("keyway ")).count()));
}

#[test]
fn its_result_survives_the_loss_of_each_machine() {
    let old = RedisServer::options().password("SERVER-SECRET").start();
    keys(0).for_each(|key| drop(old.client().command(&["SET", &key, "1"])));
    let site = Site::new(&old);
    site.run(0, &site.blocks("once")).unwrap();
    let mut machines = [1, 2, 3].map(|it| Some(site.start(it, "on each machine")));
    let _balancer = site.start(10, "on the load balancer");
    site.wait_whole(0);
    let (written, is_over) = (AtomicU32::new(0), AtomicBool::new(false));
    let progress = || {
        let before = written.load(Ordering::SeqCst);
        wait_until("all groups take writes", 2 * DEADLINE, || {
            (written.load(Ordering::SeqCst) > before + 5).then_some(()).ok_or(())
        });
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::SeqCst) {
                let lines = String::from_iter(
                    keys(written.load(Ordering::SeqCst) + 1).map(|key| format!("SET {key} 1\n")),
                );
                written.fetch_add((site.ask(&lines) == "OK\n".repeat(12)).into(), Ordering::SeqCst);
                integration::wait::let_pass(Duration::from_millis(50));
            }
        });
        let operator = scope.spawn(|| {
            progress();
            eprintln!("{}", site.run(1, &site.blocks("on one machine")).unwrap());
            for (at, machine) in machines.iter_mut().enumerate() {
                site.wait_whole(3);
                machine.take();
                progress();
                *machine = Some(site.start(at + 1, "on each machine"));
            }
            site.wait_whole(3);
            progress();
        });
        let result = operator.join();
        is_over.store(true, Ordering::SeqCst);
        result.unwrap();
    });
    assert_eq!(old.client().text(&["DBSIZE"]).trim(), ":0");
    for part in Vec::from_iter((0..=written.into_inner()).flat_map(keys)).chunks(1000) {
        assert_eq!(site.ask(&format!("EXISTS {}", part.join(" "))), format!("{}\n", part.len()));
    }
}
