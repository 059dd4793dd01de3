//! Which changes between Redis and Valkey `install` accepts, with stand-ins that only print a version.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use super::Scene;

/// Whether a site that changes from the server `old` to `new` can load its files.
fn is_accepted(old: (&str, &str), new: (&str, &str)) -> bool {
    let install = Scene::new(&format!("a b c --server {}", new.0)).read("a/install");
    let start = install.find("snapshot_format() {").unwrap();
    let end = install.find("case ${1-} in").unwrap();
    let programs = tempfile::tempdir().unwrap();
    for (name, version) in [old, new] {
        let path = programs.path().join(format!("{name}-server"));
        std::fs::write(&path, format!("#!/bin/sh\necho Server v={version} sha=0\n")).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o700)).unwrap();
    }
    let script = format!("{}reads_snapshots_of {}", &install[start..end], old.0);
    let mut shell = Command::new("/bin/sh");
    shell.args(["-euc", &script]).env("PATH", programs.path()).status().unwrap().success()
}

#[test]
fn a_site_only_changes_to_a_program_that_reads_its_snapshots() {
    for (redis, valkey, to_valkey, to_redis) in [
        ("7.0.15", "8.1.1", true, false),
        ("7.2.4", "8.1.1", true, true),
        ("7.2.4", "9.0.0", true, false),
        ("7.4.2", "9.0.0", false, false),
        ("8.0.2", "8.1.1", false, true),
    ] {
        let (redis, valkey) = (("redis", redis), ("valkey", valkey));
        let verdicts = (is_accepted(redis, valkey), is_accepted(valkey, redis));
        assert_eq!(verdicts, (to_valkey, to_redis), "{redis:?} {valkey:?}");
    }
}
