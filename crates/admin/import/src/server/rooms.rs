//! Stores imported rooms. They are written directly to the database, so the server need not be running. If a room is
//! currently loaded, it is reloaded afterward.
//!
//! Each room arrives as one import record. A [`RecordPart`] is one piece of its data, such as the subject or an
//! affiliation. The [`RecordDiff`] lists the parts that were added, changed or removed on the old server since the
//! previous import.

use ops::{prelude::*, rooms::host_room_services};
use protocol::Jid;
use storage::{RoomAffiliation, RoomConfig, RoomId, RoomService};

use super::{
    BatchWriter,
    diff::{RecordDiff, deleted_in_hearth_error},
};
use crate::records::{Category, RecordKind, RecordPart};

impl BatchWriter<'_> {
    pub(super) async fn store_room(&mut self, diff: &mut RecordDiff<'_>) -> Result<(), OpsError> {
        let rooms = self.cx.storage.rooms();
        let name = &diff.record.name;
        let (localpart, subdomain) = name.split_once('@').unwrap_or_default();
        let existing = match self.room_service(subdomain) {
            Ok(service) => rooms.find(service, localpart).await?,
            Err(_) if self.is_dry_run => None,
            Err(error) => return Err(error),
        };
        let is_destroyed = existing.as_ref().is_none_or(|room| room.destroyed.is_some());
        if diff.record.parts.is_empty() {
            if !std::mem::take(&mut diff.removed).is_empty() && !is_destroyed {
                let reason = text!("removed on the old server: destroy the room in Hearth if you no longer need it");
                diff.warn(&(Category::Rooms, String::new()), reason);
            }
            return Ok(());
        }
        if is_destroyed && diff.was_imported() {
            return Err(deleted_in_hearth_error());
        }

        let mut room_id = if is_destroyed {
            None
        } else {
            existing.map(|room| room.id)
        };
        if let Some(room_id) = room_id
            && !diff.was_imported()
        {
            self.require_matching_owners(room_id, diff).await?;
        }
        if !self.is_dry_run && !diff.is_empty() {
            room_id = Some(self.upsert_room(room_id, diff).await?);
            if !is_destroyed {
                self.reload_room(name).await;
            }
        }
        let room_id = room_id.map_or(0, RoomId::get);
        self.outcome
            .archive_owners
            .push((RecordKind::Room, name.clone(), room_id));
        Ok(())
    }

    /// Rejects the import of a room that already exists in Hearth if any of its owners is not also an owner on the old
    /// server. That user would otherwise gain access to the imported history.
    async fn require_matching_owners(&self, room: RoomId, diff: &RecordDiff<'_>) -> Result<(), OpsError> {
        let is_imported_owner = |owner: &str| {
            let mut parts = diff.pending.iter();
            parts.any(|part| matches!(part, RecordPart::RoomAffiliation { jid, affiliation, .. } if jid == owner && affiliation == "owner"))
        };
        let existing = self.cx.storage.rooms().affiliations(room).await?;
        let mut owners = existing
            .iter()
            .filter(|entry| entry.affiliation == "owner" && !entry.jid.is_empty());
        match owners.all(|owner| is_imported_owner(&owner.jid)) {
            true => Ok(()),
            false => Err(OpsError::Rejected(text!(
                "another user owns a room with this JID in Hearth: destroy that room and import again"
            ))),
        }
    }

    /// Creates or updates the room, including its subject and affiliations.
    async fn upsert_room(&self, existing: Option<RoomId>, diff: &mut RecordDiff<'_>) -> Result<RoomId, OpsError> {
        let rooms = self.cx.storage.rooms();
        let (localpart, subdomain) = diff.record.name.split_once('@').unwrap_or_default();
        let mut room = existing;
        if let Some(RecordPart::Room {
            title,
            is_public,
            config_form,
        }) = diff.pending.first()
        {
            let config = RoomConfig {
                title: title.clone(),
                is_public: *is_public,
                is_persistent: true,
                is_locked: false,
                settings: config_form.clone().into_bytes(),
            };
            match existing {
                Some(room) => rooms.configure(room, &config).await?,
                // An empty creator keeps the room from counting against any user's quota.
                None => {
                    room = rooms
                        .create(self.room_service(subdomain)?, localpart, "", &config)
                        .await?;
                }
            }
        }
        let room = room.ok_or_else(|| OpsError::Rejected(text!("the name is reserved or already taken in Hearth")))?;

        for group in diff.removed_keys(Category::RoomGroupAffiliations) {
            if let Some(group) = self.cx.storage.groups().get(self.host.id, group).await? {
                rooms.set_group(room, group.id, None).await?;
            }
        }
        let mut affiliations = Vec::new();
        for part in diff.pending.clone() {
            match part {
                RecordPart::RoomAffiliation { jid, affiliation, nick } => affiliations.push(RoomAffiliation {
                    nick: nick.clone(),
                    ..RoomAffiliation::new(jid, affiliation)
                }),
                RecordPart::RoomSubject { stanza } => rooms.set_subject(room, stanza.as_bytes()).await?,
                RecordPart::RoomGroupAffiliation { group, affiliation } => {
                    if let Some(group) = diff.skip_if_rejected(part, self.require_group(group).await)? {
                        rooms.set_group(room, group.id, Some(affiliation)).await?;
                    }
                }
                _ => {}
            }
        }
        // Also remove the owner affiliation of the empty creator used above.
        let removed = diff
            .removed_keys(Category::RoomAffiliations)
            .chain([""])
            .map(str::to_owned);
        rooms
            .set_affiliations(room, &affiliations, &removed.collect::<Vec<_>>())
            .await?;
        Ok(room)
    }

    /// Asks a room to reload its state from the database. `name` has the form `localpart@subdomain`.
    pub(super) async fn reload_room(&self, name: &str) {
        if let Ok(room) = format!("{name}.{}", self.host.domain).parse::<Jid>()
            && let Err(error) = self.cx.rooms.reload(&room).await
        {
            tracing::debug!(%room, %error, "failed to reload imported room; it will be loaded on first use");
        }
    }

    /// Finds the MUC service on `subdomain`.
    pub(super) fn room_service(&self, subdomain: &str) -> Result<RoomService, OpsError> {
        let domain = format!("{subdomain}.{}", self.host.domain);
        let found = host_room_services(self.cx, &self.host).find(|(service_domain, _)| *service_domain == domain);
        let not_found_error = || OpsError::Rejected(text!("the room service was skipped, or was removed in Hearth"));
        found.map(|(_, service)| service).ok_or_else(not_found_error)
    }
}
