//! `keyway admin --config` acts on the product of its file, or on none.

#![cfg(test)]

use integration::{KeywayProxy, RedisServer};

use crate::serve::Machine;

#[test]
fn a_file_that_does_not_load_is_an_error() {
    let server = RedisServer::start();
    let machine = Machine::new("");
    let _running = machine.serve(&server.addr().to_string());
    std::fs::write(machine.dir.path().join("invalid.toml"), "workers = 'many'").unwrap();
    let named = format!("--dashboard {} --login admin:a:b", machine.addrs[2]);
    for file in ["misspelt.toml", "invalid.toml"] {
        for flags in ["", &named] {
            let error = machine.admin(&format!("--config {file} {flags} status")).unwrap_err();
            assert!(error.contains(file), "{error}");
            let mut inherited = machine.command(&format!("admin {flags} status"));
            let output = inherited.env("KEYWAY_CONFIG", file).output().unwrap();
            assert_eq!(output.status.success(), !flags.is_empty(), "{output:?}");
            assert_eq!(String::from_utf8_lossy(&output.stderr).contains(file), flags.is_empty());
        }
    }
}

#[test]
fn each_kind_of_file_leads_to_its_dashboard_and_its_servers() {
    let server =
        RedisServer::options().password("pw").option("repl-diskless-sync-delay", "0").start();
    let urls = format!("['redis://:pw@{}']", server.addr());
    let machine = Machine::new(&format!("servers = {urls}"));
    machine.edit("admin_password", "#");
    let _running = machine.serve("");
    machine.admin("keys save of-serve").unwrap();
    let [_, proxy, dashboard] = machine.addrs;
    for (kind, text) in [
        ("proxy", format!("admin_addr = '{proxy}'\nworkers = 1")),
        ("dashboard", format!("admin_addr = '{dashboard}'\nfailover = 'on'")),
        ("either", format!("admin_addr = '{dashboard}'")),
    ] {
        let text = format!("{text}\nserver_logins = {urls}");
        std::fs::write(machine.dir.path().join(kind), text).unwrap();
        let admin = |line: &str| machine.admin(&format!("--config {kind} {line}")).unwrap();
        assert!(admin("status").contains(&server.addr().to_string()), "{kind}");
        admin("slots status");
        admin(&format!("keys save of-{kind}"));
    }
    // As for `serve` itself, a variable takes precedence.
    machine.edit(&dashboard.to_string(), &proxy.to_string());
    let mut status = machine.command("admin status");
    let output = status.env("KEYWAY_DASHBOARD_LISTEN", dashboard.to_string()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn readiness_asks_all_proxies() {
    let server = RedisServer::start();
    let machine = Machine::new("");
    let _running = machine.serve(&server.addr().to_string());
    let [_, proxy, dashboard] = machine.addrs;
    let settings = format!("admin_auth = 'a:b'\ndashboards = '{dashboard}'");
    let second = KeywayProxy::options().config(&settings).start();
    machine.wait("both proxies are online", |product| product["proxies"][1]["is_online"] == true);
    second.client().command(&["SUNION", "a", "b", "c"]);
    let named = format!("--dashboard {dashboard}");
    for flags in ["", &named, &format!("{named} -c keyway.toml"), &format!("--proxy {proxy}")] {
        let report = machine.admin(&format!("{flags} readiness")).unwrap();
        assert!(report.to_lowercase().contains("sunion"), "{flags}: {report}");
    }
    let report = machine.admin("--json readiness").unwrap();
    assert!(report.contains("sunion") && report.contains("only_server"), "{report}");
    let output = machine.command("admin --login admin:wrong readiness").output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("is unknown"), "{output:?}");
}

#[test]
fn the_file_of_another_product_is_refused_unless_a_proxy_is_named() {
    let server = RedisServer::start();
    let machine = Machine::new("");
    machine.edit("admin_password", "#");
    let _running = machine.serve(&server.addr().to_string());
    let [_, proxy, dashboard] = machine.addrs;
    let admin = |text: &str, line: &str| {
        std::fs::write(machine.dir.path().join("other"), format!("product_name = 'other'\n{text}"))
            .unwrap();
        machine.admin(&format!("--config other {line}"))
    };
    for start in ["dashboard_listen", "failover = 'on'\nadmin_addr", "admin_addr"] {
        for line in ["migrations pause", "readiness"] {
            let error = admin(&format!("{start} = '{dashboard}'"), line).unwrap_err();
            assert!(error.contains("manages `codis-demo`"), "{error}");
        }
    }
    assert!(admin(&format!("admin_addr = '{proxy}'"), "readiness").is_err());
    admin("failover = 'on'", &format!("--proxy {proxy} status")).unwrap();
}
