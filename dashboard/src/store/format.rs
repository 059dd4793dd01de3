//! The format version of a product: the node `format`, with the data `{"format":1}`.
//!
//! It applies to all nodes of the product, which keep the form that Codis and older versions read. A product
//! without the node has format 1. New fields and nodes that older versions may ignore need no new format.

use coordinator::CoordinatorError;
use serde::{Deserialize, Serialize};

use super::{Document, Store};
use crate::product::ProductChange;

/// The newest format that this version reads. Only a product with placement rules has it.
const FORMAT: u64 = 2;

#[derive(Serialize, Deserialize)]
struct FormatNode {
    format: u64,
}

fn encoded(has_rules: bool) -> Vec<u8> {
    serde_json::to_vec(&FormatNode { format: if has_rules { FORMAT } else { 1 } })
        .unwrap_or_default()
}

/// The node after some changes, if they concern it.
pub(super) fn after(changes: &[ProductChange]) -> Option<Vec<u8>> {
    changes.iter().rev().find_map(|change| match change {
        ProductChange::Placement(rules) => Some(encoded(!rules.is_empty())),
        _ => None,
    })
}

impl Store {
    /// Refuses a product with a newer format, and stores the format of a product without one.
    pub(super) async fn check_format(&self) -> Result<(), CoordinatorError> {
        let data = self.load_document(Document::Format).await?;
        if data.is_empty() {
            return self.save_document(Document::Format, encoded(false)).await;
        }
        let path = self.document(Document::Format)?;
        match serde_json::from_slice(&data) {
            Ok(FormatNode { format }) if format > FORMAT => {
                let what = format!("the product of node `{path}`");
                Err(CoordinatorError::Newer { what, format, known: FORMAT })
            }
            Ok(_) => Ok(()),
            Err(error) => Err(CoordinatorError::Value {
                path,
                expected: "a format",
                cause: error.to_string(),
            }),
        }
    }
}
