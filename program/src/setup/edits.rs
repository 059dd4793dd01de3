//! Keeps the settings that the operator has changed, such as passwords and compression. A new machine gets
//! the edits that all other machines have, and a file that is written again keeps its own edits.
//!
//! The changes of `setup` are made in the text of the operator, so the order of its lines and its comments stay.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

use super::Host;
use super::directory::Directory;
use super::files::Files;
use super::settings_text::{SettingsText, Syntax};
use super::site::Site;

const SETTINGS_FILES: [(&str, Syntax); 3] = [
    ("etc/keyway/keyway.toml", Syntax::Toml),
    ("etc/keyway/server.conf", Syntax::Server),
    ("etc/keyway/server.env", Syntax::Variables),
];

/// By name: the new values of a setting, or `None` if it is removed.
type Changes = BTreeMap<String, Option<Vec<String>>>;

fn changes_between(before: &SettingsText, after: &SettingsText) -> Changes {
    let before = before.settings();
    let after = after.settings();
    let names = before.keys().chain(after.keys());
    let changed = names.filter(|name| before.get(*name) != after.get(*name));
    changed.map(|name| (name.clone(), after.get(name).cloned())).collect()
}

/// A settings file of an existing machine.
struct MachineFile {
    /// The file as `setup` has last written it.
    written: SettingsText,
    /// The file as it is in the directory now.
    found: SettingsText,
}

impl MachineFile {
    fn edits(&self) -> Changes {
        changes_between(&self.written, &self.found)
    }

    /// Whether the operator and `setup` give a setting different new values.
    fn conflicts_with(&self, new: &SettingsText) -> bool {
        let edits = self.edits();
        let changes = changes_between(&self.written, new);
        changes.iter().any(|(name, value)| edits.get(name).is_some_and(|edited| edited != value))
    }

    /// The found text, with the settings of `new` that the operator has not edited.
    fn updated_to(&self, new: &SettingsText) -> Option<String> {
        let edits = self.edits();
        let mut text = self.found.clone();
        for name in changes_between(&self.written, new).keys() {
            if !edits.contains_key(name) {
                text = text.with_setting_of(new, name)?;
            }
        }
        Some(text.into_text())
    }
}

/// The files to which edits have to be applied: those of new machines, and edited ones that change. Each state of the site
/// comes with the files that `setup` generates for it.
pub(super) fn inherited(
    directory: &Directory,
    (before, written): (&Site, &Files),
    (site, files): (&Site, &Files),
    is_confirmed: bool,
) -> Result<Files> {
    let new_hosts: Vec<&Host> = site.hosts().filter(|host| !before.has(host)).collect();
    let mut inherited = Files::new();
    for (name, syntax) in SETTINGS_FILES {
        let parsed = |all: &Files, path: &str| SettingsText::parse(syntax, all.get(path)?);
        // `None` stands for a file that its program cannot read.
        let mut all_edits = Vec::new();
        // An edited file of an existing machine, from which the files of new machines are made.
        let mut model = None;
        for host in before.hosts() {
            let path = format!("{host}/{name}");
            let Some(bytes) = directory.read(&path)? else { continue };
            let text = String::from_utf8_lossy(&bytes);
            let versions = parsed(written, &path).zip(SettingsText::parse(syntax, &text));
            let file = versions.map(|(written, found)| MachineFile { written, found });
            all_edits.push(file.as_ref().map(MachineFile::edits));

            let Some((file, new)) = file.zip(parsed(files, &path)) else { continue };
            let is_edited = written.get(&path).is_some_and(|written| *written != text);
            if !is_edited || file.conflicts_with(&new) {
                continue;
            }
            if files.get(&path) != written.get(&path) {
                inherited.extend(file.updated_to(&new).map(|text| (path, text)));
            }
            model.get_or_insert(file);
        }

        all_edits.dedup();
        // After `dedup`, equal edits leave at most one entry. It must not be that of an unreadable
        // file.
        let are_equal = matches!(all_edits[..], [] | [Some(_)]);
        ensure!(
            are_equal || new_hosts.is_empty() || is_confirmed,
            "nothing was changed, because the machines have different edits in {name}. Make them \
             equal, or repeat the command with --yes, and edit the file of the new machine before \
             you install it"
        );
        if are_equal && let Some(model) = model.filter(|file| !file.edits().is_empty()) {
            for host in &new_hosts {
                let path = format!("{host}/{name}");
                let text = parsed(files, &path).and_then(|new| model.updated_to(&new));
                inherited.extend(text.map(|text| (path, text)));
            }
        }
    }
    Ok(inherited)
}
