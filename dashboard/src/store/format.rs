//! The format version of a product: the node `format`, with the data `{"format":1}`.
//!
//! It applies to all nodes of the product, which keep the form that Codis and older versions read. A product
//! without the node has format 1. New fields and nodes that older versions may ignore need no new format.

use coordinator::CoordinatorError;
use serde::{Deserialize, Serialize};

use super::{Document, Store};

/// The format that this version writes, and the newest one that it reads.
const FORMAT: u64 = 1;

#[derive(Serialize, Deserialize)]
struct FormatNode {
    format: u64,
}

impl Store {
    /// Refuses a product with a newer format, and stores the format of a product without one.
    pub(super) async fn check_format(&self) -> Result<(), CoordinatorError> {
        let data = self.load_document(Document::Format).await?;
        if data.is_empty() {
            let data = serde_json::to_vec(&FormatNode { format: FORMAT }).unwrap_or_default();
            return self.save_document(Document::Format, data).await;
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
