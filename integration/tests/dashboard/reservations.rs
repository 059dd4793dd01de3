//! The reservations of `keyway admin keys`, which a new leader does not know.

#![cfg(test)]

use std::process::Stdio;

use integration::log::Log;
use integration::process::Process;
use integration::{DEADLINE, Gate, KeywayDashboard, RedisServer, wait_until};
use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;

use crate::serve::count;

#[test]
fn a_load_stops_if_the_next_leader_has_begun_a_move() {
    let [saved, first, second] = [(); 3].map(|()| RedisServer::start());
    count(&mut saved.client(), 1);
    saved.client().command(&["SAVE"]);
    let (dir, mut gate) = (TempDir::new().unwrap(), Gate::before(first.addr()));
    let mut dashboard = KeywayDashboard::in_directory(dir.path());
    dashboard.add_servers(&[gate.addr(), second.addr()]);
    dashboard.expect(&json!({"order": "pause_migrations", "is_paused": true}));
    gate.hold_replies("key:");
    let mut command = integration::proxy::command(dir.path());
    command.args(["admin", "--dashboard", &dashboard.addr().to_string(), "keys", "load"]);
    command.arg(saved.dir().join("dump.rdb")).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut load = Process::spawn("keys load", &mut command).unwrap();
    let log = Log::collect(load.take_stderr().unwrap());
    wait_until("the keys are reserved", DEADLINE, || {
        let result = dashboard.order(&json!({"order": "assign", "slots": []}));
        result
            .as_ref()
            .is_err_and(|text| text.contains("being loaded") && text.contains("\"Busy\": true"))
            .then_some(())
            .ok_or(result)
    });
    load.freeze();
    gate.pass();
    dashboard.kill();
    dashboard = KeywayDashboard::on_port(dir.path(), dashboard.addr().port());
    wait_until("it leads", DEADLINE, || {
        dashboard.confirm(&json!({"order": "migrate", "slots": [[0, 2]]}))
    });
    load.signal(Signal::CONT);
    assert!(!load.wait_exit(DEADLINE).success());
    log.wait_for("slots migrate");
}
