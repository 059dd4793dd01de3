//! Decodes the documents of a product, and tells a missing one from a damaged one.
//!
//! | a damaged document                                       | effect                                                      |
//! |----------------------------------------------------------|-------------------------------------------------------------|
//! | keys could be lost without it ([`Store::load_required`]) | no dashboard leads, and each names the node                 |
//! | the leader can learn it again ([`Store::load_optional`]) | the leader begins without it, and reports that as a problem |
//!
//! Bounds: one entry for each document.

use coordinator::{CoordinatorError, NodePath};
use serde::de::DeserializeOwned;

use super::{Document, Store};
use crate::product::Lineage;

/// An empty node is a document without content.
fn decode<T: DeserializeOwned + Default>(data: &[u8]) -> Result<T, serde_json::Error> {
    if data.is_empty() { Ok(T::default()) } else { serde_json::from_slice(data) }
}

impl Store {
    /// Reads a document without which keys could be lost. `expected` names its content for the error.
    pub(crate) async fn load_required<T: DeserializeOwned + Default>(
        &self,
        name: Document,
        expected: &'static str,
    ) -> Result<T, CoordinatorError> {
        let path = self.document(name)?;
        decode(&self.load_document(name).await?).map_err(|error| {
            let cause =
                format!("{error}. Correct it, or delete it to give up what it has recorded");
            CoordinatorError::Value { path, expected, cause }
        })
    }

    /// Reads a document that a leader can do without. A damaged one is listed in [`Self::damaged`].
    pub(crate) async fn load_optional<T: DeserializeOwned + Default>(
        &self,
        name: Document,
    ) -> Result<T, CoordinatorError> {
        let data = self.load_document(name).await?;
        Ok(self.decode_or_note(self.document(name)?, &data).unwrap_or_default())
    }

    /// Reads the lineages of these groups at the same time. Returns those that exist, and are not damaged.
    pub(crate) async fn load_lineages(
        &self,
        groups: &[u16],
    ) -> Result<Vec<Lineage>, CoordinatorError> {
        let paths = groups.iter().map(|group| self.document(Document::History(*group)));
        let nodes = self.read_all(paths.collect::<Result<_, _>>()?).await?.into_iter();
        let lineages = nodes.filter_map(|(path, data)| self.decode_or_note(path, &data).flatten());
        Ok(lineages.collect())
    }

    /// The documents that this leader could not decode, each with the cause.
    pub(crate) fn damaged(&self) -> Vec<(NodePath, String)> {
        Vec::from_iter(self.damaged.borrow().clone())
    }

    fn decode_or_note<T: DeserializeOwned + Default>(
        &self,
        path: NodePath,
        data: &[u8],
    ) -> Option<T> {
        match decode(data) {
            Ok(value) => Some(value),
            Err(error) => {
                self.damaged.borrow_mut().insert(path, error.to_string());
                None
            }
        }
    }
}
