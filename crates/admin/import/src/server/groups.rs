//! Stores imported groups, their members and their shared roster settings.

use ops::{groups::check_name, prelude::*};
use storage::{Group, GroupConfig, ShownTo};

use super::{
    Writer,
    diff::{Change, deleted_locally},
};
use crate::records::{Category, Part, RecordKind};

impl Writer<'_> {
    pub(super) async fn store_group(&self, change: &mut Change<'_>) -> Result<(), OpsError> {
        let groups = self.cx.storage.groups();
        let name = &change.record.name;
        check_name(name)?;
        let existing = groups.get(self.host.id, name).await?;
        if existing.is_none() && change.was_imported() && !change.was_deleted() && !change.record.parts.is_empty() {
            return Err(deleted_locally());
        }
        if self.is_dry_run || change.is_empty() {
            return Ok(());
        }

        // A record without parts means that the group was deleted on the old server.
        if change.record.parts.is_empty() {
            groups.delete(self.host.id, name).await?;
            // Clear the sharing digests so that the settings are reapplied if the group is recreated.
            let sharing = (super::record_name(RecordKind::Sharing, name), Vec::new());
            return Ok(self
                .cx
                .storage
                .hosts()
                .put_import_records(self.host.id, &[sharing])
                .await?);
        }
        if let Some(Part::Group { description, source }) = change.parts.first() {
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
                        .create_with_backend(source.as_deref(), self.host.id, name, &config)
                        .await?
                }
            };
        }

        let group = self.require_group(name).await?.number;
        for localpart in change.removed(Category::Members) {
            if let Some(account) = self.cx.storage.accounts().find(self.host.id, localpart).await? {
                groups.remove_member(group, account.id).await?;
            }
        }
        let mut members = Vec::new();
        let mut admin_updates = Vec::new();
        for part in change.parts.clone() {
            if let Part::Member { localpart, is_admin } = part
                && let Some(account) = change.skip_if_rejected(part, self.imported_account(localpart).await)?
            {
                members.push(account.id);
                admin_updates.extend((*is_admin || change.had_part(part)).then_some((account.id, *is_admin)));
            }
        }
        groups.add_members(group, &members).await?;
        for (account, is_admin) in admin_updates {
            groups.set_admin(group, account, is_admin).await?;
        }
        Ok(())
    }

    /// Stores a group's shared roster settings, which determine whose rosters show the group.
    pub(super) async fn store_sharing(&self, change: &Change<'_>) -> Result<(), OpsError> {
        if self.is_dry_run || change.is_empty() {
            return Ok(());
        }
        let name = &change.record.name;
        let mut config = unshared_config(name, &self.require_group(name).await?.config.description);
        if let Some(Part::Sharing {
            display_name,
            is_for_all,
            viewers,
        }) = change.parts.first()
        {
            config.display_name.clone_from(display_name);
            config.viewers = viewers.iter().filter(|viewer| *viewer != name).cloned().collect();
            config.shown_to = match (is_for_all, config.viewers.is_empty(), viewers.contains(name)) {
                (true, ..) => ShownTo::Host,
                (_, true, _) => ShownTo::Members,
                (_, _, true) => ShownTo::Groups,
                _ => ShownTo::OtherGroups,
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
