//! Restores one room's data from a backup. The data is written to the database, and if the room is currently loaded, it
//! is then reloaded from there.

use std::collections::HashSet;

use ops::prelude::*;
use protocol::{
    Jid,
    stream::tree,
    xep::data_forms::{Field, FieldKind, Form},
};
use storage::{HostId, RestoreReport, RoomConfig, RoomId, RoomService, Storage, StorageError, StoredRoom};

use super::{account::find_same_account, messages};

/// Describes the effects of a restore for the confirmation prompt.
pub(super) fn effects(exists: bool) -> Vec<Text> {
    if exists {
        return vec![
            text!("The room already exists. Its current configuration, subject, members and messages are kept."),
            text!(
                "Missing owners, administrators, members, bans and messages are added, even if they were removed \
                 deliberately."
            ),
        ];
    }
    vec![
        text!("The room is recreated with its previous configuration, subject, owners, members, bans and messages."),
        text!("Its webhooks and visit history are not restored."),
    ]
}

/// Restores a room, or returns `None` if it is not in the backup. `old_host` is the host's ID in the backup.
pub(super) async fn restore(
    cx: Call<'_>,
    backup: &Storage,
    jid: &Jid,
    (old_host, service): (HostId, &RoomService),
) -> Result<Option<RestoreReport>, OpsError> {
    let name = jid.local().unwrap_or_default();
    let mut notes = Vec::new();
    let old_service = RoomService {
        host: old_host,
        ..service.clone()
    };
    let Some(old) = find(backup, &old_service, name).await? else {
        return Ok(None);
    };
    let room = match find(&cx.storage, service, name).await? {
        Some(existing) => existing.id,
        None => create(cx, jid, service, &old, &mut notes).await?,
    };

    let affiliations = restore_affiliations(cx, backup, (old.id, room), &mut notes).await?;
    restore_group_affiliations(cx, backup, (old_host, old.id), (service.host, room), &mut notes).await?;
    // Reload now, so that bans take effect before the messages become readable.
    reload(cx, jid).await;
    let messages = messages::copy((backup, old.id.into()), (&cx.storage, room.into())).await?;
    reload(cx, jid).await;
    let summary = text!("affiliations: {affiliations}, messages: {messages}");
    Ok(Some(RestoreReport { summary, notes }))
}

async fn create(
    cx: Call<'_>,
    jid: &Jid,
    service: &RoomService,
    old: &StoredRoom,
    notes: &mut Vec<Text>,
) -> Result<RoomId, OpsError> {
    let rooms = cx.storage.rooms();
    if !old.config.is_persistent {
        notes.push(text!(
            "The room was temporary. It has been made persistent so that it is not destroyed immediately."
        ));
    }

    // Use an empty creator so that the room does not count against any user's quota.
    let created = rooms
        .create(
            service.clone(),
            jid.local().unwrap_or_default(),
            "",
            &persistent_config(&old.config),
        )
        .await?;
    let room = created.ok_or_else(|| OpsError::Rejected(text!("a room with this JID was just created")))?;
    // Remove the placeholder creator's affiliation.
    rooms.set_affiliations(room, &[], &[String::new()]).await?;
    cx.storage
        .backups()
        .restore_room_creation_time(room, old.created_at)
        .await?;
    rooms.set_avatar(room, old.avatar.as_deref()).await?;
    if let Some(subject) = &old.subject {
        rooms.set_subject(room, subject).await?;
    }
    Ok(room)
}

/// Returns `config` with the room unlocked and made persistent.
fn persistent_config(config: &RoomConfig) -> RoomConfig {
    const PERSISTENT: &str = "muc#roomconfig_persistentroom";
    let form = tree::parse(&config.settings, "")
        .ok()
        .and_then(|form| Form::parse(&form));
    let form = match form {
        Some(mut form) if !config.is_persistent => {
            form.fields.retain(|field| field.var.as_deref() != Some(PERSISTENT));
            Some(form.field(Field::new(PERSISTENT, FieldKind::Boolean).value("1")))
        }
        _ => None,
    };
    RoomConfig {
        is_persistent: true,
        is_locked: false,
        settings: form.map_or_else(
            || config.settings.clone(),
            |form| form.to_element().to_xml().into_bytes(),
        ),
        ..config.clone()
    }
}

/// Restores missing affiliations, along with the hats (XEP-0317) of the affected users. Returns the number of
/// affiliations added.
async fn restore_affiliations(
    cx: Call<'_>,
    backup: &Storage,
    (old_room, room): (RoomId, RoomId),
    notes: &mut Vec<Text>,
) -> Result<usize, OpsError> {
    let rooms = cx.storage.rooms();
    let existing: HashSet<String> = rooms
        .affiliations(room)
        .await?
        .into_iter()
        .map(|entry| entry.jid)
        .collect();
    let mut added = Vec::new();
    let mut gone = 0;
    for entry in backup.rooms().affiliations(old_room).await? {
        match existing.contains(&entry.jid) {
            true => {}
            false if is_deleted_account(&cx.storage, backup, &entry.jid).await? => gone += 1,
            false => added.push(entry),
        }
    }
    rooms.set_affiliations(room, &added, &[]).await?;

    let users: HashSet<&str> = added.iter().map(|entry| entry.jid.as_str()).collect();
    let mut hats = backup.rooms().hats(old_room).await?;
    hats.retain(|hat| users.contains(hat.jid.as_str()));
    let mut wearers: Vec<String> = hats.iter().map(|hat| hat.jid.clone()).collect();
    wearers.dedup();
    rooms.set_hats(room, &wearers, &hats).await?;

    if gone > 0 {
        notes.push(text!("Affiliations skipped because the account was deleted: {gone}."));
    }
    Ok(added.len())
}

/// Returns whether the JID belonged to a local account that has been deleted since the backup. A user who later
/// registers the same JID must not inherit that account's privileges.
pub(super) async fn is_deleted_account(
    storage: &Storage,
    backup: &Storage,
    address: &str,
) -> Result<bool, StorageError> {
    let Some(jid) = address.parse::<Jid>().ok().filter(|jid| jid.local().is_some()) else {
        return Ok(false);
    };
    Ok(backup.hosts().find(jid.domain()).await?.is_some() && find_same_account(storage, backup, &jid).await?.is_none())
}

/// Restores missing group affiliations.
async fn restore_group_affiliations(
    cx: Call<'_>,
    backup: &Storage,
    (old_host, old): (HostId, RoomId),
    (host, room): (HostId, RoomId),
    notes: &mut Vec<Text>,
) -> Result<(), OpsError> {
    let existing = cx.storage.rooms().groups(room).await?;
    let mut entries = backup.rooms().groups(old).await?;
    entries.retain(|entry| existing.iter().all(|current| current.name != entry.name));
    for entry in &entries {
        let old = backup.groups().get(old_host, &entry.name).await?;
        let group = cx.storage.groups().get(host, &entry.name).await?;
        match group.filter(|group| old.is_some_and(|old| old.created_at == group.created_at)) {
            Some(group) => {
                cx.storage
                    .rooms()
                    .set_group(room, group.id, Some(&entry.affiliation))
                    .await?;
            }
            None => notes.push(text!("The group {group} no longer exists.", group = entry.name)),
        }
    }
    if !entries.is_empty() {
        cx.sessions.notify_shared_rosters_changed().await;
    }
    Ok(())
}

/// Looks up a room, ignoring destroyed ones.
pub(super) async fn find(
    storage: &Storage,
    service: &RoomService,
    name: &str,
) -> Result<Option<StoredRoom>, StorageError> {
    let room = storage.rooms().find(service.clone(), name).await?;
    Ok(room.filter(|room| room.destroyed.is_none()))
}

pub(super) async fn reload(cx: Call<'_>, room: &Jid) {
    if let Err(error) = cx.rooms.reload(room).await {
        tracing::debug!(%room, %error, "failed to reload restored room; it will be loaded on next use");
    }
}
