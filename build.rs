//! Finds the commit that `keyway --version` names.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// The digits of a commit that are shown.
const DIGITS: usize = 8;

fn main() {
    println!("cargo::rerun-if-env-changed=KEYWAY_COMMIT");
    let commit = env::var("KEYWAY_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = commit.or_else(of_crate).or_else(of_repository);
    let commit = commit.as_deref().and_then(|commit| commit.get(..DIGITS));
    println!("cargo::rustc-env=KEYWAY_BUILT_FROM={}", commit.unwrap_or("unknown commit"));
}

/// The commit that `cargo package` has recorded.
fn of_crate() -> Option<String> {
    let text = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    Some(text.split_once("\"sha1\"")?.1.split('"').nth(1)?.to_owned())
}

fn of_repository() -> Option<String> {
    // Without this check, git would name the commit of a repository around an unpacked archive.
    if !Path::new(".git").exists() {
        return None;
    }
    // The log changes with each commit and checkout.
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|log| Path::new(log).exists());
    println!("cargo::rerun-if-changed={}", log.as_deref().unwrap_or(".git"));
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    if !output.status.success() {
        return None;
    }
    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.trim().to_owned())
}
