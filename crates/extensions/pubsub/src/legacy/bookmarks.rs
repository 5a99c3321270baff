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
    call::Call,
    node::Node,
    notification::{Audience, Notification, Outcome},
    random_id, requests,
};

/// Maximum number of rooms in the legacy forms. Legacy clients resend the whole list on every change.
const ROOMS_MAX: u32 = 5_000;
/// Maximum total size of the bookmarks, both as items and in legacy form.
const BYTES_MAX: usize = 1 << 20;
/// Maximum memory for parsing the items, in bytes.
const TREE_BYTES_MAX: usize = 8 << 20;
/// ID of the legacy node's only item (XEP-0048 §3.1).
const CURRENT: &str = "current";

/// An item ID and its bookmark.
type StoredBookmark = (String, Bookmark);

/// Loads the legacy bookmarks from private XML storage.
pub(super) async fn load(call: &Call<'_>) -> Result<Option<Element>, StanzaError> {
    let account = call.account()?;
    let private = call.cx.storage().private();
    let xml = call.map_db_err(private.get(account.id, "storage", ns::OLD_BOOKMARKS).await)?;
    Ok(xml.and_then(|xml| tree::parse(&xml, "").ok()))
}

async fn store(call: &Call<'_>, storage: &Element) -> Result<(), StanzaError> {
    let account = call.account()?;
    let private = call.cx.storage().private();
    let xml = storage.to_xml();
    if xml.len() > BYTES_MAX {
        return Err(too_many());
    }
    let stored = private.set(account.id, "storage", ns::OLD_BOOKMARKS, xml.as_bytes(), usize::MAX);
    call.map_db_err(stored.await)
}

fn too_many() -> StanzaError {
    let text = "the bookmark list is too large; use a newer client to change it";
    StanzaError::with_text(Condition::ResourceConstraint, text)
}

/// Loads the XEP-0402 node and its bookmarks.
pub(super) async fn load_native(call: &Call<'_>) -> Result<Option<(PubsubNode, Vec<StoredBookmark>)>, StanzaError> {
    let pubsub = call.cx.storage().pubsub();
    let found = call.map_db_err(pubsub.node(&call.owner.stored.jid, ns::BOOKMARKS, call.bare()).await)?;
    let Some((node, _)) = found else { return Ok(None) };
    if node.items > u64::from(ROOMS_MAX) || node.bytes > BYTES_MAX as u64 {
        return Err(too_many());
    }
    let items = call.map_db_err(pubsub.items(&node, ItemStart::After(0), ROOMS_MAX).await)?;
    let memory = items.iter().map(|item| item.id.len() + tree::overhead(&item.payload));
    if memory.sum::<usize>() > TREE_BYTES_MAX {
        return Err(too_many());
    }
    let rooms = items.into_iter().filter_map(|item| {
        let payload = tree::parse(&item.payload, "").ok()?;
        let room = Bookmark::from_item(&item.id, &payload)?;
        Some((item.id, room))
    });
    Ok(Some((node, rooms.collect())))
}

/// Updates the legacy copy after the XEP-0402 node changes, and queues a notification for legacy clients.
pub(super) async fn sync_to_legacy(call: &Call<'_>, done: &mut Outcome) -> Result<(), StanzaError> {
    let before = load(call).await?;
    let now = load_native(call).await?;
    let kept = now.iter().flat_map(|(_, rooms)| rooms);
    let kept: HashSet<&Jid> = kept.map(|(_, room)| &room.jid).collect();
    let known = before.as_ref().map(bookmarks::from_storage).unwrap_or_default();
    let deleted: Vec<&Jid> = known
        .iter()
        .map(|room| &room.jid)
        .filter(|jid| !kept.contains(jid))
        .collect();
    group_bookmarks::release(call, &deleted).await?;

    let Some((node, rooms)) = now else {
        // The node was deleted.
        return store(call, &bookmarks::to_storage(&[], before.as_ref())).await;
    };
    let rooms: Vec<Bookmark> = rooms.into_iter().map(|(_, room)| room).collect();
    let storage = bookmarks::to_storage(&rooms, before.as_ref());
    if before.as_ref() != Some(&storage) {
        store(call, &storage).await?;
        done.notifications.push(notification(call, node, storage));
    }
    Ok(())
}

/// Builds a notification for clients that only support the legacy node.
fn notification(call: &Call<'_>, mut node: PubsubNode, storage: Element) -> Notification {
    node.name = ns::OLD_BOOKMARKS.to_owned();
    Notification {
        node: Node::from_stored(call.bare(), node, &NodeRelation::default()),
        event: published(storage),
        audience: Audience::default().into(),
    }
}

/// Builds the legacy node's last-item notification for a client that has just come online.
pub(crate) async fn last_item(cx: &Context, account: &Account) -> Option<Stanza> {
    let xml = cx
        .storage()
        .private()
        .get(account.id, "storage", ns::OLD_BOOKMARKS)
        .await;
    let storage = tree::parse(&xml.ok()??, "").ok()?;
    let event = published(storage).to_element(ns::OLD_BOOKMARKS);
    let message = Stanza::message(MessageType::Headline).from(account.jid.clone());
    Some(message.id(&random_id()).child(&event))
}

/// Builds a publish event for the legacy node.
fn published(storage: Element) -> Event {
    Event::Published(Some(PublishedItem {
        id: CURRENT.to_owned(),
        publisher: None,
        payload: Some(storage),
    }))
}

/// Updates the XEP-0402 items to match a legacy bookmark list. Unchanged bookmarks trigger no notification, and
/// extensions unknown to legacy clients are preserved.
pub(super) async fn sync_to_pep(call: &Call<'_>, storage: &Element) -> Result<Outcome, StanzaError> {
    let before = load_native(call).await?.map(|(_, rooms)| rooms).unwrap_or_default();
    let known: HashMap<&Jid, &StoredBookmark> = before.iter().map(|item| (&item.1.jid, item)).collect();
    // Legacy clients often list a room twice. The last entry wins.
    let mut wanted = bookmarks::from_storage(storage);
    let mut jids = HashSet::new();
    wanted.reverse();
    wanted.retain(|room| jids.insert(room.jid.clone()));

    let mut changed = Vec::new();
    for mut room in wanted.into_iter().rev() {
        let existing = known.get(&room.jid).copied();
        room.extensions = existing.and_then(|(_, existing)| existing.extensions.clone());
        if existing.is_none_or(|(_, existing)| *existing != room) {
            changed.push(NewItem {
                id: Some(existing.map_or_else(|| room.jid.to_string(), |(id, _)| id.clone())),
                payload: Some(room.to_payload()),
            });
        }
    }
    let removed = before.iter().filter(|(_, room)| !jids.contains(&room.jid));
    let (removed, deleted): (Vec<String>, Vec<&Jid>) = removed.map(|(id, room)| (id.clone(), &room.jid)).unzip();
    if changed.is_empty() && removed.is_empty() {
        return Ok(Outcome::default());
    }

    group_bookmarks::release(call, &deleted).await?;
    let done = apply_changes(call, &changed, &removed).await?;
    match load_native(call).await? {
        Some((node, _)) => Ok(done.with_notifications([notification(call, node, storage.clone())])),
        None => Ok(done),
    }
}

/// Publishes the items in `changed` and retracts the IDs in `removed`.
pub(super) async fn apply_changes(
    call: &Call<'_>,
    changed: &[NewItem],
    removed: &[String],
) -> Result<Outcome, StanzaError> {
    let mut done = Outcome::default();
    for changed in changed.chunks(requests::CHANGES_MAX) {
        let request = NodeRequest::Publish {
            node: ns::BOOKMARKS.to_owned(),
            items: changed.to_vec(),
            options: None,
        };
        done = done.with_notifications(requests::handle(call, request).await?.notifications);
    }
    for removed in removed.chunks(requests::CHANGES_MAX) {
        let request = NodeRequest::Retract {
            node: ns::BOOKMARKS.to_owned(),
            ids: removed.to_vec(),
            notifies: true,
        };
        done = done.with_notifications(requests::handle(call, request).await?.notifications);
    }
    Ok(done)
}

/// Builds the response for an account with no bookmarks yet. Some clients will not store their first bookmark unless
/// reading the list succeeds.
pub(super) fn empty_list(node: &str) -> Outcome {
    let items = Element::new("items", ns::PUBSUB).attr("node", node);
    Element::new("pubsub", ns::PUBSUB).child(items).into()
}

/// Handles an account's request for the legacy node, which is emulated on top of private XML.
pub(super) async fn handle_legacy(call: &Call<'_>, request: NodeRequest) -> Result<Outcome, StanzaError> {
    let empty = || Element::new("storage", ns::OLD_BOOKMARKS);
    match request {
        NodeRequest::Items { node, .. } => {
            let Some(storage) = load(call).await? else {
                return Ok(empty_list(&node));
            };
            let item = Element::new("item", ns::PUBSUB).attr("id", CURRENT).child(storage);
            let items = Element::new("items", ns::PUBSUB).attr("node", node).child(item);
            Ok(Element::new("pubsub", ns::PUBSUB).child(items).into())
        }
        NodeRequest::Publish { node, items, options } => {
            check_access(options.as_ref(), Problem::PreconditionNotMet)?;
            let payload = items.into_iter().find_map(|item| item.payload);
            let storage = payload.filter(|payload| payload.is("storage", ns::OLD_BOOKMARKS));
            let storage = storage.ok_or(Problem::InvalidPayload)?;
            let done = sync_to_pep(call, &storage).await?;
            store(call, &storage).await?;
            let item = Element::new("item", ns::PUBSUB).attr("id", CURRENT);
            let publish = Element::new("publish", ns::PUBSUB).attr("node", node).child(item);
            Ok(Outcome::from(Element::new("pubsub", ns::PUBSUB).child(publish)).with_notifications(done.notifications))
        }
        NodeRequest::Retract { .. } | NodeRequest::Purge { .. } | NodeRequest::Delete { .. } => {
            let done = sync_to_pep(call, &empty()).await?;
            store(call, &empty()).await?;
            Ok(done)
        }
        NodeRequest::GetConfig { node } => {
            let form = known_nodes::config(ns::OLD_BOOKMARKS).to_form(FormKind::Form);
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
    let mut config = known_nodes::config(ns::OLD_BOOKMARKS);
    config
        .apply(form, UnknownFields::Ignore)
        .map_err(|_| Problem::InvalidOptions)?;
    if config.access == AccessModel::Whitelist {
        Ok(())
    } else {
        Err(problem)
    }
}
