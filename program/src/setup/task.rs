//! One invocation of `keyway setup`: it begins a task, or continues the last one.
//!
//! A task that `--run` has begun must be finished or given up before the next one, whose steps would assume its result.

use std::fmt::Write as _;

use anyhow::{Context as _, Result, bail, ensure};

use super::directory::{Directory, Package, checksum};
use super::passwords;
use super::plan::{DIR, DirWord, Plan, Position};
use super::rotation::{self, Rotation};
use super::runner::Runner;
use super::site::Site;
use super::steps::{Scope, Steps};
use super::update::Update;
use crate::cli::{SetupArgs, SiteTask};

/// Returns the last text for the operator.
pub(crate) fn run(args: &SetupArgs) -> Result<String> {
    let package = args.package.as_deref().map(Package::read).transpose()?;
    let directory = Directory::open(&args.dir)?;
    let invocation = Invocation { args, directory, dir: DirWord::of(&args.dir), package };
    let Some(site) = invocation.directory.site()? else { return invocation.create() };
    match invocation.unfinished_plan(&site)? {
        Some(plan) => invocation.after_unfinished(&site, plan),
        None => invocation.change(&site),
    }
}

struct Invocation<'a> {
    args: &'a SetupArgs,
    directory: Directory,
    dir: DirWord,
    package: Option<Package>,
}

impl Invocation<'_> {
    fn unfinished_plan(&self, site: &Site) -> Result<Option<Plan>> {
        let is_unfinished =
            |plan: &Plan| !plan.is_finished() || (plan.is_rotation && site.rotation.is_some());
        let plan = self.directory.plan(site)?.filter(is_unfinished);
        Ok(if self.args.execution.abandon { None } else { plan })
    }

    /// Identifies the arguments of the task.
    fn request(&self) -> String {
        checksum(format!("{:?}", self.args.task).as_bytes())
    }

    fn names_task(&self) -> bool {
        self.args.task != SiteTask::default()
    }

    fn create(&self) -> Result<String> {
        let mut site = Site::new(&self.args.task)?;
        site.change(&self.args.task)?;
        let update = self.prepare(None, site)?;
        let mut plan = Plan::new(self.request(), &update.site, Steps::new(&update).of_new_site())?;
        plan.uses_package = true;
        self.start(update, plan)
    }

    fn change(&self, before: &Site) -> Result<String> {
        let (task, execution) = (&self.args.task, &self.args.execution);
        let resumes_rotation = execution.continues && before.rotation.is_some();
        if execution.continues && !resumes_rotation {
            return Ok("The last task is finished.\n".to_owned());
        }
        ensure!(!execution.skip, "no command has failed, so there is nothing to skip");
        let mut site = before.clone();
        if site.rotation.is_none() {
            passwords::adopt_edited(&self.directory, &mut site)?;
        }
        site.change(task)?;
        if task.rotate.is_some() || resumes_rotation {
            return self.rotate(before, site);
        }
        let update = self.prepare(Some(before), site)?;
        let is_plain_run = execution.run && !self.names_task();
        let scope = Scope {
            installs_all: is_plain_run || execution.abandon,
            applies_groups: execution.abandon,
            upgrades_keyway: self.package.is_some(),
        };
        let steps = Steps::new(&update).of_change(before, task, scope);
        let mut plan = Plan::new(self.request(), &update.site, steps)?;
        plan.uses_package = scope.upgrades_keyway || !task.hosts.is_empty();
        if plan.steps.is_empty() {
            let head = self.head(&update)?;
            update.write(&self.directory)?;
            let text =
                format!("{DIR} is up to date. {DIR}/steps.txt has the steps of its last change.\n");
            return Ok(head + &self.dir.fill(&text));
        }
        self.start(update, plan)
    }

    /// Begins a change of secrets. If another task has come between, its current stage is installed again.
    fn rotate(&self, before: &Site, mut site: Site) -> Result<String> {
        let task = &self.args.task;
        let changing = if let Some(begun) = site.rotation.clone() {
            begun
        } else {
            let listed = task.rotate.as_deref().unwrap_or_default();
            let new = Rotation::announce(&site, listed, task.client_password.as_ref())?;
            passwords::check_rotation(&self.directory, &site, &new)?;
            site.rotation.insert(new).clone()
        };
        let update = self.prepare(Some(before), site)?;
        let plan = self.plan_of_stage(&update, &changing, self.request())?;
        self.start(update, plan)
    }

    fn next_stage(&self, before: &Site, finished: &Plan) -> Result<(Update, Plan)> {
        let changing = before.rotation.as_ref().context("no secret is changing")?;
        let mut site = before.clone();
        rotation::advance(&mut site);
        let update = Update::prepare(&self.directory, Some(before), site, false, self.args.yes)?;
        let plan = self.plan_of_stage(&update, changing, finished.request.clone())?;
        Ok((update, plan))
    }

    fn plan_of_stage(&self, update: &Update, changing: &Rotation, request: String) -> Result<Plan> {
        let uses_package = self.package.is_some();
        let steps = Steps::new(update).of_rotation(changing, uses_package);
        let mut plan = Plan::new(request, &update.site, steps)?;
        plan.is_rotation = true;
        plan.uses_package = uses_package;
        Ok(plan)
    }

    fn after_unfinished(&self, site: &Site, plan: Plan) -> Result<String> {
        let execution = &self.args.execution;
        let is_same = (!self.names_task() || plan.request == self.request())
            && (self.package.is_none() || plan.uses_package);
        let was_only_printed = plan.next.is_none();
        if execution.run && is_same {
            return self.resume(site, plan);
        }
        // Without --run, the operator executes the steps, and tells so by the next command.
        if execution.continues && is_same && plan.is_rotation && site.rotation.is_some() {
            ensure!(
                was_only_printed || plan.is_paused() || plan.is_finished(),
                "--run has not finished the steps of this stage: add --run"
            );
            let (update, next) = self.next_stage(site, &plan)?;
            return self.start(update, next);
        }
        if was_only_printed && !execution.run {
            return self.change(site);
        }
        if is_same {
            return Ok(format!("# The last task has these steps left.\n{}", plan.text(&self.dir)?));
        }
        let state = if was_only_printed { "were only printed" } else { "are not finished" };
        bail!(self.dir.fill(&format!(
            "nothing was changed, because the steps of the last task {state}. Execute them with \
             `keyway setup {DIR} --run`. If you have run them yourself, or this task cannot wait, \
             add --abandon"
        )))
    }

    fn resume(&self, site: &Site, mut plan: Plan) -> Result<String> {
        let execution = &self.args.execution;
        if plan.is_paused() && !execution.continues {
            return Ok(self.last_words(&plan));
        }
        if plan.is_paused() {
            plan.next = Some(Position { step: plan.current() + 1, command: 0 });
        } else if execution.skip {
            let next = plan.next.as_mut().context("no command has failed yet")?;
            next.command += 1;
            plan.is_running = false;
        }
        let head = if plan.next.is_some() {
            "# The last task has these steps left.\n"
        } else {
            "# The last task has printed these steps. If you have run them yourself, add --abandon.\n"
        };
        // The task may have been interrupted while it wrote its files.
        let update =
            Update::prepare(&self.directory, Some(site), site.clone(), false, self.args.yes)?;
        self.runner().confirm(&(head.to_owned() + &self.script(&update.site, &plan)?))?;
        let site = self.write(update)?;
        self.execute(site, plan)
    }

    /// Writes the files of a new task, and prints or executes its steps.
    fn start(&self, update: Update, plan: Plan) -> Result<String> {
        let text = self.head(&update)? + &self.script(&update.site, &plan)?;
        let execution = &self.args.execution;
        if execution.run {
            self.runner().confirm(&text)?;
        } else if update.count() == 0
            && self.package.is_none()
            && !plan.is_rotation
            && !execution.abandon
        {
            // A later `--run` must not find a reboot that was only looked at.
            return Ok(text);
        }
        let site = self.store(update, &plan, &text)?;
        if execution.run { self.execute(site, plan) } else { Ok(text) }
    }

    fn store(&self, update: Update, plan: &Plan, text: &str) -> Result<Site> {
        // ORDER: a repetition after an interruption cannot derive the steps from the changed record.
        self.directory.save_plan(plan)?;
        let site = self.write(update)?;
        self.directory.replace("steps.txt", text.as_bytes())?;
        Ok(site)
    }

    fn write(&self, update: Update) -> Result<Site> {
        let site = update.write(&self.directory)?;
        if let Some(package) = &self.package {
            self.directory.save_package(package)?;
        }
        Ok(site)
    }

    /// Executes a plan, and the further stages of a change of secrets.
    fn execute(&self, mut site: Site, mut plan: Plan) -> Result<String> {
        self.runner().execute(&mut plan)?;
        while plan.is_finished() && plan.is_rotation && site.rotation.is_some() {
            let (update, next) = self.next_stage(&site, &plan)?;
            plan = next;
            plan.next = Some(Position::default());
            let text = self.head(&update)? + &self.script(&update.site, &plan)?;
            site = self.store(update, &plan, &text)?;
            self.runner().execute(&mut plan)?;
        }
        Ok(self.last_words(&plan))
    }

    fn prepare(&self, before: Option<&Site>, site: Site) -> Result<Update> {
        Update::prepare(&self.directory, before, site, self.args.task.renew, self.args.yes)
    }

    fn runner(&self) -> Runner<'_> {
        Runner { directory: &self.directory, dir: &self.dir, options: &self.args.execution }
    }

    /// The comments that precede the steps of a new task.
    fn head(&self, update: &Update) -> Result<String> {
        let site = &update.site;
        let mut text = String::new();
        if update.count() > 0 {
            writeln!(
                text,
                "# {} files in {DIR} are written, for {} machines. Each runs {} servers with up to {} MB.",
                update.count(),
                site.machines.len(),
                site.ports().count(),
                site.memory >> 20
            )?;
        }
        for name in &update.outdated {
            writeln!(
                text,
                "# Your edited {name} stays, so it lacks the changes of this version. --yes replaces it."
            )?;
        }
        Ok(self.dir.fill(&text))
    }

    /// The remaining steps, and what follows them.
    fn script(&self, site: &Site, plan: &Plan) -> Result<String> {
        let sequel = match (&site.rotation, plan.is_rotation) {
            (None, _) => String::new(),
            (Some(_), false) => {
                format!(
                    "\n# The change of secrets is not finished: run `keyway setup {DIR} --continue` afterwards.\n"
                )
            }
            (Some(_), true) if self.args.execution.run => {
                "\n# Similar steps follow, until the machines only accept the new secrets.\n"
                    .to_owned()
            }
            (Some(_), true) => {
                format!(
                    "\n# After all these steps, `keyway setup {DIR} --continue` prints the next ones.\n"
                )
            }
        };
        Ok(plan.text(&self.dir)? + &self.dir.fill(&sequel))
    }

    /// What is left to the operator when `--run` ends.
    fn last_words(&self, plan: &Plan) -> String {
        let mut lines = Vec::new();
        let start = plan.steps.iter().take(plan.current()).rposition(|step| step.is_pause);
        let reached = plan.steps.iter().take(plan.current() + 1);
        for step in reached.skip(start.map_or(0, |pause| pause + 1)) {
            if step.is_pause {
                lines.push(format!("{}.", step.title));
            }
            lines.extend(step.notes.iter().cloned());
        }
        lines.push(if plan.is_paused() {
            format!("Then run: keyway setup {DIR} --continue --run")
        } else {
            "The task is finished.".to_owned()
        });
        self.dir.fill(&format!("\n{}\n", lines.join("\n")))
    }
}
