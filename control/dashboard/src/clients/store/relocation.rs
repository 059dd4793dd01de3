//! Takes a product from its directory to a coordinator, while the proxies keep serving.
//!
//! ```text
//! lead in the directory ─► lead in the coordinator ─► write the product in one change ─► mark the directory as moved
//! ```
//!
//! The move can be repeated after a crash: the generations show whether the coordinator has the product
//! already.

use std::path::PathBuf;

use admin_api::http::HttpClient;
use coordinator::codis3::{Dashboard, Paths};
use coordinator::{CoordinatorError, NodePath, Timeouts, Version};
use slog::{Logger, info};
use thiserror::Error;

use super::election::{Elected, elect};
use super::place::Place;
use super::{Document, Store, TermNode};
use crate::product::{Product, ProductChange};

/// Why a product cannot be read or moved.
#[derive(Debug, Error)]
pub enum RelocationError {
    /// A store has failed.
    #[error(transparent)]
    Store(#[from] CoordinatorError),
    /// An operator has to change something.
    #[error("{0}")]
    Refused(String),
}

/// The move of a product from its directory to a coordinator.
pub struct Relocation {
    /// The name of the product.
    pub product_name: String,
    /// Where the product was stored before it had a coordinator.
    pub directory: PathBuf,
    /// Where the product belongs now.
    pub place: Place,
}

impl Relocation {
    /// Reads the current product from the store that has it.
    ///
    /// # Errors
    /// A store fails, or both have different products.
    pub async fn read(&self) -> Result<Product, RelocationError> {
        let store = self.open(&self.place).await?;
        if let Some(place) = store.moved_to().await? {
            return Err(RelocationError::Refused(CoordinatorError::Moved { place }.to_string()));
        }
        let mut product = store.load().await?;
        if let Some((old, former)) = self.former().await?
            && store.load_document(Document::Plan).await?.is_empty()
            && self.needs_product(&old, &store, &product)?
        {
            product = former;
        }
        let _ = store.coordinator.close().await;
        Ok(product)
    }

    /// Whether the directory has a product that has not moved yet.
    pub async fn is_pending(&self) -> bool {
        !matches!(self.former().await, Ok(None))
    }

    /// Moves the product, if that is pending.
    ///
    /// # Errors
    /// As for [`Self::read`], or another dashboard leads.
    pub async fn run(&self, own: &Dashboard, log: &Logger) -> Result<(), RelocationError> {
        let Some((mut old, _)) = self.former().await? else { return Ok(()) };
        let product = old.lead(own, log).await?;
        let mut new = self.open(&self.place).await?;
        let copied = async {
            if new.load().await?.groups().next().is_some()
                && new.generations().includes(old.generations().current())
            {
                return Ok(());
            }
            let found = new.lead(own, log).await?;
            if self.needs_product(&old, &new, &found)? {
                new.take_over(&old, &found, &product).await?;
            }
            Ok::<_, RelocationError>(())
        };
        let copied = copied.await;
        let _ = new.coordinator.close().await;
        copied?;
        old.mark_moved(self.place.to_string()).await?;
        info!(log, "the product has moved";
            "from" => %self.directory.display(), "to" => %self.place);
        Ok(())
    }

    /// A store that cannot write before [`Store::lead`].
    async fn open(&self, place: &Place) -> Result<Store, CoordinatorError> {
        let term =
            TermNode { path: NodePath::root().child("no-epoch")?, version: Version(0), number: 0 };
        Ok(Store::new(
            place.connect(Timeouts::default()).await?,
            Paths::new(&self.product_name)?,
            term,
            place.changes_max(),
        ))
    }

    /// The store of the directory with its product, if that has groups and has not moved yet.
    async fn former(&self) -> Result<Option<(Store, Product)>, CoordinatorError> {
        if !matches!(self.place, Place::Coordinator { .. }) || !self.directory.exists() {
            return Ok(None);
        }
        let store = self.open(&Place::Directory(self.directory.clone())).await?;
        let product = store.load().await?;
        let is_used = store.moved_to().await?.is_none() && product.groups().next().is_some();
        Ok(is_used.then_some((store, product)))
    }

    /// Whether the new store has no product yet. Fails if it has one that does not continue the
    /// product of the old store.
    fn needs_product(
        &self,
        old: &Store,
        new: &Store,
        found: &Product,
    ) -> Result<bool, RelocationError> {
        let is_empty = found.groups().next().is_none();
        if is_empty || new.generations().includes(old.generations().current()) {
            return Ok(is_empty);
        }
        Err(RelocationError::Refused(format!(
            "{} and `{}` have different products with the name `{}`: use another coordinator, \
             or remove that directory if its product is not needed",
            self.place,
            self.directory.display(),
            self.product_name
        )))
    }
}

impl Store {
    async fn lead(&mut self, own: &Dashboard, log: &Logger) -> Result<Product, RelocationError> {
        let http = HttpClient::new(Timeouts::default().connect);
        self.term = match elect(&self.coordinator, &self.paths, own, &http, log).await? {
            Elected::Leader(term) => term,
            Elected::Follower(other, _) => {
                return Err(RelocationError::Refused(format!(
                    "the product cannot move while the dashboard {} leads: stop it",
                    other.admin_addr
                )));
            }
        };
        self.complete_plan().await?;
        Ok(self.load().await?)
    }

    async fn take_over(
        &self,
        old: &Self,
        found: &Product,
        product: &Product,
    ) -> Result<(), CoordinatorError> {
        let documents = [
            Document::Events,
            Document::Migrations,
            Document::Failovers,
            Document::Maintenance,
            Document::NewerProxies,
            Document::Departed,
            Document::KeyUsage,
            Document::Import,
            Document::ConfirmedRules,
            Document::SyncDelays,
            Document::Backup,
            Document::BackupStatus,
        ];
        for name in
            documents.into_iter().chain(product.groups().map(|group| Document::History(group.id)))
        {
            let data = old.load_document(name).await?;
            if !data.is_empty() {
                self.overwrite_document(name, data).await?;
            }
        }
        let mut changes = found.changes_to(product);
        if product.access() != found.access() {
            // `changes_to` does not include the access. Without it, clients could use the
            // incomplete keys of an import or of a load.
            changes.push(ProductChange::Access(product.access()));
        }
        changes.extend(
            product
                .proxies()
                .into_iter()
                .map(|proxy| ProductChange::Proxy(Box::new(proxy.clone()))),
        );
        let accepted = self.generations.replace(old.generations()).current();
        self.supersede(&changes, &[accepted], &[]).await
    }
}

#[cfg(test)]
mod tests;
