//! One invocation of `keyway setup`: it begins a task, or continues the last one.
//!
//! A task assumes the result of the previous task, which must therefore be finished, undone or superseded
//! first. Without `--run`, the operator executes the steps, and a further change without `--run` means that
//! the operator has done so.

use anyhow::{Context as _, Result, bail, ensure};
use config::BackendUrl;

use super::directory::{Directory, Package, checksum};
use super::plan::{DIR, DirWord, Plan, Position, Undo};
use super::rotation::{self, Rotation};
use super::runner::Runner;
use super::site::{Site, login_of};
use super::steps::{Scope, Steps};
use super::update::Update;
use super::{messages, passwords};
use crate::cli::{Execution, SetupArgs, SiteTask};

/// The variable with the password of the applications. It only counts for a new site, because a shell may
/// keep it for years, in which the password changes.
pub(crate) const PASSWORD_VARIABLE: &str = "KEYWAY_SETUP_CLIENT_PASSWORD";

const STEPS_LEFT: &str = "# The last task has these steps left.\n";

/// Runs the command, and returns the last text for the operator.
pub(crate) fn run(args: &SetupArgs) -> Result<String> {
    let package = args.package.as_deref().map(Package::read).transpose()?;
    let directory = Directory::open(&args.dir)?;
    let site = directory.site()?;
    let invocation = Invocation {
        task: site
            .as_ref()
            .map_or_else(|| args.task.clone(), |site| without_known_values(site, &args.task)),
        options: &args.execution,
        yes: args.yes,
        package,
        directory,
        dir: DirWord::of(&args.dir),
    };
    let text = match site {
        Some(site) => invocation.with_site(&site)?,
        None => invocation.create()?,
    };
    Ok(invocation.dir.fill(&text))
}

/// A task without the passwords and servers that the site has already. They may come from variables, and so be in every command.
fn without_known_values(site: &Site, task: &SiteTask) -> SiteTask {
    let mut task = task.clone();
    let is_variable = task.client_password == std::env::var(PASSWORD_VARIABLE).ok();
    let is_current = task.client_password.as_ref() == Some(&site.client_password);
    if is_variable || (is_current && task.rotate.is_none()) {
        task.client_password = None;
    }
    task.existing.retain(|text| {
        !text.parse().is_ok_and(|url: BackendUrl| site.existing.contains(&login_of(text, &url)))
    });
    task
}

struct Invocation<'a> {
    task: SiteTask,
    options: &'a Execution,
    /// The operator accepts the loss of edits, and of addresses for the applications.
    yes: bool,
    package: Option<Package>,
    directory: Directory,
    dir: DirWord,
}

impl Invocation<'_> {
    /// Identifies the arguments, in the same way before and after they have led to this site.
    fn request(&self, site: &Site) -> String {
        checksum(format!("{:?}", without_known_values(site, &self.task)).as_bytes())
    }

    fn names_task(&self) -> bool {
        self.task != SiteTask::default()
    }

    fn create(&self) -> Result<String> {
        let mut site = Site::new(&self.task)?;
        site.change(&self.task)?;
        let update = self.prepare(None, site, false)?;
        let steps = Steps::new(&update).of_new_site(&self.task);
        let mut plan = Plan::new(self.request(&update.site), &update.site, steps)?;
        plan.uses_package = true;
        self.start(update, plan)
    }

    fn with_site(&self, site: &Site) -> Result<String> {
        let options = self.options;
        let last =
            self.directory.plan(site)?.filter(|plan| !plan.is_finished() || plan.is_rotation);
        if options.undo {
            return self.undo(site, last);
        }
        let Some(last) = last else { return self.change(site, None) };
        let is_same = (!self.names_task() || last.request == self.request(site))
            && self.package_fits(&last)?;
        // A repeated command still has the `--supersede` or `--done` with which it has begun this
        // task. They were meant for the task before, and must not end this one.
        let is_repetition = options.run && is_same && last.next.is_some();
        if options.supersede && !is_repetition {
            return self.change(site, Some(last));
        }
        if options.done && !is_repetition {
            return self.accept_done(site, last);
        }
        if options.run && is_same {
            self.resume(site, last)
        } else if !options.run && !options.continues && last.next.is_none() {
            self.change(site, None)
        } else if is_same {
            Ok(STEPS_LEFT.to_owned() + &messages::script(site, &last, false))
        } else {
            bail!(self.dir.fill(&messages::unfinished(&last)))
        }
    }

    /// Whether an unfinished task may continue with the package of this invocation. It may not change its
    /// package half way, because the machines would end with different versions.
    fn package_fits(&self, last: &Plan) -> Result<bool> {
        let Some(package) = &self.package else { return Ok(true) };
        if last.has_installed_package() && self.directory.has_other_package(package)? {
            return Ok(false);
        }
        Ok(last.uses_package)
    }

    fn accept_done(&self, site: &Site, mut last: Plan) -> Result<String> {
        if last.is_rotation {
            ensure!(!self.names_task(), "the secrets are changing: give --done alone");
            return match self.next_stage(site, &last)? {
                Some((update, next)) => self.start(update, next),
                None => Ok("The secrets are changed.\n".to_owned()),
            };
        }
        last.next = Some(Position { step: last.steps.len(), command: 0 });
        last.undo = None;
        self.directory.save_plan(&last)?;
        self.change(site, None)
    }

    fn undo(&self, site: &Site, last: Option<Plan>) -> Result<String> {
        ensure!(!self.names_task(), "give --undo alone");
        let Some(undo) = last.and_then(|plan| plan.undo) else {
            bail!(
                "the last task has changed a machine, or has created the site. To begin again \
                 before any machine is installed, delete the directory"
            );
        };
        let earlier = Site { checksums: site.checksums.clone(), ..undo.site };
        let earlier = self.prepare(Some(site), earlier, false)?.write(&self.directory)?;
        let without_steps = Plan::new(String::new(), &earlier, Vec::new())?;
        self.directory.save_plan(&undo.plan.unwrap_or(without_steps))?;
        Ok(format!("{DIR} is as it was before the last task.\n"))
    }

    fn change(&self, before: &Site, mut superseded: Option<Plan>) -> Result<String> {
        let resumes_rotation = self.options.continues && before.rotation.is_some();
        if self.options.continues && !resumes_rotation {
            return Ok("The last task is finished.\n".to_owned());
        }
        ensure!(!self.options.skip, "no command has failed, so there is nothing to skip");
        let mut site = before.clone();
        if site.rotation.is_none() {
            passwords::adopt_edited(&self.directory, &mut site)?;
        }
        site.change(&self.task)?;
        let (update, mut plan) = if self.task.rotate.is_some() || resumes_rotation {
            ensure!(
                superseded.as_ref().is_none_or(|plan| plan.is_rotation),
                "secrets can only change on a complete site: finish the last task first"
            );
            self.plan_rotation(before, site)?
        } else {
            self.plan_change(before, site, superseded.as_ref())?
        };
        if plan.steps.is_empty() {
            let head = messages::of_update(&update);
            update.write(&self.directory)?;
            return Ok(format!(
                "{head}{DIR} is up to date. {DIR}/steps.txt has the steps of its last change.\n"
            ));
        }
        // Only one task can be undone, so plans are never nested deeper.
        if let Some(superseded) = &mut superseded {
            superseded.undo = None;
        }
        plan.undo = Some(Box::new(Undo { site: before.clone(), plan: superseded }));
        self.start(update, plan)
    }

    fn plan_change(
        &self,
        before: &Site,
        site: Site,
        superseded: Option<&Plan>,
    ) -> Result<(Update, Plan)> {
        let update = self.prepare(Some(before), site, self.task.renew)?;
        let scope = Scope {
            installs_all: self.options.run && !self.names_task(),
            upgrades_keyway: self.package.is_some(),
            inherited: superseded.map(Plan::open_duties),
        };
        let steps = Steps::new(&update).of_change(before, &self.task, &scope);
        let mut plan = Plan::new(self.request(&update.site), &update.site, steps)?;
        plan.uses_package = scope.upgrades_keyway || !self.task.hosts.is_empty();
        Ok((update, plan))
    }

    /// Begins a change of secrets. If another task has come between, its current stage is installed again.
    fn plan_rotation(&self, before: &Site, mut site: Site) -> Result<(Update, Plan)> {
        if let Some(listed) = &self.task.rotate {
            let chosen = self.task.client_password.as_ref();
            let new = Rotation::announce(&site, listed, chosen)?;
            if let Some(begun) = &site.rotation {
                let has_chosen = chosen.is_none_or(|password| {
                    *password == site.client_password || begun.client_password.as_ref() == chosen
                });
                ensure!(
                    begun.has_kinds_of(&new) && has_chosen,
                    "another change of secrets has begun: first finish it with --continue"
                );
            } else {
                passwords::check_rotation(&self.directory, &site, &new)?;
                site.rotation = Some(new);
            }
        }
        let update = self.prepare(Some(before), site, self.task.renew)?;
        let plan = self.plan_of_stage(&update, self.request(&update.site))?;
        Ok((update, plan))
    }

    /// Plans the next stage of a change of secrets. After the last stage, saves in the record that the change
    /// has ended, and returns `None`.
    fn next_stage(&self, before: &Site, finished: &Plan) -> Result<Option<(Update, Plan)>> {
        let mut site = before.clone();
        rotation::advance(&mut site);
        if site.rotation.is_none() {
            self.directory.save_site(&site)?;
            return Ok(None);
        }
        let update = self.prepare(Some(before), site, false)?;
        let plan = self.plan_of_stage(&update, finished.request.clone())?;
        Ok(Some((update, plan)))
    }

    fn plan_of_stage(&self, update: &Update, request: String) -> Result<Plan> {
        let changing = update.site.rotation.as_ref().context("no secret is changing")?;
        let uses_package = self.package.is_some();
        let steps = Steps::new(update).of_rotation(changing, uses_package);
        let mut plan = Plan::new(request, &update.site, steps)?;
        plan.is_rotation = true;
        plan.uses_package = uses_package;
        Ok(plan)
    }

    fn resume(&self, site: &Site, mut plan: Plan) -> Result<String> {
        if plan.is_paused() && !self.options.continues {
            return Ok(messages::last_words(site, &plan));
        }
        if plan.is_paused() {
            plan.next = Some(Position { step: plan.current() + 1, command: 0 });
        } else if self.options.skip {
            let next = plan.next.as_mut().context("no command has failed yet")?;
            next.command += 1;
            plan.is_running = false;
        }
        let head = if plan.next.is_some() {
            STEPS_LEFT
        } else {
            "# The last task has printed these steps. If you have run them yourself, add --done.\n"
        };
        // The task may have been interrupted while it wrote its files, so they are brought up to
        // date again.
        let update = self.prepare(Some(site), site.clone(), false)?;
        self.runner().confirm(&(head.to_owned() + &messages::script(site, &plan, true)))?;
        let site = self.write(update)?;
        self.execute(site, plan)
    }

    /// Writes the files of a new task, and prints or executes its steps.
    fn start(&self, update: Update, plan: Plan) -> Result<String> {
        let text = self.text_of(&update, &plan);
        if self.options.run {
            if let Some(balancer) = update.dropped_balancers.first() {
                let harm = messages::dropped_balancer(balancer);
                ensure!(self.yes, "nothing was changed, because {harm}. To drop it, add --yes");
            }
            self.runner().confirm(&text)?;
            let site = self.store(update, &plan)?;
            return self.execute(site, plan);
        }
        // A task that changes no file, such as a reboot, is only printed. If it were stored, a
        // later `--run` would execute it, although it was only looked at.
        if update.count() > 0 || self.package.is_some() || plan.is_rotation {
            self.store(update, &plan)?;
        }
        Ok(text)
    }

    fn store(&self, update: Update, plan: &Plan) -> Result<Site> {
        let text = self.dir.fill(&self.text_of(&update, plan));
        // ORDER: the plan is saved before the record. A repetition after an interruption could not derive the
        // steps from the changed record.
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
        while plan.is_finished() && plan.is_rotation {
            let Some((update, next)) = self.next_stage(&site, &plan)? else {
                site.rotation = None;
                break;
            };
            plan = next;
            plan.next = Some(Position::default());
            site = self.store(update, &plan)?;
            self.runner().execute(&mut plan)?;
        }
        Ok(messages::last_words(&site, &plan))
    }

    fn text_of(&self, update: &Update, plan: &Plan) -> String {
        messages::of_update(update) + &messages::script(&update.site, plan, self.options.run)
    }

    fn prepare(&self, before: Option<&Site>, site: Site, renews: bool) -> Result<Update> {
        Update::prepare(&self.directory, before, site, renews, self.yes)
    }

    fn runner(&self) -> Runner<'_> {
        Runner { directory: &self.directory, dir: &self.dir, options: self.options }
    }
}
