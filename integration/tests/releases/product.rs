//! The directory of a dashboard that was killed during a migration, and its backup from before the migration.

use std::path::{Path, PathBuf};

use integration::method::move_key_by_key;
use integration::ports::free_port;
use integration::{DEADLINE, KeywayDashboard, KeywayProxy, wait_until};
use serde_json::{Value, json};

use crate::recording::{
    RULE, Servers, WITH_RULE, check_rule, has_rule, new_recording, numbers, read, recorded, run,
    temporary,
};

pub(crate) const PRODUCT: &str = "product";
const BACKUP: &str = "backup.json";

/// The directory of a dashboard below `XDG_STATE_HOME`.
pub(crate) fn directory(home: &Path) -> PathBuf {
    home.join("keyway/codis-demo.dashboard")
}

/// Starts a proxy that registers with a dashboard.
pub(crate) fn proxy_of(dashboard: &KeywayDashboard) -> KeywayProxy {
    let options = KeywayProxy::options().argument("--dashboard");
    let options = options.argument(&dashboard.addr().to_string());
    let proxy = options.start();
    proxy.wait_logged("the dashboard has put the proxy online");
    proxy
}

fn limit(keys_per_second: u64) -> Value {
    json!({"order": "limit_migrations", "keys_per_second": keys_per_second, "bytes_per_second": 0})
}

fn admin(dashboard: &KeywayDashboard, arguments: &[&str]) {
    let addr = dashboard.addr().to_string();
    let output = run(&[&["admin", "--dashboard", &addr], arguments].concat(), &[]);
    assert!(output.status.success(), "{output:?}");
}

fn record(recording: &Path) {
    let (servers, home) = (Servers::start(), temporary());
    servers.fill();
    let mut dashboard = KeywayDashboard::in_directory(home.path());
    let mut proxy = proxy_of(&dashboard);
    dashboard.add_servers(&[servers.first.addr()]);
    dashboard.add_servers(&[servers.second.addr()]);
    if has_rule(recording) {
        admin(&dashboard, &["placement", "add", RULE]);
    }
    admin(&dashboard, &["backup", &home.path().join(BACKUP).to_string_lossy()]);
    dashboard.expect(&limit(50));
    let slots: Vec<[u16; 2]> = (512..1024).map(|slot| [slot, 2]).collect();
    dashboard.expect(&json!({"order": "migrate", "slots": slots}));
    wait_until("keys have migrated", DEADLINE, || match numbers(&servers.second).len() {
        count @ ..10 => Err(count),
        _ => Ok(()),
    });
    let mut places = servers.places();
    let models = [dashboard.client().get("/api/topom/model"), proxy.admin().get("/proxy/model")];
    let model = |index: usize, field: &str| {
        let model = models.get(index).expect("a model").json();
        model[field].as_str().expect("a text").to_owned()
    };
    places.extend([
        ("@dashboard@", dashboard.addr().to_string()),
        ("@proxy@", proxy.addr().to_string()),
        ("@admin@", proxy.admin_addr().to_string()),
        ("@folder@", model(0, "pwd")),
        ("@folder@", model(1, "pwd")),
        ("@system@", model(0, "sys")),
        ("@system@", model(1, "sys")),
        // With quotes, because a host name can be part of other texts.
        (r#"\"@host@\""#, format!(r#"\"{}\""#, model(1, "hostname"))),
    ]);
    dashboard.kill();
    proxy.kill();
    servers.record(&directory(home.path()), "tree", &places, recording);
    places.push((r#""@host@""#, format!(r#""{}""#, model(1, "hostname"))));
    servers.record(home.path(), "json", &places, recording);
}

/// Restores a recorded product below `home`. Its proxy has stopped.
pub(crate) fn restore(recording: &Path, servers: &Servers, home: &Path) {
    let mut places = servers.places();
    integration::log::note_fault();
    let unused = |name| (name, format!("127.0.0.1:{}", free_port()));
    places.extend(["@dashboard@", "@proxy@", "@admin@"].map(unused));
    servers.restore(recording, &places, &directory(home));
}

/// Starts a dashboard with a recorded directory, and checks that the migration ends with all keys.
fn check(recording: &Path) {
    let (servers, home) = (Servers::start(), temporary());
    restore(recording, &servers, home.path());
    let dashboard = KeywayDashboard::in_directory(home.path());
    let product = wait_until("the dashboard leads", DEADLINE, || dashboard.product());
    let primaries = [0, 1].map(|group| product["groups"][group]["servers"][0]["addr"].clone());
    assert_eq!(primaries, [&servers.first, &servers.second].map(|it| json!(it.addr())));
    let events = dashboard.client().get("/api/keyway/events").text();
    assert!(events.contains(&servers.second.addr().to_string()), "{events}");
    let token = &product["proxies"][0]["token"];
    dashboard.expect(&json!({"order": "remove_proxy", "token": token, "is_forced": true}));
    dashboard.expect(&limit(0));
    let proxy = proxy_of(&dashboard);
    dashboard.wait_product("the migration has finished", DEADLINE, |product| {
        let is_idle = product["migrations"].as_array().is_some_and(Vec::is_empty);
        is_idle && product["groups"][1]["slots"] == "512-1023"
    });
    servers.check_migrated(&proxy);
    check_rule(recording, &proxy);
}

#[test]
fn a_product_can_be_recorded() {
    move_key_by_key();
    for name in [PRODUCT, &[PRODUCT, WITH_RULE].concat()] {
        let temporary = temporary();
        let recording = new_recording(&temporary).join(name);
        record(&recording);
        let tree = read(&recording.join("keyway.tree"));
        assert!(!tree.contains(env!("CARGO_MANIFEST_DIR")) && !tree.contains("127.0.0.1:"));
        check(&recording);
    }
}

#[test]
fn products_of_releases_finish_their_migration_with_all_keys() {
    for recording in [PRODUCT, &[PRODUCT, WITH_RULE].concat()].map(recorded).concat() {
        assert!(read(&recording.join("keyway.tree")).contains("migrating"));
        check(&recording);
    }
}

#[test]
fn backups_of_releases_are_restored() {
    for backup in ["", WITH_RULE].map(|end| recorded(&format!("{PRODUCT}{end}/{BACKUP}"))).concat()
    {
        let (servers, files, home) = (Servers::start(), temporary(), temporary());
        let recording = backup.parent().expect("a folder");
        restore(recording, &servers, files.path());
        // The keys at the time of the backup.
        servers.fill();
        servers.second.client().command(&["FLUSHALL"]);
        let dashboard = KeywayDashboard::in_directory(home.path());
        admin(&dashboard, &["restore", &directory(files.path()).join(BACKUP).to_string_lossy()]);
        let product = dashboard.product().expect("a leader");
        assert_eq!(product["groups"][0]["slots"], "0-1023");
        assert_eq!(product["groups"][1]["servers"][0]["addr"], json!(servers.second.addr()));
        let proxy = proxy_of(&dashboard);
        assert_eq!(proxy.client().text(&["GET", "key:7"]), "$5\r\nkey:7\r\n");
        check_rule(recording, &proxy);
    }
}
