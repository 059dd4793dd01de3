//! A marked password is given in every way, also malformed. No output and no file may show it.

#![cfg(test)]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use integration::admin::{AdminClient, dashboard_xauth};
use integration::groups::Group;
use integration::{DEADLINE, KeywayDashboard, RedisServer, wait_until};
use serde_json::json;

use crate::serve::{Machine, stop};

const MARK: &str = "m4rked-pw";

/// `admin:m4rked-pw`
const LOGIN: &str = "Authorization: Basic YWRtaW46bTRya2VkLXB3";

/// Forms that other programs accept, and mistakes. Nothing listens on port 1.
const ADDRESSES: [&str; 10] = [
    "redis://user:m4rked-pw@127.0.0.1:1/x",
    "127.0.0.1:1,password=m4rked-pw,ssl=False",
    "127.0.0.1:1:m4rked-pw",
    "m4rked-pw@127.0.0.1:1",
    "redis://m4rked-pw@127.0.0.1:1",
    "redis://:m4rked-pw",
    "redis:/:m4rked-pw@127.0.0.1:1",
    "redis://127.0.0.1:1?password=m4rked-pw",
    "redis://127.0.0.1:1/0;password=m4rked-pw",
    "unix:///missing?password=m4rked-pw",
];

#[track_caller]
fn check(place: &str, text: &str) {
    assert_eq!(text.lines().find(|line| line.contains(MARK)), None, "in {place}");
}

/// Returns whether it has succeeded.
fn run(machine: &Machine, line: &str, input: &str) -> bool {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, input).unwrap();
    let output = machine.command(line).stdin(file.reopen().unwrap()).output().unwrap();
    check(line, &format!("{output:?}"));
    output.status.success()
}

fn marked_files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(marked_files(&path));
        } else if String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).contains(MARK) {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

fn give_to_commands(machine: &Machine, addr: &str) {
    for command in [
        "admin import start",
        "admin import",
        "admin group add",
        "admin status --dashboard",
        "serve",
    ] {
        assert!(!run(machine, &format!("{command} {addr}"), ""), "{command} {addr}");
    }
    let settings = ["servers", "server_logins", "cluster", "dashboards", "admin_addr"];
    assert!(!run(
        machine,
        "check -",
        &settings.map(|name| format!("{name} = '{addr}'\n")).concat()
    ));
    for groups in [format!("[['{addr}']]"), format!("['{addr}']")] {
        assert!(!run(machine, "admin apply -", &format!("groups = {groups}")));
    }
}

fn give_to_apis(machine: &Machine, addr: &str) {
    let mut dashboard = AdminClient::anonymous(machine.addrs[2]);
    for body in [
        json!({"order": "start_import", "sources": [addr]}),
        json!({"order": "start_import", "sources": addr}),
        json!({"order": "start_import", "sources": [], "password": MARK}),
        json!({"order": "add_replica", "group": 1, "addr": addr}),
        json!({"order": "add_sentinels", "addrs": [addr]}),
        json!({"order": "restore", "backup": {"password": MARK}}),
    ]
    .map(|body| body.to_string())
    {
        // The second user is `viewer:v`.
        for login in [LOGIN, "Authorization: Basic dmlld2VyOnY="] {
            check(
                &body,
                &dashboard.request("POST", "/api/keyway/orders", &[login], body.as_bytes()).cause(),
            );
        }
    }
    let encoded = addr.replace('/', "%2F").replace('?', "%3F");
    let path = format!("/api/topom/group/add/{}/1/{encoded}", dashboard_xauth("codis-demo"));
    check(&path, &dashboard.request("PUT", &path, &[LOGIN], b"").cause());
    let mut proxy = AdminClient::connect(machine.addrs[1], MARK);
    check("a slot update", &proxy.fill(&json!([{"id": 0, "backend_addr": addr}])).cause());
    let body = json!({"servers": [addr], "password": MARK}).to_string();
    check(&body, &proxy.put_body("/api/proxy/sentinels/{x}", body.as_bytes()).cause());
}

fn check_outputs(machine: &Machine) {
    let sources =
        [include_str!("../../../web/src/proxy.rs"), include_str!("../../../web/src/dashboard.rs")];
    for (addr, source) in machine.addrs[1..].iter().zip(sources) {
        let mut client = AdminClient::anonymous(*addr);
        let paths = source.split(".route(\"").skip(1).filter_map(|rest| rest.split('"').next());
        for path in paths.filter(|path| !path.contains('{')).chain(["/topom"]) {
            let page = client.request("GET", path, &[LOGIN], b"");
            assert_ne!(page.status, 401, "{path}");
            check(path, &page.text());
        }
    }
    for command in ["status", "--json status", "import status", "backup backup.json"] {
        assert!(run(machine, &format!("admin {command}"), ""), "{command}");
    }
}

#[test]
fn a_password_is_only_in_the_settings_and_in_the_store_of_a_running_import() {
    let start =
        |()| RedisServer::options().password(MARK).option("repl-diskless-sync-delay", "0").start();
    let [server, source] = [(); 2].map(start);
    let secrets = ["server_password", "client_password", "admin_read_token", "sentinel_auth"];
    let machine = Machine::new(&format!(
        "{}users = ['viewer:viewer:v', 'other:operator:{MARK}']\nslowlog_log_slower_than = 0\n\
         state_dir = 'state'\naudit_log_file = 'audit'\nlog_level = 'debug'",
        secrets.map(|name| format!("{name} = '{MARK}'\n")).concat()
    ));
    machine.edit("a:b", MARK);
    let (mut process, log) = machine.serve(&format!("redis://:{MARK}@{}", server.addr()));
    let mut client = machine.client();
    for request in ["AUTH nobody", "AUTH", "HELLO 2 AUTH default", "CONFIG SET masterauth"] {
        client.command(&Vec::from_iter(request.split(' ').chain([MARK])));
    }
    check("the slow log", &client.text(&["SLOWLOG", "GET"]));
    for addr in ADDRESSES {
        give_to_commands(&machine, addr);
        give_to_apis(&machine, addr);
    }
    assert!(!run(&machine, &format!("admin import start redis://:{MARK}2@{}", source.addr()), ""));
    assert!(run(
        &machine,
        "admin import start - --wait",
        &format!("redis://:{MARK}@{}", source.addr())
    ));
    check_outputs(&machine);
    process.kill();
    log.wait_for("the dashboard stops");
    log.finish();
    check("the log", &log.text());
    let dir = machine.dir.path();
    let [settings, store] = ["keyway.toml", "state/product/keyway.tree"].map(|name| dir.join(name));
    assert_eq!(marked_files(dir), [settings.clone(), store.clone()]);
    assert_eq!(mode(&store), 0o600);

    // The next leader needs the stored password. Earlier versions have left this mode.
    fs::set_permissions(&store, fs::Permissions::from_mode(0o644)).unwrap();
    let running = machine.serve("");
    assert_eq!(mode(&store), 0o600);
    machine.wait("the import continues", |product| product["import"]["phase"] == "following");
    assert!(run(&machine, "admin import finish", "") && run(&machine, "admin keys save keys", ""));
    stop(running);
    assert_eq!(marked_files(dir), [settings]);
    assert!(fs::read_to_string(dir.join("audit")).unwrap().contains(&source.addr().to_string()));
}

#[test]
fn the_store_of_codis_has_the_password_in_a_private_file() {
    let dir = tempfile::tempdir().unwrap();
    let server = RedisServer::start();
    let source = RedisServer::options().password(MARK).start();
    let start = || {
        let arguments = ["--filesystem", "store", "--listen", "127.0.0.1:0"];
        KeywayDashboard::launch(integration::proxy::command(dir.path()), &arguments)
    };
    let mut dashboard = start();
    dashboard.add_servers(&[server.addr()]);
    let url = format!("redis://:{MARK}@{}", source.addr());
    dashboard.expect(&json!({"order": "start_import", "sources": [url]}));
    dashboard.kill();
    let files = marked_files(dir.path());
    assert!(files.iter().all(|file| mode(file) == 0o600), "{files:?}");
    let node = files.iter().find(|file| file.ends_with("import")).unwrap();
    fs::set_permissions(node, fs::Permissions::from_mode(0o644)).unwrap();
    start().wait_product("it leads", DEADLINE, |product| product["import"].is_object());
    assert_eq!(mode(node), 0o600);
}

#[test]
fn the_open_routes_for_codis_do_not_name_the_key_of_a_script() {
    let servers = [(); 2].map(|()| RedisServer::start());
    let machine = Machine::new("codis_tools = true");
    let _running = machine.serve(&format!("{} {}", servers[0].addr(), servers[1].addr()));
    let mut client = machine.client();
    let [declared, other] = Group::BOTH.map(|group| group.key(MARK));
    let page = wait_until("the script is a problem", DEADLINE, || {
        client.command(&["EVAL", "return redis.call('SET', ARGV[1], 1)", "1", &declared, &other]);
        let page = AdminClient::anonymous(machine.addrs[2]).get("/topom/stats").text();
        page.contains("a script writes").then_some(page).ok_or(())
    });
    check("/topom/stats", &page);
}
