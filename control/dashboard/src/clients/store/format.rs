//! The format version of a product: the node `format`, with the data `{"format":1}`.
//!
//! The version applies to all nodes of the product, which keep the form that Codis and older versions read. A
//! product without the node has format 1. New fields and nodes that older versions may ignore need no new
//! format.

use coordinator::codis3::token_of_name;
use coordinator::{CoordinatorError, NodePath};
use routing::placement::JOINS_FORMAT;
use serde::{Deserialize, Serialize};

use super::plan::NewNode;
use super::{Document, Store};
use crate::product::ProductChange;

/// The newest format that this version reads.
const FORMAT: u64 = JOINS_FORMAT;

/// The format for durable writes and imports. `RuleSet::stored_format` has the others.
const DURABLE_FORMAT: u64 = 4;

/// The *notice* keeps out Codis and Keyway 0.1.1, which ignore the format. It is stored as the node
/// of a proxy, so they find this text instead of a proxy, and cannot read the product.
const NOTICE: &[u8] = br#""this product has placement rules, which need Keyway 0.2 or later""#;
const DURABLE_NOTICE: &[u8] =
    br#""this product has durable writes or an import, which need Keyway 0.3 or later""#;
const JOINS_NOTICE: &[u8] =
    br#""this product has rules with `@join:`, which need Keyway 0.4 or later""#;
const NOTICE_TOKEN: &str = "placement-rules";

#[derive(Serialize, Deserialize)]
struct FormatNode {
    format: u64,
    /// The coordinator that has the product now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    moved_to: Option<String>,
}

fn encoded(format: u64) -> Vec<u8> {
    serde_json::to_vec(&FormatNode { format, moved_to: None }).unwrap_or_default()
}

/// Whether a node among those of the proxies is the notice.
pub(crate) fn is_notice(path: &NodePath) -> bool {
    token_of_name(path.name()) == Some(NOTICE_TOKEN)
}

impl Store {
    /// The formats that the placement rules, the durability and an import need after some changes,
    /// in this order.
    pub(super) fn formats_after(&self, changes: &[ProductChange]) -> [u64; 3] {
        // Format 1 is enough while durable writes are off, or the product is open.
        let durable_unless = |is_unused| if is_unused { 1 } else { DURABLE_FORMAT };
        changes.iter().fold(
            self.formats.get(),
            |[rules, durability, access], change| match change {
                ProductChange::Placement(new) => [new.stored_format(), durability, access],
                ProductChange::Durability(new) => {
                    [rules, durable_unless(new.mode.is_off()), access]
                }
                ProductChange::Access(new) => [rules, durability, durable_unless(new.is_open())],
                _ => [rules, durability, access],
            },
        )
    }

    /// The new node of the format and the new notice after some changes. Empty if the changes leave all
    /// formats as they are.
    pub(super) fn format_nodes(
        &self,
        changes: &[ProductChange],
    ) -> Result<Vec<NewNode>, CoordinatorError> {
        let formats = self.formats_after(changes);
        if formats == self.formats.get() {
            return Ok(Vec::new());
        }
        let format = formats.into_iter().max().unwrap_or(1);
        let text = match format {
            JOINS_FORMAT => JOINS_NOTICE,
            DURABLE_FORMAT => DURABLE_NOTICE,
            _ => NOTICE,
        };
        let notice = (self.paths.proxy(NOTICE_TOKEN)?, (format > 1).then(|| text.to_vec()));
        Ok(vec![(self.document(Document::Format)?, Some(encoded(format))), notice])
    }

    /// Keeps all versions from using this copy of the product.
    pub(super) async fn mark_moved(&self, place: String) -> Result<(), CoordinatorError> {
        let notice = serde_json::to_vec(&format!("this product has moved to {place}")).ok();
        let node =
            serde_json::to_vec(&FormatNode { format: DURABLE_FORMAT, moved_to: Some(place) }).ok();
        self.write_nodes(vec![
            (self.document(Document::Format)?, node),
            (self.paths.proxy(NOTICE_TOKEN)?, notice),
        ])
        .await
    }

    pub(super) async fn moved_to(&self) -> Result<Option<String>, CoordinatorError> {
        let node =
            serde_json::from_slice::<FormatNode>(&self.load_document(Document::Format).await?);
        Ok(node.ok().and_then(|node| node.moved_to))
    }

    /// Refuses a product with a newer format, and stores the format of a product without one.
    pub(super) async fn check_format(&self) -> Result<(), CoordinatorError> {
        let data = self.load_document(Document::Format).await?;
        if data.is_empty() {
            return self.save_document(Document::Format, encoded(1)).await;
        }
        let path = self.document(Document::Format)?;
        match serde_json::from_slice(&data) {
            Ok(FormatNode { moved_to: Some(place), .. }) => Err(CoordinatorError::Moved { place }),
            Ok(FormatNode { format, .. }) if format > FORMAT => {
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
