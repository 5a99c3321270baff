//! Helpers shared by PubSub node exports and XEP-0227 account exports.

use i18n::StaticText;
use protocol::{Element, ns, stream::tree};
use storage::{ItemStart, PubsubItem, PubsubNode, Storage, StorageError};

/// Maximum size of an imported or exported document, not counting an export's message archive.
///
/// It is large enough for an account that has used up its default quotas for PEP data and offline messages.
pub const DOCUMENT_MAX_BYTES: usize = 32 * 1024 * 1024;

/// Items fetched per database query.
const BATCH_SIZE: u32 = 50;

/// Reads all items in a PubSub node, oldest first, and adds their size to `bytes`.
///
/// # Errors
/// Fails if `bytes` exceeds [`DOCUMENT_MAX_BYTES`], or on a database error.
#[crate::boxed]
pub async fn read_all_items(
    storage: &Storage,
    node: &PubsubNode,
    bytes: &mut usize,
) -> Result<Vec<PubsubItem>, StorageError> {
    let mut items = Vec::new();
    let mut after = 0;
    loop {
        let start = ItemStart::After(after);
        let rows = storage.pubsub().items(node, start, BATCH_SIZE).await?;
        let Some(last) = rows.last() else {
            return Ok(items);
        };
        after = last.ordinal;
        *bytes += rows.iter().map(|item| item.payload.len()).sum::<usize>();
        if *bytes > DOCUMENT_MAX_BYTES {
            return Err(too_large());
        }
        items.extend(rows);
    }
}

/// Builds the `<items/>` element that a client would receive (XEP-0060 §6.5.2).
#[must_use]
pub fn items_element(node: &str, items: &[PubsubItem]) -> Element {
    let items = items.iter().map(|item| {
        Element::new("item", ns::PUBSUB)
            .attr("id", &item.id)
            .attr("publisher", &item.publisher)
            .children_from(tree::parse(&item.payload, "").ok())
    });
    Element::new("items", ns::PUBSUB)
        .attr("node", node)
        .children_from(items)
}

/// Returns the error for exceeding the document size limit.
#[must_use]
pub fn too_large() -> StorageError {
    StorageError::TooLarge {
        what: StaticText("the size of the document in bytes"),
        limit: DOCUMENT_MAX_BYTES,
    }
}
