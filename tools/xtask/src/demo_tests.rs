//! `./demo` reuses a program only if none of its source files has changed since its build.
//!
//! This is no integration test, because Cargo would then compile the crate twice.

use std::env;
use std::fs;
use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process;
use std::process::Command;
use std::time::Duration;
use std::time::SystemTime;

use anyhow::Result;

use crate::repository::root;

const BEFORE_THE_BUILD: u64 = 1;
const AT_THE_BUILD: u64 = 2;
const AFTER_THE_BUILD: u64 = 3;

/// The folders of the libraries that the program is built from, according to Cargo.
fn libraries() -> Result<Vec<String>> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--package=keyway", "--edges=normal", "--prefix=none"])
        .current_dir(root())
        .output()?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    // A local crate has a line like `keyway-net v0.5.0 (ROOT/net)`.
    let start = format!("({}/", fs::canonicalize(root())?.display());
    let tree = String::from_utf8(output.stdout)?;
    let folders = tree.lines().filter_map(|line| line.split_once(&start)?.1.split_once(')'));
    let mut folders = Vec::from_iter(folders.map(|(folder, _)| folder.to_owned()));
    folders.sort();
    folders.dedup();
    Ok(folders)
}

/// Creates the file if it is missing, and sets the time of its last change.
fn touch(path: &Path, seconds: u64) -> Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    let file = File::options().create(true).append(true).open(path)?;
    Ok(file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds))?)
}

fn is_program_current(checkout: &Path) -> Result<bool> {
    let script = r#"zookeeper=false; source "$0/tools/demo/build.sh"; is_current keyway"#;
    let status =
        Command::new("bash").args(["-c", script]).arg(root()).current_dir(checkout).status()?;
    Ok(status.success())
}

#[test]
fn a_change_of_any_source_outdates_the_program() -> Result<()> {
    let checkout = env::temp_dir().join(format!("keyway-demo-checkout-{}", process::id()));
    let mut sources =
        ["Cargo.lock", "Cargo.toml", "build.rs", "src/main.rs"].map(String::from).to_vec();
    sources.extend(libraries()?.iter().map(|folder| format!("{folder}/src/lib.rs")));
    assert!(sources.contains(&"relay/src/lib.rs".to_owned()), "{sources:?}");

    fs::create_dir_all(&checkout)?;
    fs::copy(root().join("Cargo.toml"), checkout.join("Cargo.toml"))?;
    for source in &sources {
        touch(&checkout.join(source), BEFORE_THE_BUILD)?;
    }
    touch(&checkout.join("keyway"), AT_THE_BUILD)?;
    fs::set_permissions(checkout.join("keyway"), fs::Permissions::from_mode(0o755))?;
    touch(&checkout.join("README.md"), AFTER_THE_BUILD)?;
    assert!(is_program_current(&checkout)?);

    for source in &sources {
        touch(&checkout.join(source), AFTER_THE_BUILD)?;
        assert!(!is_program_current(&checkout)?, "{source}");
        touch(&checkout.join(source), BEFORE_THE_BUILD)?;
    }
    Ok(fs::remove_dir_all(&checkout)?)
}
