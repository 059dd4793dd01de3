//! The steps and files of the tasks, without `--run`.

use super::Scene;

/// The commands that reach a machine or change the product, in short.
fn commands(steps: &str) -> Vec<&str> {
    let shortened = |line| {
        let line: &str = line;
        if let Some((_, task)) = line.split_once("/on_machine ") {
            return Some(task);
        }
        line.strip_prefix("keyway admin ")?.split(' ').next()
    };
    let lines = steps.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(shortened).filter(|name| !["health", "status"].contains(name)).collect()
}

fn settings(scene: &Scene, name: &str) -> toml::Table {
    scene.read(name).parse().unwrap()
}

#[test]
fn a_removed_member_of_etcd_has_a_successor_before_its_keys_move() {
    let scene = Scene::new("a b c d");
    let steps = scene.run("--remove b").unwrap();
    assert!(steps.find("--except b --room-in 3").unwrap() < steps.find("on_machine").unwrap());
    assert_eq!(
        commands(&steps),
        [
            "b leave",
            "proxies",
            "d join-etcd",
            "d install",
            "a install",
            "c install",
            "apply",
            "b erase"
        ]
    );
    assert!(scene.read("d/etc/keyway/etcd.yml").contains("state: existing"));
    assert!(scene.starts_backups("c"));
    for (name, text) in scene.files().iter().filter(|(name, _)| !name.starts_with("steps")) {
        assert!(
            !name.starts_with("b/") && !text.contains("/b:") && !text.contains(" b:"),
            "{name}"
        );
    }
}

#[test]
fn no_machine_is_touched_before_the_health_of_the_others_is_checked() {
    for line in ["--restart", "--upgrade", "--reboot b", "--renew", "--rotate", "--memory 2gb"] {
        let steps = Scene::new("a b c").run(line).unwrap();
        for host in ["a", "b", "c"] {
            let own = format!("/on_machine {host} ");
            for step in steps.split("\n\n").filter(|step| step.contains(&own)) {
                let check = step.lines().nth(1).unwrap();
                assert!(
                    check.contains("admin health") && check.ends_with(&format!("--except {host}"))
                );
            }
        }
        assert!(steps.contains("/on_machine b "), "{line}");
    }
}

#[test]
fn each_stage_of_a_rotation_accepts_the_secrets_of_its_neighbours() {
    let scene = Scene::new("a b c");
    let name = "b/etc/keyway/keyway.toml";
    std::fs::write(scene.path(name), scene.read(name) + "workers = 3\n").unwrap();
    let state =
        || (settings(&scene, name), scene.read("ca.crt"), scene.read("b/etc/keyway/own.key"));
    let mut stages = vec![state()];
    for line in ["--rotate --client-password chosen", "--done", "--done"] {
        scene.run(line).unwrap();
        assert!(scene.read("client.url").contains(":chosen@"));
        // A look at the steps changes nothing.
        assert!(scene.changes("--continue").is_empty());
        stages.push(state());
    }
    let [old, announced, switched, new] = &stages[..] else { panic!("four stages") };
    for (used, second) in [
        ("server_password", "second_server_password"),
        ("client_password", "second_client_password"),
        ("admin_password", "second_admin_password"),
        ("admin_read_token", "second_read_token"),
    ] {
        let (from, to) = (&old.0[used], &new.0[used]);
        assert_ne!(from, to);
        assert_eq!((&announced.0[used], &announced.0[second]), (from, to));
        assert_eq!((&switched.0[used], &switched.0[second]), (to, from));
        assert!(!new.0.contains_key(second));
    }
    assert_eq!(announced.1, format!("{}{}", old.1, new.1));
    assert_eq!(switched.1, format!("{}{}", new.1, old.1));
    assert!(old.2 == announced.2 && old.2 != switched.2 && switched.2 == new.2);
    assert_eq!(new.0["workers"], 3.into());
    assert_eq!(scene.run("--done").unwrap(), "The secrets are changed.\n");
    assert!(!scene.read("site.toml").contains(old.0["server_password"].as_str().unwrap()));
    // The new authority signs.
    scene.run("d --yes").unwrap();
}

#[test]
fn a_task_between_two_stages_lets_the_first_one_be_installed_again() {
    let scene = Scene::new("a b c");
    let url = scene.read("client.url");
    scene.run("--rotate=servers").unwrap();
    let announced = settings(&scene, "a/etc/keyway/keyway.toml");
    assert!(scene.run("d --replace c").unwrap().contains("--continue"));
    scene.run("--done").unwrap();
    assert!(scene.run("--continue").unwrap().contains("Also accept the new secrets on d"));
    let new = settings(&scene, "d/etc/keyway/keyway.toml");
    assert_eq!(new["second_server_password"], announced["second_server_password"]);
    assert_eq!(scene.read("client.url"), url);
}

#[test]
fn a_password_that_all_folders_have_reaches_the_other_files() {
    let scene = Scene::new("a b c --client-password first");
    let edit = |host: &str| {
        let name = format!("{host}/etc/keyway/keyway.toml");
        std::fs::write(scene.path(&name), scene.read(&name).replace("first", "edited")).unwrap();
    };
    edit("a");
    assert!(scene.run("--rotate").unwrap_err().contains("edited `client_password`"));
    edit("b");
    edit("c");
    scene.run("").unwrap();
    assert!(scene.read("client.url").contains(":edited@"));
}

#[test]
fn an_edit_outlasts_the_new_template_of_a_later_version() {
    let (scene, name) = (Scene::new("a b c"), "load_balancer/haproxy.cfg");
    let written = super::super::directory::checksum(scene.read(name).as_bytes());
    std::fs::write(scene.path("site.toml"), scene.read("site.toml").replace(&written, "earlier"))
        .unwrap();
    std::fs::write(scene.path(name), "edited").unwrap();
    for _ in 0..2 {
        assert!(scene.run("").unwrap().contains(&format!("Your edited {name} stays")));
        assert_eq!(scene.read(name), "edited");
    }
    scene.run("--yes").unwrap();
    assert!(scene.read(name).contains("init-addr libc,none"));
}

#[test]
fn a_task_that_supersedes_another_one_takes_over_its_work() {
    let scene = Scene::new("a b typo --existing old:6379");
    let steps = scene.run("c --replace typo --supersede").unwrap();
    let last = ["group", "apply", "durability", "a backup", "typo erase"];
    assert!(
        commands(&steps).ends_with(&last) && steps.contains("Switch all applications"),
        "{steps}"
    );

    scene.run("typo --replace c --memory 2gb").unwrap();
    let steps = scene.run("d --replace typo --supersede").unwrap();
    for command in ["c leave", "d join-etcd", "c erase", "b restart servers"] {
        assert!(commands(&steps).contains(&command), "{command}: {steps}");
    }
    assert!(scene.run("--rotate --supersede").unwrap_err().contains("finish the last task"));
}

#[test]
fn the_last_stage_of_a_rotation_outlasts_another_task() {
    let scene = Scene::new("a b c");
    for line in ["--rotate=servers", "--done", "--done"] {
        scene.run(line).unwrap();
    }
    assert!(scene.run("d --replace c --supersede").unwrap().contains("is not finished"));
    assert!(scene.run("--rotate --done").unwrap_err().contains("another change of secrets"));
    assert!(scene.run("--continue").unwrap().contains("Refuse the old secrets on a"));
}

#[test]
fn a_task_that_has_changed_no_machine_can_be_taken_back() {
    let scene = Scene::new("a b c d");
    assert!(scene.run("--undo").unwrap_err().contains("delete the directory"));
    let files = || {
        let mut files = scene.files();
        files.retain(|name, _| !name.starts_with("steps") && name != "revisions");
        files
    };
    let before = files();
    for line in ["--remove b", "typo --replace a", "--rotate", "--renew --memory 2gb"] {
        scene.run(line).unwrap();
        scene.run("--undo").unwrap();
        assert!(files() == before, "{line}");
    }
}

#[test]
fn the_directory_lists_each_revision_that_a_machine_may_have() {
    let scene = Scene::new("a b c");
    let first = scene.read("revisions");
    scene.run("").unwrap();
    assert_eq!((scene.read("revisions"), first.lines().count()), (first.clone(), 1));
    scene.run("--renew").unwrap();
    let renewed = scene.read("revisions");
    assert!(renewed.starts_with(&first) && renewed.lines().count() == 2, "{renewed}");
    scene.run("--undo").unwrap();
    assert_eq!(scene.read("revisions"), renewed + &first);
}

#[test]
fn each_machine_notes_a_revision_with_other_machines() {
    let scene = Scene::new("a b c");
    for line in ["d", "e --replace d", "--remove e"] {
        let steps = scene.run(line).unwrap();
        for command in ["a note-revision", "b note-revision", "c note-revision"] {
            assert!(commands(&steps).contains(&command), "{line}: {steps}");
        }
    }
}

#[test]
fn a_load_balancer_only_leaves_the_certificates_with_a_warning() {
    let scene = Scene::new("a b c --balancer one");
    let warning = "lock out applications that connect to one";
    assert!(!scene.run("--balancer one --balancer two").unwrap().contains(warning));
    let refusal = scene.run("--balancer two --done --run").unwrap_err();
    assert!(refusal.contains(warning) && refusal.contains("add --yes"), "{refusal}");
    assert!(scene.run("--balancer two").unwrap().contains(warning));

    let plain = Scene::new("a b c --balancer one --no-client-tls");
    assert!(!plain.run("--balancer two").unwrap().contains(warning));
}
