//! The problems of migrations and drains, with their remedies. No remedy of a problem deletes the only copy of a key.

use admin_api::problems::ProblemKind;
use coordinator::codis3::ActionState;
use transfer::{Obstacle, ObstacleKind};

use super::drain::Drain;
use super::kept_keys::KeptKeys;
use super::running::Running;
use super::{Migrations, options, slot_set};
use crate::error::DashboardError;
use crate::order::Order;
use crate::problem::{Problem, Remedy};
use crate::product::slots_text;

impl Migrations {
    /// The migrations and drains that make no progress.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for running in self.running.borrow().values() {
            problems.extend(self.problems_of(running));
        }
        let drains = self.drains.borrow();
        problems.extend(drains.iter().filter_map(|(group, drain)| drain_problem(*group, drain)));
        problems.extend(self.leftover_errors.borrow().iter().map(|(group, error)| {
            let text = format!(
                "group {group} has keys of slots that it does not serve, and cannot delete them: \
                 {}",
                plain(error)
            );
            Problem::new(ProblemKind::Leftovers, text).warning().of_group(*group)
        }));
        problems.extend(self.kept_keys.borrow().iter().map(KeptKeys::problem));
        problems.extend(self.control.read(options::damaged));
        let open = self
            .control
            .read(|product| product.slots_where(|slot| slot.action.state != ActionState::Nothing));
        if self.is_paused() && !open.is_empty() {
            let text = format!("migrations are paused: slots {} wait", slots_text(&open));
            let order = Order::PauseMigrations { is_paused: false };
            let resume = remedy("Resume migrations", "migrations resume".to_owned(), order);
            problems.push(
                Problem::new(ProblemKind::PausedMigrations, text).warning().with_remedy(resume),
            );
        }
        problems
    }

    fn problems_of(&self, running: &Running) -> Vec<Problem> {
        let progress = running.progress.borrow();
        let Some(error) = &progress.error else { return Vec::new() };
        let slots = &progress.slots;
        let target = progress.target;
        let obstacle = running.obstacle.borrow();
        let (kind, reason) = match &*obstacle {
            Some(Obstacle { kind, text }) => (Some(*kind), text),
            None => (None, error),
        };
        let text = format!("slots {} make no progress: {}", slots_text(slots), plain(reason));
        let name = match kind {
            Some(ObstacleKind::StrayCopies | ObstacleKind::StrayKeys) => ProblemKind::StrayKeys,
            Some(ObstacleKind::Eviction) => ProblemKind::Eviction,
            None => ProblemKind::StalledMigration,
        };
        let remedy_of_problem = if kind == Some(ObstacleKind::StrayCopies) {
            let command = format!("migrations delete-stray {}", slot_set(slots));
            Some(remedy(
                "Delete the copies",
                command,
                Order::DeleteStrayKeys { slots: slots.clone() },
            ))
        } else {
            self.cancellation(running)
        };
        let problem = Problem { remedy: remedy_of_problem, ..Problem::new(name, text) };
        let mut problems = vec![problem.of_group(target)];
        if kind == Some(ObstacleKind::Eviction) {
            let text = format!(
                "if group {target} is a cache, it may evict keys so that the migration continues"
            );
            let command = "migrations resume --allow-eviction".to_owned();
            let allow = remedy("Allow eviction", command, Order::AllowEviction);
            problems.push(
                Problem::new(ProblemKind::Cache, text)
                    .warning()
                    .of_group(target)
                    .with_remedy(allow),
            );
        }
        problems
    }

    /// The remedy that cancels a batch and the waiting slots of the same groups, which would stall next.
    /// `None` if a cancellation would not end the batch.
    fn cancellation(&self, running: &Running) -> Option<Remedy> {
        let is_stuck = running.has_begun() && !running.do_servers_answer.get();
        if running.is_final.get() || running.is_cancelled.get() || is_stuck {
            return None;
        }
        let progress = running.progress.borrow();
        if self.drains.borrow().contains_key(&progress.source) {
            return Some(drain_cancellation(progress.source));
        }
        let slots = self.control.read(|product| {
            product.slots_where(|slot| {
                slot.group_id == progress.source && slot.action.target_id == progress.target
            })
        });
        let command = format!("migrations cancel {}", slot_set(&slots));
        (!slots.is_empty())
            .then(|| remedy("Cancel the migration", command, Order::CancelMigrations { slots }))
    }
}

fn drain_problem(group: u16, drain: &Drain) -> Option<Problem> {
    let (error, _) = drain.obstacle.as_ref()?;
    let end = match error {
        DashboardError::Unconfirmed(_) => ". Otherwise, drain it again and confirm",
        _ => "",
    };
    let text = format!("the drain of group {group} cannot end: {}{end}", plain(&error.to_string()));
    Some(
        Problem::new(ProblemKind::StalledDrain, text)
            .of_group(group)
            .with_remedy(drain_cancellation(group)),
    )
}

fn drain_cancellation(group: u16) -> Remedy {
    remedy(
        "Cancel the drain",
        format!("group drain {group} --cancel"),
        Order::CancelDrain { group },
    )
}

fn remedy(label: &str, command: String, order: Order) -> Remedy {
    Remedy { label: label.to_owned(), command, order }
}

/// Replaces the backticks of an error by quotation marks, for a text on the page.
fn plain(error: &str) -> String {
    error.replace('`', "\"")
}
