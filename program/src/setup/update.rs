//! Brings the files in the directory to a new state of the site, without losing an edit.
//!
//! An update is computed first, so that the operator can decline it. Then the record is written before the
//! other files, so that no file has a secret which the record lacks. Until all files are written, the record
//! has the old and the new checksum of each.

use anyhow::{Result, ensure};

use super::directory::{AUTHORITY_KEY, Directory, checksum};
use super::files::{self, Files};
use super::site::Site;
use super::{Host, certificates, edits};

/// What has to be written.
pub(super) struct Update {
    pub(super) site: Site,
    /// All files as `setup` would write them without edits.
    generated: Files,
    /// The new content of the files that change.
    changed: Files,
    /// Edited files that change, with their present content.
    backups: Vec<(String, Vec<u8>)>,
    /// Edited files for which only this version of Keyway has something new. They stay.
    pub(super) outdated: Vec<String>,
    /// The load balancers that the certificates no longer name. Applications that connect to one are locked out.
    pub(super) dropped_balancers: Vec<Host>,
    /// The unedited files of machines that have left.
    obsolete: Vec<String>,
}

/// How a file in the directory relates to what `setup` would write.
enum Found {
    /// The file has the generated content, or an edit of that content.
    Current,
    /// The file is missing, or has nothing that the operator has written.
    Replaceable,
    Edited(Vec<u8>),
}

impl Update {
    /// Computes the update, and writes nothing. With `replaces_edits`, the operator accepts the loss of
    /// edits.
    pub(super) fn prepare(
        directory: &Directory,
        before: Option<&Site>,
        mut site: Site,
        renews: bool,
        replaces_edits: bool,
    ) -> Result<Self> {
        let new_key = certificates::issue(&mut site, renews, || directory.authority_key())?;
        let mut generated = files::of(&site, directory.absolute()?)?;
        generated.extend(new_key.map(|key| (AUTHORITY_KEY.to_owned(), key)));
        let mut former = Files::new();
        let mut with_edits = Files::new();
        if let Some(before) = before {
            former = files::of(before, directory.absolute()?)?;
            with_edits = edits::inherited(
                directory,
                (before, &former),
                (&site, &generated),
                replaces_edits,
            )?;
        }

        let mut changed = Files::new();
        let mut backups = Vec::new();
        let mut outdated = Vec::new();
        let mut lost = Vec::new();
        for (name, text) in &generated {
            match classify_file(directory, &site, name, text)? {
                Found::Current => continue,
                Found::Replaceable => {}
                Found::Edited(_) if former.get(name) == Some(text) && !replaces_edits => {
                    outdated.push(name.clone());
                    continue;
                }
                Found::Edited(content) => {
                    backups.push((name.clone(), content));
                    if !with_edits.contains_key(name) {
                        lost.push(name.as_str());
                    }
                }
            }
            changed.insert(name.clone(), with_edits.get(name).unwrap_or(text).clone());
        }
        ensure!(
            lost.is_empty() || replaces_edits,
            "nothing was changed, because you have edited files that have to change: {}. To \
             replace them, repeat the command with --yes, and make your edits again",
            lost.join(", ")
        );

        let mut obsolete = Vec::new();
        for (name, text) in former.iter().filter(|(name, _)| !generated.contains_key(*name)) {
            if directory.read(name)?.is_some_and(|content| content == text.as_bytes()) {
                obsolete.push(name.clone());
            }
        }
        let dropped_balancers =
            before.map(|before| dropped_balancers(before, &site)).unwrap_or_default();
        Ok(Self { site, generated, changed, backups, outdated, dropped_balancers, obsolete })
    }

    /// The number of files that change.
    pub(super) fn count(&self) -> usize {
        self.changed.len()
    }

    /// Whether the path of a changing file begins with this text.
    pub(super) fn changes(&self, start: &str) -> bool {
        self.changed.keys().any(|path| path.starts_with(start))
    }

    pub(super) fn write(self, directory: &Directory) -> Result<Site> {
        let mut site = self.site;
        for (name, text) in &self.generated {
            if self.changed.contains_key(name) {
                let known = site.checksums.entry(name.clone()).or_default();
                // The old and the new checksum stand side by side, so that either content counts as
                // unedited after an interruption.
                *known = format!("{known} {}", checksum(text.as_bytes()));
            }
        }
        directory.save_site(&site)?;
        for (name, content) in &self.backups {
            directory.replace(&format!("{name}.edited"), content)?;
        }
        for (name, text) in &self.changed {
            directory.replace(name, text.as_bytes())?;
        }
        for name in &self.obsolete {
            directory.delete(name)?;
            site.checksums.remove(name);
        }
        for (name, text) in &self.generated {
            if !self.outdated.contains(name) {
                site.checksums.insert(name.clone(), checksum(text.as_bytes()));
            }
        }
        directory.save_site(&site)?;
        Ok(site)
    }
}

fn dropped_balancers(before: &Site, site: &Site) -> Vec<Host> {
    if site.has_plain_clients {
        return Vec::new();
    }
    before.balancers.iter().filter(|host| !site.balancers.contains(host)).cloned().collect()
}

fn classify_file(directory: &Directory, site: &Site, name: &str, generated: &str) -> Result<Found> {
    let Some(content) = directory.read(name)? else { return Ok(Found::Replaceable) };
    let known = site.checksums.get(name).map_or("", String::as_str);
    let is_generated = content == generated.as_bytes();
    let is_known = known.contains(&checksum(&content));
    // An edited file stays while there is nothing new for it.
    let has_nothing_new = known == checksum(generated.as_bytes());
    Ok(if (is_known && is_generated) || (!is_known && has_nothing_new) {
        Found::Current
    } else if is_known || is_generated {
        Found::Replaceable
    } else {
        Found::Edited(content)
    })
}
