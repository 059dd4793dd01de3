//! Transactions in etcd: read the nodes, apply the changes to a copy, and write if nothing has
//! changed in the meantime.
//!
//! ```text
//!   read the nodes at one revision
//!      └─► apply the changes to a copy ──► impossible: return the error
//!             └─► write, on condition that the nodes have not changed ──► done
//!                    └─► they have changed: start again
//! ```
//!
//! Bound: the time limit of the call ends the attempts.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::Connection;
use super::messages::Compare;
use super::messages::KeyValue;
use super::messages::PutRequest;
use super::messages::RangeRequest;
use super::messages::RequestOp;
use super::messages::TxnRequest;
use crate::Change;
use crate::CoordinatorError;
use crate::NodePath;
use crate::tree::Known;
use crate::tree::SessionId;
use crate::tree::Tree;

/// A copy of the nodes that the changes concern.
struct Copy {
    revision: i64,
    tree: Tree,
    /// The nodes that were read, with the revision of their last change; 0 if the node does not
    /// exist.
    nodes: BTreeMap<NodePath, i64>,
    /// The counters that were read, by their parent node, with the revision of their last change; 0 if the
    /// counter does not exist.
    counters: BTreeMap<NodePath, i64>,
}

impl Connection {
    /// Applies all changes in one transaction.
    pub(super) async fn commit(
        &self,
        changes: &[Change],
    ) -> Result<Vec<NodePath>, CoordinatorError> {
        let mut attempt = 0;
        loop {
            let copy = self.copy(changes, attempt).await?;
            let mut tried = copy.tree.clone();
            let paths = tried.apply(changes, owner(self.lease).unwrap_or_default())?;
            let transaction = self.transaction(changes, &paths, &copy, &tried)?;
            let answer = self.client.write(transaction).await;
            let answer = answer.map_err(|error| {
                let first =
                    changes.first().map_or_else(NodePath::root, |first| first.path().clone());
                self.fault(&error, "change", &first)
            })?;
            if answer.succeeded {
                return Ok(paths);
            }
            attempt += 1;
        }
    }

    /// Reads the nodes of the changes, their parents, the children of nodes to delete, and
    /// counters.
    async fn copy(&self, changes: &[Change], attempt: u64) -> Result<Copy, CoordinatorError> {
        let nodes: Vec<NodePath> = touched(changes).into_iter().collect();
        let parents: Vec<NodePath> = sequential_parents(changes).into_iter().collect();
        let deleted = changes.iter().filter_map(|change| match change {
            Change::Delete { path, .. } => Some(path),
            _ => None,
        });
        // Each change may delete a node and its counter. Reading one key more than that is enough
        // to show whether a node still has a child afterwards.
        let limit = i64::try_from(changes.len() * 2 + 1).unwrap_or(i64::MAX);
        let below =
            deleted.map(|path| RangeRequest { limit, ..RangeRequest::keys_below(&path.prefix()) });
        let mut ranges: Vec<_> =
            nodes.iter().map(|path| RangeRequest::key(path.as_str())).collect();
        ranges.extend(parents.iter().map(|parent| RangeRequest::key(&counter(parent))));
        ranges.extend(below);

        let first = changes.first().map_or_else(NodePath::root, |first| first.path().clone());
        let (revision, found) = self.ranges(ranges, "change", &first).await?;
        let mut found = found.into_iter();
        let mut copy = Copy {
            revision,
            tree: Tree::default(),
            nodes: BTreeMap::new(),
            counters: BTreeMap::new(),
        };
        for path in nodes {
            let kv = found.next().and_then(|kvs| kvs.into_iter().next());
            if let Some(kv) = &kv {
                copy.tree.learn(&path, known(kv));
            }
            copy.nodes.insert(path, kv.map_or(0, |kv| kv.mod_revision));
        }
        for parent in parents {
            let kv = found.next().and_then(|kvs| kvs.into_iter().next());
            let count = kv
                .as_ref()
                .and_then(|kv| str::from_utf8(&kv.value).ok()?.parse().ok())
                .unwrap_or(0);
            copy.counters.insert(parent.clone(), kv.map_or(0, |kv| kv.mod_revision));
            if let Some(mut known) = copy.tree.known(&parent) {
                // The transaction fails if a node has the name with this number already. So each
                // further attempt skips one more number.
                known.children_ever = count + attempt;
                copy.tree.learn(&parent, known);
            }
        }
        for kv in found.flatten() {
            let path = kv.key_text().and_then(|key| NodePath::new(key).ok());
            if let Some(path) = path.filter(|path| copy.tree.known(path).is_none()) {
                copy.tree.learn(&path, known(&kv));
            }
        }
        Ok(copy)
    }

    /// The transaction that turns the copy into the tree with the changes.
    fn transaction(
        &self,
        changes: &[Change],
        paths: &[NodePath],
        copy: &Copy,
        tried: &Tree,
    ) -> Result<TxnRequest, CoordinatorError> {
        let mut conditions: Vec<_> = copy
            .nodes
            .iter()
            .map(|(path, read)| Compare::changed_at(path.as_str(), *read))
            .collect();
        conditions.extend(
            copy.counters.iter().map(|(path, read)| Compare::changed_at(&counter(path), *read)),
        );
        let mut writes = Vec::new();
        let named: BTreeSet<_> = copy.nodes.keys().chain(paths).collect();
        for path in named {
            if !copy.nodes.contains_key(path) {
                // The name of this node comes from the counter, so the node was not read before.
                // The revision 0 demands that it does not exist.
                conditions.push(Compare::changed_at(path.as_str(), 0));
            }
            match (copy.tree.known(path), tried.known(path)) {
                (None, Some(new)) => {
                    let lease = new.owner.map_or(0, |_| self.lease);
                    let put = PutRequest::new(path.as_str(), new.data);
                    writes.push(RequestOp::put(PutRequest { lease, ..put }));
                }
                (Some(old), Some(new)) if new.created != old.created => {
                    let cause =
                        format!("etcd cannot delete and create `{path}` in one transaction");
                    return Err(CoordinatorError::Broken { cause });
                }
                (Some(old), Some(new)) if new.version != old.version => {
                    // The root has no key, so it cannot have data.
                    if path == &NodePath::root() {
                        return Err(CoordinatorError::Denied { path: path.clone() });
                    }
                    // A node of a session remains bound to it, even if another client writes it.
                    let put = PutRequest::new(path.as_str(), new.data);
                    writes.push(RequestOp::put(PutRequest { ignore_lease: true, ..put }));
                }
                (Some(_), None) => {
                    // No child may have been created since the read: etcd itself would delete the
                    // parent.
                    conditions.push(Compare::unchanged_below(&path.prefix(), copy.revision));
                    writes.push(RequestOp::delete(path.as_str()));
                    writes.push(RequestOp::delete(&counter(path)));
                }
                (Some(_), Some(_)) | (None, None) => {}
            }
        }
        for parent in sequential_parents(changes) {
            if let Some(known) = tried.known(&parent) {
                let count = known.children_ever.to_string().into();
                writes.push(RequestOp::put(PutRequest::new(&counter(&parent), count)));
            }
        }
        Ok(TxnRequest { compare: conditions, success: writes })
    }
}

/// The key of the counter for sequential children. It is below their parent, for users that are limited to a prefix.
fn counter(parent: &NodePath) -> String {
    format!("{}/sequence", parent.prefix())
}

fn sequential_parents(changes: &[Change]) -> BTreeSet<NodePath> {
    let parents = changes.iter().filter_map(|change| match change {
        Change::CreateSequential { parent, .. } => Some(parent.clone()),
        _ => None,
    });
    parents.collect()
}

/// The nodes of the changes, and the parents of nodes to create or delete.
fn touched(changes: &[Change]) -> BTreeSet<NodePath> {
    let mut touched = BTreeSet::new();
    for change in changes {
        touched.insert(change.path().clone());
        if let Change::Create { path, .. } | Change::Delete { path, .. } = change {
            // The root has no key, and a user may lack the permission to look for one.
            touched.extend(path.parent().filter(|parent| *parent != NodePath::root()));
        }
    }
    touched
}

fn known(kv: &KeyValue) -> Known {
    Known {
        data: kv.value.clone(),
        version: kv.version - 1,
        created: kv.create_revision,
        owner: owner(kv.lease),
        children_ever: 0,
    }
}

/// The session id of a lease; `None` for 0.
fn owner(lease: i64) -> Option<SessionId> {
    (lease != 0).then(|| lease.cast_unsigned())
}
