//! The task `join-etcd`, with a stand-in for `etcdctl` that keeps the members in a file.

use std::process::Command;

use super::Scene;

/// It accepts the first `$dropped` changes without making them, as a leader of etcd can.
const ETCDCTL: &str = r#"
etcd_at() {
    [ "$4" != list ] || { cat members; return; }
    echo "$4 $5" >>changes
    [ "$(wc -l <changes)" -gt "$dropped" ] || return 0
    case $4 in
        remove) sed -i "/^$5,/d" members ;;
        add) echo "new, unstarted, , $7, , false" >>members ;;
    esac
}
fail() { echo "$1" >>changes; exit; }
"#;

/// The changes by which `host` joins members that have started on these machines.
fn changes(scene: &Scene, host: &str, members: &[&str], dropped: usize) -> String {
    let tasks = scene.read("machine_tasks");
    let part = |start: &str, end: &str| {
        let (_, rest) = tasks.split_once(start).unwrap();
        format!("{start}{}{end}", rest.split_once(end).unwrap().0)
    };
    let line = |name| {
        format!("id-{name}, started, {name}, https://{name}:2380, https://{name}:2379, false\n")
    };
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("members"), members.iter().map(line).collect::<String>())
        .unwrap();
    let script = format!(
        "host={host} bracketed={host} dropped={dropped}\n{}{}{ETCDCTL}for try in 1 2 3 4 5; do change_members && exit; done; exit 1",
        part("etcd_members=", "2379'\n"),
        part("change_members() {", "\n}\n"),
    );
    assert!(
        Command::new("sh").args(["-euc", &script]).current_dir(&dir).status().unwrap().success()
    );
    std::fs::read_to_string(dir.path().join("changes")).unwrap()
}

#[test]
fn only_the_missing_member_is_replaced_and_a_dropped_change_is_repeated() {
    let scene = Scene::new("a b d");
    assert_eq!(changes(&scene, "d", &["a", "b", "c"], 0), "remove id-c\nadd d\n");
    assert_eq!(changes(&scene, "d", &["a", "b", "d"], 0), "remove id-d\nadd d\n");
    assert_eq!(changes(&scene, "d", &["a", "b"], 2), "add d\n".repeat(3));
    assert!(changes(&scene, "d", &["a", "x", "y"], 0).starts_with("etcd has several members"));
}
