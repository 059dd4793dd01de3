//! Finds the programs to run, and their versions.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::targets::TargetKind;

/// Debian installs servers here. It is not in the `PATH` of normal users.
const SERVER_FOLDERS: [&str; 2] = ["/usr/sbin", "/usr/local/sbin"];

/// An installed program.
pub(crate) struct Program {
    pub(crate) path: PathBuf,
    pub(crate) version: String,
}

/// All programs for a run.
pub(crate) struct Programs {
    pub(crate) redis_server: Program,
    pub(crate) redis_benchmark: Program,
    pub(crate) proxies: BTreeMap<TargetKind, Program>,
    /// Only for counting instructions.
    pub(crate) valgrind: Option<Program>,
}

impl Programs {
    /// Finds the programs for these targets. If one is missing, the error explains how to install
    /// it.
    pub(crate) fn find(kinds: &[TargetKind], keyway: &Path) -> Result<Self> {
        let mut proxies = BTreeMap::new();
        for kind in kinds {
            let program = match kind {
                TargetKind::Keyway => built(keyway)?,
                TargetKind::Nutcracker => installed("nutcracker", "nutcracker", "-V")?,
                TargetKind::Haproxy => installed("haproxy", "haproxy", "-v")?,
                TargetKind::Baseline | TargetKind::Predixy | TargetKind::Direct => continue,
            };
            proxies.insert(*kind, program);
        }
        Ok(Self {
            redis_server: installed("redis-server", "redis-server", "--version")?,
            redis_benchmark: installed("redis-benchmark", "redis-tools", "--version")?,
            proxies,
            valgrind: None,
        })
    }

    /// Finds valgrind, in which Keyway then runs.
    pub(crate) fn find_valgrind(&mut self) -> Result<()> {
        self.valgrind = Some(installed("valgrind", "valgrind", "--version")?);
        Ok(())
    }

    /// Finds the coordinator for sites of three machines.
    pub(crate) fn find_etcd() -> Result<Program> {
        installed("etcd", "etcd-server", "--version")
    }

    /// Uses this program for the servers.
    pub(crate) fn use_server(&mut self, path: &Path) -> Result<()> {
        self.redis_server = Program::new(path.to_owned(), "--version")?;
        Ok(())
    }

    /// Adds the program for the target `baseline`.
    pub(crate) fn add_baseline(&mut self, keyway: &Path) -> Result<()> {
        self.proxies.insert(TargetKind::Baseline, built(keyway)?);
        Ok(())
    }

    /// Adds the program for the target `predixy`.
    pub(crate) fn add_predixy(&mut self, path: &Path) -> Result<()> {
        self.proxies.insert(TargetKind::Predixy, Program::new(path.to_owned(), "--version")?);
        Ok(())
    }

    /// Returns the versions of all programs.
    pub(crate) fn versions(&self) -> Vec<&str> {
        [&self.redis_server, &self.redis_benchmark]
            .into_iter()
            .chain(self.proxies.values())
            .map(|program| program.version.as_str())
            .collect()
    }

    /// Returns the program of a proxy.
    pub(crate) fn proxy(&self, kind: TargetKind) -> Result<&Program> {
        self.proxies.get(&kind).with_context(|| format!("no program was found for `{kind}`"))
    }
}

fn installed(name: &str, package: &str, version_flag: &str) -> Result<Program> {
    let path = env::var_os("PATH").unwrap_or_default();
    let folders = env::split_paths(&path).chain(SERVER_FOLDERS.map(PathBuf::from));
    match folders.map(|folder| folder.join(name)).find(|file| file.is_file()) {
        Some(path) => Program::new(path, version_flag),
        None => bail!("`{name}` is not installed: run `apt-get install {package}`"),
    }
}

fn built(path: &Path) -> Result<Program> {
    if !path.is_file() {
        bail!(
            "`{}` does not exist: run `cargo build --release`, or set the path with --keyway",
            path.display()
        );
    }
    // Absolute, so that it is not searched in `PATH`.
    let path = path.canonicalize().with_context(|| format!("resolve `{}`", path.display()))?;
    Program::new(path, "--version")
}

impl Program {
    fn new(path: PathBuf, version_flag: &str) -> Result<Self> {
        let output = Command::new(&path)
            .arg(version_flag)
            .output()
            .with_context(|| format!("read the version of `{}`", path.display()))?;
        // nutcracker prints its version on the error output.
        let text = [output.stdout, output.stderr].concat();
        let version = first_line(&String::from_utf8_lossy(&text));
        let version =
            version.with_context(|| format!("`{}` does not print its version", path.display()))?;
        Ok(Self { path, version })
    }
}

/// Returns the first non-empty line, without the URL that haproxy adds.
fn first_line(text: &str) -> Option<String> {
    let line = text.lines().map(str::trim).find(|line| !line.is_empty())?;
    let words = line.split_whitespace().filter(|word| !word.starts_with("http"));
    let words: Vec<&str> = words.collect();
    Some(words.join(" ").trim_end_matches([' ', '-']).to_owned())
}
