//! Publishes actions and waits for the answers of proxies.
//!
//! Sequence numbers increase by two: the dashboard creates a sequential node below
//! `ActionResponse`, deletes it, and creates it again as a directory for the answers. The action
//! has the same name.

use std::time::SystemTime;

use super::forms::{ProxyForm, action_json};
use super::{Failure, Flavour, OldDashboard};
use crate::wait::DEADLINE;
use crate::zookeeper::{Lifetime, NodeAcl};

/// A published action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishedAction {
    /// The name of its node.
    pub sequence: String,
    /// The online proxies.
    pub receivers: Vec<ProxyForm>,
}

impl OldDashboard {
    /// Publishes an action for all online proxies, and waits until all of them have answered.
    ///
    /// # Errors
    /// There are fences of other proxies, so the action was not published; or a proxy did not
    /// answer and was marked offline.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn confirmed(&self, kind: &str, target: &str) -> Result<PublishedAction, Failure> {
        self.check_fences()?;
        let action = self.publish(kind, target);
        self.wait_answers(&action)?;
        Ok(action)
    }

    /// Checks that the dashboard can change slots. This requires that all fences belong to online
    /// proxies, and that these answer.
    ///
    /// # Panics
    /// When it cannot.
    pub fn check_confirms(&self) {
        if let Err(failure) = self.confirmed("slot_changed", &self.slot(0).json()) {
            panic!("the dashboard cannot change a slot: {failure}");
        }
    }

    /// Publishes an action for all online proxies without waiting.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn publish(&self, kind: &str, target: &str) -> PublishedAction {
        let receivers = self.online_proxies();
        let texts: Vec<String> = receivers.iter().map(ProxyForm::json).collect();
        PublishedAction { sequence: self.publish_to(kind, target, &texts), receivers }
    }

    /// Publishes an action for these receivers and returns its name.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn publish_to(&self, kind: &str, target: &str, receivers: &[String]) -> String {
        let action = action_json(kind, target, receivers, now_seconds());
        let responses = self.path("ActionResponse/");
        let numbered = self.client.create(&responses, &action, Lifetime::Sequential, NodeAcl::File);
        self.client.delete(&numbered);
        self.client.create(&numbered, &action, Lifetime::Persistent, NodeAcl::Directory);
        let sequence = numbered.rsplit('/').next().unwrap_or_default().to_owned();
        let path = self.path(&format!("actions/{sequence}"));
        self.client.create(&path, &action, Lifetime::Persistent, NodeAcl::File);
        sequence
    }

    /// Waits for an action.
    ///
    /// # Panics
    /// When there is none in time.
    pub fn wait_action(&self) {
        let is_there = |names: &[String]| !names.is_empty();
        let waited = self.client.wait_children(&self.path("actions"), DEADLINE, is_there);
        assert!(waited.is_ok(), "nobody was notified of anything");
    }

    /// Returns the proxies that have answered, in order.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    #[must_use]
    pub fn answers(&self, sequence: &str) -> Vec<String> {
        self.client.children(&self.path(&format!("ActionResponse/{sequence}")))
    }

    /// Waits until all receivers have answered.
    ///
    /// # Errors
    /// Some have not answered in time, and the dashboard has marked proxies offline.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn wait_answers(&self, action: &PublishedAction) -> Result<(), Failure> {
        let mut wanted: Vec<String> =
            action.receivers.iter().map(|proxy| proxy.id.clone()).collect();
        wanted.sort_unstable();
        let is_enough = |answers: &[String]| {
            if self.flavour.wants_exact_answers() {
                answers == wanted
            } else {
                wanted.iter().all(|id| answers.contains(id))
            }
        };
        let path = self.path(&format!("ActionResponse/{}", action.sequence));
        let waited = self.client.wait_children(&path, self.confirm_limit, is_enough);
        let Err(answers) = waited else {
            return Ok(());
        };
        let culprits = self.culprits(&wanted, &answers);
        for id in &culprits {
            // Errors are ignored, because the call has failed anyway.
            let _ = self.mark_offline(id);
        }
        Err(Failure::Silent(culprits))
    }

    /// Returns the proxies that this type of dashboard marks offline.
    fn culprits(&self, wanted: &[String], answers: &[String]) -> Vec<String> {
        match self.flavour {
            // It counts the answers, and marks the remaining proxies of its list offline.
            Flavour::Codis192 => wanted.get(answers.len()..).unwrap_or_default().to_vec(),
            // It creates the list after an answer.
            Flavour::Reborn if answers.is_empty() => Vec::new(),
            Flavour::Codis198 | Flavour::Codis20 | Flavour::Reborn => {
                wanted.iter().filter(|id| !answers.contains(id)).cloned().collect()
            }
        }
    }

    /// Deletes all but the latest actions and their answers. Keeps 500 more than requested.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn collect_garbage(&self, keep: usize) {
        self.collect_all_but(keep + 500);
    }

    /// The same, but keeps exactly the requested number, as the deletion by age may do.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn collect_all_but(&self, keep: usize) {
        let names = self.client.children(&self.path("actions"));
        let old = names.len().saturating_sub(keep);
        for name in names.iter().take(old) {
            self.client.delete(&self.path(&format!("actions/{name}")));
            let response = self.path(&format!("ActionResponse/{name}"));
            if !self.client.children(&response).is_empty() {
                // From now on, proxies cannot answer.
                self.client.close(&response);
            }
            self.client.delete_directory(&response);
        }
    }

    /// Creates this number of old actions for these receivers, without answers.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn create_history(&self, count: usize, receivers: &[String]) {
        let action = action_json("slot_changed", "{\"id\":0}", receivers, now_seconds());
        let nodes = |directory: &'static str| {
            let action = action.clone();
            (0..count).map(move |number| (format!("{directory}/{number:010}"), action.clone()))
        };
        let placed = |(name, data): (String, String)| (self.path(&name), data);
        self.client.create_many(nodes("ActionResponse").map(placed));
        self.client.create_many(nodes("actions").map(placed));
    }
}

/// Returns the time in the format of actions.
fn now_seconds() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}
