//! Defers last published items until a slow client can accept them.
//!
//! A client that comes online is sent the last item of many nodes, which could overflow its session's *inbox* of
//! outgoing stanzas. Items that do not fit are queued here until the inbox drains.
//!
//! A client may stall for a long time, so each item is loaded, and access checked again, when it is about to be sent.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use parking_lot::Mutex;
use protocol::Jid;
use router::{Context, Gap, Session};
use storage::{ItemStart, StorageError};

use crate::{
    engine::Engine,
    last_items::{self, DeliveryReason, ItemRead},
    node::Node,
    owner::{self, RosterOwner},
    permissions::Action,
    resync::RecentNotifications,
};

/// Maximum number of deferred items per session. It must exceed one page of last items, or a resync would never fit.
const MAX_ITEMS: usize = 2000;

/// The deferred items of each session, keyed by `Session::generation`. An item is identified by its node and its
/// ordinal (position in publication order). One task per session sends the items.
#[derive(Default)]
pub(crate) struct DeferredItems(Mutex<HashMap<u64, BTreeMap<DeferredNode, i64>>>);

/// A node with a deferred last item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DeferredNode {
    /// Whether the node belongs to someone other than the client's account. This field comes first so that the
    /// account's own items are sent first.
    pub(crate) is_foreign: bool,
    /// The node's database ID.
    pub(crate) node_id: i64,
    pub(crate) reason: DeliveryReason,
}

impl DeferredItems {
    /// Queues items until the queue is full, keeping one per node, and leaves the others in `items`. Returns whether
    /// the caller must spawn a task to send them.
    fn add(&self, session: u64, items: &mut impl Iterator<Item = (DeferredNode, i64)>) -> bool {
        let mut sessions = self.0.lock();
        let is_first = !sessions.contains_key(&session);
        let deferred = sessions.entry(session).or_default();
        let space = MAX_ITEMS.saturating_sub(deferred.len());
        deferred.extend(items.take(space));
        is_first
    }

    /// Takes the next item. Once this returns `None`, the next [`Self::add`] requires a new task.
    fn next(&self, session: u64) -> Option<(DeferredNode, i64)> {
        let mut sessions = self.0.lock();
        let next = sessions.get_mut(&session)?.pop_first();
        if next.is_none() {
            sessions.remove(&session);
        }
        next
    }

    /// Returns whether the session still has items to be sent.
    pub(crate) fn is_pending(&self, session: u64) -> bool {
        self.0.lock().contains_key(&session)
    }

    /// Discards the queue for a session that has ended.
    pub(crate) fn remove(&self, session: u64) {
        self.0.lock().remove(&session);
    }
}

/// Sends items in the background as the session's inbox drains. If they cannot all be queued, schedules a resync.
pub(crate) fn send_later(
    engine: &Arc<Engine>,
    cx: &Context,
    session: &Arc<Session>,
    mut items: impl Iterator<Item = (DeferredNode, i64)>,
) {
    let needs_task = engine.deferred_items.add(session.generation, &mut items);
    if items.next().is_some() {
        last_items::send_again(cx, &session.jid, Gap::LastItems);
    }
    if !needs_task {
        return;
    }

    let engine = engine.clone();
    let cx = cx.clone();
    let session = session.clone();
    // Detached, because the client may never read.
    tokio::spawn(async move {
        loop {
            session.inbox.until_half_empty().await;
            let Some((node, ordinal)) = engine.deferred_items.next(session.generation) else {
                return;
            };
            if let Err(error) = send(&engine, &cx, &session, node, ordinal).await {
                tracing::warn!(target: "pubsub", %error, "failed to load last item");
                if error.is_transient() {
                    last_items::send_again(&cx, &session.jid, Gap::LastItems);
                }
            }
            if session.has_moved() {
                // Only the new node can apply backpressure and order the items with its notifications.
                engine.deferred_items.remove(session.generation);
                last_items::send_again(&cx, &session.jid, Gap::LastItems);
                return;
            }
        }
    });
}

/// Sends a node's last item unless it has since been removed or superseded. A newer item has already been announced to
/// everyone allowed to see it.
async fn send(
    engine: &Engine,
    cx: &Context,
    session: &Session,
    deferred: DeferredNode,
    ordinal: i64,
) -> Result<(), StorageError> {
    let pubsub = cx.storage().pubsub();
    let bare_jid = session.jid.bare_str();
    let Some((stored, relation)) = pubsub.node_by_id(deferred.node_id, bare_jid).await? else {
        return Ok(());
    };
    let node = Node::from_stored(bare_jid, stored, &relation);
    let read = ItemRead::start(engine, cx);
    let found = pubsub.items(&node.stored, ItemStart::Before(i64::MAX), 1).await?;
    let item = found.into_iter().next().filter(|item| item.ordinal <= ordinal);
    let from = last_items::sender(engine, &node.stored.owner);
    if let Some((item, from)) = item.zip(from)
        && (!deferred.is_foreign || may_read(cx, &session.jid, &from, &node).await?)
        && !last_items::is_publisher_blocked(cx, &session.jid, &from, &item).await
    {
        last_items::send_item(cx, &from, &node, item, deferred.reason, &session.jid).await;
        let key = RecentNotifications::key(&from, node.name());
        read.finish(engine, cx, &session.jid, &[key]);
    }
    Ok(())
}

/// Returns whether `client` may read a node that belongs to the account or service `from`.
async fn may_read(cx: &Context, client: &Jid, from: &Jid, node: &Node) -> Result<bool, StorageError> {
    let account = match from.local() {
        Some(_) => cx.find_account(from).await?,
        None => owner::find_creator(cx, node).await?,
    };
    let roster = RosterOwner::load(cx, account).await?;
    let entity = node.entity(client.bare_str());
    Ok(!roster.has_blocked(client) && entity.check(Action::Read, &node.config, &roster).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn items(node_ids: std::ops::Range<i64>) -> impl Iterator<Item = (DeferredNode, i64)> {
        node_ids.map(|node_id| {
            let is_foreign = node_id % 2 == 0;
            (
                DeferredNode {
                    is_foreign,
                    node_id,
                    reason: DeliveryReason::Interest,
                },
                1,
            )
        })
    }

    #[test]
    fn one_task_sends_each_node_once() {
        let deferred = DeferredItems::default();
        assert!(deferred.add(7, &mut items(0..4)));
        assert!(!deferred.add(7, &mut items(0..5)), "a task is already running");
        assert!(deferred.add(8, &mut items(0..1)), "another session");
        let taken: Vec<i64> = std::iter::from_fn(|| deferred.next(7))
            .map(|(node, _)| node.node_id)
            .collect();
        assert_eq!(taken, [1, 3, 0, 2, 4]);
        assert!(deferred.add(7, &mut items(0..1)), "the first task has ended");
    }

    #[test]
    fn queue_length_is_limited() {
        let deferred = DeferredItems::default();
        deferred.add(7, &mut items(0..20_000));
        deferred.add(7, &mut items(20_000..40_000));
        assert_eq!(std::iter::from_fn(|| deferred.next(7)).count(), MAX_ITEMS);
    }
}
