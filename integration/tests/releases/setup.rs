//! The directory of `keyway setup`: formats 1 and 2 of `site.toml`, and the folders of the machines with their edits.
//!
//! Its passwords and keys are throw-away ones, for loopback addresses. Its certificates expire, so no check reads their dates.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use integration::proxy::command;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use crate::recording::{copy_files, new_recording, read, recorded, temporary, write};

const SITE: &str = "throw-away-site";
const SITE_FILE: &str = "site.toml";

/// The path of the directory in a recording.
const RECORDED_PATH: &str = "/srv/throw-away-site";

/// The files that contain the path of the directory.
const FILES_WITH_PATH: [&str; 2] = ["admin.env", "admin.toml"];

/// The arguments of the first run. Nearly all options differ from their defaults.
const FIRST_RUN: &str = "127.0.0.11 127.0.0.12 127.0.0.10 --name throw-away --memory 2gb \
    --replicas 2 --server valkey --balancer 127.0.0.20 \
    --existing redis://:throw-away-source@127.0.0.30:6379";

/// The machines of the recording, in which the last one has replaced another one.
const HOSTS: [&str; 3] = ["127.0.0.11", "127.0.0.12", "127.0.0.13"];
const REPLACED_HOST: &str = "127.0.0.10";
const NEW_HOST: &str = "127.0.0.14";
const BALANCER: &str = "127.0.0.20";

const SETTINGS_FILE: &str = "etc/keyway/keyway.toml";
const SERVER_FILE: &str = "etc/keyway/server.conf";
const CERTIFICATE_FILE: &str = "etc/keyway/own.crt";
const KEY_FILE: &str = "etc/keyway/own.key";

/// The edits of the operator on all machines: a further setting, and a changed one.
const ADDED_LINE: &str = "workers = 3";
const REMOVED_LINE: &str = "maxmemory-policy noeviction";
const CHANGED_LINE: &str = "maxmemory-policy volatile-lru";

/// Files of each machine, and the passwords, options and edits in them.
const MACHINE_TEXTS: [(&str, &str); 12] = [
    (SETTINGS_FILE, r#"product_name = "throw-away""#),
    (SETTINGS_FILE, r#"server_password = "throw-away-server""#),
    (SETTINGS_FILE, r#"client_password = "throw-away-client""#),
    (SETTINGS_FILE, r#"admin_password = "throw-away-admin""#),
    (SETTINGS_FILE, "redis://:throw-away-source@127.0.0.30:6379"),
    (SETTINGS_FILE, ADDED_LINE),
    (SERVER_FILE, "requirepass throw-away-server"),
    (SERVER_FILE, "maxmemory 2147483648"),
    (SERVER_FILE, "appendonly yes"),
    (SERVER_FILE, CHANGED_LINE),
    ("install", "valkey-server"),
    ("install", "keyway-server@6383.service"),
];

/// The directory of a site, below a temporary one.
struct SiteDirectory {
    parent: TempDir,
}

impl SiteDirectory {
    fn new() -> Self {
        Self { parent: temporary() }
    }

    /// A copy of a recording. For `setup`, the operator has moved the directory.
    fn restore(recording: &Path) -> Self {
        assert!(matches!(format_of(recording), 1 | 2));
        let site = Self::new();
        copy_files(recording, &site.path());
        site
    }

    fn path(&self) -> PathBuf {
        self.parent.path().canonicalize().expect("a folder").join(SITE)
    }

    /// Runs `keyway setup`, which must succeed.
    fn run_setup(&self, arguments: &str) {
        let mut command = command(self.parent.path());
        command.args(["setup", SITE]).args(arguments.split_whitespace());
        let output = command.output().expect("run keyway");
        assert!(output.status.success(), "{output:?}");
    }

    fn check_contains(&self, file: &str, expected: &str) {
        let text = read(&self.path().join(file));
        assert!(text.contains(expected), "no `{expected}` in `{file}`:\n{text}");
    }
}

fn format_of(dir: &Path) -> u32 {
    let site_file = read(&dir.join(SITE_FILE));
    let format = site_file.lines().find_map(|line| line.strip_prefix("format = "));
    format.and_then(|number| number.parse().ok()).expect("a format")
}

fn replace_in(file: &Path, old: &str, new: &str) {
    let text = read(file);
    assert!(text.contains(old), "no `{old}` in `{}`", file.display());
    write(file, &text.replace(old, new));
}

fn checksum(file: &Path) -> String {
    let digest = Sha256::digest(fs::read(file).expect("read a file"));
    let digits: Vec<String> = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    digits.concat()
}

/// Replaces the random passwords, so that nobody takes the recorded ones for real secrets.
fn use_throw_away_passwords(site: &SiteDirectory) {
    let site_file = site.path().join(SITE_FILE);
    for line in read(&site_file).lines() {
        if let Some((role, _)) = line.split_once("_password = ") {
            replace_in(&site_file, line, &format!(r#"{role}_password = "throw-away-{role}""#));
        }
    }
    site.run_setup("");
}

/// Replaces the temporary path. The checksums follow, because these files must not count as edited.
fn use_recorded_path(dir: &Path) {
    for name in FILES_WITH_PATH {
        let file = dir.join(name);
        let old_checksum = checksum(&file);
        replace_in(&file, &dir.to_string_lossy(), RECORDED_PATH);
        replace_in(&dir.join(SITE_FILE), &old_checksum, &checksum(&file));
    }
}

fn record(recording: &Path) {
    let site = SiteDirectory::new();
    let dir = site.path();
    site.run_setup(FIRST_RUN);
    use_throw_away_passwords(&site);
    site.run_setup(&format!("{} --replace {REPLACED_HOST}", HOSTS[2]));
    for host in HOSTS {
        let settings = dir.join(host).join(SETTINGS_FILE);
        write(&settings, &format!("{}{ADDED_LINE}\n", read(&settings)));
        replace_in(&dir.join(host).join(SERVER_FILE), REMOVED_LINE, CHANGED_LINE);
    }
    use_recorded_path(&dir);
    copy_files(&dir, recording);
}

/// Checks that the recorded authority has signed a certificate for these addresses, whatever the date is.
fn check_signed(recording: &Path, certificate: &Path, addresses: [&str; 2]) {
    for address in addresses {
        let mut command = Command::new("openssl");
        command.args(["verify", "-no_check_time", "-verify_ip", address, "-CAfile"]);
        command.arg(recording.join("ca.crt")).arg(certificate);
        let output = command.output().expect("run openssl");
        assert!(output.status.success(), "{output:?}");
    }
}

fn check_machine(recording: &Path, site: &SiteDirectory, host: &str) {
    for (file, text) in MACHINE_TEXTS {
        site.check_contains(&format!("{host}/{file}"), text);
    }
    let folder = site.path().join(host);
    assert!(!read(&folder.join(SERVER_FILE)).contains(REMOVED_LINE));
    // A site keeps its behaviour, also on a new machine.
    for setting in ["server_failures", "failover_hold"] {
        assert_eq!(read(&folder.join(SETTINGS_FILE)).contains(setting), format_of(recording) > 1);
    }
    assert_eq!(read(&folder.join("etc/keyway/ca.crt")), read(&recording.join("ca.crt")));
    check_signed(recording, &folder.join(CERTIFICATE_FILE), [host, BALANCER]);
    if HOSTS.contains(&host) {
        assert_eq!(read(&folder.join(KEY_FILE)), read(&recording.join(host).join(KEY_FILE)));
    }
}

/// Checks that the site has exactly these machines, and the recorded passwords, authority, keys, options and edits.
fn check_site(recording: &Path, site: &SiteDirectory, hosts: &[&str]) {
    let dir = site.path();
    assert_eq!(format_of(&dir), format_of(recording));
    for file in ["ca.crt", "ca.key", "admin.key", "client.url"] {
        assert_eq!(read(&dir.join(file)), read(&recording.join(file)), "{file}");
    }
    site.check_contains("admin.toml", r#"admin_password = "throw-away-admin""#);
    for file in FILES_WITH_PATH {
        site.check_contains(file, &dir.join("admin.key").to_string_lossy());
    }
    assert_eq!(read(&dir.join("groups.toml")).matches(":6381").count(), hosts.len());
    for host in hosts {
        site.check_contains("groups.toml", &format!(r#"["rediss://{host}:6381""#));
        site.check_contains("load_balancer/haproxy.cfg", &format!("{host}:19000"));
        check_machine(recording, site, host);
    }
    // After a replacement, a member of etcd without data must not found a second cluster.
    for member in &hosts[..3] {
        let file = format!("{member}/etc/keyway/etcd.yml");
        site.check_contains(&file, "initial-cluster-state: existing");
        site.check_contains(&format!("{}/{SETTINGS_FILE}", hosts[0]), &format!("{member}:2379"));
    }
}

fn check_unchanged(recording: &Path) {
    let site = SiteDirectory::restore(recording);
    // The second run reads what this version has written.
    for _ in 0..2 {
        site.run_setup("");
        check_site(recording, &site, &HOSTS);
    }
}

fn check_added_machine(recording: &Path) {
    let site = SiteDirectory::restore(recording);
    site.run_setup(NEW_HOST);
    check_site(recording, &site, &[HOSTS[0], HOSTS[1], HOSTS[2], NEW_HOST]);
}

/// The machine has a member of etcd, so the edited settings of all other machines are written again.
fn check_replaced_machine(recording: &Path) {
    let site = SiteDirectory::restore(recording);
    site.run_setup(&format!("{NEW_HOST} --replace {}", HOSTS[1]));
    check_site(recording, &site, &[HOSTS[0], NEW_HOST, HOSTS[2]]);
}

fn check_renewal(recording: &Path) {
    let site = SiteDirectory::restore(recording);
    site.run_setup("--renew");
    check_site(recording, &site, &HOSTS);
    for host in HOSTS {
        let file = Path::new(host).join(CERTIFICATE_FILE);
        assert_ne!(read(&site.path().join(&file)), read(&recording.join(&file)));
    }
}

#[test]
fn sites_of_releases_get_a_further_machine() {
    for recording in recorded(SITE) {
        check_added_machine(&recording);
    }
}

#[test]
fn sites_of_releases_replace_a_machine() {
    for recording in recorded(SITE) {
        check_replaced_machine(&recording);
    }
}

#[test]
fn sites_of_releases_renew_their_certificates() {
    for recording in recorded(SITE) {
        check_renewal(&recording);
    }
}

mod smoke {
    use super::*;

    #[test]
    fn sites_of_releases_keep_their_secrets_machines_and_edits() {
        for recording in recorded(SITE) {
            check_unchanged(&recording);
        }
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_site_can_be_recorded() {
        let temporary = temporary();
        let recording = new_recording(&temporary).join(SITE);
        record(&recording);
        check_unchanged(&recording);
        check_added_machine(&recording);
        check_replaced_machine(&recording);
        check_renewal(&recording);
    }
}
