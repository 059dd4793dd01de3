//! SIGUSR2 while a replacement or a shutdown is in progress, for a single proxy and for one with services.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use integration::log::Log;
use integration::ports::free_port;
use integration::process::Process;
use integration::proxy::command;
use integration::raw_client::encode;
use integration::wait::{DEADLINE, wait_until};
use integration::{RawClient, RedisServer};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::Value;
use tempfile::TempDir;

use crate::service_discovery::local;

/// The settings files of both kinds of processes.
const FILES: [&str; 2] = ["proxy.toml", "samaritan.yaml"];

const STARTED: &str = "started a new process to replace this one";
const WAITS: &str = "the next hot restart waits until the current one has finished";

/// A process and all that replace it. They have one log, and end with the test.
struct Processes {
    first: Process,
    log: Log,
    listen: SocketAddr,
    file: PathBuf,
    _dir: TempDir,
}

impl Processes {
    fn start(file: &str, server: &RedisServer) -> Self {
        let (listen, admin) = (local(free_port()), local(free_port()));
        let text = if file == "proxy.toml" {
            let server = server.addr();
            format!("proxy_addr = '{listen}'\nadmin_addr = '{admin}'\nservers = ['{server}']\n")
        } else {
            let [listen, admin, server] = [listen, admin, server.addr()]
                .map(|addr| format!("{{ip: 127.0.0.1, port: {}}}", addr.port()));
            format!(
                "admin: {{bind: {admin}}}\nstatic_services:\n- name: a\n  config: {{protocol: Redis, \
                 listener: {{address: {listen}}}}}\n  endpoints: [{{address: {server}}}]\n"
            )
        };
        let dir = TempDir::new().expect("a folder");
        let file = dir.path().join(file);
        std::fs::write(&file, text).expect("write the file");
        let mut command = command(dir.path());
        command.args(["proxy", "--log-format", "json", "--workers", "1", "--config"]).arg(&file);
        command.env_remove("NOTIFY_SOCKET");
        command.process_group(0).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut first = Process::spawn("keyway", &mut command).expect("start");
        let log = Log::collect(first.take_stderr().expect("a pipe"));
        let processes = Self { first, log, listen, file, _dir: dir };
        processes.wait_logged("proxy is listening", 1);
        processes
    }

    fn count(&self, message: &str) -> usize {
        self.log.text().matches(message).count()
    }

    fn wait_logged(&self, message: &str, count: usize) {
        wait_until(message, DEADLINE, || {
            (self.count(message) >= count).then_some(()).ok_or_else(|| self.log.text())
        });
    }

    /// Replaces the first process. The second client keeps it running, because it is in a transaction.
    fn replace_first(&mut self) -> (RawClient, RawClient, u32) {
        let [mut idle, mut busy] = [self.listen; 2].map(RawClient::connect);
        assert_eq!(idle.text(&["PING"]), "+PONG\r\n");
        assert_eq!(busy.text(&["MULTI"]), "+OK\r\n");
        self.first.signal(Signal::USR2);
        let second = wait_moved(&mut idle, &[self.first.id()]);
        (idle, busy, second)
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        let _ = kill_process_group(pid(self.first.id()), Signal::KILL);
    }
}

fn pid(id: u32) -> Pid {
    Pid::from_raw(id.cast_signed()).expect("a process id")
}

/// Waits until the client is in none of these processes. Returns the id of its process.
fn wait_moved(client: &mut RawClient, earlier: &[u32]) -> u32 {
    wait_until("a new process has the client", DEADLINE, || {
        let info = client.text(&["INFO", "server"]);
        let id = info.lines().find_map(|line| line.strip_prefix("process_id:")?.parse().ok());
        id.filter(|id| !earlier.contains(id)).ok_or(info)
    })
}

#[test]
fn signals_wait_until_the_old_process_has_no_clients() {
    let server = RedisServer::start();
    for file in FILES {
        let mut processes = Processes::start(file, &server);
        let (mut idle, mut busy, second) = processes.replace_first();
        processes.first.signal(Signal::USR2);
        processes.wait_logged(WAITS, 1);
        kill_process(pid(second), Signal::USR2).expect("the process exists");
        processes.wait_logged(WAITS, 2);
        assert_eq!(busy.text(&["EXEC"]), "*0\r\n");
        for client in [&mut idle, &mut busy] {
            wait_moved(client, &[processes.first.id(), second]);
            assert_eq!(client.text(&["SET", "key", "value"]), "+OK\r\n");
        }
        assert!(processes.first.wait_exit(DEADLINE).success());
        processes.wait_logged("a new process replaces this one", 2);
        assert_eq!(processes.count(STARTED), 2, "{}", processes.log.text());
    }
}

/// Otherwise systemd does not wait for the new process when it stops the service.
#[test]
fn the_new_process_is_no_child_of_the_old_one() {
    let server = RedisServer::start();
    let mut processes = Processes::start("proxy.toml", &server);
    let (_idle, _busy, second) = processes.replace_first();
    let status = std::fs::read_to_string(format!("/proc/{second}/status")).expect("a status");
    assert!(!status.contains(&format!("PPid:\t{}\n", processes.first.id())), "{status}");
    assert_eq!(processes.first.exit_status(), None);
}

#[test]
fn a_signal_works_after_a_new_process_has_failed() {
    let server = RedisServer::start();
    for file in FILES {
        let mut processes = Processes::start(file, &server);
        let settings = std::fs::read(&processes.file).expect("read the file");
        std::fs::write(&processes.file, "[").expect("write the file");
        processes.first.signal(Signal::USR2);
        processes.wait_logged("the new process has ended: see its messages", 1);
        std::fs::write(&processes.file, settings).expect("write the file");
        processes.replace_first();
    }
}

#[test]
fn no_new_process_outlives_a_shutdown() {
    let mut server = RedisServer::start();
    for file in FILES {
        let mut processes = Processes::start(file, &server);
        // A request in flight delays the shutdown.
        let mut client = RawClient::connect(processes.listen);
        client.text(&["DEL", "key"]);
        server.freeze();
        client.send([encode(&["PING"]), encode(&["EXISTS", "key"])].concat());
        assert_eq!(client.read_reply(), b"+PONG\r\n");
        // The new process blocks when it reads its settings.
        std::fs::remove_file(&processes.file).expect("remove the file");
        assert!(Command::new("mkfifo").arg(&processes.file).status().expect("mkfifo").success());
        processes.first.signal(Signal::USR2);
        processes.wait_logged(STARTED, 1);
        let line = processes.log.lines().into_iter().find(|line| line.text().contains(STARTED));
        let line: Value = serde_json::from_str(line.expect("a line").text()).expect("JSON");
        let new = line["pid"].as_u64().expect("a process id");
        processes.first.signal(Signal::TERM);
        wait_until("the new process ends", DEADLINE, || {
            let status = std::fs::read_to_string(format!("/proc/{new}/status"));
            status.ok().filter(|status| !status.contains("zombie")).map_or(Ok(()), Err)
        });
        processes.first.signal(Signal::USR2);
        processes.wait_logged("signal ignored: the proxy is shutting down", 1);
        server.thaw();
        assert_eq!(client.read_reply(), b":0\r\n");
        assert!(processes.first.wait_exit(DEADLINE).success());
    }
}
