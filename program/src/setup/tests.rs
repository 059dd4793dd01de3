mod etcd_members;
mod server_programs;
mod tasks;

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use config::{AnySettings, FailoverMode, ServerFailures};
use tempfile::TempDir;

use crate::cli::{Cli, Command};

fn read<'w>(words: impl IntoIterator<Item = &'w str>) -> Result<Cli, String> {
    let matches = crate::cli::program().try_get_matches_from(words);
    matches.and_then(|matches| Cli::read(&matches)).map_err(|error| error.to_string())
}

struct Scene(TempDir);

impl Scene {
    fn new(line: &str) -> Self {
        let scene = Self(TempDir::new().unwrap());
        scene.run(line).unwrap();
        scene
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("it's a site").join(name)
    }

    fn run(&self, line: &str) -> Result<String, String> {
        let dir = self.path("");
        let words =
            ["keyway", "setup", dir.to_str().unwrap()].into_iter().chain(line.split_whitespace());
        let cli = read(words)?;
        let Some(Command::Setup(args)) = cli.command else { panic!("another command") };
        super::run(&args).map_err(|error| format!("{error:#}"))
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    fn starts_backups(&self, host: &str) -> bool {
        let install = self.read(&format!("{host}/install"));
        install
            .lines()
            .any(|line| line.starts_with("units=") && line.contains("keyway-backup.timer"))
    }

    fn files(&self) -> BTreeMap<String, String> {
        fn walk(path: &Path) -> Vec<PathBuf> {
            assert_eq!(
                path.metadata().unwrap().permissions().mode() & 0o077,
                0,
                "{}",
                path.display()
            );
            match path.read_dir() {
                Ok(entries) => entries.flat_map(|entry| walk(&entry.unwrap().path())).collect(),
                Err(_) => vec![path.to_owned()],
            }
        }
        let root = self.path("");
        let entry = |path: PathBuf| {
            let name = path.strip_prefix(&root).unwrap().to_str().unwrap().to_owned();
            (name, std::fs::read_to_string(path).unwrap())
        };
        walk(&root).into_iter().map(entry).collect()
    }

    /// The files that a run changes or adds, besides its records.
    fn changes(&self, line: &str) -> Vec<String> {
        let before = self.files();
        self.run(line).unwrap();
        let changed =
            self.files().into_iter().filter(|(name, text)| before.get(name) != Some(text));
        let records = ["site.toml", "revisions", "steps.json", "steps.txt"];
        changed.map(|(name, _)| name).filter(|name| !records.contains(&name.as_str())).collect()
    }
}

const THREE: &str = "127.0.0.1 [::1] Three.example";

#[test]
fn the_files_are_private_and_valid_and_no_machine_gets_the_key_of_the_authority() {
    for options in [
        "--existing redis://:p%22w@old --replicas 2",
        "--cache --server valkey --existing old:7000",
    ] {
        let scene = Scene::new(&format!("{THREE} {options}"));
        let (files, key) = (scene.files(), scene.read("ca.key"));
        for (name, text) in &files {
            assert_eq!(text.contains(key.lines().nth(2).unwrap()), name == "ca.key", "{name}");
            let is_placeholder = |it: &str| {
                it.len() > 2 && it.chars().all(|it| it.is_ascii_uppercase() || it == '_')
            };
            assert!(!text.split('@').any(is_placeholder), "{name}");
            if name.ends_with("/keyway.toml") || name == "admin.toml" {
                let loaded = AnySettings::load(name, text, &[], |_| Ok(String::new())).unwrap();
                let AnySettings::Served(served) = loaded else { panic!("{name} is not for serve") };
                assert_eq!(served.dashboard.failover == FailoverMode::On, name != "admin.toml");
                assert!(!served.dashboard.server_logins[0].password.is_empty());
            }
        }
        let is_cache = options.contains("cache");
        assert_eq!(scene.starts_backups("::1"), !is_cache);
        assert_eq!(files["::1/etc/keyway/server.conf"].contains("allkeys-lru"), is_cache);
    }
    assert_ne!(Scene::new(THREE).read("client.url"), Scene::new(THREE).read("client.url"));
}

#[test]
fn a_later_run_changes_only_what_it_must() {
    let scene = Scene::new("a b c --memory 2gb");
    assert!(scene.changes("").is_empty() && scene.changes("a b c").is_empty());
    let certificates =
        ["a/etc/keyway/own.crt", "admin.crt", "b/etc/keyway/own.crt", "c/etc/keyway/own.crt"];
    assert_eq!(scene.changes("--renew"), certificates);
    let others = Vec::from_iter(scene.changes("d").into_iter().filter(|it| !it.starts_with("d/")));
    assert_eq!(others, ["groups.toml", "load_balancer/haproxy.cfg", "prometheus.yml"]);
    assert!(scene.read("groups.toml").ends_with(
        "[\"rediss://c:6381\", \"rediss://d:6382\"],\n    [\"rediss://d:6381\", \
         \"rediss://a:6382\"],\n]\n"
    ));
    assert!(scene.read("d/etc/keyway/server.conf").contains("maxmemory 2147483648"));
    assert!(!scene.path("d/etc/keyway/etcd.yml").exists());

    assert!(!scene.run("e --replace d").unwrap().contains("join-etcd"));
    assert!(!scene.path("d").exists());
    assert!(scene.read("a/etc/keyway/etcd.yml").contains("state: new"));
    let (key, steps) = (scene.read("b/etc/keyway/own.key"), scene.run("b --replace b").unwrap());
    assert!(
        steps.contains("on_machine b join-etcd")
            && steps.contains("apply")
            && !steps.contains("proxies remove"),
        "{steps}"
    );
    assert!(scene.read("b/etc/keyway/etcd.yml").contains("state: existing"));
    assert_ne!(scene.read("b/etc/keyway/own.key"), key);
}

#[test]
fn an_edit_stays_until_its_file_has_to_change_and_then_needs_consent() {
    let (scene, name) = (Scene::new("a b c"), "a/etc/keyway/server.conf");
    std::fs::write(scene.path(name), "edited").unwrap();
    std::fs::remove_file(scene.path("ca.crt")).unwrap();
    assert_eq!(scene.changes(""), ["ca.crt"]);
    let before = scene.files();
    assert!(scene.run("--memory 2gb").unwrap_err().contains(name));
    assert_eq!(scene.files(), before);
    assert!(scene.run("--memory 2gb --yes").unwrap().contains("a restart servers"));
    assert_eq!(scene.read(&format!("{name}.edited")), "edited");
    assert!(scene.read(name).contains("maxmemory 2147483648"));
}

#[test]
fn a_new_machine_gets_the_edits_that_all_others_have() {
    let scene = Scene::new("a b c");
    let edits = [
        (
            "keyway.toml",
            "client_password",
            "client_password = \"changed\"\ncompression = \"zstd\"\n",
        ),
        ("server.conf", "requirepass", "requirepass changed\nmaxclients 500\n"),
    ];
    for host in ["a", "b", "c"] {
        for (name, setting, lines) in edits {
            let name = format!("{host}/etc/keyway/{name}");
            let text = scene.read(&name);
            let old = text.split_inclusive('\n').find(|line| line.starts_with(setting)).unwrap();
            let edited = text.replace(old, &format!("# Edited on {host}.\n{lines}"));
            std::fs::write(scene.path(&name), edited).unwrap();
        }
    }
    scene.run("d").unwrap();
    for (name, setting, lines) in edits {
        let text = scene.read(&format!("d/etc/keyway/{name}"));
        assert!(text.contains(lines) && text.matches(setting).count() == 1, "{text}");
    }
    assert!(scene.read("d/etc/keyway/keyway.toml").contains("machine_id = \"d\""));
    assert!(scene.changes("").is_empty());

    // The list of the members of etcd changes on all machines.
    scene.run("e --replace c").unwrap();
    for host in ["a", "d", "e"] {
        let text = scene.read(&format!("{host}/etc/keyway/keyway.toml"));
        assert!(text.contains(edits[0].2) && text.contains("e:2379"), "{text}");
        assert!(!text.contains("c:2379"), "{text}");
    }
    assert!(scene.changes("").is_empty());
}

#[test]
fn different_edits_need_consent_before_a_machine_is_added() {
    let (scene, name) = (Scene::new("a b c"), "b/etc/keyway/server.conf");
    std::fs::write(scene.path(name), scene.read(name) + "maxclients 500\n").unwrap();
    let before = scene.files();
    assert!(scene.run("d").unwrap_err().contains("different edits in etc/keyway/server.conf"));
    assert_eq!(scene.files(), before);
    scene.run("d --yes").unwrap();
    assert!(!scene.read("d/etc/keyway/server.conf").contains("maxclients 500"));
    assert_eq!(scene.read(name), before[name]);
}

#[test]
fn an_added_line_does_not_override_a_new_option_silently() {
    for line in ["maxmemory 3gb", "MAXMEMORY 3gb", "  maxmemory 3gb\r", "maxmemory\t3gb"] {
        let (scene, name) = (Scene::new("a b c"), "b/etc/keyway/server.conf");
        std::fs::write(scene.path(name), scene.read(name) + line).unwrap();
        assert!(scene.run("--memory 2gb").unwrap_err().contains(name), "{line}");
    }
}

#[test]
fn an_edit_means_the_same_in_a_new_file_as_in_the_old_one() {
    let scene = Scene::new("a b c");
    for host in ["a", "b", "c"] {
        let name = format!("{host}/etc/keyway/server.conf");
        // A later line overrides the first one.
        let edited = format!("maxmemory-policy allkeys-lru\n# Ours.\nhz 20\n{}", scene.read(&name));
        std::fs::write(scene.path(&name), edited).unwrap();
        let name = format!("{host}/etc/keyway/keyway.toml");
        let spread_out = scene.read(&name).replace(":2379\", ", ":2379\",\n    ");
        std::fs::write(scene.path(&name), format!("\u{feff}workers=3\r\n{spread_out}")).unwrap();
    }
    scene.run("d --replace c --memory 2gb").unwrap();
    for host in ["a", "d"] {
        let text = scene.read(&format!("{host}/etc/keyway/server.conf"));
        let policy = text.lines().rfind(|line| line.starts_with("maxmemory-policy"));
        assert_eq!(policy, Some("maxmemory-policy noeviction"));
        for part in ["# Ours.\nhz 20\n", "maxmemory 2147483648\n", &format!("announce-ip {host}\n")]
        {
            assert!(text.contains(part), "{text}");
        }
        let settings: toml::Table =
            scene.read(&format!("{host}/etc/keyway/keyway.toml")).parse().unwrap();
        assert_eq!((&settings["workers"], &settings["host"]), (&3.into(), &host.into()));
        assert_eq!(settings["etcd"][2].as_str(), Some("d:2379"));
    }
}

#[test]
fn a_word_that_was_not_meant_as_a_machine_is_refused() {
    for (line, cause) in [
        ("site a b c --balancer one two", Some("`two` would become a machine: repeat --balancer")),
        ("site --existing one two", Some("repeat --existing")),
        ("site a b c --cache no", Some("takes no value")),
        ("r1 r2 r3 r4", Some("write `./r1`")),
        ("a.example b.example c.example d.example", Some("looks like a machine")),
        ("site my_host", Some("letters, digits")),
        ("./r1 r2 r3 r4", None),
        ("site --balancer one a b c", None),
        ("site --cache d --balancer one --balancer two", None),
        ("site a.example. b.example. c.example. --server Valkey", None),
    ] {
        let error = read(["keyway", "setup"].into_iter().chain(line.split(' '))).err();
        assert_eq!(error.is_some(), cause.is_some(), "{line}: {error:?}");
        assert!(error.zip(cause).is_none_or(|(error, cause)| error.contains(cause)), "{line}");
    }
}

#[test]
fn applications_can_keep_their_password_and_their_plain_connections() {
    let options = "--client-password p@ss\"/@NAME@ --no-client-tls";
    let scene = Scene::new(&format!("a b c {options}"));
    assert!(scene.changes(options).is_empty());
    scene.run("d").unwrap();
    assert_eq!(scene.read("client.url"), "redis://default:p%40ss%22%2F%40NAME%40@127.0.0.1:6379\n");
    let settings: toml::Table = scene.read("d/etc/keyway/keyway.toml").parse().unwrap();
    assert_eq!(settings["client_password"].as_str(), Some("p@ss\"/@NAME@"));
    assert_eq!(settings["tls_for"], vec!["admin", "coordinator"].into());
    assert!(!scene.read("steps.txt").contains("ca.crt"));
}

#[test]
fn applications_wait_for_a_failover_unless_the_site_is_a_cache() {
    for (line, hold, failures) in
        [("a b c", 12, ServerFailures::Disconnect), ("a b c --cache", 0, ServerFailures::Error)]
    {
        let scene = Scene::new(line);
        let text = scene.read("a/etc/keyway/keyway.toml");
        let loaded = AnySettings::load("keyway.toml", &text, &[], |_| Ok(String::new())).unwrap();
        let AnySettings::Served(served) = loaded else { panic!("the file is not for serve") };
        assert_eq!(served.dashboard.failover_hold.as_secs(), hold);
        assert_eq!(served.proxy.server_failures, failures);
        assert!(scene.read("a/etc/keyway/server.conf").contains("\ncrash-memcheck-enabled no\n"));
        assert!(scene.read("a/etc/keyway/server.conf").contains("\nlua-time-limit 3000\n"));
    }
}

#[test]
fn only_the_server_of_a_cache_starts_without_its_snapshot() {
    for (line, is_removed) in [("a b c --cache", true), ("a b c", false)] {
        let files = Scene::new(line).files();
        let (_, unit) = files.iter().find(|it| it.0.ends_with("/keyway-server@.service")).unwrap();
        assert_eq!(unit.contains("\nExecStartPre=rm -f dump.rdb\nExecStart="), is_removed);
        assert_eq!(unit.contains("dump.rdb"), is_removed);
    }
}

#[test]
fn a_server_with_an_append_only_file_starts_parked() {
    let unit = Scene::new("a b c").read("a/etc/systemd/system/keyway-server@.service");
    let commands = unit.lines().filter_map(|line| line.strip_prefix("ExecStartPre="));
    let script = Vec::from_iter(commands).join("\n");
    for (file, role) in [("nothing", ""), ("appendonlydir", "replicaof 127.0.0.1 0\n")] {
        let dir = TempDir::new().unwrap();
        std::fs::write(dir.path().join(file), "").unwrap();
        let mut shell = std::process::Command::new("sh");
        assert!(shell.args(["-ec", &script]).current_dir(&dir).status().unwrap().success());
        assert_eq!(std::fs::read_to_string(dir.path().join("role.conf")).unwrap(), role);
    }
}

#[test]
fn the_choice_of_fsync_is_kept_and_restarts_the_servers() {
    let scene = Scene::new("a b c");
    assert!(scene.run("--fsync always").unwrap().contains("a restart servers"));
    scene.run("d").unwrap();
    let settings = "\nappendfsync always\nno-appendfsync-on-rewrite no\nio-threads 1\n";
    assert!(scene.read("d/etc/keyway/server.conf").contains(settings));
    let error = Scene::new("a b c --cache").run("--fsync always").unwrap_err();
    assert!(error.contains("a cache saves nothing"), "{error}");
}

#[test]
fn a_mistake_changes_nothing() {
    let scene = Scene::new("a b c --replicas 2");
    std::fs::write(scene.path("ca.key"), Scene::new("a b c").read("ca.key")).unwrap();
    let before = scene.files();
    for (line, cause) in [
        ("--renew", "not the key of this site"),
        ("a b d", "--replace c"),
        ("d d", "twice"),
        ("d:22", "without a user or a port"),
        ("../d", "host name"),
        ("10.0.0", "host name"),
        ("d e --replace a", "exactly one"),
        ("d --replace e", "no machine e"),
        ("b --replace a", "has b already"),
        ("--remove a", "3 to 100 machines"),
        ("--reboot e", "no machine e"),
        ("--package Cargo.toml", "no Debian package"),
        ("--rotate=servers --client-password secret", "needs --rotate=clients"),
        ("--cache", "no cache"),
        ("--client-password secret", "for a new site"),
        ("--no-client-tls", "for a new site"),
        ("--name other", "named `keyway`"),
        ("--replicas 1", "2 replicas"),
        ("--replicas 3", "more than 3 machines"),
        ("--memory 4", "needs a unit"),
        ("--existing redis://:secret@old/3", "without a database"),
    ] {
        let error = scene.run(line).unwrap_err();
        assert!(error.contains(cause) && !error.contains("secret"), "{line}: {error}");
    }
    assert_eq!(scene.files(), before);
    for (text, cause) in [("format = 3", "later version"), ("key = 'secret", "damaged")] {
        std::fs::write(scene.path("site.toml"), text).unwrap();
        assert!(scene.run("").unwrap_err().contains(cause));
    }
    std::fs::remove_file(scene.path("site.toml")).unwrap();
    assert!(scene.run("a b c").unwrap_err().contains("no site.toml"));
    assert!(Scene(TempDir::new().unwrap()).run("a b").unwrap_err().contains("3 to 100"));
}
