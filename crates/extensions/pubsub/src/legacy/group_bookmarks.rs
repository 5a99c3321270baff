//! Bookmarks for the rooms of an account's groups. They come and go with the membership.
//!
//! They are ordinary bookmarks, written once: at a login, or at once for accounts that are online. A record in the
//! database says which ones an account was given. So a user who changes or deletes one is not overruled, and a bookmark
//! that the user has made stays.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use protocol::{
    Element, Jid, StanzaError, ns,
    xep::{
        bookmarks::{Bookmark, of_storage},
        pubsub::NewItem,
    },
};
use router::{Account, Context, Session};
use storage::{GroupBookmark, GroupRoom, StorageError};

use super::{bookmarks, find, itself};
use crate::{
    call::{Call, storage_error},
    clients::Capabilities,
    engine::Engine,
    notification::Done,
    owner::Owner,
    writer,
};

/// State of these bookmarks on this node.
#[derive(Default)]
pub(crate) struct GroupBookmarks {
    /// Whether an update of all online accounts waits. Further changes of groups then need no other one.
    is_due: AtomicBool,
    /// Allows one such update at a time.
    updating: tokio::sync::Mutex<()>,
    /// The given bookmarks that a client has read in the old form, by the generation of its session.
    seen: Mutex<HashMap<u64, Seen>>,
}

struct Seen {
    session: Weak<Session>,
    rooms: HashSet<String>,
}

/// Differences between the rooms of an account's groups and its records.
struct Changes {
    /// Rooms that are new or have another title.
    rooms: Vec<ChangedRoom>,
    /// Records of rooms that no group gives any more.
    gone: Vec<GroupBookmark>,
}

struct ChangedRoom {
    room: GroupRoom,
    jid: Jid,
    record: Option<GroupBookmark>,
}

/// Updates the bookmarks of the accounts that are online, after a change of groups or of their rooms.
pub(crate) fn update_online(engine: &Arc<Engine>, cx: &Context) {
    if engine.group_bookmarks.is_due.swap(true, Ordering::AcqRel) {
        return;
    }
    let (engine, task_cx) = (engine.clone(), cx.clone());
    cx.spawn(async move {
        let _one_at_a_time = engine.group_bookmarks.updating.lock().await;
        engine.group_bookmarks.is_due.store(false, Ordering::Release);
        match outdated_accounts(&task_cx).await {
            Ok(accounts) => {
                for account in &accounts {
                    update(&engine, &task_cx, account).await;
                }
            }
            Err(error) => {
                tracing::warn!(target: "pubsub", %error, "could not read the rooms of groups; retrying at each login");
            }
        }
    });
}

/// The online accounts that need an update, and whose nodes this server changes.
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
        .filter(|account| writer::of_account(cx, &account.jid) == cx.node())
        .collect();
    accounts.sort_by_key(|account| account.id);
    accounts.dedup_by_key(|account| account.id);
    Ok(accounts)
}

/// Updates the bookmarks of one account, and informs its clients. It may be cancelled: the next update does the rest.
pub(crate) async fn update(engine: &Arc<Engine>, cx: &Context, account: &Arc<Account>) {
    if let Err(error) = try_update(engine, cx, account).await {
        tracing::warn!(
            target: "pubsub", account = %account.jid, condition = error.condition.as_str(),
            "could not update the bookmarks for the rooms of groups; retrying at the next login"
        );
    }
}

async fn try_update(engine: &Arc<Engine>, cx: &Context, account: &Arc<Account>) -> Result<(), StanzaError> {
    let changes = Changes::read(cx, account).await?;
    if changes.rooms.is_empty() && changes.gone.is_empty() {
        return Ok(());
    }
    let owner = Owner::account(account);
    let _lock = engine.lock(&owner).await;
    let call = engine.call(cx, &owner, itself(account), None).await?;
    // Another client of the account may just have logged in.
    let done = Changes::read(cx, account).await?.apply(&call).await?;
    for notification in engine.announce(&call, &done.notifications).await.to_own_clients {
        cx.send(notification).await;
    }
    Ok(())
}

impl Changes {
    async fn read(cx: &Context, account: &Account) -> Result<Self, StanzaError> {
        let (wanted, mut gone) = rooms_and_records(cx, account).await?;
        let mut rooms = Vec::new();
        for room in wanted {
            let jid = address(cx, &room);
            // While a host has no service for rooms, the records stay as they are.
            let is_of_room = |record: &GroupBookmark| {
                record.room == room.number && jid.as_ref().is_none_or(|jid| jid.as_str() == record.jid)
            };
            let record = gone.iter().position(is_of_room).map(|index| gone.swap_remove(index));
            let title = record.as_ref().and_then(|record| record.title.as_ref());
            if let Some(jid) = jid.filter(|_| title != Some(&room.title)) {
                rooms.push(ChangedRoom { room, jid, record });
            }
        }
        Ok(Self { rooms, gone })
    }

    async fn apply(self, call: &Call<'_>) -> Result<Done, StanzaError> {
        let (account, records) = (call.account()?.id, call.cx.storage().rooms());
        let mut items = items(call).await?;
        let given = self.gone.iter().filter(|record| !record.is_users);
        let removed: Vec<String> = given.filter_map(|record| Some(items.remove(&record.jid)?.0)).collect();
        let mut done = bookmarks::change(call, &[], &removed).await?;
        let gone: Vec<_> = self.gone.iter().map(|record| record.room).collect();

        let mut free = capacity(call).await?.saturating_sub(items.len());
        let (mut published, mut changed) = (Vec::new(), Vec::new());
        for room in &self.rooms {
            let item = items.get(room.jid.as_str());
            let new_item = room.new_item(item);
            // In a full node, a new item would push out one of the user.
            if new_item.is_some() && item.is_none() {
                let Some(rest) = free.checked_sub(1) else {
                    tracing::warn!(
                        target: "pubsub", account = call.bare(),
                        "the bookmarks are full; a room is left out"
                    );
                    continue;
                };
                free = rest;
            }
            published.extend(new_item);
            changed.push(room.record.clone().unwrap_or_else(|| GroupBookmark {
                room: room.room.number,
                jid: room.jid.to_string(),
                title: None,
                is_users: item.is_some(),
            }));
        }
        // The records come first. After an interruption, a bookmark without one would count as the user's.
        call.stored(records.set_group_bookmarks(account, &changed, &gone).await)?;
        done = done.with(bookmarks::change(call, &published, &[]).await?.notifications);
        bookmarks::copy(call, &mut done).await?;
        for record in &mut changed {
            let room = self.rooms.iter().find(|room| room.room.number == record.room);
            record.title = room.map(|room| room.room.title.clone());
        }
        call.stored(records.set_group_bookmarks(account, &changed, &[]).await)?;
        Ok(done)
    }
}

impl ChangedRoom {
    /// The item to publish, if any. `item` is the one that the account has.
    fn new_item(&self, item: Option<&(String, Bookmark)>) -> Option<NewItem> {
        let name = |title: &str| Some(if title.is_empty() { &self.room.name } else { title }.to_owned());
        if self.record.as_ref().is_some_and(|record| record.is_users) {
            return None;
        }
        let (id, bookmark) = match (self.record.as_ref().and_then(|record| record.title.as_deref()), item) {
            (None, None) => (self.jid.to_string(), Bookmark::with_autojoin(self.jid.clone())),
            // A name that the user has chosen stays.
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
    let read = cx.storage().rooms().group_bookmarks(account.id).await;
    read.map_err(|error| storage_error(cx, &error))
}

/// Address of a room; `None` if its host has no service for rooms now.
fn address(cx: &Context, room: &GroupRoom) -> Option<Jid> {
    if !room.subdomain.is_empty() {
        return Jid::from_parts(Some(&room.name), &format!("{}.{}", room.subdomain, room.host), None).ok();
    }
    let services = cx.services();
    let (domain, _) = (services.iter()).find(|(domain, service)| service.has_rooms_of(domain, &room.host))?;
    Jid::from_parts(Some(&room.name), domain, None).ok()
}

/// The account's bookmarks with the ids of their items, by address. Those that it has only in the old form become
/// items.
async fn items(call: &Call<'_>) -> Result<HashMap<String, (String, Bookmark)>, StanzaError> {
    if find(call, ns::BOOKMARKS).await?.is_none()
        && let Some(storage) = bookmarks::stored(call).await?
    {
        bookmarks::set(call, &storage).await?;
    }
    let items = bookmarks::current(call).await?.into_iter().flat_map(|(_, items)| items);
    Ok(items.map(|item| (item.1.jid.to_string(), item)).collect())
}

/// Maximum number of the account's bookmarks.
async fn capacity(call: &Call<'_>) -> Result<usize, StanzaError> {
    let most = call.settings.max_items;
    let node = find(call, ns::BOOKMARKS).await?;
    Ok(node.map_or(most, |node| node.config.max_items.within(most)) as usize)
}

/// Notes that the user has deleted these bookmarks. One that the user makes later stays when the membership ends.
pub(super) async fn release(call: &Call<'_>, deleted: &[&Jid]) -> Result<(), StanzaError> {
    if deleted.is_empty() {
        return Ok(());
    }
    let account = call.account()?;
    for record in given(call.cx, account).await? {
        if deleted.iter().any(|jid| jid.as_str() == record.jid) {
            let rooms = call.cx.storage().rooms();
            call.stored(rooms.release_group_bookmark(account.id, record.room).await)?;
        }
    }
    Ok(())
}

/// Records of the bookmarks that the server has made, and that the user has not deleted.
async fn given(cx: &Context, account: &Account) -> Result<Vec<GroupBookmark>, StanzaError> {
    let (_, mut records) = rooms_and_records(cx, account).await?;
    records.retain(|record| !record.is_users && record.title.is_some());
    Ok(records)
}

/// Clients of the old form. They read the list once, and later write all of it back. Without notifications, their list
/// lacks the changes since.
impl GroupBookmarks {
    /// Notes that a client reads the list now.
    pub(crate) async fn note_read(&self, cx: &Context, session: &Arc<Session>) -> Result<(), StanzaError> {
        let given = given(cx, &session.account).await?;
        self.set_seen(session, given.into_iter().map(|record| record.jid).collect());
        Ok(())
    }

    fn set_seen(&self, session: &Arc<Session>, rooms: HashSet<String>) {
        let mut seen = self.seen.lock();
        // Sessions end, or move to another node. The table grows only if it is full without them.
        if seen.len() == seen.capacity() {
            seen.retain(|_, seen| seen.session.strong_count() > 0);
        }
        let (generation, session) = (session.generation, Arc::downgrade(session));
        match rooms.is_empty() {
            true => seen.remove(&generation),
            false => seen.insert(generation, Seen { session, rooms }),
        };
    }

    fn seen_by(&self, session: &Session) -> HashSet<String> {
        let seen = self.seen.lock();
        let rooms = seen.get(&session.generation).map(|seen| seen.rooms.clone());
        rooms.unwrap_or_default()
    }
}

/// Completes the list that a client writes. It gets the rooms of groups that the client has not seen, and loses those
/// that have gone since the client read it.
pub(crate) async fn complete(
    engine: &Engine,
    call: &Call<'_>,
    session: &Arc<Session>,
    list: &Element,
) -> Result<Element, StanzaError> {
    let state = &engine.group_bookmarks;
    if gets_notifications(engine, session) {
        return Ok(list.clone());
    }
    let given = given(call.cx, &session.account).await?;
    let given: HashSet<String> = given.into_iter().map(|record| record.jid).collect();
    let seen = state.seen_by(session);
    if given.is_empty() && seen.is_empty() {
        return Ok(list.clone());
    }
    let stored = bookmarks::stored(call).await?;
    let addresses = |list: &Element| of_storage(list).into_iter().map(|room| room.jid.to_string());
    let written: HashSet<String> = addresses(list).collect();
    let current: HashSet<String> = stored.iter().flat_map(addresses).collect();
    let is_gone = |jid: &String| seen.contains(jid) && !current.contains(jid);
    let is_unseen = |jid: &String| given.contains(jid) && !seen.contains(jid) && !written.contains(jid);
    let kept = list
        .elements()
        .filter(|part| !room_of(part).is_some_and(|jid| is_gone(&jid)));
    let added = stored.iter().flat_map(Element::elements);
    let added = added.filter(|part| room_of(part).is_some_and(|jid| is_unseen(&jid)));
    let parts: Vec<&Element> = kept.chain(added).collect();
    state.set_seen(session, &(&seen | &given) & &written);
    Ok(match parts.iter().copied().eq(list.elements()) {
        true => list.clone(),
        false => Element::new("storage", ns::OLD_BOOKMARKS).children_from(parts.into_iter().cloned()),
    })
}

/// Whether a client is told of each change of the old form.
fn gets_notifications(engine: &Engine, session: &Session) -> bool {
    let capabilities = session.presence().as_deref().and_then(Capabilities::of);
    let interests = capabilities.and_then(|capabilities| engine.clients.interests(&session.jid, &capabilities));
    interests.is_some_and(|interests| interests.contains(ns::OLD_BOOKMARKS))
}

/// Address in an element of the old form; `None` if it is not a room.
fn room_of(part: &Element) -> Option<String> {
    let jid = part.get("jid").filter(|_| part.is("conference", ns::OLD_BOOKMARKS))?;
    Some(jid.parse::<Jid>().ok()?.bare_str().to_owned())
}
