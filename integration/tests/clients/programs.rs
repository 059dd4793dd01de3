//! Programs with redis-py, ioredis and node-redis, through a proxy with one and with three servers.
//!
//! The programs are in `integration/clients/`, and its script `install` installs the libraries.

use std::fs::{self, File};
use std::process::Command;

use integration::process::Process;
use integration::programs::{node_in, python_in};
use integration::wait::{DEADLINE, wait_until};
use integration::{KeywayProxy, RedisServer};
use tempfile::NamedTempFile;

const FEATURES: [&str; 7] =
    ["connection", "types", "pipeline", "transaction", "blocking", "large_values", "reconnect"];

pub(crate) fn python(program: &str) -> Command {
    python_in("clients", program)
}

pub(crate) fn node(program: &str) -> Command {
    node_in("clients", program)
}

/// Runs a program against a proxy with this number of servers. It must succeed, also if it asks for a
/// restart of the servers.
fn run(mut program: Command, protocol: &str, servers: usize, features: &[&str]) {
    let mut servers: Vec<_> = (0..servers).map(|_| RedisServer::start()).collect();
    let is_cluster = format!("cluster_clients = {}", features == ["cluster"]);
    let proxy =
        KeywayProxy::options().config(&is_cluster).over(&servers).allow_log("backend").start();
    let output = NamedTempFile::new().expect("create a file");
    let text = || fs::read_to_string(output.path()).expect("read the output");
    let append = || File::options().append(true).open(output.path()).expect("open the output");
    program.args([&proxy.addr().port().to_string(), protocol]).args(features);
    program.stdout(append()).stderr(append());
    let mut process = Process::spawn("the program", &mut program).expect("start");
    let status = wait_until("the program ends or needs a restart", DEADLINE, || {
        let (status, text) = (process.exit_status(), text());
        if status.is_some() || text.ends_with("restart\n") { Ok(status) } else { Err(text) }
    });
    let status = status.unwrap_or_else(|| {
        restart(&mut servers, &proxy);
        process.wait_exit(DEADLINE)
    });
    assert!(status.success(), "{}", text());
}

/// Restarts all servers, and then sets the key that the program waits for.
fn restart(servers: &mut [RedisServer], proxy: &KeywayProxy) {
    for server in servers {
        server.kill();
        server.restart();
    }
    wait_until("the proxy is connected again", DEADLINE, || {
        let reply = proxy.client().text(&["SET", "restarted", "1"]);
        if reply == "+OK\r\n" { Ok(()) } else { Err(reply) }
    });
}

#[test]
fn redis_py_works_with_three_servers_and_resp3() {
    run(python("redis_py.py"), "3", 3, &FEATURES);
}

#[test]
fn redis_py_can_use_the_proxy_as_a_cluster() {
    run(python("redis_py.py"), "2", 3, &["cluster"]);
}

#[test]
fn ioredis_can_use_the_proxy_as_a_cluster() {
    run(node("ioredis.mjs"), "2", 3, &["cluster"]);
}

#[test]
fn ioredis_works_with_three_servers() {
    run(node("ioredis.mjs"), "2", 3, &FEATURES);
}

#[test]
fn node_redis_works_with_three_servers_and_resp3() {
    run(node("node_redis.mjs"), "3", 3, &FEATURES);
}

#[test]
fn bullmq_works_with_three_servers() {
    run(node("bullmq.mjs"), "2", 3, &[]);
}

mod slow {
    use super::*;

    #[test]
    fn redis_py_works_with_one_server() {
        run(python("redis_py.py"), "2", 1, &FEATURES);
    }

    #[test]
    fn ioredis_works_with_one_server() {
        run(node("ioredis.mjs"), "2", 1, &FEATURES);
    }

    #[test]
    fn node_redis_works_with_one_server() {
        run(node("node_redis.mjs"), "2", 1, &FEATURES);
    }

    #[test]
    fn bullmq_works_with_one_server() {
        run(node("bullmq.mjs"), "2", 1, &[]);
    }
}
