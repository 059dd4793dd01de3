//! The steps of a task, and how far `--run` has got. The same list is printed, executed and stored. Pure.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::directory::checksum;
use super::files::quoted;
use super::site::Site;

/// Stands for the directory in the texts of a step. A task can be continued from another working directory.
pub(super) const DIR: &str = "{dir}";

/// Precedes all commands.
pub(super) const ENVIRONMENT: &str = ". {dir}/admin.env";

/// The content of `steps.json`.
#[derive(Serialize, Deserialize)]
pub(super) struct Plan {
    /// Identifies the arguments of the task, so that its repetition is recognized.
    pub(super) request: String,
    /// Identifies the state of the site to which the steps lead.
    site: String,
    /// The steps give all machines the current stage of a change of secrets.
    pub(super) is_rotation: bool,
    /// The steps install the package of Keyway.
    pub(super) uses_package: bool,
    pub(super) steps: Vec<Step>,
    /// The next command. `None`: the steps were only printed.
    pub(super) next: Option<Position>,
    /// That command has begun, and has not ended.
    pub(super) is_running: bool,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) step: usize,
    pub(super) command: usize,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Step {
    pub(super) title: String,
    /// The command that checks the health of the site. It also runs when an interrupted step continues.
    pub(super) check: Option<String>,
    /// Lines for a shell. Each can be interrupted and repeated.
    pub(super) commands: Vec<String>,
    /// Work that only the operator can do.
    pub(super) notes: Vec<String>,
    /// The next steps wait for that work, and need `--continue`.
    pub(super) is_pause: bool,
}

/// The path of the directory as one word of a shell.
pub(super) struct DirWord(String);

impl DirWord {
    pub(super) fn of(path: &Path) -> Self {
        let text = path.to_string_lossy();
        // A leading dash would make an option.
        let prefix = if text.starts_with('-') { "./" } else { "" };
        Self(quoted(&format!("{prefix}{}", text.trim_end_matches('/'))))
    }

    pub(super) fn fill(&self, text: &str) -> String {
        text.replace(DIR, &self.0)
    }
}

fn digest_of(site: &Site) -> Result<String> {
    let mut site = site.clone();
    site.checksums.clear();
    Ok(checksum(toml::to_string(&site)?.as_bytes()))
}

impl Plan {
    pub(super) fn new(request: String, site: &Site, steps: Vec<Step>) -> Result<Self> {
        let site = digest_of(site)?;
        Ok(Self {
            request,
            site,
            is_rotation: false,
            uses_package: false,
            steps,
            next: None,
            is_running: false,
        })
    }

    pub(super) fn is_for(&self, site: &Site) -> Result<bool> {
        Ok(self.site == digest_of(site)?)
    }

    /// The index of the first step that is not finished.
    pub(super) fn current(&self) -> usize {
        self.next.unwrap_or_default().step
    }

    pub(super) fn is_finished(&self) -> bool {
        self.current() >= self.steps.len()
    }

    /// Whether `--run` has stopped for the work of the operator.
    pub(super) fn is_paused(&self) -> bool {
        self.next.is_some() && self.steps.get(self.current()).is_some_and(|step| step.is_pause)
    }

    /// The remaining steps, as a script.
    pub(super) fn text(&self, dir: &DirWord) -> Result<String> {
        let mut text = format!("\n{ENVIRONMENT}\n");
        for (index, step) in self.steps.iter().enumerate().skip(self.current()) {
            writeln!(text, "\n# {}. {}", index + 1, step.title)?;
            for line in step.check.iter().chain(&step.commands) {
                writeln!(text, "{line}")?;
            }
            for note in &step.notes {
                writeln!(text, "# {note}")?;
            }
        }
        Ok(dir.fill(&text))
    }
}
