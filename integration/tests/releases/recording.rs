//! The folders in `recordings/`, and what all tests need to write and to read them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use integration::proxy::command;
use integration::{KeywayProxy, RedisServer};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The number of keys in a recorded directory.
const KEYS: u64 = 600;

/// The file that lists the keys of each server.
const KEYS_FILE: &str = "keys.json";

/// The names of a program, one in each line of a recording.
pub(crate) type Names = BTreeSet<String>;

/// Names in a recording, such as `@first@`, and the texts that they replace.
pub(crate) type Places = Vec<(&'static str, String)>;

fn recordings() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases/recordings")
}

/// This file or folder of all releases that have it.
pub(crate) fn recorded(name: &str) -> Vec<PathBuf> {
    let paths = files(&recordings()).into_iter().map(|release| release.join(name));
    let paths: Vec<PathBuf> = paths.filter(|path| path.exists()).collect();
    assert!(!paths.is_empty(), "no release has `{name}`");
    paths
}

/// The folder for a new recording: that of the release in `RECORD_RELEASE`, or else the temporary one.
pub(crate) fn new_recording(temporary: &TempDir) -> PathBuf {
    let release = std::env::var_os("RECORD_RELEASE");
    release.map_or_else(|| temporary.path().join("recording"), |name| recordings().join(name))
}

pub(crate) fn temporary() -> TempDir {
    TempDir::new().expect("make a folder")
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("list a folder");
    entries.map(|entry| entry.expect("a file").path()).collect()
}

pub(crate) fn read(path: &Path) -> String {
    fs::read_to_string(path).expect("read a file")
}

pub(crate) fn read_json(path: &Path) -> Value {
    serde_json::from_str(&read(path)).expect("JSON")
}

pub(crate) fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().expect("a folder")).expect("make a folder");
    fs::write(path, text).expect("write a file");
}

pub(crate) fn write_names(path: &Path, names: &Names) {
    write(path, &names.iter().flat_map(|name| [name, "\n"]).collect::<String>());
}

/// The names in this file of all releases.
pub(crate) fn recorded_names(file: &str) -> Names {
    let lines = |path: &PathBuf| read(path).lines().map(str::to_owned).collect::<Vec<_>>();
    recorded(file).iter().flat_map(lines).collect()
}

/// Runs a command of the program that ends by itself.
pub(crate) fn run(arguments: &[&str], variables: &[(String, &str)]) -> Output {
    let home = temporary();
    let mut command = command(home.path());
    command.args(arguments).envs(variables.iter().cloned());
    command.output().expect("run keyway")
}

/// The output of a command. Empty if the release does not have it.
pub(crate) fn printed(arguments: &[&str]) -> String {
    String::from_utf8_lossy(&run(arguments, &[]).stdout).into_owned()
}

pub(crate) fn has_dashboard() -> bool {
    run(&["dashboard", "--help"], &[]).status.success()
}

/// The placement rule of the recordings whose names end with [`WITH_RULE`]. Rules need newer formats.
pub(crate) const RULE: &str = "rq:*";
pub(crate) const WITH_RULE: &str = "-with-rule";

pub(crate) fn has_rule(recording: &Path) -> bool {
    recording.to_string_lossy().ends_with(WITH_RULE)
}

/// Checks that a proxy has the rules of a recording.
pub(crate) fn check_rule(recording: &Path, proxy: &KeywayProxy) {
    let found = proxy.admin().get("/keyway/find?key=rq:1").json();
    assert_eq!(found["rule"].as_str(), has_rule(recording).then_some(RULE), "{found}");
}

/// The two servers of a recorded directory.
pub(crate) struct Servers {
    pub(crate) first: RedisServer,
    pub(crate) second: RedisServer,
}

impl Servers {
    pub(crate) fn start() -> Self {
        Self { first: RedisServer::start(), second: RedisServer::start() }
    }

    pub(crate) fn places(&self) -> Places {
        let [first, second] = [&self.first, &self.second].map(|it| it.addr().to_string());
        vec![("@first@", first), ("@second@", second)]
    }

    /// Writes all keys to the first server.
    pub(crate) fn fill(&self) {
        write_keys(&self.first, 0..KEYS);
    }

    /// Records the files of a directory with these extensions, and the keys of the servers.
    pub(crate) fn record(&self, dir: &Path, extension: &str, places: &Places, recording: &Path) {
        for path in files(dir).iter().filter(|it| it.extension() == Some(extension.as_ref())) {
            let text: String = read(path).lines().map(str::trim_start).collect();
            let text = places.iter().fold(text, |text, (name, value)| text.replace(value, name));
            write(&recording.join(path.file_name().expect("a name")), &text);
        }
        // ORDER: a key that migrates in between is listed twice, and not lost.
        let (first, second) = (numbers(&self.first), numbers(&self.second));
        write(&recording.join(KEYS_FILE), &json!({"first": first, "second": second}).to_string());
    }

    /// Restores a recorded directory, and the keys of the servers.
    pub(crate) fn restore(&self, recording: &Path, places: &Places, dir: &Path) {
        for path in files(recording).iter().filter(|path| !path.ends_with(KEYS_FILE)) {
            let text = places.iter().fold(read(path), |text, (name, to)| text.replace(name, to));
            write(&dir.join(path.file_name().expect("a name")), &text);
        }
        let keys = read_json(&recording.join(KEYS_FILE));
        for (server, name) in [(&self.first, "first"), (&self.second, "second")] {
            let numbers = keys[name].as_array().expect("a list");
            write_keys(server, numbers.iter().filter_map(Value::as_u64));
        }
    }

    /// Checks that the keys of the slots from 512 on are only on the second server, all others only on the first
    /// one, and that the proxy finds them.
    pub(crate) fn check_migrated(&self, proxy: &KeywayProxy) {
        let has_moved = |number: &u64| routing::slot_of(key(*number).as_bytes()).number() >= 512;
        let (moved, others): (Vec<u64>, Vec<u64>) = (0..KEYS).partition(has_moved);
        assert_eq!((numbers(&self.first), numbers(&self.second)), (others, moved));
        let mut client = proxy.client();
        for number in 0..KEYS {
            let key = key(number);
            assert_eq!(client.text(&["GET", &key]), format!("${}\r\n{key}\r\n", key.len()));
        }
    }
}

fn key(number: u64) -> String {
    format!("key:{number}")
}

/// Writes keys whose values are their names.
fn write_keys(server: &RedisServer, numbers: impl Iterator<Item = u64>) {
    let mut client = server.client();
    for key in numbers.map(key) {
        assert_eq!(client.text(&["SET", &key, &key]), "+OK\r\n");
    }
}

/// The numbers of the keys of a server.
pub(crate) fn numbers(server: &RedisServer) -> Vec<u64> {
    let keys = server.client().text(&["KEYS", "key:*"]);
    let numbers = keys.lines().filter_map(|line| line.strip_prefix("key:")?.parse().ok());
    numbers.collect::<BTreeSet<u64>>().into_iter().collect()
}
