//! The commands for programs in Python and JavaScript, whose libraries `integration/clients/install` installs.

use std::path::PathBuf;
use std::process::Command;

/// The folder in which the libraries for a folder of programs are installed.
fn libraries(programs: &str) -> PathBuf {
    // target/<profile>/deps/<test> -> target/client-programs
    let test = std::env::current_exe().expect("find the test");
    let name = if programs == "clients" { "client-programs" } else { programs };
    let folder = test.ancestors().nth(3).expect("the target folder").join(name);
    assert!(folder.exists(), "run integration/clients/install, which creates {}", folder.display());
    folder
}

/// Runs a Python program of a folder of `integration/`.
#[must_use]
pub fn python_in(programs: &str, program: &str) -> Command {
    let mut command = Command::new(libraries(programs).join("python/bin/python"));
    command.arg("-B").arg(format!("{}/{programs}/{program}", env!("CARGO_MANIFEST_DIR")));
    command
}

/// Runs a JavaScript program of a folder of `integration/`.
#[must_use]
pub fn node_in(programs: &str, program: &str) -> Command {
    let mut command = Command::new("node");
    command.args(["--preserve-symlinks", "--preserve-symlinks-main"]);
    command.arg(libraries(programs).join("node").join(program));
    command
}
