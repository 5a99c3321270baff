//! Bookmark conversion between the PEP node with one item per room (XEP-0402) and the two legacy forms: a single-item
//! node and private XML (XEP-0048, XEP-0411).

use std::collections::{HashMap, HashSet};

use protocol::{
    Condition, Element, Jid, MessageType, Stanza, StanzaError, ns,
    stream::tree,
    xep::{
        bookmarks::{self, Bookmark},
        data_forms::{Form, FormKind},
        pubsub::{
            AccessModel, Event, NewItem, NodeRequest, Problem, PublishedItem, UnknownFields, known_nodes, unsupported,
        },
    },
};
use router::{Account, Context};
use storage::{ItemStart, NodeRelation, PubsubNode};

use super::group_bookmarks;
use crate::{
    call::RequestContext,
    node::Node,
    notification::{Audience, Notification, Outcome},
    random_id, requests,
};

/// Maximum number of rooms in the legacy forms. Legacy clients resend the whole list on every change.
const MAX_ROOMS: u32 = 5_000;
/// Maximum total size of the bookmarks, both as items and in legacy form.
const MAX_BYTES: usize = 1 << 20;
/// Maximum memory for parsing the items, in bytes.
const MAX_TREE_BYTES: usize = 8 << 20;
/// ID of the legacy node's only item (XEP-0048 §3.1).
const ITEM_ID: &str = "current";

/// An item ID and its bookmark.
type StoredBookmark = (String, Bookmark);

/// Loads the legacy bookmarks from private XML storage.
pub(super) async fn load(ctx: &RequestContext<'_>) -> Result<Option<Element>, StanzaError> {
    let account = ctx.account()?;
    let private = ctx.cx.storage().private_xml();
    let xml = ctx.map_db_err(private.get(account.id, "storage", ns::LEGACY_BOOKMARKS).await)?;
    Ok(xml.and_then(|xml| tree::parse(&xml, "").ok()))
}

async fn store(ctx: &RequestContext<'_>, legacy_list: &Element) -> Result<(), StanzaError> {
    let account = ctx.account()?;
    let private = ctx.cx.storage().private_xml();
    let xml = legacy_list.to_xml();
    if xml.len() > MAX_BYTES {
        return Err(list_too_large());
    }
    let stored = private.set(account.id, "storage", ns::LEGACY_BOOKMARKS, xml.as_bytes(), usize::MAX);
    ctx.map_db_err(stored.await)
}

fn list_too_large() -> StanzaError {
    let text = "the bookmark list is too large; use a newer client to change it";
    StanzaError::with_text(Condition::ResourceConstraint, text)
}

/// Loads the XEP-0402 node and its bookmarks.
pub(super) async fn load_native(
    ctx: &RequestContext<'_>,
) -> Result<Option<(PubsubNode, Vec<StoredBookmark>)>, StanzaError> {
    let pubsub = ctx.cx.storage().pubsub();
    let found = ctx.map_db_err(
        pubsub
            .node(&ctx.owner.stored.jid, ns::BOOKMARKS, ctx.sender_bare_jid())
            .await,
    )?;
    let Some((node, _)) = found else { return Ok(None) };
    if node.items > u64::from(MAX_ROOMS) || node.bytes > MAX_BYTES as u64 {
        return Err(list_too_large());
    }
    let items = ctx.map_db_err(pubsub.items(&node, ItemStart::After(0), MAX_ROOMS).await)?;
    let memory = items
        .iter()
        .map(|item| item.id.len() + tree::memory_overhead(&item.payload));
    if memory.sum::<usize>() > MAX_TREE_BYTES {
        return Err(list_too_large());
    }
    let rooms = items.into_iter().filter_map(|item| {
        let payload = tree::parse(&item.payload, "").ok()?;
        let room = Bookmark::from_item(&item.id, &payload)?;
        Some((item.id, room))
    });
    Ok(Some((node, rooms.collect())))
}

/// Updates the legacy copy after the XEP-0402 node changes, and queues a notification for legacy clients.
pub(super) async fn sync_to_legacy(ctx: &RequestContext<'_>, outcome: &mut Outcome) -> Result<(), StanzaError> {
    let before = load(ctx).await?;
    let native = load_native(ctx).await?;
    let current_jids = native.iter().flat_map(|(_, rooms)| rooms);
    let current_jids: HashSet<&Jid> = current_jids.map(|(_, room)| &room.jid).collect();
    let previous_rooms = before.as_ref().map_or_default(bookmarks::from_storage);
    let deleted: Vec<&Jid> = previous_rooms
        .iter()
        .map(|room| &room.jid)
        .filter(|jid| !current_jids.contains(jid))
        .collect();
    group_bookmarks::mark_user_managed(ctx, &deleted).await?;

    let Some((node, rooms)) = native else {
        // The node was deleted.
        return store(ctx, &bookmarks::to_storage(&[], before.as_ref())).await;
    };
    let rooms: Vec<Bookmark> = rooms.into_iter().map(|(_, room)| room).collect();
    let legacy_list = bookmarks::to_storage(&rooms, before.as_ref());
    if before.as_ref() != Some(&legacy_list) {
        store(ctx, &legacy_list).await?;
        outcome.notifications.push(notification(ctx, node, legacy_list));
    }
    Ok(())
}

/// Builds a notification for clients that only support the legacy node.
fn notification(ctx: &RequestContext<'_>, mut node: PubsubNode, legacy_list: Element) -> Notification {
    node.name = ns::LEGACY_BOOKMARKS.to_owned();
    Notification {
        node: Node::from_stored(ctx.sender_bare_jid(), node, &NodeRelation::default()),
        event: publish_event(legacy_list),
        audience: Audience::default().into(),
    }
}

/// Builds the legacy node's last-item notification for a client that has just come online.
pub(crate) async fn last_item(cx: &Context, account: &Account) -> Option<Stanza> {
    let xml = cx
        .storage()
        .private_xml()
        .get(account.id, "storage", ns::LEGACY_BOOKMARKS)
        .await;
    let legacy_list = tree::parse(&xml.ok()??, "").ok()?;
    let event = publish_event(legacy_list).to_element(ns::LEGACY_BOOKMARKS);
    let message = Stanza::message(MessageType::Headline).from(account.jid.clone());
    Some(message.id(&random_id()).child(&event))
}

/// Builds a publish event for the legacy node.
fn publish_event(legacy_list: Element) -> Event {
    Event::Published(Some(PublishedItem {
        id: ITEM_ID.to_owned(),
        publisher: None,
        payload: Some(legacy_list),
    }))
}

/// Updates the XEP-0402 items to match a legacy bookmark list. Unchanged bookmarks trigger no notification, and
/// extensions unknown to legacy clients are preserved.
pub(super) async fn sync_to_pep(ctx: &RequestContext<'_>, legacy_list: &Element) -> Result<Outcome, StanzaError> {
    let before = load_native(ctx).await?.map_or_default(|(_, rooms)| rooms);
    let by_jid: HashMap<&Jid, &StoredBookmark> = before.iter().map(|item| (&item.1.jid, item)).collect();
    // Legacy clients often list a room twice. The last entry wins.
    let mut new_rooms = bookmarks::from_storage(legacy_list);
    let mut jids = HashSet::new();
    new_rooms.reverse();
    new_rooms.retain(|room| jids.insert(room.jid.clone()));

    let mut changed = Vec::new();
    for mut room in new_rooms.into_iter().rev() {
        let existing = by_jid.get(&room.jid).copied();
        room.extensions = existing.and_then(|(_, existing)| existing.extensions.clone());
        if existing.is_none_or(|(_, existing)| *existing != room) {
            changed.push(NewItem {
                id: Some(existing.map_or_else(|| room.jid.to_string(), |(id, _)| id.clone())),
                payload: Some(room.to_payload()),
            });
        }
    }
    let removed_ids = before.iter().filter(|(_, room)| !jids.contains(&room.jid));
    let (removed_ids, removed_jids): (Vec<String>, Vec<&Jid>) =
        removed_ids.map(|(id, room)| (id.clone(), &room.jid)).unzip();
    if changed.is_empty() && removed_ids.is_empty() {
        return Ok(Outcome::default());
    }

    group_bookmarks::mark_user_managed(ctx, &removed_jids).await?;
    let outcome = apply_changes(ctx, &changed, &removed_ids).await?;
    match load_native(ctx).await? {
        Some((node, _)) => Ok(outcome.with_notifications([notification(ctx, node, legacy_list.clone())])),
        None => Ok(outcome),
    }
}

/// Publishes the items in `changed` and retracts the IDs in `removed`.
pub(super) async fn apply_changes(
    ctx: &RequestContext<'_>,
    changed: &[NewItem],
    removed: &[String],
) -> Result<Outcome, StanzaError> {
    let mut outcome = Outcome::default();
    for changed in changed.chunks(requests::MAX_CHANGES) {
        let request = NodeRequest::Publish {
            node: ns::BOOKMARKS.to_owned(),
            items: changed.to_vec(),
            options: None,
        };
        outcome = outcome.with_notifications(requests::handle(ctx, request).await?.notifications);
    }
    for removed in removed.chunks(requests::MAX_CHANGES) {
        let request = NodeRequest::Retract {
            node: ns::BOOKMARKS.to_owned(),
            ids: removed.to_vec(),
            notifies: true,
        };
        outcome = outcome.with_notifications(requests::handle(ctx, request).await?.notifications);
    }
    Ok(outcome)
}

/// Builds the response for an account with no bookmarks yet. Some clients will not store their first bookmark unless
/// reading the list succeeds.
pub(super) fn empty_list(node: &str) -> Outcome {
    let items = Element::new("items", ns::PUBSUB).attr("node", node);
    Element::new("pubsub", ns::PUBSUB).child(items).into()
}

/// Handles an account's request for the legacy node, which is emulated on top of private XML.
pub(super) async fn handle_legacy(ctx: &RequestContext<'_>, request: NodeRequest) -> Result<Outcome, StanzaError> {
    let empty = || Element::new("storage", ns::LEGACY_BOOKMARKS);
    match request {
        NodeRequest::Items { node, .. } => {
            let Some(legacy_list) = load(ctx).await? else {
                return Ok(empty_list(&node));
            };
            let item = Element::new("item", ns::PUBSUB).attr("id", ITEM_ID).child(legacy_list);
            let items = Element::new("items", ns::PUBSUB).attr("node", node).child(item);
            Ok(Element::new("pubsub", ns::PUBSUB).child(items).into())
        }
        NodeRequest::Publish { node, items, options } => {
            check_access(options.as_ref(), Problem::PreconditionNotMet)?;
            let payload = items.into_iter().find_map(|item| item.payload);
            let legacy_list = payload.filter(|payload| payload.is("storage", ns::LEGACY_BOOKMARKS));
            let legacy_list = legacy_list.ok_or(Problem::InvalidPayload)?;
            let outcome = sync_to_pep(ctx, &legacy_list).await?;
            store(ctx, &legacy_list).await?;
            let item = Element::new("item", ns::PUBSUB).attr("id", ITEM_ID);
            let publish = Element::new("publish", ns::PUBSUB).attr("node", node).child(item);
            Ok(Outcome::from(Element::new("pubsub", ns::PUBSUB).child(publish))
                .with_notifications(outcome.notifications))
        }
        NodeRequest::Retract { .. } | NodeRequest::Purge { .. } | NodeRequest::Delete { .. } => {
            let outcome = sync_to_pep(ctx, &empty()).await?;
            store(ctx, &empty()).await?;
            Ok(outcome)
        }
        NodeRequest::GetConfig { node } => {
            let form = known_nodes::initial_config(ns::LEGACY_BOOKMARKS).to_form(FormKind::Form);
            let configure = Element::new("configure", ns::PUBSUB_OWNER).attr("node", node);
            let configure = configure.child(form.to_element());
            Ok(Element::new("pubsub", ns::PUBSUB_OWNER).child(configure).into())
        }
        // The configuration is fixed, so there is nothing to store.
        NodeRequest::SetConfig { form, .. } | NodeRequest::Create { config: form, .. } => {
            check_access(form.as_ref(), Problem::InvalidOptions)?;
            Ok(Outcome::default())
        }
        _ => Err(unsupported("subscribe")),
    }
}

/// Rejects a form that would make the bookmarks readable by others. All other fields have no effect.
fn check_access(form: Option<&Form>, problem: Problem) -> Result<(), Problem> {
    let Some(form) = form else { return Ok(()) };
    let mut config = known_nodes::initial_config(ns::LEGACY_BOOKMARKS);
    config
        .apply(form, UnknownFields::Ignore)
        .map_err(|_| Problem::InvalidOptions)?;
    if config.access == AccessModel::Whitelist {
        Ok(())
    } else {
        Err(problem)
    }
}
