//! Gives a new machine the settings that the operator has changed on all others, such as passwords and compression.

use anyhow::{Result, ensure};

use super::directory::Directory;
use super::files::{self, Files};
use super::site::Site;

const SETTINGS_FILES: [&str; 2] = ["etc/keyway/keyway.toml", "etc/keyway/server.conf"];

/// How a file differs from the one that `setup` has written. Comments do not count.
#[derive(Default, PartialEq, Eq)]
struct Edit {
    removed: Vec<String>,
    added: Vec<String>,
}

impl Edit {
    fn of(written: &str, found: &str) -> Self {
        let only_in = |one: &str, other: &str| {
            let settings = one.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
            settings
                .filter(|line| !other.lines().any(|it| it == *line))
                .map(str::to_owned)
                .collect()
        };
        Self { removed: only_in(written, found), added: only_in(found, written) }
    }

    fn apply(&self, text: &str) -> String {
        let kept = text.lines().filter(|line| !self.removed.iter().any(|it| it == line));
        kept.chain(self.added.iter().map(String::as_str)).flat_map(|line| [line, "\n"]).collect()
    }
}

/// The edited files of the new machines. `files` are those of the site now.
pub(super) fn inherited(
    directory: &Directory,
    (before, site): (&Site, &Site),
    files: &Files,
    is_confirmed: bool,
) -> Result<Files> {
    let (written, mut inherited) = (files::of(before, directory.absolute()?)?, Files::new());
    let new_hosts = Vec::from_iter(site.hosts().filter(|host| !before.has(host)));
    for name in SETTINGS_FILES.into_iter().filter(|_| !new_hosts.is_empty()) {
        let mut edits = Vec::new();
        for path in before.hosts().map(|host| format!("{host}/{name}")) {
            let (Some(written), Some(found)) = (written.get(&path), directory.read(&path)?) else {
                continue;
            };
            edits.push(Edit::of(written, &String::from_utf8_lossy(&found)));
        }
        edits.dedup();
        ensure!(
            edits.len() <= 1 || is_confirmed,
            "nothing was changed, because the machines have different edits in {name}. Make them equal, or repeat the command with --yes, and edit the file of the new machine before you install it"
        );
        let [edit] = &edits[..] else { continue };
        for path in new_hosts
            .iter()
            .filter(|_| *edit != Edit::default())
            .map(|host| format!("{host}/{name}"))
        {
            inherited.extend(files.get(&path).map(|text| (path.clone(), edit.apply(text))));
        }
    }
    Ok(inherited)
}
