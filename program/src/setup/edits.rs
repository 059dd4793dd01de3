//! Keeps the settings that the operator has changed, such as passwords and compression: a new machine gets those of all others, and
//! a file that is written again gets its own.

use anyhow::{Result, ensure};

use super::directory::Directory;
use super::files::{self, Files};
use super::site::Site;

const SETTINGS_FILES: [&str; 3] =
    ["etc/keyway/keyway.toml", "etc/keyway/server.conf", "etc/keyway/server.env"];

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

    /// Whether both add a line for the same setting.
    fn overlaps(&self, other: &Self) -> bool {
        let name = |line: &String| line.split([' ', '=']).next().map(str::to_owned);
        self.added.iter().any(|own| other.added.iter().any(|line| name(line) == name(own)))
    }

    /// `None`: there is no edit, or it has changed a line that is different now.
    fn apply(&self, text: &str) -> Option<String> {
        let fits = self.removed.iter().all(|removed| text.lines().any(|line| line == removed));
        let kept = text.lines().filter(|line| !self.removed.iter().any(|it| it == line));
        let lines = kept.chain(self.added.iter().map(String::as_str));
        (fits && *self != Self::default()).then(|| lines.flat_map(|line| [line, "\n"]).collect())
    }
}

/// The files to which edits have to be applied: those of new machines, and edited ones that change. `files` are those of the site now.
pub(super) fn inherited(
    directory: &Directory,
    (before, site): (&Site, &Site),
    files: &Files,
    is_confirmed: bool,
) -> Result<Files> {
    let (written, mut inherited) = (files::of(before, directory.absolute()?)?, Files::new());
    let new_hosts = Vec::from_iter(site.hosts().filter(|host| !before.has(host)));
    let mut apply = |edit: &Edit, path: String| {
        let changed = files.get(&path).filter(|text| written.get(&path) != Some(text));
        inherited.extend(changed.and_then(|text| edit.apply(text)).map(|text| (path, text)));
    };
    for name in SETTINGS_FILES {
        let mut edits = Vec::new();
        for path in before.hosts().map(|host| format!("{host}/{name}")) {
            if let Some((written, found)) = written.get(&path).zip(directory.read(&path)?) {
                let edit = Edit::of(written, &String::from_utf8_lossy(&found));
                if files.get(&path).is_some_and(|new| !edit.overlaps(&Edit::of(written, new))) {
                    apply(&edit, path);
                }
                edits.push(edit);
            }
        }
        edits.dedup();
        ensure!(
            edits.len() <= 1 || new_hosts.is_empty() || is_confirmed,
            "nothing was changed, because the machines have different edits in {name}. Make them equal, or repeat the command with --yes, and edit the file of the new machine before you install it"
        );
        if let [edit] = &edits[..] {
            new_hosts.iter().for_each(|host| apply(edit, format!("{host}/{name}")));
        }
    }
    Ok(inherited)
}
