//! The directory of a site: its record, the steps of its last task, and all other files.
//!
//! Bounds: [`PACKAGE_BYTES_MAX`].

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use sha2::{Digest as _, Sha256};

use super::files::SSH_SCRIPT;
use super::plan::Plan;
use super::site::{FORMAT, Site};

pub(super) const AUTHORITY_KEY: &str = "ca.key";
const RECORD: &str = "site.toml";
const PLAN: &str = "steps.json";
/// Each revision that the site has had in this directory, on one line. The last one is the current one.
const REVISIONS: &str = "revisions";
const PACKAGE: &str = "keyway.deb";
const PRIVATE_MODE: u32 = 0o700;

const PACKAGE_BYTES_MAX: u64 = 1 << 30;
/// A Debian package is an `ar` archive whose first member is `debian-binary`.
const PACKAGE_START: &[u8] = b"!<arch>\ndebian-binary";

/// The directory of a site, which no other `setup` can open meanwhile.
pub(super) struct Directory {
    path: PathBuf,
    _lock: File,
}

pub(super) fn checksum(content: &[u8]) -> String {
    Sha256::digest(content).iter().fold(String::new(), |text, byte| format!("{text}{byte:02x}"))
}

fn create(path: &Path) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(PRIVATE_MODE).create(path);
    created.with_context(|| format!("create `{}`", path.display()))
}

impl Directory {
    pub(super) fn open(path: &Path) -> Result<Self> {
        ensure!(
            path.exists() || path.to_string_lossy().parse::<std::net::IpAddr>().is_err(),
            "the first argument is the directory for the files, not a machine"
        );
        create(path)?;
        let lock = File::open(path).with_context(|| format!("open `{}`", path.display()))?;
        lock.try_lock().with_context(|| format!("another command writes `{}`", path.display()))?;
        Ok(Self { path: fs::canonicalize(path)?, _lock: lock })
    }

    pub(super) fn absolute(&self) -> Result<&str> {
        let text = self.path.to_str().filter(|text| !text.contains(char::is_control));
        text.context("the path of the directory must be UTF-8, without control characters")
    }

    pub(super) fn read(&self, name: &str) -> Result<Option<Vec<u8>>> {
        match fs::read(self.path.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(Some).with_context(|| format!("read `{name}`")),
        }
    }

    /// Reads the record of the site. Returns `None` for a new site.
    pub(super) fn site(&self) -> Result<Option<Site>> {
        let Some(bytes) = self.read(RECORD)? else {
            // The first run stores its steps before the record. So after an interruption, a new
            // site may already have that one file.
            let mut entries = fs::read_dir(&self.path)?;
            ensure!(
                entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == PLAN)),
                "`{}` has files, but no {RECORD}: restore that file, or name a new directory for \
                 a new site",
                self.path.display()
            );
            return Ok(None);
        };
        // The text of the parser would quote secrets.
        let invalid = |_| anyhow!("{RECORD} is damaged: restore it from a copy");
        let table: toml::Table = toml::from_slice(&bytes).map_err(invalid)?;
        ensure!(
            table.get("format").and_then(toml::Value::as_integer) <= Some(FORMAT.into()),
            "a later version of Keyway has written {RECORD}: use that version"
        );
        table.try_into().map(Some).map_err(invalid)
    }

    pub(super) fn authority_key(&self) -> Result<String> {
        let key = self
            .read(AUTHORITY_KEY)?
            .context("a certificate needs ca.key: put it back into the directory")?;
        String::from_utf8(key).context("read ca.key")
    }

    /// The steps of the last task. `None` if the steps belong to another state of the site: version 0.4.0 has
    /// changed the site, or the task was interrupted before it changed anything.
    pub(super) fn plan(&self, site: &Site) -> Result<Option<Plan>> {
        let Some(bytes) = self.read(PLAN)? else { return Ok(None) };
        let plan: Plan = serde_json::from_slice(&bytes)
            .with_context(|| format!("{PLAN} is damaged: see steps.txt, and delete it"))?;
        Ok(plan.is_for(site)?.then_some(plan))
    }

    pub(super) fn save_plan(&self, plan: &Plan) -> Result<()> {
        self.replace(PLAN, &serde_json::to_vec_pretty(plan)?)
    }

    /// Whether the directory has a package with other content.
    pub(super) fn has_other_package(&self, package: &Package) -> Result<bool> {
        Ok(self.read(PACKAGE)?.is_some_and(|stored| stored != package.0))
    }

    pub(super) fn save_package(&self, package: &Package) -> Result<()> {
        self.replace(PACKAGE, &package.0)
    }

    pub(super) fn save_site(&self, site: &Site) -> Result<()> {
        fs::set_permissions(&self.path, Permissions::from_mode(PRIVATE_MODE))?;
        let head = "# `keyway setup` writes all other files from this one. Do not edit it.";
        self.replace(RECORD, format!("{head}\n{}", toml::to_string(site)?).as_bytes())?;
        self.add_revision(&site.revision()?)
    }

    /// A machine keeps the revision that it has installed, and refuses a directory whose list lacks it. So an
    /// outdated copy of the directory cannot bring back a password that has been changed.
    fn add_revision(&self, revision: &str) -> Result<()> {
        let mut lines = self.read(REVISIONS)?.unwrap_or_default();
        let line = format!("{revision}\n");
        if lines.ends_with(line.as_bytes()) {
            return Ok(());
        }
        lines.extend(line.as_bytes());
        self.replace(REVISIONS, &lines)
    }

    pub(super) fn replace(&self, name: &str, content: &[u8]) -> Result<()> {
        let path = self.path.join(name);
        path.parent().map(create).transpose()?;
        net::state_file::replace(&path, content)?;
        if name.ends_with("/install") || name == SSH_SCRIPT {
            fs::set_permissions(&path, Permissions::from_mode(PRIVATE_MODE))?;
        }
        Ok(())
    }

    /// Deletes a file, and the folders that are empty without it.
    pub(super) fn delete(&self, name: &str) -> Result<()> {
        let path = self.path.join(name);
        fs::remove_file(&path).with_context(|| format!("delete `{name}`"))?;
        for folder in path.ancestors().skip(1) {
            if fs::remove_dir(folder).is_err() {
                break;
            }
        }
        Ok(())
    }
}

/// The content of a Debian package.
pub(super) struct Package(Vec<u8>);

impl Package {
    pub(super) fn read(path: &Path) -> Result<Self> {
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(PACKAGE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .with_context(|| format!("--package: read `{}`", path.display()))?;
        ensure!(
            bytes.starts_with(PACKAGE_START) && bytes.len() as u64 <= PACKAGE_BYTES_MAX,
            "--package: `{}` is no Debian package of at most 1 GB",
            path.display()
        );
        Ok(Self(bytes))
    }
}
