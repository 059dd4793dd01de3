//! Changes that need several transactions. They are stored completely or not at all.
//!
//! ```text
//! the plan: all new nodes ──► the transactions ──► the plan is emptied
//! ```
//!
//! The next leader completes a plan that it finds. If another program has changed one of the nodes since, such as a
//! codis-dashboard, the rest of the plan could be wrong, so it is dropped.
//!
//! Bounds: a plan is a node, so it has at most [`coordinator::DATA_BYTES_MAX`] bytes: about 3000 slots and groups.

use std::collections::BTreeMap;

use coordinator::{CoordinatorError, NodePath};
use serde::{Deserialize, Serialize};

use super::{Document, Store};

/// A node with its new data; `None`: it is deleted.
pub(super) type NewNode = (NodePath, Option<Vec<u8>>);

/// A node of a plan.
#[derive(Serialize, Deserialize)]
struct PlannedNode {
    path: String,
    data: Option<String>,
    /// The version that it replaces; `None`: the node is new.
    version: Option<i64>,
}

/// What a new leader has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// The last change is complete.
    Nothing,
    /// A change was incomplete and is complete now.
    Completed,
    /// A change stays incomplete, because another program has changed the product since.
    Outdated,
}

impl Store {
    /// Writes nodes in several transactions.
    pub(super) async fn write_planned(&self, nodes: Vec<NewNode>) -> Result<(), CoordinatorError> {
        self.save_document(Document::Plan, self.plan(&nodes)).await?;
        self.write_parts(nodes).await?;
        self.save_document(Document::Plan, Vec::new()).await
    }

    pub(super) fn plan(&self, nodes: &[NewNode]) -> Vec<u8> {
        let versions = self.versions.borrow();
        let planned = nodes.iter().map(|(path, data)| PlannedNode {
            path: path.as_str().to_owned(),
            data: data.as_deref().map(|data| String::from_utf8_lossy(data).into_owned()),
            version: versions.get(path).map(|version| version.0),
        });
        serde_json::to_vec(&planned.collect::<Vec<_>>()).unwrap_or_default()
    }

    pub(super) async fn write_parts(&self, nodes: Vec<NewNode>) -> Result<(), CoordinatorError> {
        for part in nodes.chunks(self.changes_max) {
            self.write_nodes(part.to_vec()).await?;
        }
        Ok(())
    }

    /// Completes the change of an earlier leader. A new leader calls this function first.
    pub(crate) async fn complete_plan(&self) -> Result<Found, CoordinatorError> {
        self.check_format().await?;
        let plan: Vec<PlannedNode> =
            self.load_required(Document::Plan, "an unfinished change").await?;
        if plan.is_empty() {
            return Ok(Found::Nothing);
        }
        let paths = plan.iter().map(|node| NodePath::new(&node.path));
        let paths = paths.collect::<Result<Vec<_>, _>>()?;
        let stored: BTreeMap<_, _> = self.read_all(paths.clone()).await?.into_iter().collect();
        let mut open = Vec::new();
        for (path, PlannedNode { data, version, .. }) in paths.into_iter().zip(plan) {
            let data = data.map(String::into_bytes);
            if stored.get(&path) == data.as_ref() {
                continue;
            }
            if self.versions.borrow().get(&path).map(|version| version.0) != version {
                self.save_document(Document::Plan, Vec::new()).await?;
                return Ok(Found::Outdated);
            }
            open.push((path, data));
        }
        self.write_parts(open).await?;
        self.save_document(Document::Plan, Vec::new()).await?;
        Ok(Found::Completed)
    }
}

#[cfg(test)]
pub(super) mod tests;
