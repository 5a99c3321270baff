//! Stores imported groups, their members and their shared roster settings.
//!
//! Each group arrives as two import records, the second for its shared roster settings. A [`RecordPart`] is one piece
//! of a record, such as a member. The [`RecordDiff`] lists the parts that were added, changed or removed on the old
//! server since the previous import.

use ops::{groups::check_name, prelude::*};
use storage::{Group, GroupConfig, ShownTo};

use super::{
    BatchWriter,
    diff::{RecordDiff, deleted_in_hearth_error},
};
use crate::records::{Category, RecordKind, RecordPart};

impl BatchWriter<'_> {
    pub(super) async fn store_group(&self, diff: &mut RecordDiff<'_>) -> Result<(), OpsError> {
        let groups = self.cx.storage.groups();
        let name = &diff.record.name;
        check_name(name)?;
        let existing = groups.get(self.host.id, name).await?;
        if existing.is_none()
            && diff.was_imported()
            && !diff.was_deleted_on_old_server()
            && !diff.record.parts.is_empty()
        {
            return Err(deleted_in_hearth_error());
        }
        if self.is_dry_run || diff.is_empty() {
            return Ok(());
        }

        // A record without parts means that the group was deleted on the old server.
        if diff.record.parts.is_empty() {
            groups.delete(self.host.id, name).await?;
            // Clear the shared roster digests so that the settings are reapplied if the group is recreated.
            let empty_digests = (super::digest_key(RecordKind::SharedRoster, name), Vec::new());
            return Ok(self
                .cx
                .storage
                .hosts()
                .save_import_digests(self.host.id, &[empty_digests])
                .await?);
        }
        if let Some(RecordPart::Group { description, backend }) = diff.pending.first() {
            let config = GroupConfig {
                description: description.clone(),
                ..existing
                    .as_ref()
                    .map_or_else(|| unshared_config(name, ""), |group| group.config.clone())
            };
            match existing {
                Some(_) => groups.update(self.host.id, name, &config).await?,
                None => {
                    groups
                        .create_with_backend(backend.as_deref(), self.host.id, name, &config)
                        .await?
                }
            };
        }

        let group = self.require_group(name).await?.id;
        for localpart in diff.removed_keys(Category::GroupMembers) {
            if let Some(account) = self.cx.storage.accounts().find(self.host.id, localpart).await? {
                groups.remove_member(group, account.id).await?;
            }
        }
        let mut members = Vec::new();
        let mut admin_updates = Vec::new();
        for part in diff.pending.clone() {
            if let RecordPart::GroupMember { localpart, is_admin } = part
                && let Some(account) = diff.skip_if_rejected(part, self.require_imported_account(localpart).await)?
            {
                members.push(account.id);
                admin_updates.extend((*is_admin || diff.was_part_imported(part)).then_some((account.id, *is_admin)));
            }
        }
        groups.add_members(group, &members).await?;
        for (account, is_admin) in admin_updates {
            groups.set_admin(group, account, is_admin).await?;
        }
        Ok(())
    }

    /// Stores a group's shared roster settings, which determine whose rosters show the group.
    pub(super) async fn store_shared_roster(&self, diff: &RecordDiff<'_>) -> Result<(), OpsError> {
        if self.is_dry_run || diff.is_empty() {
            return Ok(());
        }
        let name = &diff.record.name;
        let mut config = unshared_config(name, &self.require_group(name).await?.config.description);
        if let Some(RecordPart::SharedRoster {
            display_name,
            is_shared_with_all,
            viewer_groups,
        }) = diff.pending.first()
        {
            config.display_name.clone_from(display_name);
            config.viewers = viewer_groups.iter().filter(|viewer| *viewer != name).cloned().collect();
            config.shown_to = match (
                is_shared_with_all,
                config.viewers.is_empty(),
                viewer_groups.contains(name),
            ) {
                (true, ..) => ShownTo::Host,
                (_, true, _) => ShownTo::Members,
                (_, _, true) => ShownTo::MembersAndViewers,
                _ => ShownTo::ViewersOnly,
            };
        }
        Ok(self
            .cx
            .storage
            .groups()
            .update(self.host.id, name, &config)
            .await
            .map(drop)?)
    }

    pub(super) async fn require_group(&self, name: &str) -> Result<Group, OpsError> {
        let group = self.cx.storage.groups().get(self.host.id, name).await?;
        group.ok_or_else(|| OpsError::Rejected(text!("the group was skipped, or was deleted in Hearth")))
    }
}

fn unshared_config(name: &str, description: &str) -> GroupConfig {
    GroupConfig {
        display_name: name.to_owned(),
        description: description.to_owned(),
        ..GroupConfig::default()
    }
}
