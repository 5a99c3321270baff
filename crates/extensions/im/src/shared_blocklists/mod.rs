//! Shared real-time blocklists (RTBL), which third parties publish on a PubSub node. This module mirrors each list that
//! the server subscribes to. See [`antispam::rtbl`] for the format.
//!
//! One cluster node subscribes to the lists and fetches them periodically (see `fetch`). Change notifications (XEP-0060
//! §7.1.2) are stored by whichever node receives them. All nodes read the mirrored lists from the database.

mod fetch;

use std::time::Duration;

use antispam::{Antispam, rtbl};
use base::limits::{Bound, Limit, Unit};
use protocol::{Element, Stanza, ns};
use router::{Context, Feature, async_trait};
use storage::{JidHash, SharedListState, StorageError};

pub use fetch::fetch_shared_blocklists;

/// Maximum number of entries per list. Each entry uses about 50 bytes on every node.
const MAX_ENTRIES: u32 = 100_000;

pub(crate) const ENTRIES: Limit = Limit {
    name: "blocklist_shared_entries",
    subject: "Entries in a shared blocklist",
    unit: Unit::Count,
    bounds: &[("list", Bound::Fixed(MAX_ENTRIES as usize))],
    when_exceeded: "Further entries are ignored, and the list's state reports that it is too long.",
};

/// Interval between full fetches, which pick up changes whose notifications were lost.
const FETCH_INTERVAL: Duration = Duration::from_hours(1);
/// Delay before fetching again after a failure.
const RETRY_DELAY: Duration = Duration::from_mins(5);

/// Applies change notifications for shared blocklists.
pub(crate) struct SharedBlocklists;

#[async_trait]
impl Feature for SharedBlocklists {
    fn name(&self) -> &'static str {
        "shared_blocklists"
    }

    async fn host_message(&self, cx: &Context, message: &Stanza) -> bool {
        let (Some(from), Some(event)) = (&message.from, message.find("event", ns::PUBSUB_EVENT)) else {
            return false;
        };
        // Ignore bounces. They can quote an `<event/>` that this server sent, which must not be mistaken for an update.
        if message.kind.is_error() {
            return false;
        }
        let event = event.to_element();
        let Some(change) = event.elements().next() else {
            return false;
        };
        // Accept changes only from the service that publishes the list.
        let list = change
            .get("node")
            .and_then(|node| Antispam::from_router(cx.router()).blocklist.shared_list(from, node));
        let Some(list) = list else { return false };
        if let Err(error) = apply(cx, list, change).await {
            tracing::warn!(target: "features", %error, "failed to update shared blocklist; the next fetch will pick up the change");
        }
        true
    }
}

/// Applies a PubSub event to the stored list: published or retracted items, a purge, or a deletion.
async fn apply(cx: &Context, list: i64, change: &Element) -> Result<(), StorageError> {
    let blocklist = cx.storage().blocklist();
    let entries = |name: &str| -> Vec<JidHash> {
        let children = change.elements().filter(|child| child.is(name, ns::PUBSUB_EVENT));
        children
            .filter_map(|child| rtbl::parse_entry(child.get("id")?))
            .collect()
    };
    let (removed, added) = match change.name.as_str() {
        "items" => (entries("retract"), entries("item")),
        "purge" | "delete" => (Vec::from_iter(blocklist.shared_entries(list).await?), Vec::new()),
        _ => return Ok(()),
    };

    let has_space = blocklist
        .update_shared_entries(list, &removed, &added, MAX_ENTRIES)
        .await?;
    let state = if change.name == "delete" {
        SharedListState::Deleted
    } else if has_space {
        return Ok(());
    } else {
        ENTRIES.count_rejection();
        SharedListState::TooLong
    };
    let due_at = cx.storage().now() + RETRY_DELAY;
    blocklist.set_shared_state(list, state, "", None, due_at).await
}
