//! What PubSub node exports and XEP-0227 account exports have in common.

use i18n::StaticText;
use protocol::{Element, ns, stream::tree};
use storage::{ItemStart, PubsubItem, PubsubNode, Storage, StorageError};

/// Upper limit for a document in bytes, without the message archive of an exported one. More than the default quotas for
/// PEP data and offline messages of one account.
pub const PORTABLE_MAX_BYTES: usize = 32 * 1024 * 1024;

/// Items read from the database at a time.
const ITEMS_AT_ONCE: u32 = 50;

/// Reads all items of a node, the oldest first. `bytes` grows by their size, up to [`PORTABLE_MAX_BYTES`].
///
/// # Errors
/// If they are larger, or the database fails.
#[crate::boxed]
pub async fn published_items(
    storage: &Storage,
    node: &PubsubNode,
    bytes: &mut usize,
) -> Result<Vec<PubsubItem>, StorageError> {
    let (mut items, mut after) = (Vec::new(), 0);
    loop {
        let start = ItemStart::After(after);
        let rows = storage.pubsub().items(node, start, ITEMS_AT_ONCE).await?;
        let Some(last) = rows.last() else {
            return Ok(items);
        };
        after = last.ordinal;
        *bytes += rows.iter().map(|item| item.payload.len()).sum::<usize>();
        if *bytes > PORTABLE_MAX_BYTES {
            return Err(too_large());
        }
        items.extend(rows);
    }
}

/// Items as a client gets them (XEP-0060 §6.5.2).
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

/// The error for data that is larger than a document may be.
#[must_use]
pub fn too_large() -> StorageError {
    StorageError::TooLarge {
        what: StaticText("the document, in bytes,"),
        limit: PORTABLE_MAX_BYTES,
    }
}
