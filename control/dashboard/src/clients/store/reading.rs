//! Reads nodes, and remembers their versions for later writes.
//!
//! Bounds: [`READS_MAX`] calls at a time.

use std::sync::Arc;

use coordinator::{CoordinatorError, NodePath};
use tokio::task::JoinSet;

use super::Store;

const READS_MAX: usize = 64;

impl Store {
    /// Reads all children of a node, in one call if the coordinator can do that.
    pub(super) async fn read_directory(
        &self,
        directory: &NodePath,
    ) -> Result<Vec<(NodePath, Vec<u8>)>, CoordinatorError> {
        let Some(children) = self.coordinator.read_children(directory).await? else {
            let names = self.coordinator.list(directory).await?.unwrap_or_default();
            let paths = names.iter().map(|name| directory.child(name));
            return self.read_all(paths.collect::<Result<_, _>>()?).await;
        };
        let mut nodes = Vec::new();
        for (name, node) in children {
            let path = directory.child(&name)?;
            self.versions.borrow_mut().insert(path.clone(), node.stat.version);
            nodes.push((path, node.data));
        }
        Ok(nodes)
    }

    /// Reads nodes at the same time, so that a new leader starts soon.
    pub(super) async fn read_all(
        &self,
        paths: Vec<NodePath>,
    ) -> Result<Vec<(NodePath, Vec<u8>)>, CoordinatorError> {
        let mut paths = paths.into_iter();
        let mut reads = JoinSet::new();
        let mut nodes = Vec::new();
        loop {
            while reads.len() < READS_MAX
                && let Some(path) = paths.next()
            {
                let coordinator = Arc::clone(&self.coordinator);
                reads.spawn(async move {
                    let node = coordinator.read(&path).await;
                    (path, node)
                });
            }
            let Some(read) = reads.join_next().await else { return Ok(nodes) };
            // A task only fails if the process ends, so the missing node does no harm.
            let Ok((path, node)) = read else { continue };
            if let Some(node) = node? {
                self.versions.borrow_mut().insert(path.clone(), node.stat.version);
                nodes.push((path, node.data));
            }
        }
    }

    pub(super) async fn read(&self, path: &NodePath) -> Result<Option<Vec<u8>>, CoordinatorError> {
        let Some(node) = self.coordinator.read(path).await? else { return Ok(None) };
        self.versions.borrow_mut().insert(path.clone(), node.stat.version);
        Ok(Some(node.data))
    }
}
