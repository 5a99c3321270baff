//! Reads a room from the database, and writes what a request has changed. Only the node that owns a room writes.

use std::{collections::VecDeque, sync::Arc};

use jiff::Timestamp;
use protocol::{Jid, ns, stream::tree, xep::muc::Affiliation};
use router::{Context, Trust};
use storage::{
    Appended, ArchiveFilter, DestroyedRoom, PageEnd, RoomConfig, RoomNumber, RoomService, Storage, StorageError,
    StoredMessage,
};

use crate::{
    affiliations::Affiliations,
    behaviours::avatar,
    config::Config,
    hats::Hats,
    logged::{Logged, Origin},
    notification::Recipients,
    room_events,
    room_request::Output,
    settings::Settings,
    state::{MESSAGES_MAX, MESSAGES_MAX_BYTES, RoomState},
};

/// Days for which the messages of a room without an archive stay, so that the history survives a restart.
const HISTORY_DAYS: u32 = 1;
/// Messages that are read at once. Each may be large.
const PAGE_SIZE: u32 = 50;

/// A room from the database.
pub(crate) struct Loaded {
    pub(crate) number: RoomNumber,
    pub(crate) state: RoomState,
    /// Origins of the last messages, oldest first.
    pub(crate) messages: VecDeque<Origin>,
    /// Set if the room was destroyed. Then `state` has only its owners.
    pub(crate) destroyed: Option<DestroyedRoom>,
}

/// Reads a room with its last messages; `None` if there is none with this address.
pub(crate) async fn load(
    storage: &Storage,
    service: RoomService,
    address: &Jid,
) -> Result<Option<Loaded>, StorageError> {
    let Some(mut room) = load_without_messages(storage, service, address).await? else {
        return Ok(None);
    };
    let hats = storage.rooms().hats(room.number).await?;
    Arc::make_mut(&mut room.state.config).hats = Hats::from_rows(hats);
    let subject = room.state.subject.take();
    for message in last_messages(storage, room.number).await? {
        room.messages.extend(message.origin);
        room.state.remember(message);
    }
    // The server may have stopped after it had stored a message with a new subject, and before the subject itself.
    let is_newer = |stored: &Arc<Logged>| room.state.subject.as_ref().is_none_or(|last| stored.id >= last.id);
    if let Some(stored) = subject.filter(is_newer) {
        room.state.subject = Some(stored);
    }
    Ok(Some(room))
}

/// Reads the messages that a room keeps in memory, oldest first, and perhaps some more.
pub(crate) async fn last_messages(storage: &Storage, room: RoomNumber) -> Result<VecDeque<Arc<Logged>>, StorageError> {
    Ok(newest_messages(storage, room, ArchiveFilter::default(), MESSAGES_MAX)
        .await?
        .0)
}

/// Reads about `max` of the newest messages that match, oldest first; fewer if they are large. Also returns whether these
/// are all.
pub(crate) async fn newest_messages(
    storage: &Storage,
    room: RoomNumber,
    mut filter: ArchiveFilter,
    max: usize,
) -> Result<(VecDeque<Arc<Logged>>, bool), StorageError> {
    let (mut messages, mut bytes) = (VecDeque::new(), 0);
    loop {
        let log = storage.log();
        let page = log
            .archived_page(room.into(), &filter, PageEnd::Newest, PAGE_SIZE)
            .await?;
        for message in page.rows.iter().rev().filter_map(Logged::from_row) {
            bytes += message.stanza.size();
            messages.push_front(Arc::new(message));
        }
        filter.before = page.next;
        if page.next.is_none() || messages.len() >= max || bytes >= MESSAGES_MAX_BYTES {
            return Ok((messages, page.next.is_none()));
        }
    }
}

/// Reads a room, destroyed or not.
pub(crate) async fn load_without_messages(
    storage: &Storage,
    service: RoomService,
    address: &Jid,
) -> Result<Option<Loaded>, StorageError> {
    let Some(room) = storage
        .rooms()
        .find(service, address.local().unwrap_or_default())
        .await?
    else {
        return Ok(None);
    };
    let affiliations = storage.rooms().affiliations(room.number).await?;
    let mut affiliations = Affiliations::from_rows(affiliations);
    affiliations.set_group_members(&storage.rooms().group_members(room.number).await?);
    let mut state = RoomState::new(
        address.clone(),
        Config::from_stored(&room.config.settings),
        affiliations,
    );
    state.is_locked = room.config.is_locked;
    let subject = room.subject.and_then(|xml| Logged::from_subject(&xml, address));
    state.subject = subject.map(Arc::new);
    let vcard = room.avatar.and_then(|xml| tree::parse(&xml, ns::CLIENT).ok());
    state.avatar_hash = vcard.as_ref().and_then(avatar::hash).map(Into::into);
    Ok(Some(Loaded {
        number: room.number,
        state,
        messages: VecDeque::new(),
        destroyed: room.destroyed,
    }))
}

/// Columns of a room's configuration.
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

/// Whether a request has changed anything that must be stored.
pub(crate) fn is_change(before: &RoomState, after: &RoomState, output: &Output) -> bool {
    output.message.is_some() || output.unstored.is_some() || has_other_changes(before, after, output)
}

/// Whether a request has done nothing but send a message to everybody.
pub(crate) fn is_only_message(before: &RoomState, after: &RoomState, output: &Output) -> bool {
    let subject = |state: &RoomState| state.subject.as_ref().map(|subject| subject.id);
    output
        .notifications
        .iter()
        .all(|notification| matches!(notification.to, Recipients::Everybody))
        && Arc::ptr_eq(&before.occupants, &after.occupants)
        && subject(before) == subject(after)
        && !has_other_changes(before, after, output)
}

fn has_other_changes(before: &RoomState, after: &RoomState, output: &Output) -> bool {
    output.replaced.is_some()
        || output.vcard.is_some()
        || output.destroyed.is_some()
        || before.is_locked != after.is_locked
        || !Arc::ptr_eq(&before.affiliations, &after.affiliations)
        || !Arc::ptr_eq(&before.config, &after.config)
}

/// Writes the differences between two states, and the output of the request between them. Nothing is written for most requests.
/// `stranger`: see [`stranger`].
pub(crate) async fn save(
    cx: &Context,
    room: RoomNumber,
    (before, after): (&RoomState, &RoomState),
    output: &Output,
    settings: &Settings,
    stranger: Option<&str>,
) -> Result<(), StorageError> {
    let (storage, rooms) = (cx.storage(), cx.storage().rooms());
    if let Some(destruction) = &output.destroyed {
        let alternate = destruction.alternate.as_ref().map(Jid::as_str);
        let keeps_address = before.config.is_persistent && !before.is_locked && settings.reserved_days > 0;
        let mut events = room_events::visits(cx, before, after);
        events.extend(room_events::destroyed(cx, &after.address));
        return rooms.publishing(events).destroy(room, keeps_address, alternate).await;
    }
    if !Arc::ptr_eq(&before.affiliations, &after.affiliations) {
        let (changed, removed) = after.affiliations.changes_since(&before.affiliations);
        // Affiliations by groups are stored with the groups.
        if !changed.is_empty() || !removed.is_empty() {
            let addresses = changed.iter().map(|row| &row.jid).chain(&removed);
            let rooms = rooms.publishing(room_events::affiliations(cx, (before, after), addresses));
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
    if concerns_bookmarks(before, after)
        && let Err(error) = rooms.announce_to_groups(room).await
    {
        tracing::warn!(target: "muc", %error, "could not update the bookmarks of members; retrying at each login");
    }
    if let Some(vcard) = &output.vcard {
        let is_empty = vcard.elements().next().is_none();
        let xml = (!is_empty).then(|| vcard.to_xml().into_bytes());
        rooms.set_avatar(room, xml.as_deref()).await?;
    }
    if let Some(message) = &output.replaced {
        let row = message.to_row(room, None);
        storage
            .log()
            .replace_archived(room.into(), message.id, &row.stanza)
            .await?;
    }
    let appended = append(cx, room, after, output, settings, stranger)?;
    let Some((appended, message)) = appended.zip(output.message.as_ref()) else {
        return Ok(());
    };
    appended.await?;
    if after.subject.as_ref().is_some_and(|subject| subject.id == message.id) {
        rooms.set_subject(room, &message.to_subject(&after.address)).await?;
    }
    Ok(())
}

/// Queues the new message of a request for the log, with its event. `None` if it is not stored. `stranger`: see
/// [`stranger`].
pub(crate) fn append(
    cx: &Context,
    room: RoomNumber,
    state: &RoomState,
    output: &Output,
    settings: &Settings,
    stranger: Option<&str>,
) -> Result<Option<Appended>, StorageError> {
    let log = cx.storage().log();
    if let Some(message) = &output.unstored {
        log.publish(room_events::message(cx, &state.address, message, false));
    }
    let Some(message) = &output.message else {
        return Ok(None);
    };
    let row = StoredMessage {
        stranger: stranger.map(str::to_owned),
        ..message.to_row(room, expiry(state, settings, log.clock().time_of(message.id)))
    };
    let event = room_events::message(cx, &state.address, message, true);
    log.append_with(row, Vec::from_iter(event)).map(Some)
}

/// Whether a change of a room changes the bookmarks that the members of its groups have.
fn concerns_bookmarks(before: &RoomState, after: &RoomState) -> bool {
    let has_other_bans = || {
        !Arc::ptr_eq(&before.affiliations, &after.affiliations)
            && !before.affiliations.has_same_bans(&after.affiliations)
    };
    after.affiliations.group_members().next().is_some()
        && (before.config.title != after.config.title || has_other_bans())
}

/// Origin of the request's message, if it counts for the strangers' part of the archive: its sender is at another server, and
/// has no affiliation.
pub(crate) fn stranger<'a>(cx: &Context, state: &RoomState, output: &'a Output) -> Option<&'a str> {
    let sender = &output.message.as_ref()?.sender;
    let is_remote = cx.trust_policy().trust_of_server(sender) == Trust::RemoteStranger;
    (is_remote && state.affiliations.of(sender) == Affiliation::None).then(|| cx.trust_policy().origin(sender))
}

/// Time at which a message is deleted.
fn expiry(state: &RoomState, settings: &Settings, sent_at: Timestamp) -> Option<Timestamp> {
    let days = match state.config.is_archived {
        true => settings.archive_days,
        false => HISTORY_DAYS,
    };
    (days > 0).then(|| storage::later(sent_at, storage::days(days)))
}
