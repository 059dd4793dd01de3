//! A primary answers, but refuses writes.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use integration::log::note_fault;
use integration::raw_client::encode;
use integration::{DEADLINE, KeywayProxy};

use crate::joining::has_problem;
use crate::scene::cases::{self, Case};
use crate::scene::group::Group;
use crate::scene::{Scene, proxy_with};

fn is_shown(fault: &'static str, text: &'static str, repair: &'static str) -> Case {
    Case::new(text, move |group| {
        group.send(0, fault);
        let mut client = group.client();
        client.send(encode(&["DEL", &group.key("absent")]));
        group.wait("it is a problem", |report| {
            report.has("refusing_primary") && report.mentions(text)
        });
        let series = format!(
            r#"keyway_product_findings{{kind="refusing_primary",level="problem",group="{}"}} 1"#,
            group.id
        );
        group.wait("it has a series", |_| {
            group.dashboard.client().get("/metrics").text().contains(&series)
        });
        group.send(0, repair);
        group.expect_recovery();
        assert_eq!(group.servers[0].client().text(&["KEYS", "keyway*"]), "*0\r\n");
    })
}

fn is_replaced_after_a_failed_save(group: &mut Group<'_>) {
    group.servers[0].delete_snapshot();
    std::fs::create_dir(group.servers[0].dir().join("dump.rdb")).expect("make a folder");
    group.servers[0].configure("save", "9999 1");
    group.send(0, "BGSAVE SCHEDULE");
    group.wait("it is a problem", |report| report.mentions("MISCONF"));
    group.dashboard.expect(&group.wait_remedy());
    group.wait_primary(1);
    group.expect_old_keys();
    group.wait("the old primary follows", |report| {
        group.has_roles(report) && report.has("failing_disk")
    });
    group.client().command(&["SET", &group.key("later"), "1"]);
    group.servers[0].wait_for_writes_of(&group.servers[1]);
}

fn has_a_warning_unless_it_evicts(group: &mut Group<'_>) {
    group.send(0, &format!("SETRANGE {} 20000000 x", group.key("large")));
    let used: u64 = group.servers[0]
        .info("memory", "used_memory")
        .and_then(|it| it.parse().ok())
        .expect("a number");
    group.send(0, &format!("CONFIG SET maxmemory {}", used + used / 20));
    group.wait("there is a warning", |report| {
        report.has("nearly_full_primary") && report.problems.is_empty()
    });
    group.send(0, "CONFIG SET maxmemory-policy allkeys-lru");
    group.wait("a cache has none", |report| !report.has("nearly_full_primary"));
}

fn only_the_proxy_sees_the_refusal(group: &mut Group<'_>) {
    group.send(0, "ACL SETUSER default -setrange");
    group.send(0, "CONFIG SET min-replicas-to-write 2");
    group.wait("the state is unknown", |report| report.has("unchecked_primary"));
    group.wait("a client shows it", |report| {
        !group.is_served() && report.has("refused_requests") && report.mentions("NOREPLICAS")
    });
    group.send(0, "CONFIG SET min-replicas-to-write 0");
    group.expect_recovery();
}

fn runs_a_script(group: &mut Group<'_>) {
    group.send(0, "CONFIG SET lua-time-limit 100");
    let mut client = group.servers[0].client();
    client.send(encode(&["EVAL", "while true do end", "0"]));
    group.wait("it is a problem", |report| {
        report.has("refusing_primary") && report.mentions("Send SCRIPT KILL")
    });
    group.send(0, "SCRIPT KILL");
    group.expect_recovery();
}

#[test]
fn each_refusal_is_a_problem_with_a_way_out() {
    note_fault();
    cases::run(
        &[],
        vec![
            is_shown("CONFIG SET maxmemory 1", "OOM", "CONFIG SET maxmemory 0"),
            is_shown(
                "CONFIG SET min-replicas-to-write 2",
                "NOREPLICAS",
                "CONFIG SET min-replicas-to-write 1",
            ),
            is_shown("CLIENT PAUSE 100000 WRITE", "CLIENT UNPAUSE", "CLIENT UNPAUSE"),
            Case::new("failed save", is_replaced_after_a_failed_save),
            Case::new("no permission", only_the_proxy_sees_the_refusal),
            Case::new("script", runs_a_script),
            Case::new("drill", |group| {
                group.send(1, "CONFIG SET min-replicas-to-write 1");
                group.wait("it names the limit", |_| group.drill().contains("would refuse writes"));
            }),
            Case::new("nearly full", has_a_warning_unless_it_evicts),
        ],
    );
}

#[test]
fn a_proxy_without_free_files_is_a_problem() {
    note_fault();
    let scene = Scene::start(1, 1, 0);
    let proxy = proxy_with(&scene.dashboard, KeywayProxy::options().workers(1).open_files_max(512));
    // All connect first. Otherwise the proxy may refuse the later ones in time, and keep some files.
    let mut clients = Vec::from_iter((0..300).map(|_| proxy.client()));
    for client in &mut clients {
        assert_eq!(client.text(&["PING"]), "+PONG\r\n");
    }
    for (number, client) in clients.iter_mut().enumerate() {
        client.send(encode(&["BLPOP", &number.to_string(), "0"]));
    }
    scene
        .dashboard
        .wait_product("it is named", DEADLINE, |product| has_problem(product, "proxy_files"));
}
