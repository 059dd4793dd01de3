//! Reads the record of a site, and writes its files without losing an edit.
//!
//! The record is written first, so no file has a secret that it lacks. Until all files are written, it has both checksums of each.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use sha2::{Digest as _, Sha256};

use super::files::Files;
use super::site::{FORMAT, Site};

pub(super) const AUTHORITY_KEY: &str = "ca.key";
const RECORD: &str = "site.toml";
const PRIVATE_MODE: u32 = 0o700;

/// The directory of a site, which no other `setup` can open meanwhile.
pub(super) struct Directory {
    path: PathBuf,
    _lock: File,
}

fn checksum(content: &[u8]) -> String {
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

    /// `None`: the site is new.
    pub(super) fn site(&self) -> Result<Option<Site>> {
        let Some(bytes) = self.read(RECORD)? else {
            ensure!(
                fs::read_dir(&self.path)?.next().is_none(),
                "`{}` has files, but no {RECORD}: restore that file, or name a new directory for a new site",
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

    /// Returns the paths of the files that it has written. Those in `with_edits` get that content, and count as edited.
    pub(super) fn write(
        &self,
        site: &mut Site,
        (files, with_edits): (&Files, &Files),
        is_confirmed: bool,
    ) -> Result<Vec<String>> {
        let (mut changed, mut edited) = (Vec::new(), Vec::new());
        for (name, text) in files {
            let known = site.checksums.entry(name.clone()).or_default();
            let own = checksum(text.as_bytes());
            let found = self.read(name)?.filter(|it| !known.contains(&checksum(it)));
            match found {
                // An edited file stays while there is nothing new for it.
                Some(_) if *known == own => continue,
                Some(found) if found != text.as_bytes() => edited.push((name.as_str(), found)),
                None if self.read(name)?.is_some_and(|it| it == text.as_bytes()) => continue,
                _ => {}
            }
            *known = format!("{known} {own}");
            changed.push((name, text));
        }
        let lost = Vec::from_iter(
            edited.iter().map(|(name, _)| *name).filter(|name| !with_edits.contains_key(*name)),
        );
        ensure!(
            lost.is_empty() || is_confirmed,
            "nothing was changed, because you have edited files that have to change: {}. To replace them, repeat the command with --yes, and make your edits again",
            lost.join(", ")
        );
        fs::set_permissions(&self.path, Permissions::from_mode(PRIVATE_MODE))?;
        self.save(site)?;
        for (name, content) in edited {
            self.replace(&format!("{name}.edited"), &content)?;
        }
        for (name, text) in &changed {
            self.replace(name, with_edits.get(*name).unwrap_or(text).as_bytes())?;
        }
        let own = files.iter().map(|(name, text)| (name.clone(), checksum(text.as_bytes())));
        site.checksums.extend(own);
        self.save(site)?;
        Ok(changed.into_iter().map(|(name, _)| name.clone()).collect())
    }

    fn save(&self, site: &Site) -> Result<()> {
        let head = "# `keyway setup` writes all other files from this one. Do not edit it.";
        self.replace(RECORD, format!("{head}\n{}", toml::to_string(site)?).as_bytes())
    }

    pub(super) fn replace(&self, name: &str, content: &[u8]) -> Result<()> {
        let path = self.path.join(name);
        path.parent().map(create).transpose()?;
        mover::state_file::replace(&path, content)?;
        if name.ends_with("/install") {
            fs::set_permissions(&path, Permissions::from_mode(PRIVATE_MODE))?;
        }
        Ok(())
    }
}
