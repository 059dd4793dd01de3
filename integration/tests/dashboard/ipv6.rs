//! A machine of `keyway setup` with an IPv6 address: its own settings and certificates, with other ports.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};

use integration::ports::free_port;
use integration::process::Process;
use integration::proxy::command;
use integration::{DEADLINE, RawClient, RedisServer, wait_until};
use tempfile::TempDir;

/// A single member with TLS for its clients.
fn start_etcd(dir: &Path, port: u16) -> Process {
    let clients = format!("https://[::1]:{port}");
    let mut etcd = Command::new("etcd");
    etcd.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
    etcd.args(["--listen-peer-urls", &format!("http://127.0.0.1:{}", free_port())]);
    etcd.args(["--cert-file", "own.crt", "--key-file", "own.key", "--data-dir", "etcd"]);
    Process::spawn("etcd", etcd.current_dir(dir).stderr(Stdio::null())).expect("start etcd")
}

#[test]
fn its_processes_reach_each_other_with_tls_and_its_clients_keep_their_password() {
    let home = TempDir::new().expect("make a folder");
    let arguments = "setup site ::1 two three --client-password kept --no-client-tls";
    let setup = command(home.path()).args(arguments.split(' ')).output().expect("run setup");
    assert!(setup.status.success(), "{setup:?}");
    let dir = home.path().join("site/::1/etc/keyway");
    let [etcd, clients, admin, dashboard] = [(); 4].map(|()| free_port());
    let written = std::fs::read_to_string(dir.join("keyway.toml")).expect("read the settings");
    let kept =
        written.lines().filter(|line| !line.starts_with("etcd") && !line.starts_with("server_"));
    let settings = format!(
        "{}\netcd = ['[::1]:{etcd}']\nproxy_addr = '[::1]:{clients}'\nadmin_addr = '[::1]:{admin}'\n\
         dashboard_listen = '[::1]:{dashboard}'\n",
        kept.collect::<Vec<_>>().join("\n").replace("/etc/keyway/", "")
    );
    std::fs::write(dir.join("keyway.toml"), settings).expect("write the settings");

    let _etcd = start_etcd(&dir, etcd);
    let server = RedisServer::start();
    let mut serve = command(&dir);
    let _serve =
        Process::spawn("serve", serve.args(["serve", "--config", "keyway.toml"])).expect("start");
    wait_until("the product has a group", DEADLINE, || {
        let mut admin = command(&dir);
        admin.args([
            "admin",
            "--config",
            "keyway.toml",
            "--dashboard",
            &format!("[::1]:{dashboard}"),
        ]);
        let output =
            admin.args(["group", "add", &server.addr().to_string()]).output().expect("run");
        if output.status.success() { Ok(()) } else { Err(output) }
    });
    wait_until("the proxy serves", DEADLINE, || {
        let mut client = RawClient::try_connect(SocketAddr::from((Ipv6Addr::LOCALHOST, clients)))?;
        let mut replies = Vec::new();
        for request in [&["GET", "a"][..], &["AUTH", "kept"], &["SET", "a", "1"]] {
            replies.extend(client.try_command(request)?);
        }
        let replies = String::from_utf8_lossy(&replies).into_owned();
        let is_served = replies.starts_with("-NOAUTH") && replies.ends_with("+OK\r\n+OK\r\n");
        if is_served { Ok(()) } else { Err(std::io::Error::other(replies)) }
    });
}
