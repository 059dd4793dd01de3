//! Host names on the admin port of Samaritan.

use std::net::Ipv4Addr;
use std::process::Stdio;

use integration::log::Log;
use integration::ports::free_port;
use integration::process::Process;
use integration::proxy::command;
use integration::{AdminClient, DEADLINE, RedisServer, wait_until};
use tempfile::TempDir;

#[test]
fn metrics_are_served_under_any_host_name() {
    let (server, dir) = (RedisServer::start(), TempDir::new().expect("make a folder"));
    let address = |port: u16| format!("{{ip: 127.0.0.1, port: {port}}}");
    let port = free_port();
    let [admin, clients, server] = [port, free_port(), server.addr().port()].map(address);
    let text = format!(
        "admin: {{bind: {admin}}}\nstatic_services:\n  - name: single\n    \
         config: {{listener: {{address: {clients}}}, protocol: Redis}}\n    \
         endpoints: [{{address: {server}}}]\n"
    );
    let file = dir.path().join("samaritan.yaml");
    std::fs::write(&file, text).expect("write the file");
    let mut command = command(dir.path());
    command.args(["proxy", "--log-format", "json", "--workers", "1", "--config"]).arg(file);
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    let mut process = Process::spawn("keyway", &mut command).expect("start");
    let log = Log::collect(process.take_stderr().expect("a pipe"));
    wait_until("all services are running", DEADLINE, || {
        log.field_of("all services are running", "admin").ok_or_else(|| log.text())
    });
    for (path, status) in [("/stats/prometheus", 200), ("/stats", 200), ("/config", 403)] {
        let mut admin = AdminClient::anonymous((Ipv4Addr::LOCALHOST, port).into());
        admin
            .send_raw(format!("GET {path} HTTP/1.1\r\nHost: sam.example.org:1\r\n\r\n").as_bytes());
        assert_eq!(admin.finish(false).expect("a response").status, status, "{path}");
    }
}
