//! Reads and writes a product in the coordinator.
//!
//! Every write is a transaction that also checks the term of the leader (`election.rs`) and the versions of
//! the nodes that were read. So a leader that was replaced cannot write, and neither can one whose copy of the
//! product is out of date, because another program has changed a node.
//!
//! After an error that leaves the outcome open, the leader resigns, and the next one reads everything again.
//!
//! Bounds: a coordinator limits the nodes of a transaction. Larger changes consist of several ones, see `store/plan.rs`.

pub(crate) mod election;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use admin_api::generation::{Generation, Generations};
use coordinator::codis3::{self, GroupId, Paths, Stored};
use coordinator::{
    Change as NodeChange, Coordinator, CoordinatorError, Lifetime, NodePath, Permissions,
    SessionState, Version,
};

use crate::product::{KEY_SPACE, Product, ProductChange};

mod documents;
mod format;
pub(crate) mod place;
mod plan;
mod reading;
pub(crate) mod relocation;

pub(crate) use self::format::is_notice;
pub(crate) use self::plan::Found;

/// A node that only Keyway uses.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Document {
    /// The event log.
    Events,
    /// Whether migrations are paused, and their limits.
    Migrations,
    /// The last failovers.
    Failovers,
    /// Which proxies need a lease.
    Leases,
    /// Servers in maintenance.
    Maintenance,
    /// A change that needs several transactions.
    Plan,
    /// The format version of all nodes of the product.
    Format,
    /// The placement rules.
    Placement,
    /// The pending rules that all proxies have confirmed.
    ConfirmedRules,
    /// What the proxies have recorded about the keys of their clients.
    KeyUsage,
    /// The mode for durable writes, and the in-sync sets.
    Durability,
    /// What clients may do.
    Access,
    /// The sources of an import.
    Import,
    /// The time of the last backup of the keys.
    Backup,
    /// The size of the last backup, and the last failures.
    BackupStatus,
    /// The `repl-diskless-sync-delay` of the primaries on which a backup may have changed it.
    SyncDelays,
    /// The generations that the product has had.
    Generations,
    /// The proxies whose slots are newer than the product.
    NewerProxies,
    /// The proxies that have signed off, and are added again when they return.
    Departed,
    /// What is known of the data of a group.
    History(u16),
}

/// A document with its new data. `None` deletes it, if it was read.
pub(crate) type NewDocument = (Document, Option<Vec<u8>>);

impl Document {
    pub(crate) fn path(self, paths: &Paths) -> Result<NodePath, CoordinatorError> {
        let name = match self {
            Self::Events => "events",
            Self::Migrations => "migrations",
            Self::Failovers => "failovers",
            Self::Leases => "leased",
            Self::Maintenance => "maintenance",
            Self::Plan => "plan",
            Self::Format => "format",
            Self::Placement => "placement",
            Self::ConfirmedRules => "confirmed-rules",
            Self::KeyUsage => "key-usage",
            Self::Durability => "durability",
            Self::Access => "access",
            Self::Import => "import",
            Self::Backup => "backup",
            Self::BackupStatus => "backup-status",
            Self::SyncDelays => "sync-delays",
            Self::Generations => "generations",
            Self::NewerProxies => "newer",
            Self::Departed => "departed",
            Self::History(group) => &format!("history-{group:04}"),
        };
        paths.dashboard().parent().unwrap_or_else(NodePath::root).child(name)
    }
}

/// The node that every new leader changes when its term begins. Stored files and the API call its number `epoch`.
#[derive(Clone, Debug)]
pub(crate) struct TermNode {
    pub(crate) path: NodePath,
    pub(crate) version: Version,
    /// Greater than that of every earlier leader.
    pub(crate) number: u64,
}

/// Reads and writes one product in the coordinator.
pub(crate) struct Store {
    coordinator: Arc<dyn Coordinator>,
    paths: Paths,
    term: TermNode,
    /// The maximum number of nodes in a transaction.
    changes_max: usize,
    /// The versions of all known nodes.
    versions: RefCell<BTreeMap<NodePath, Version>>,
    generations: RefCell<Generations>,
    /// The documents that did not decode, with the causes.
    damaged: RefCell<BTreeMap<NodePath, String>>,
    /// The format versions that the placement rules, the durability and an import need, in this order.
    formats: Cell<[u64; 3]>,
    /// A lock keeps all other dashboards away.
    pub(crate) is_exclusive: bool,
}

impl Store {
    pub(crate) fn new(
        coordinator: Arc<dyn Coordinator>,
        paths: Paths,
        term: TermNode,
        changes_max: usize,
    ) -> Self {
        Self {
            coordinator,
            paths,
            term,
            changes_max,
            versions: RefCell::default(),
            generations: RefCell::default(),
            damaged: RefCell::default(),
            formats: Cell::new([1; 3]),
            is_exclusive: false,
        }
    }

    /// The generations that the product has had.
    pub(crate) fn generations(&self) -> Generations {
        self.generations.borrow().clone()
    }

    /// The number of the leader.
    pub(crate) fn term_number(&self) -> u64 {
        self.term.number
    }

    /// Whether the session with the coordinator is connected.
    pub(crate) fn is_connected(&self) -> bool {
        self.coordinator.session().state() == SessionState::Connected
    }

    /// The running dashboards, see `election.rs`.
    pub(crate) async fn dashboards(&self) -> Result<Vec<codis3::Dashboard>, CoordinatorError> {
        read_dashboards(&*self.coordinator, &self.paths).await
    }

    /// Fails if the next change would fail for lack of space.
    pub(crate) async fn check_space(&self) -> Result<(), CoordinatorError> {
        self.coordinator.check_space(&self.term.path).await
    }

    /// The node below which a proxy creates its lease.
    pub(crate) fn lease(&self, token: &str) -> Result<NodePath, CoordinatorError> {
        self.paths.leases().child(token)
    }

    /// Allows a proxy to have a lease.
    pub(crate) async fn allow_lease(&self, token: &str) -> Result<(), CoordinatorError> {
        self.coordinator.create_directory(&self.lease(token)?).await?;
        self.write_lease(token, b"").await.map(drop)
    }

    /// Sets the data of the node that allows a proxy to have a lease, if that node exists. Returns whether
    /// the node had other data.
    pub(crate) async fn write_lease(
        &self,
        token: &str,
        data: &[u8],
    ) -> Result<bool, CoordinatorError> {
        let lease = self.lease(token)?;
        if self.coordinator.read(&lease).await?.is_none_or(|node| node.data == data) {
            return Ok(false);
        }
        let TermNode { path, version, .. } = self.term.clone();
        let set = NodeChange::Set { path: lease, data: data.to_vec(), version: None };
        self.coordinator.multi(&[NodeChange::Check { path, version }, set]).await.map(|_| true)
    }

    /// Ends the permission of a proxy to have a lease. Fails while the proxy has a lease.
    pub(crate) async fn revoke_lease(&self, token: &str) -> Result<(), CoordinatorError> {
        let TermNode { path, version, .. } = self.term.clone();
        let check = NodeChange::Check { path, version };
        let delete = NodeChange::Delete { path: self.lease(token)?, version: None };
        self.coordinator.multi(&[check, delete]).await.map(drop)
    }

    /// Reads the product.
    pub(crate) async fn load(&self) -> Result<Product, CoordinatorError> {
        let mut product = Product::default();
        for directory in [self.paths.slots(), self.paths.groups(), self.paths.proxies()] {
            self.coordinator.create_directory(&directory).await?;
            for (path, bytes) in self.read_directory(&directory).await? {
                if let Some(change) = decode(&path, &bytes)? {
                    product.apply(&[change]);
                }
            }
        }
        let path = self.paths.sentinels();
        if let Some(bytes) = self.read(&path).await? {
            let sentinels = codis3::Sentinels::decode(&path, &bytes)?;
            product.apply(&[ProductChange::Sentinels(sentinels)]);
        }
        let rules =
            ProductChange::Placement(self.load_json(Document::Placement, "placement rules").await?);
        let changes = [
            rules,
            ProductChange::Durability(self.load_json(Document::Durability, "in-sync sets").await?),
            ProductChange::Access(self.load_json(Document::Access, "an access").await?),
        ];
        self.formats.set(self.formats_after(&changes));
        product.apply(&changes);
        // Missing or damaged generations are no error: the proxies then count as newer, and the
        // product is recovered from them.
        self.generations.replace(self.load_optional(Document::Generations).await?);
        Ok(product)
    }

    async fn load_json<T: serde::de::DeserializeOwned + Default>(
        &self,
        name: Document,
        expected: &'static str,
    ) -> Result<T, CoordinatorError> {
        let path = self.document(name)?;
        let Some(bytes) = self.read(&path).await? else { return Ok(T::default()) };
        serde_json::from_slice(&bytes).map_err(|error| CoordinatorError::Value {
            path,
            expected,
            cause: error.to_string(),
        })
    }

    /// Writes changes, in this order, together with their generation and these documents.
    pub(crate) async fn write(
        &self,
        changes: &[ProductChange],
        documents: &[NewDocument],
    ) -> Result<(), CoordinatorError> {
        if changes.is_empty() {
            // The empty transaction still checks the term. The documents are not written without a
            // change.
            return self.write_nodes(Vec::new()).await;
        }
        self.supersede(changes, &[], documents).await
    }

    /// Stores changes and documents of a product that supersedes the generations `accepted` of
    /// another store.
    pub(crate) async fn supersede(
        &self,
        changes: &[ProductChange],
        accepted: &[Generation],
        documents: &[NewDocument],
    ) -> Result<(), CoordinatorError> {
        let mut generations = self.generations();
        generations.count(self.term.number, accepted);
        let encoded = serde_json::to_vec(&generations).unwrap_or_default();
        let documents = documents.iter().cloned().chain([(Document::Generations, Some(encoded))]);
        let nodes = changes.iter().map(|change| self.encode(change));
        let nodes = nodes.chain(self.format_nodes(changes)?.into_iter().map(Ok));
        let nodes = nodes.chain(documents.map(|(name, data)| Ok((self.document(name)?, data))));
        let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
        if nodes.len() > self.changes_max {
            self.write_planned(nodes).await?;
        } else {
            self.write_nodes(nodes).await?;
        }
        self.generations.replace(generations);
        self.formats.set(self.formats_after(changes));
        Ok(())
    }

    /// Writes nodes in one transaction; `None` deletes a node.
    async fn write_nodes(
        &self,
        nodes: Vec<(NodePath, Option<Vec<u8>>)>,
    ) -> Result<(), CoordinatorError> {
        let known = |path: &NodePath| self.versions.borrow().get(path).copied();
        let TermNode { path, version, .. } = self.term.clone();
        let mut writes = vec![NodeChange::Check { path, version }];
        for (path, data) in &nodes {
            let path = path.clone();
            writes.push(match (data.clone(), known(&path)) {
                (Some(data), Some(version)) => {
                    NodeChange::Set { path, data, version: Some(version) }
                }
                (Some(data), None) => NodeChange::Create {
                    path,
                    data,
                    lifetime: Lifetime::Persistent,
                    permissions: Permissions::File,
                },
                (None, Some(version)) => NodeChange::Delete { path, version: Some(version) },
                (None, None) => continue,
            });
        }
        self.coordinator.multi(&writes).await?;
        let mut versions = self.versions.borrow_mut();
        for (path, data) in nodes {
            if data.is_none() {
                versions.remove(&path);
            } else {
                let next = versions.get(&path).map_or(Version(0), |old| Version(old.0 + 1));
                versions.insert(path, next);
            }
        }
        Ok(())
    }

    /// Reads a document that only Keyway uses; empty if there is none.
    pub(crate) async fn load_document(&self, name: Document) -> Result<Vec<u8>, CoordinatorError> {
        Ok(self.read(&self.document(name)?).await?.unwrap_or_default())
    }

    /// Replaces a document.
    pub(crate) async fn save_document(
        &self,
        name: Document,
        data: Vec<u8>,
    ) -> Result<(), CoordinatorError> {
        self.write_nodes(vec![(self.document(name)?, Some(data))]).await
    }

    /// Writes a document, also after a write that was reported as failed but has been executed.
    pub(crate) async fn overwrite_document(
        &self,
        name: Document,
        data: Vec<u8>,
    ) -> Result<(), CoordinatorError> {
        match self.save_document(name, data.clone()).await {
            Err(CoordinatorError::StaleVersion { .. } | CoordinatorError::NodeExists { .. }) => {
                self.load_document(name).await?;
                self.save_document(name, data).await
            }
            saved => saved,
        }
    }

    fn document(&self, name: Document) -> Result<NodePath, CoordinatorError> {
        name.path(&self.paths)
    }

    /// The node of a change with its new data; `None`: it is deleted.
    fn encode(
        &self,
        change: &ProductChange,
    ) -> Result<(NodePath, Option<Vec<u8>>), CoordinatorError> {
        let paths = &self.paths;
        let group = |id: u16| {
            let id = GroupId::new(id).ok_or_else(|| CoordinatorError::Path {
                text: id.to_string(),
                why: "a group id is 1 to 9999",
            })?;
            Ok::<_, CoordinatorError>(paths.group(id))
        };
        Ok(match change {
            ProductChange::Slot(slot) => {
                let id = KEY_SPACE.slot(slot.id).ok_or_else(|| CoordinatorError::Path {
                    text: slot.id.to_string(),
                    why: "it is not a slot",
                })?;
                (paths.slot(id), Some(slot.encode()))
            }
            ProductChange::Group(new) => (group(new.id)?, Some(new.encode())),
            ProductChange::RemoveGroup(id) => (paths.group(*id), None),
            ProductChange::Proxy(proxy) => (paths.proxy(&proxy.token)?, Some(proxy.encode())),
            ProductChange::RemoveProxy(token) => (paths.proxy(token)?, None),
            ProductChange::Sentinels(sentinels) => (paths.sentinels(), Some(sentinels.encode())),
            ProductChange::Durability(new) => (
                self.document(Document::Durability)?,
                Some(serde_json::to_vec(new).unwrap_or_default()),
            ),
            ProductChange::Access(new) => (
                self.document(Document::Access)?,
                Some(serde_json::to_vec(new).unwrap_or_default()),
            ),
            ProductChange::Placement(rules) => (
                self.document(Document::Placement)?,
                Some(serde_json::to_vec(rules).unwrap_or_default()),
            ),
        })
    }
}

/// The running dashboards, see `election.rs`.
pub(crate) async fn read_dashboards(
    coordinator: &dyn Coordinator,
    paths: &Paths,
) -> Result<Vec<codis3::Dashboard>, CoordinatorError> {
    let directory = paths.dashboards();
    let names = coordinator.list(&directory).await?.unwrap_or_default();
    let mut dashboards = Vec::new();
    for name in names {
        let path = directory.child(&name)?;
        if let Some(node) = coordinator.read(&path).await? {
            dashboards.push(codis3::Dashboard::decode(&path, &node.data)?);
        }
    }
    Ok(dashboards)
}

/// The value of a node; `None` for nodes that do not belong to the product.
fn decode(path: &NodePath, bytes: &[u8]) -> Result<Option<ProductChange>, CoordinatorError> {
    let name = path.name();
    Ok(if codis3::slot_of_name(name).is_some() {
        Some(ProductChange::Slot(codis3::Slot::decode(path, bytes)?))
    } else if codis3::group_of_name(name).is_some() {
        Some(ProductChange::Group(codis3::Group::decode(path, bytes)?))
    } else if codis3::token_of_name(name).is_some() && !is_notice(path) {
        Some(ProductChange::Proxy(Box::new(codis3::Proxy::decode(path, bytes)?)))
    } else {
        None
    })
}
