//! The commands for programs in Python and JavaScript, whose libraries `integration/clients/install` installs.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The folder `target/<profile>` of the running test. Cargo puts tests into `build` within that folder.
pub(crate) fn profile_folder() -> PathBuf {
    let test = std::env::current_exe().expect("find the test");
    let build = test.ancestors().find(|folder| folder.ends_with("build"));
    build.and_then(Path::parent).expect("Cargo has built the test").to_owned()
}

/// The folder in which the libraries for a folder of programs are installed.
fn libraries(programs: &str) -> PathBuf {
    let name = if programs == "clients" { "client-programs" } else { programs };
    let folder = profile_folder().with_file_name(name);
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
    let mut command = Command::new(libraries(programs).join("node/node"));
    command.args(["--preserve-symlinks", "--preserve-symlinks-main"]);
    command.arg(libraries(programs).join("node").join(program));
    command
}
