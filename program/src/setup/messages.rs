//! The texts that precede and follow the steps of a task. They name the directory by [`DIR`]. Pure.

use super::Host;
use super::plan::{DIR, Plan};
use super::site::Site;
use super::update::Update;

/// Which files a task writes.
pub(super) fn of_update(update: &Update) -> String {
    let site = &update.site;
    let mut lines = Vec::new();
    if update.count() > 0 {
        lines.push(format!(
            "# {} files in {DIR} are written, for {} machines. Each runs {} \
             servers with up to {} MB.\n",
            update.count(),
            site.machines.len(),
            site.ports().count(),
            site.memory >> 20
        ));
    }
    for name in &update.outdated {
        lines.push(format!(
            "# Your edited {name} stays, so it lacks the changes of this version. \
             --yes replaces it.\n"
        ));
    }
    for balancer in &update.dropped_balancers {
        lines.push(format!("# Warning: {}.\n", dropped_balancer(balancer)));
    }
    lines.concat()
}

pub(super) fn dropped_balancer(balancer: &Host) -> String {
    format!(
        "the new certificates lock out applications that connect to {balancer}. To keep that \
         address, add --balancer {balancer}"
    )
}

fn unfinished_rotation() -> String {
    format!("The change of secrets is not finished: run `keyway setup {DIR} --continue --run`.")
}

/// The remaining steps, and what follows them. `is_run`: `setup` executes them itself.
pub(super) fn script(site: &Site, plan: &Plan, is_run: bool) -> String {
    let steps = plan.text();
    if site.rotation.is_none() {
        steps
    } else if !plan.is_rotation {
        format!("{steps}\n# {}\n", unfinished_rotation())
    } else if is_run {
        format!(
            "{steps}\n# Similar steps follow, until the machines only accept the new secrets.\n"
        )
    } else {
        format!(
            "{steps}\n# After all these steps, `keyway setup {DIR} --done` prints the next ones.\n"
        )
    }
}

/// What is left to the operator when `--run` ends.
pub(super) fn last_words(site: &Site, plan: &Plan) -> String {
    let mut lines = Vec::new();
    let last_pause = plan.steps.iter().take(plan.current()).rposition(|step| step.is_pause);
    let reached = plan.steps.iter().take(plan.current() + 1);
    for step in reached.skip(last_pause.map_or(0, |pause| pause + 1)) {
        if step.is_pause {
            lines.push(format!("{}.", step.title));
        }
        lines.extend(step.notes.iter().cloned());
    }
    if plan.is_paused() {
        lines.push(format!("Then run: keyway setup {DIR} --continue --run"));
    } else {
        lines.push("The task is finished.".to_owned());
        if site.rotation.is_some() {
            lines.push(unfinished_rotation());
        }
    }
    format!("\n{}\n", lines.join("\n"))
}

/// Why another task cannot begin, and what the operator can do.
pub(super) fn unfinished(plan: &Plan) -> String {
    let state = if plan.next.is_none() { "were only printed" } else { "are not finished" };
    let undo = if plan.undo.is_some() {
        format!("\nto take that task back: keyway setup {DIR} --undo")
    } else {
        String::new()
    };
    format!(
        "nothing was changed, because the steps of the last task {state}\n\
         to execute them: keyway setup {DIR} --run\n\
         if you have run them yourself: add --done\n\
         if this task cannot wait: add --supersede{undo}"
    )
}
