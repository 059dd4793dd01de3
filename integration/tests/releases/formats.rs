//! Format versions: older files are copied before they are converted, and newer ones are refused.

use std::path::Path;

use integration::moves::{order, to, wait_state};
use integration::{DEADLINE, KeywayDashboard, KeywayProxy, wait_until};
use serde_json::{Value, json};

use crate::moves::{FINISHED, Site};
use crate::product::{self, PRODUCT};
use crate::recording::{Servers, read, read_json, recorded, run, temporary, write};

/// A format that no version has.
const NEWER: u64 = 1000;

fn check_refusal(error: &str) {
    let is_clear = error.contains("has format 1000") && error.contains("use the newer version");
    assert!(is_clear && !error.contains("damaged"), "{error}");
}

/// Moves the slots back to the first server.
fn move_back(site: &Site) {
    let proxy = site.options().start();
    let mut admin = proxy.admin();
    let id = order(&mut admin, &to(&site.servers.first, "512-1023", &[], json!({})));
    wait_state(&mut admin, id, "done");
}

#[test]
fn slots_are_copied_before_they_are_converted() {
    for recording in recorded(FINISHED) {
        let site = Site::restore(&recording);
        let file = site.dir.path().join("slots.json");
        let (before, format) = (read(&file), read_json(&file)["format"].as_u64().unwrap_or(0));
        move_back(&site);
        let saved = read_json(&file);
        // Release 08a45204 needs these two fields, and ignores the format.
        assert!(saved["slots"].is_array() && saved["locks"].is_array());
        assert_eq!(saved["format"], 1);
        if format == 0 {
            assert_eq!(read(&site.dir.path().join("slots.json.format-0")), before);
        }
    }
}

#[test]
fn saved_slots_can_be_filled() {
    for recording in recorded(FINISHED) {
        let site = Site::restore(&recording);
        let file = site.dir.path().join("slots.json");
        let file = file.to_str().expect("text");
        let proxy = KeywayProxy::options().argument("--fillslots").argument(file).start();
        site.servers.check_migrated(&proxy);
        let proxy = KeywayProxy::options().start();
        let addr = proxy.admin_addr().to_string();
        for command in [&["fill", file][..], &["start"]] {
            let output = run(&[&["admin", "--proxy", &addr], command].concat(), &[]);
            assert!(output.status.success(), "{output:?}");
        }
        site.servers.check_migrated(&proxy);
    }
}

#[test]
fn newer_files_of_a_proxy_are_refused_and_not_changed() {
    let servers = Servers::start();
    let (server, newer) = (servers.first.addr().to_string(), json!({"format": NEWER}).to_string());
    let refusal = |arguments: &[&str], state_dir: &Path| {
        let start = ["proxy", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
        let variables = [("KEYWAY_STATE_DIR".to_owned(), state_dir.to_str().expect("text"))];
        let output = run(&[&start, arguments].concat(), &variables);
        assert!(!output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    for name in ["slots.json", "first-slots.json", "moves.json"] {
        let dir = temporary();
        let file = dir.path().join(name);
        write(&file, &newer);
        check_refusal(&refusal(&[&server], dir.path()));
        check_refusal(&refusal(&["--fillslots", file.to_str().expect("text")], Path::new("")));
        assert_eq!(read(&file), newer);
    }
}

#[test]
fn a_newer_product_is_refused() {
    let (servers, home) = (Servers::start(), temporary());
    product::restore(recorded(PRODUCT).first().expect("a release"), &servers, home.path());
    let dashboard = KeywayDashboard::in_directory(home.path());
    wait_until("the dashboard leads", DEADLINE, || dashboard.product());
    drop(dashboard);
    let file = product::directory(home.path()).join("keyway.tree");
    let mut newer_nodes = read_json(&file);
    let node = &mut newer_nodes["tree"]["nodes"]["/codis3/codis-demo/format"]["data"];
    assert_eq!(*node, r#"{"format":1}"#);
    *node = Value::String(json!({"format": NEWER}).to_string());
    for newer in [newer_nodes, json!({"format": NEWER})] {
        write(&file, &newer.to_string());
        let dashboard = KeywayDashboard::in_directory(home.path());
        check_refusal(&wait_until(
            "the dashboard reports the format",
            DEADLINE,
            || match dashboard.product() {
                Err(error) if error.contains("format") => Ok(error),
                other => Err(other),
            },
        ));
    }
}
