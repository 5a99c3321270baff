//! Automatic bookmarks for *group rooms*, the chat rooms that an account belongs to through a group. They are added and
//! removed as the account's group memberships change.
//!
//! These are ordinary bookmarks, written once: immediately if the account is online, otherwise at its next login. For
//! each group room, the database keeps a *record* of whether the server or the user manages the bookmark. This ensures
//! that the server never overrides a user's edit or deletion and never removes a bookmark that the user created.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use protocol::{
    Element, Jid, StanzaError, ns,
    xep::{
        bookmarks::{Bookmark, from_storage},
        pubsub::NewItem,
    },
};
use router::{Account, Context, Session};
use storage::{GroupBookmark, GroupRoom, StorageError};

use super::{bookmarks, find, owner_actor};
use crate::{
    call::{RequestContext, storage_error},
    clients::{Capabilities, Interests},
    engine::Engine,
    notification::Outcome,
    owner::Owner,
    writer,
};

/// Prefix of the session flags that list the server-managed bookmarks that a legacy (XEP-0048) client has read. Flags
/// follow the session to other cluster nodes.
const SEEN_FLAG_PREFIX: &str = "seen-bookmark:";
/// Set on a session whose last resolved interests included the legacy bookmarks.
const NOTIFIED_FLAG: &str = "legacy-bookmarks-notified";

/// Group bookmark state on this cluster node.
#[derive(Default)]
pub(crate) struct GroupBookmarks {
    /// Whether an update of all online accounts is already queued, so that further group changes can be coalesced into
    /// it.
    is_update_queued: AtomicBool,
    /// Serializes those updates.
    update_lock: tokio::sync::Mutex<()>,
}

/// The difference between an account's group rooms and its bookmark records.
struct Changes {
    /// Rooms that are new or whose title has changed.
    rooms: Vec<ChangedRoom>,
    /// Records for rooms that no longer belong to any of the account's groups.
    stale: Vec<GroupBookmark>,
}

struct ChangedRoom {
    room: GroupRoom,
    jid: Jid,
    record: Option<GroupBookmark>,
}

/// Updates online accounts' bookmarks in the background after a group or its rooms have changed.
pub(crate) fn update_online(engine: &Arc<Engine>, cx: &Context) {
    if engine.group_bookmarks.is_update_queued.swap(true, Ordering::AcqRel) {
        return;
    }
    let engine = engine.clone();
    let task_cx = cx.clone();
    cx.spawn(async move {
        let _guard = engine.group_bookmarks.update_lock.lock().await;
        engine.group_bookmarks.is_update_queued.store(false, Ordering::Release);
        match outdated_accounts(&task_cx).await {
            Ok(accounts) => {
                for account in &accounts {
                    update(&engine, &task_cx, account).await;
                }
            }
            Err(error) => {
                tracing::warn!(target: "pubsub", %error, "failed to load group rooms; retrying as each user logs in");
            }
        }
    });
}

/// Returns the online accounts that need an update and whose PEP writes this cluster node executes (see `writer`).
async fn outdated_accounts(cx: &Context) -> Result<Vec<Arc<Account>>, StorageError> {
    let outdated = cx.storage().rooms().outdated_group_bookmarks().await?;
    if outdated.is_empty() {
        return Ok(Vec::new());
    }
    let accounts = cx
        .all_local_sessions()
        .into_iter()
        .map(|session| session.account.clone());
    let mut accounts: Vec<_> = accounts
        .filter(|account| outdated.binary_search(&account.id).is_ok())
        .filter(|account| writer::for_account(cx, &account.jid) == cx.node())
        .collect();
    accounts.sort_by_key(|account| account.id);
    accounts.dedup_by_key(|account| account.id);
    Ok(accounts)
}

/// Updates one account's bookmarks and notifies its clients. Cancel-safe: the next update completes any unfinished
/// work.
pub(crate) async fn update(engine: &Arc<Engine>, cx: &Context, account: &Arc<Account>) {
    if let Err(error) = try_update(engine, cx, account).await {
        tracing::warn!(
            target: "pubsub", account = %account.jid, condition = error.condition.as_str(),
            "failed to update group room bookmarks; retrying at the next login"
        );
    }
}

async fn try_update(engine: &Arc<Engine>, cx: &Context, account: &Arc<Account>) -> Result<(), StanzaError> {
    let changes = Changes::read(cx, account).await?;
    if changes.rooms.is_empty() && changes.stale.is_empty() {
        return Ok(());
    }

    let owner = Owner::account(account);
    let _lock = engine.lock(&owner).await;
    let ctx = engine.request_context(cx, &owner, owner_actor(account), None).await?;
    // Re-read under the lock, since another of the account's clients may have just logged in.
    let outcome = Changes::read(cx, account).await?.apply(&ctx).await?;
    for notification in engine
        .send_notifications(&ctx, &outcome.notifications)
        .await
        .to_own_clients
    {
        notification.send(cx).await;
    }
    Ok(())
}

impl Changes {
    async fn read(cx: &Context, account: &Account) -> Result<Self, StanzaError> {
        let (group_rooms, mut stale) = rooms_and_records(cx, account).await?;
        let mut rooms = Vec::new();
        for room in group_rooms {
            let jid = room_jid(cx, &room);
            // Leave the records untouched while the host has no MUC service.
            let matches_room = |record: &GroupBookmark| {
                record.room == room.id && jid.as_ref().is_none_or(|jid| jid.as_str() == record.jid)
            };
            let record = stale
                .iter()
                .position(matches_room)
                .map(|index| stale.swap_remove(index));
            let title = record.as_ref().and_then(|record| record.title.as_ref());
            if title != Some(&room.title)
                && let Some(jid) = jid
            {
                rooms.push(ChangedRoom { room, jid, record });
            }
        }
        Ok(Self { rooms, stale })
    }

    async fn apply(self, ctx: &RequestContext<'_>) -> Result<Outcome, StanzaError> {
        let account = ctx.account()?.id;
        let records = ctx.cx.storage().rooms();
        let mut items = load_items(ctx).await?;
        let managed = self.stale.iter().filter(|record| !record.is_user_managed);
        let removed: Vec<String> = managed
            .filter_map(|record| Some(items.remove(&record.jid)?.0))
            .collect();
        let mut outcome = bookmarks::apply_changes(ctx, &[], &removed).await?;
        let stale: Vec<_> = self.stale.iter().map(|record| record.room).collect();

        let mut free_slots = capacity(ctx).await?.saturating_sub(items.len());
        let mut new_items = Vec::new();
        let mut changed_records = Vec::new();
        for room in &self.rooms {
            let item = items.get(room.jid.as_str());
            let new_item = room.new_item(item);
            // Adding to a full node would evict one of the user's own bookmarks.
            if new_item.is_some() && item.is_none() {
                let Some(rest) = free_slots.checked_sub(1) else {
                    tracing::warn!(
                        target: "pubsub", account = ctx.sender_bare_jid(),
                        "bookmark list is full; skipping group room"
                    );
                    continue;
                };
                free_slots = rest;
            }
            new_items.extend(new_item);
            changed_records.push(room.record.clone().unwrap_or_else(|| GroupBookmark {
                room: room.room.id,
                jid: room.jid.to_string(),
                title: None,
                is_user_managed: item.is_some(),
            }));
        }

        // Write the records first: if we are interrupted, a bookmark with no record would be mistaken for the user's
        // own.
        ctx.map_db_err(records.set_group_bookmarks(account, &changed_records, &stale).await)?;
        outcome = outcome.with_notifications(bookmarks::apply_changes(ctx, &new_items, &[]).await?.notifications);
        bookmarks::sync_to_legacy(ctx, &mut outcome).await?;
        // Store the titles last. A record with no title marks a bookmark that has yet to be published.
        for record in &mut changed_records {
            let room = self.rooms.iter().find(|room| room.room.id == record.room);
            record.title = room.map(|room| room.room.title.clone());
        }
        ctx.map_db_err(records.set_group_bookmarks(account, &changed_records, &[]).await)?;
        Ok(outcome)
    }
}

impl ChangedRoom {
    /// Returns the item to publish, if any, given the account's existing `item` for this room.
    fn new_item(&self, item: Option<&(String, Bookmark)>) -> Option<NewItem> {
        let name = |title: &str| Some(if title.is_empty() { &self.room.name } else { title }.to_owned());
        if self.record.as_ref().is_some_and(|record| record.is_user_managed) {
            return None;
        }
        let (id, bookmark) = match (self.record.as_ref().and_then(|record| record.title.as_deref()), item) {
            (None, None) => (self.jid.to_string(), Bookmark::with_autojoin(self.jid.clone())),
            // Only rename the bookmark if the user has not customized its name.
            (Some(title), Some(item)) if item.1.name == name(title) => item.clone(),
            _ => return None,
        };
        let bookmark = Bookmark {
            name: name(&self.room.title),
            ..bookmark
        };
        Some(NewItem {
            id: Some(id),
            payload: Some(bookmark.to_payload()),
        })
    }
}

async fn rooms_and_records(
    cx: &Context,
    account: &Account,
) -> Result<(Vec<GroupRoom>, Vec<GroupBookmark>), StanzaError> {
    let result = cx.storage().rooms().group_bookmarks(account.id).await;
    result.map_err(|error| storage_error(cx, &error))
}

/// Returns a room's JID, or `None` if its host currently has no MUC service.
fn room_jid(cx: &Context, room: &GroupRoom) -> Option<Jid> {
    if !room.subdomain.is_empty() {
        return Jid::from_parts(Some(&room.name), &format!("{}.{}", room.subdomain, room.host), None).ok();
    }
    let services = cx.services();
    let (domain, _) = (services.iter()).find(|(domain, service)| service.is_main_room_service(domain, &room.host))?;
    Jid::from_parts(Some(&room.name), domain, None).ok()
}

/// Loads the account's bookmarks and their item IDs, keyed by room JID. Legacy-only bookmarks are converted to items
/// first.
async fn load_items(ctx: &RequestContext<'_>) -> Result<HashMap<String, (String, Bookmark)>, StanzaError> {
    if find(ctx, ns::BOOKMARKS).await?.is_none()
        && let Some(legacy_list) = bookmarks::load(ctx).await?
    {
        bookmarks::sync_to_pep(ctx, &legacy_list).await?;
    }
    let items = bookmarks::load_native(ctx)
        .await?
        .into_iter()
        .flat_map(|(_, items)| items);
    Ok(items.map(|item| (item.1.jid.to_string(), item)).collect())
}

/// Returns the maximum number of bookmarks the account can have.
async fn capacity(ctx: &RequestContext<'_>) -> Result<usize, StanzaError> {
    let server_max = ctx.settings.max_items;
    let node = find(ctx, ns::BOOKMARKS).await?;
    Ok(node.map_or(server_max, |node| node.config.max_items.capped_at(server_max)) as usize)
}

/// Marks bookmarks that the user deleted as user-managed. If the user recreates one, it is kept when the group
/// membership ends.
pub(super) async fn mark_user_managed(ctx: &RequestContext<'_>, deleted: &[&Jid]) -> Result<(), StanzaError> {
    if deleted.is_empty() {
        return Ok(());
    }
    let account = ctx.account()?;
    for record in managed_records(ctx.cx, account).await? {
        if deleted.iter().any(|jid| jid.as_str() == record.jid) {
            let rooms = ctx.cx.storage().rooms();
            ctx.map_db_err(rooms.mark_bookmark_user_managed(account.id, record.room).await)?;
        }
    }
    Ok(())
}

/// Returns the records for bookmarks that the server added and the user has not deleted.
async fn managed_records(cx: &Context, account: &Account) -> Result<Vec<GroupBookmark>, StanzaError> {
    let (_, mut records) = rooms_and_records(cx, account).await?;
    records.retain(|record| !record.is_user_managed && record.title.is_some());
    Ok(records)
}

/// Records which server-managed bookmarks a legacy client is about to read. Such a client reads the list once and later
/// writes it back in full. Without notifications, it misses any changes made in between.
pub(crate) async fn record_read(cx: &Context, session: &Session) -> Result<(), StanzaError> {
    let managed = managed_records(cx, &session.account).await?;
    session.set_flag_values(SEEN_FLAG_PREFIX, managed.into_iter().map(|record| record.jid));
    Ok(())
}

/// Records whether a client is notified of the legacy bookmarks, for a node that has not resolved its capabilities.
pub(crate) fn record_interests(session: &Session, interests: &Interests) {
    if interests.contains(ns::LEGACY_BOOKMARKS) {
        session.set_flag(NOTIFIED_FLAG);
    } else {
        session.clear_flag(NOTIFIED_FLAG);
    }
}

/// Reconciles a list written by a legacy client with group changes it has missed: adds the group rooms it has not seen,
/// and drops those removed since it read the list.
pub(crate) async fn reconcile(
    engine: &Engine,
    ctx: &RequestContext<'_>,
    session: &Session,
    list: &Element,
) -> Result<Element, StanzaError> {
    if gets_notifications(engine, session) {
        return Ok(list.clone());
    }
    let managed = managed_records(ctx.cx, &session.account).await?;
    let managed: HashSet<String> = managed.into_iter().map(|record| record.jid).collect();
    let seen: HashSet<String> = session.flag_values(SEEN_FLAG_PREFIX).into_iter().collect();
    if managed.is_empty() && seen.is_empty() {
        return Ok(list.clone());
    }

    let stored = bookmarks::load(ctx).await?;
    let jids = |list: &Element| from_storage(list).into_iter().map(|room| room.jid.to_string());
    let written: HashSet<String> = jids(list).collect();
    let current: HashSet<String> = stored.iter().flat_map(jids).collect();
    let is_gone = |jid: &String| seen.contains(jid) && !current.contains(jid);
    let is_unseen = |jid: &String| managed.contains(jid) && !seen.contains(jid) && !written.contains(jid);

    let retained_entries = list
        .elements()
        .filter(|part| !conference_jid(part).is_some_and(|jid| is_gone(&jid)));
    let added_entries = stored.iter().flat_map(Element::elements);
    let added_entries = added_entries.filter(|part| conference_jid(part).is_some_and(|jid| is_unseen(&jid)));
    let parts: Vec<&Element> = retained_entries.chain(added_entries).collect();
    // From now on, the client has seen exactly those group bookmarks that were in the list it wrote.
    session.set_flag_values(SEEN_FLAG_PREFIX, &(&seen | &managed) & &written);
    Ok(match parts.iter().copied().eq(list.elements()) {
        true => list.clone(),
        false => Element::new("storage", ns::LEGACY_BOOKMARKS).children_from(parts.into_iter().cloned()),
    })
}

/// Returns whether a client is notified of changes to the legacy bookmarks.
fn gets_notifications(engine: &Engine, session: &Session) -> bool {
    let Some(capabilities) = session.presence().as_deref().and_then(Capabilities::from_presence) else {
        return false;
    };
    match engine.clients.interests(&session.jid, &capabilities) {
        Some(interests) => interests.contains(ns::LEGACY_BOOKMARKS),
        None => session.has_flag(NOTIFIED_FLAG),
    }
}

/// Returns the room JID in a legacy bookmark element, or `None` if it is not a `<conference/>`.
fn conference_jid(element: &Element) -> Option<String> {
    if !element.is("conference", ns::LEGACY_BOOKMARKS) {
        return None;
    }
    let jid = element.get("jid")?;
    Some(jid.parse::<Jid>().ok()?.bare_str().to_owned())
}
