//! The steps of a task, and how far `--run` has got. The same list is printed, executed and stored. Pure.

use std::path::Path;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::Host;
use super::files::quoted;
use super::site::Site;

/// Stands for the directory in the texts of a step. A task can be continued from another working directory.
pub(super) const DIR: &str = "{dir}";

/// The line of a shell that precedes all commands.
pub(super) const ENVIRONMENT: &str = ". {dir}/admin.env";

/// The content of `steps.json`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Plan {
    /// Identifies the arguments of the task, so that its repetition is recognized.
    pub(super) request: String,
    /// The revision of the site to which the steps lead.
    site: String,
    /// The steps give all machines the current stage of a change of secrets.
    pub(super) is_rotation: bool,
    /// The steps install the package of Keyway.
    pub(super) uses_package: bool,
    pub(super) steps: Vec<Step>,
    /// The next command. `None`: the steps were only printed.
    pub(super) next: Option<Position>,
    /// The command at `next` has begun, and has not ended.
    pub(super) is_running: bool,
    /// The state before the task, until a command has changed a machine.
    pub(super) undo: Option<Box<Undo>>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Undo {
    pub(super) site: Site,
    /// The task that this one has superseded.
    pub(super) plan: Option<Plan>,
}

/// Work that does not follow from the files of the site. A task that supersedes another one inherits it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Duty {
    InstallKeyway(Host),
    JoinEtcd(Host),
    /// The machine is not in the site any more, but may still run.
    Retire(Host),
    RestartServers,
    /// This duty and the following ones are the steps of a new site.
    ServeExisting,
    SwitchApplications,
    CreateGroups,
    ProtectKeys,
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
    /// The next steps wait for the work in `notes`, and need `--continue`.
    pub(super) is_pause: bool,
    pub(super) duty: Option<Duty>,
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

pub(super) fn installs_package(command: &str) -> bool {
    command.ends_with(" package")
}

impl Plan {
    pub(super) fn new(request: String, site: &Site, steps: Vec<Step>) -> Result<Self> {
        let site = site.revision()?;
        Ok(Self {
            request,
            site,
            is_rotation: false,
            uses_package: false,
            steps,
            next: None,
            is_running: false,
            undo: None,
        })
    }

    pub(super) fn is_for(&self, site: &Site) -> Result<bool> {
        Ok(self.site == site.revision()?)
    }

    /// The index of the first step that is not finished.
    pub(super) fn current(&self) -> usize {
        self.next.unwrap_or_default().step
    }

    pub(super) fn is_finished(&self) -> bool {
        self.current() >= self.steps.len()
    }

    /// Whether `--run` has given a machine the package of Keyway.
    pub(super) fn has_installed_package(&self) -> bool {
        let next = self.next.unwrap_or_default();
        let of_finished_steps = self.steps.iter().take(next.step).flat_map(|step| &step.commands);
        let of_current_step = self
            .steps
            .get(next.step)
            .into_iter()
            .flat_map(|step| &step.commands)
            .take(next.command);
        of_finished_steps.chain(of_current_step).any(|command| installs_package(command))
    }

    pub(super) fn open_duties(&self) -> Vec<Duty> {
        self.steps.iter().skip(self.current()).filter_map(|step| step.duty.clone()).collect()
    }

    /// Whether `--run` has stopped for the work of the operator.
    pub(super) fn is_paused(&self) -> bool {
        self.next.is_some() && self.steps.get(self.current()).is_some_and(|step| step.is_pause)
    }

    /// The remaining steps, as a script.
    pub(super) fn text(&self) -> String {
        let mut lines = vec![String::new(), ENVIRONMENT.to_owned()];
        for (index, step) in self.steps.iter().enumerate().skip(self.current()) {
            lines.push(format!("\n# {}. {}", index + 1, step.title));
            lines.extend(step.check.iter().chain(&step.commands).cloned());
            lines.extend(step.notes.iter().map(|note| format!("# {note}")));
        }
        lines.join("\n") + "\n"
    }
}
