//! Loads rooms from the database and persists the changes made by requests. Only the node that runs a room writes to
//! it.

use std::{collections::VecDeque, sync::Arc};

use jiff::Timestamp;
use protocol::{Jid, ns, stream::tree, xep::muc::Affiliation};
use router::{Context, Trust};
use storage::{
    ArchiveFilter, DestroyedRoom, PageEnd, Provenance, RoomConfig, RoomId, RoomService, Storage, StorageError,
    StoredMessage, WriteConditions,
};
use tokio::sync::oneshot;

use crate::{
    affiliations::Affiliations,
    config::Config,
    handlers::avatar,
    message_log::{LoggedMessage, RequestId},
    notification::Recipients,
    room_events,
    room_request::Output,
    settings::Settings,
    state::{MAX_CACHED_BYTES, MAX_CACHED_MESSAGES, RoomState},
};

/// Message retention for rooms without an archive, so that the join history survives a restart.
const HISTORY_DAYS: u32 = 1;
/// Number of messages fetched per query. Kept small because messages can be large.
const PAGE_SIZE: u32 = 50;

/// Receives the result of a message's commit.
pub(crate) type CommitReceiver = oneshot::Receiver<Result<(), StorageError>>;

/// A room as read from the database.
pub(crate) struct LoadedRoom {
    pub(crate) id: RoomId,
    pub(crate) state: RoomState,
    /// Request IDs of the most recent messages, oldest first. Used to detect resent messages.
    pub(crate) recent_request_ids: VecDeque<RequestId>,
    /// Set if the room was destroyed, in which case `state` contains only its owners.
    pub(crate) destroyed: Option<DestroyedRoom>,
}

/// Loads a room with its hats and recent messages. Returns `None` if the room does not exist.
pub(crate) async fn load(
    storage: &Storage,
    service: RoomService,
    jid: &Jid,
) -> Result<Option<LoadedRoom>, StorageError> {
    let Some(mut room) = load_without_messages(storage, service, jid).await? else {
        return Ok(None);
    };
    let hats = storage.rooms().hats(room.id).await?;
    Arc::make_mut(&mut room.state.config).hats.load_assignments(hats);
    let subject = room.state.subject.take();
    for message in load_history(storage, room.id).await? {
        room.recent_request_ids.extend(message.request_id);
        room.state.add_message(message);
    }
    // The node may have stopped between logging a subject change and storing the subject, so use whichever is newer.
    let is_newer = |stored: &Arc<LoggedMessage>| room.state.subject.as_ref().is_none_or(|last| stored.id >= last.id);
    if let Some(stored) = subject.filter(is_newer) {
        room.state.subject = Some(stored);
    }
    Ok(Some(room))
}

/// Loads at least enough recent messages to fill the history cache, oldest first.
pub(crate) async fn load_history(
    storage: &Storage,
    room: RoomId,
) -> Result<VecDeque<Arc<LoggedMessage>>, StorageError> {
    Ok(
        newest_messages(storage, room, ArchiveFilter::default(), MAX_CACHED_MESSAGES)
            .await?
            .0,
    )
}

/// Loads roughly the newest `max` matching messages, or fewer if they are large. Returns them oldest first, with a flag
/// that is set if there are no more matches.
pub(crate) async fn newest_messages(
    storage: &Storage,
    room: RoomId,
    mut filter: ArchiveFilter,
    max: usize,
) -> Result<(VecDeque<Arc<LoggedMessage>>, bool), StorageError> {
    let mut messages = VecDeque::new();
    let mut bytes = 0;
    loop {
        let log = storage.log();
        let page = log
            .archived_page(room.into(), &filter, PageEnd::Newest, PAGE_SIZE)
            .await?;
        for message in page.rows.iter().rev().filter_map(LoggedMessage::from_row) {
            bytes += message.stanza.size();
            messages.push_front(Arc::new(message));
        }
        filter.before = page.next;
        if page.next.is_none() || messages.len() >= max || bytes >= MAX_CACHED_BYTES {
            return Ok((messages, page.next.is_none()));
        }
    }
}

/// Loads a room without its hat assignments or messages. Destroyed rooms are returned as well.
pub(crate) async fn load_without_messages(
    storage: &Storage,
    service: RoomService,
    jid: &Jid,
) -> Result<Option<LoadedRoom>, StorageError> {
    let Some(room) = storage.rooms().find(service, jid.local().unwrap_or_default()).await? else {
        return Ok(None);
    };

    let affiliations = storage.rooms().affiliations(room.id).await?;
    let mut affiliations = Affiliations::from_rows(affiliations);
    affiliations.set_group_members(&storage.rooms().group_members(room.id).await?);
    let mut state = RoomState::new(jid.clone(), Config::from_stored(&room.config.settings), affiliations);
    state.is_locked = room.config.is_locked;
    let subject = room.subject.and_then(|xml| LoggedMessage::from_subject(&xml, jid));
    state.subject = subject.map(Arc::new);
    let vcard = room.avatar.and_then(|xml| tree::parse(&xml, ns::CLIENT).ok());
    state.avatar_hash = vcard.as_ref().and_then(avatar::hash).map(Into::into);
    Ok(Some(LoadedRoom {
        id: room.id,
        state,
        recent_request_ids: VecDeque::new(),
        destroyed: room.destroyed,
    }))
}

/// Converts a room's configuration to its database representation.
pub(crate) fn stored_config(state: &RoomState) -> RoomConfig {
    let config = &state.config;
    RoomConfig {
        title: config.title.clone(),
        is_public: config.is_public,
        is_persistent: config.is_persistent,
        is_locked: state.is_locked,
        settings: config.to_stored(),
    }
}

/// Returns whether a request has any effect that must be persisted.
pub(crate) fn has_changes(before: &RoomState, after: &RoomState, output: &Output) -> bool {
    output.message.is_some() || output.ephemeral_message.is_some() || has_other_changes(before, after, output)
}

/// Returns whether a request's only effect is to broadcast a message.
pub(crate) fn is_only_message(before: &RoomState, after: &RoomState, output: &Output) -> bool {
    let subject = |state: &RoomState| state.subject.as_ref().map(|subject| subject.id);
    output
        .notifications
        .iter()
        .all(|notification| matches!(notification.to, Recipients::All))
        && Arc::ptr_eq(&before.occupants, &after.occupants)
        && subject(before) == subject(after)
        && !has_other_changes(before, after, output)
}

/// Returns whether a request changed anything that must be persisted, other than by adding a message.
fn has_other_changes(before: &RoomState, after: &RoomState, output: &Output) -> bool {
    !output.tombstones.is_empty()
        || output.vcard.is_some()
        || output.destruction.is_some()
        || before.is_locked != after.is_locked
        || !Arc::ptr_eq(&before.affiliations, &after.affiliations)
        || !Arc::ptr_eq(&before.config, &after.config)
}

/// Persists a request's state changes and output. Most requests write nothing.
///
/// `stranger_domain` is the domain whose archive quota the message counts against, as returned by
/// [`stranger_origin`]. The message is not stored if the incarnation `writer` has been fenced.
pub(crate) async fn save(
    cx: &Context,
    room: RoomId,
    (before, after): (&RoomState, &RoomState),
    output: &Output,
    settings: &Settings,
    stranger_domain: Option<&str>,
    writer: Option<u64>,
) -> Result<(), StorageError> {
    let storage = cx.storage();
    let rooms = cx.storage().rooms();
    if let Some(destruction) = &output.destruction {
        let alternate = destruction.alternate.as_ref().map(Jid::as_str);
        let reserves_jid = before.config.is_persistent && !before.is_locked && settings.reserved_days > 0;
        let mut events = room_events::joins_and_leaves(cx, before, after);
        events.extend(room_events::room_destroyed(cx, &after.jid));
        return rooms.with_events(events).destroy(room, reserves_jid, alternate).await;
    }

    if !Arc::ptr_eq(&before.affiliations, &after.affiliations) {
        let (changed, removed) = after
            .affiliations
            .changes_including(&before.affiliations, &output.assigned_affiliations);
        // Both are empty if only inherited affiliations changed, since those are stored with the groups.
        if !changed.is_empty() || !removed.is_empty() {
            let jids = changed.iter().map(|row| &row.jid).chain(&removed);
            let rooms = rooms.with_events(room_events::affiliation_changes(cx, (before, after), jids));
            rooms.set_affiliations(room, &changed, &removed).await?;
        }
    }
    if before.is_locked != after.is_locked || !Arc::ptr_eq(&before.config, &after.config) {
        rooms.configure(room, &stored_config(after)).await?;
        let (users, hats) = after.config.hats.changes_since(&before.config.hats);
        if !users.is_empty() {
            rooms.set_hats(room, &users, &hats).await?;
        }
    }

    if affects_bookmarks(before, after)
        && let Err(error) = rooms.notify_group_room_changed(room).await
    {
        tracing::warn!(target: "muc", %error, "failed to update members' bookmarks; retrying at each login");
    }
    if let Some(vcard) = &output.vcard {
        rooms.set_avatar(room, Some(vcard.to_xml().as_bytes())).await?;
    }
    // Store a cleared subject before the tombstone, so that a crash cannot leave the retracted text behind.
    if let (Some(old), Some(new)) = (&before.subject, &after.subject)
        && old.id == new.id
        && !Arc::ptr_eq(old, new)
    {
        rooms.set_subject(room, &new.to_subject(&after.jid)).await?;
    }
    for message in &output.tombstones {
        let row = message.to_row(room, None);
        storage
            .log()
            .replace_archived(room.into(), message.id, &row.stanza)
            .await?;
    }

    let commit = append(cx, room, after, output, settings, stranger_domain, writer)?;
    let Some((commit, message)) = commit.zip(output.message.as_ref()) else {
        return Ok(());
    };
    commit.await.unwrap_or(Err(StorageError::Closed))?;
    if after.subject.as_ref().is_some_and(|subject| subject.id == message.id) {
        rooms.set_subject(room, &message.to_subject(&after.jid)).await?;
    }
    Ok(())
}

/// Queues a request's message for the message log, along with its event for integrations. Returns a future that
/// resolves on commit, or `None` if there is no message to store.
///
/// `stranger_domain` is the domain whose archive quota the message counts against, as returned by
/// [`stranger_origin`]. The message is not stored if the incarnation `writer` has been fenced.
pub(crate) fn append(
    cx: &Context,
    room: RoomId,
    state: &RoomState,
    output: &Output,
    settings: &Settings,
    stranger_domain: Option<&str>,
    writer: Option<u64>,
) -> Result<Option<CommitReceiver>, StorageError> {
    let log = cx.storage().log();
    if let Some(message) = &output.ephemeral_message {
        log.publish(room_events::message(cx, &state.jid, message, false));
    }
    let Some(message) = &output.message else {
        return Ok(None);
    };
    let row = StoredMessage {
        stranger_origin: stranger_domain.map(str::to_owned),
        ..message.to_row(room, expiry(state, settings, log.clock().id_to_time(message.id)))
    };
    let event = room_events::message(cx, &state.jid, message, true);
    let conditions = WriteConditions {
        provenance: output.provenance.unwrap_or_else(|| Provenance::new(message.id)),
        writer,
        unless_duplicate: false,
    };

    let (sender, receiver) = oneshot::channel();
    log.append_conditional(row, Vec::from_iter(event), conditions, move |result| {
        // The room may have stopped.
        let _ = sender.send(result);
    })?;
    Ok(Some(receiver))
}

/// Returns whether a change affects the bookmarks that the server adds automatically for users who belong to the room
/// through a group.
fn affects_bookmarks(before: &RoomState, after: &RoomState) -> bool {
    let bans_changed = || {
        !Arc::ptr_eq(&before.affiliations, &after.affiliations)
            && !before.affiliations.has_same_bans(&after.affiliations)
    };
    after.affiliations.group_members().next().is_some() && (before.config.title != after.config.title || bans_changed())
}

/// Returns the sender's domain if the message counts against the archive quota for strangers, that is, if the sender is
/// remote and unaffiliated.
pub(crate) fn stranger_origin<'a>(cx: &Context, state: &RoomState, output: &'a Output) -> Option<&'a str> {
    let sender = &output.message.as_ref()?.sender;
    let is_remote = cx.trust_policy().trust_for_server(sender) == Trust::RemoteStranger;
    (is_remote && state.affiliations.effective(sender) == Affiliation::None).then(|| cx.trust_policy().origin(sender))
}

/// Returns when a message expires, or `None` if retention is unlimited.
fn expiry(state: &RoomState, settings: &Settings, sent_at: Timestamp) -> Option<Timestamp> {
    let days = match state.config.is_archived {
        true => settings.archive_days,
        false => HISTORY_DAYS,
    };
    (days > 0).then(|| storage::later(sent_at, storage::days(days)))
}
