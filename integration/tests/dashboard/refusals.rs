//! A primary answers, but refuses writes.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use integration::log::note_fault;
use integration::raw_client::encode;

use crate::scene::cases::{self, Case};
use crate::scene::group::Group;

fn is_shown(fault: &'static str, text: &'static str, repair: &'static str) -> Case {
    Case::new(text, move |group| {
        group.send(0, fault);
        let mut client = group.client();
        client.send(encode(&["DEL", &group.key("absent")]));
        group.wait("it is a problem", |report| {
            report.has("refusing_primary") && report.mentions(text)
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
            Case::new("nearly full", has_a_warning_unless_it_evicts),
        ],
    );
}
