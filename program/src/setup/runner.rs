//! `--run`: executes the steps of a plan with `sh`, and stores the progress after each command.
//!
//! Bounds: those of the commands. `ssh` notices a lost machine, and `keyway admin` limits each wait.

use std::io::{self, BufRead as _, Read as _};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};

use super::directory::Directory;
use super::plan::{DIR, DirWord, ENVIRONMENT, Plan, Position, Step, installs_package};
use crate::cli::Execution;
use crate::process::output;

const ANSWER_BYTES_MAX: u64 = 100;

/// How often an interrupted command is repeated, and with which pauses.
const COLLISIONS_MAX: u32 = 20;
const COLLISION_PAUSE: Duration = Duration::from_secs(3);

/// A shell function that makes `keyway` in the commands this program, whatever PATH has. The shell
/// gets the path of the program as `$0`.
const OWN_PROGRAM: &str = r#"keyway() { "$0" "$@"; }"#;

pub(super) struct Runner<'r> {
    pub(super) directory: &'r Directory,
    pub(super) dir: &'r DirWord,
    pub(super) options: &'r Execution,
}

/// The last sentence of an error, while the task has changed no machine.
fn way_back(plan: &Plan) -> String {
    if plan.undo.is_some() {
        format!(". To take the task back, run `keyway setup {DIR} --undo`")
    } else {
        String::new()
    }
}

impl Runner<'_> {
    /// Shows the steps, and fails unless the operator wants them.
    pub(super) fn confirm(&self, steps: &str) -> Result<()> {
        output::print(self.dir.fill(steps).as_bytes())?;
        if self.options.no_confirm {
            return Ok(());
        }
        output::print(b"\nRun these steps? [y/N] ")?;
        let mut answer = String::new();
        io::stdin()
            .lock()
            .take(ANSWER_BYTES_MAX)
            .read_line(&mut answer)
            .context("read the answer")?;
        ensure!(
            !answer.is_empty(),
            "nothing was changed, because there was no answer: add --no-confirm"
        );
        ensure!(
            ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()),
            "nothing was changed"
        );
        Ok(())
    }

    /// Returns at the end of the plan, or at a step that waits for the operator.
    pub(super) fn execute(&self, plan: &mut Plan) -> Result<()> {
        self.move_to(plan, plan.next.unwrap_or_default())?;
        while !plan.is_paused()
            && let Some(step) = plan.steps.get(plan.current()).cloned()
        {
            self.show(&format!(
                "\n# {} of {}. {}",
                plan.current() + 1,
                plan.steps.len(),
                step.title
            ))?;
            self.execute_step(plan, &step)?;
        }
        Ok(())
    }

    fn execute_step(&self, plan: &mut Plan, step: &Step) -> Result<()> {
        let start = plan.next.unwrap_or_default();
        if !self.options.no_health_checks
            && let Some(check) = &step.check
            && !self.succeeds(check)?
        {
            bail!(self.dir.fill(&format!(
                "step {} has not begun, because the site is not healthy. Correct that, and repeat \
                 the command. To go on anyway, add --no-health-checks{}",
                start.step + 1,
                way_back(plan)
            )));
        }
        for (index, command) in step.commands.iter().enumerate().skip(start.command) {
            if !self.execute_command(plan, command)? {
                bail!(self.dir.fill(&format!(
                    "step {} has failed. Correct the cause, and repeat the command, or run \
                     `keyway setup {DIR} --run`. If you have done the work of `{command}` \
                     yourself, add --skip{}",
                    start.step + 1,
                    way_back(plan)
                )));
            }
            self.move_to(plan, Position { command: index + 1, ..start })?;
        }
        self.move_to(plan, Position { step: start.step + 1, command: 0 })
    }

    /// Executes a command, and returns whether it has succeeded. An interrupted `keyway admin` is repeated
    /// several times: a dashboard finishes the interrupted request, and may refuse its repetition meanwhile.
    fn execute_command(&self, plan: &mut Plan, command: &str) -> Result<bool> {
        let may_collide = plan.is_running && command.starts_with("keyway admin");
        let mut repetitions_left = if may_collide { COLLISIONS_MAX } else { 0 };
        plan.is_running = true;
        // Any command may change a machine, so the task can no longer be undone. Installing the
        // package is the exception: it is the same for each state of the site.
        if !installs_package(command) {
            plan.undo = None;
        }
        self.directory.save_plan(plan)?;
        while !self.succeeds(command)? {
            if repetitions_left == 0 {
                plan.is_running = false;
                self.directory.save_plan(plan)?;
                return Ok(false);
            }
            self.show(
                "# The interrupted attempt may still be at work, so the command is repeated.",
            )?;
            repetitions_left -= 1;
            #[expect(clippy::disallowed_methods, reason = "this command runs no actors")]
            std::thread::sleep(COLLISION_PAUSE);
        }
        plan.is_running = false;
        Ok(true)
    }

    fn move_to(&self, plan: &mut Plan, next: Position) -> Result<()> {
        plan.next = Some(next);
        self.directory.save_plan(plan)
    }

    fn succeeds(&self, line: &str) -> Result<bool> {
        self.show(&format!("$ {line}"))?;
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(self.dir.fill(&format!("{OWN_PROGRAM}; {ENVIRONMENT} && {line}")));
        shell.arg(std::env::current_exe().context("find this program")?);
        // The variables of the operator's shell may name another product.
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"KEYWAY_") {
                shell.env_remove(name);
            }
        }
        Ok(shell.status().context("start `sh`")?.success())
    }

    fn show(&self, line: &str) -> Result<()> {
        Ok(output::print(format!("{}\n", self.dir.fill(line)).as_bytes())?)
    }
}
