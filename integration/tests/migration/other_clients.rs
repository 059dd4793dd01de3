//! A move notices the programs that use its source without its proxies.

#![cfg(test)]

use std::process::Command;

use integration::moves::{KeptProxy, keys, write_keys};
use integration::{KeywayProxy, RedisServer};

use crate::slot_copies::run;

/// Runs `keyway admin` for some proxies. Returns whether it has succeeded, and its output.
fn admin(proxies: &[KeptProxy], line: &str) -> (bool, String) {
    let mut command = Command::new(integration::proxy::program());
    command
        .env_clear()
        .arg("admin")
        .args(proxies.iter().map(|it| format!("--proxy={}", it.admin_addr())));
    let output = command.args(line.split(' ')).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn move_to(proxies: &[KeptProxy], target: &RedisServer, flag: &str) -> (bool, String) {
    admin(proxies, format!("slots move --slots 0-1023 --to {} --wait {flag}", target.addr()).trim())
}

#[test]
fn a_proxy_that_is_left_out_stops_a_move_and_tools_do_not() {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    let proxies = [(); 2].map(|()| KeptProxy::start(KeywayProxy::options(), &source));
    let (_replica, mut exporter) =
        (RedisServer::options().replica_of(&source).start(), source.client());
    run(&mut exporter, ["INFO", "LLEN queue"]);
    let named = format!("the proxy {} uses {}", proxies[1].admin_addr(), source.addr());
    assert!(admin(&proxies[..1], "readiness").1.contains(&named));
    let (has_moved, text) = move_to(&proxies[..1], &target, "");
    assert!(!has_moved && text.contains(&named) && text.contains("--proxy"), "{text}");

    run(&mut proxies[1].running().client(), ["RPUSH queue 1 2", "BLPOP queue 0"]);
    assert!(admin(&proxies, "--json readiness").1.contains(r#""other_clients": []"#));
    let (has_moved, text) = move_to(&proxies, &target, "");
    assert!(has_moved && !text.contains("warning"), "{text}");
}

#[test]
fn an_application_that_connects_directly_needs_a_confirmation() {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    let (proxies, mut application) =
        ([KeptProxy::start(KeywayProxy::options(), &source)], source.client());
    run(&mut application, ["CLIENT SETNAME shop", "INCR hello"]);
    for flag in ["", "--yes"] {
        let (has_moved, text) = move_to(&proxies, &target, flag);
        assert!(text.contains("the client shop on 127.0.0.1 sends INCR directly"), "{text}");
        assert_eq!((has_moved, keys(&target) > 0), (!flag.is_empty(), has_moved));
    }
}

#[test]
fn a_proxy_that_may_not_name_its_connections_only_causes_a_warning() {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    run(&mut source.client(), ["ACL SETUSER default -client|setname"]);
    let proxies = [KeptProxy::start(KeywayProxy::options(), &source)];
    write_keys(&mut proxies[0].running().client(), 5, 1);
    run(&mut proxies[0].running().client(), ["RPUSH queue 1", "BLPOP queue 0"]);
    run(&mut source.client(), ["ACL SETUSER default +@all"]);
    let (has_moved, text) = move_to(&proxies, &target, "");
    assert!(has_moved && text.contains("unless it is a proxy that does not name"), "{text}");
}
