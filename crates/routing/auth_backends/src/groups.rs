//! Shared groups synced from a backend. By default, members appear in each other's rosters.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use i18n::{Text, text};
use storage::{AccountGroupId, AccountId, Group, GroupConfig, Groups, HostId, ShownTo, StorageError};

use crate::{BackendError, BackendRegistry, backend::Backend, vcard::sanitize};

/// Number of members added per transaction. It is small because the transaction blocks other writers.
const MEMBER_BATCH_SIZE: u32 = 250;
/// New groups larger than this start out hidden from rosters, since every login would send presence to all members.
const MAX_SHOWN_MEMBERS: usize = 1_000;

/// The groups and memberships found by a sync.
#[derive(Default)]
pub(crate) struct Memberships {
    /// Description and member localparts, by group name.
    pub(crate) groups: BTreeMap<String, (String, BTreeSet<String>)>,
    /// The accounts whose memberships the sync was able to determine, by localpart. The memberships of all other
    /// accounts are left unchanged.
    pub(crate) synced_accounts: HashMap<String, AccountId>,
    /// Whether `groups` is exhaustive, so that missing groups can be deleted.
    pub(crate) is_complete: bool,
}

impl BackendRegistry {
    /// Reconciles a backend's groups with `memberships`. `stored` lists the host's existing groups.
    pub(crate) async fn update_groups(
        &self,
        backend: &Backend,
        host: HostId,
        stored: &[Group],
        memberships: &Memberships,
    ) -> Result<(), BackendError> {
        let is_gone = |group: &Group| is_managed_by(group, backend) && !memberships.groups.contains_key(&group.name);
        for group in stored {
            if is_gone(group) && memberships.is_complete {
                self.storage.groups().delete(host, &group.name).await?;
            } else if is_gone(group) {
                self.update_members(group.id, &BTreeSet::new(), &memberships.synced_accounts)
                    .await?;
            }
        }
        for (name, (description, members)) in &memberships.groups {
            let number = self
                .get_or_create_group(backend, host, stored, name, description, members.len())
                .await?;
            self.update_members(number, members, &memberships.synced_accounts)
                .await?;
        }
        self.refresh_rosters().await
    }

    /// Sets one account's memberships in a backend's groups. Groups that cannot be synced are logged and skipped, so
    /// that they do not block the login.
    pub(crate) async fn update_account_groups(
        &self,
        backend: &Backend,
        account: AccountId,
        names: &[String],
    ) -> Result<(), BackendError> {
        let groups = self.storage.groups();
        let host = self.host_id(backend.host()).await?;
        let mut wanted: BTreeSet<String> = names
            .iter()
            .take(Groups::MAX_PER_HOST)
            .map(|name| sanitize(name))
            .collect();
        let mut stale = groups.memberships(account).await?;
        stale.retain(|membership| !wanted.remove(&membership.group));
        if wanted.is_empty() && stale.is_empty() {
            return Ok(());
        }

        let stored = groups.list(host).await?;
        for group in &stored {
            if is_managed_by(group, backend) && stale.iter().any(|it| it.group == group.name) {
                groups.remove_member(group.id, account).await?;
            }
        }
        for name in &wanted {
            let join = async {
                self.check_group(backend, &stored, name)?;
                let number = self.get_or_create_group(backend, host, &stored, name, "", 1).await?;
                Ok::<_, BackendError>(groups.add_members(number, &[account]).await?)
            };
            if let Err(error) = join.await {
                tracing::warn!(target: "sources", source = backend.name(), group = name, %error, "failed to sync a group");
            }
        }
        self.refresh_rosters().await
    }

    /// Checks that the backend may manage a group with this name.
    ///
    /// Fails if the name is invalid, or belongs to a local group or to a group from another backend that is still
    /// configured. Otherwise, this backend's users would gain the permissions of an unrelated group.
    pub(crate) fn check_group(&self, backend: &Backend, stored: &[Group], name: &str) -> Result<(), Text> {
        if name.chars().all(|character| character == '.') {
            return Err(text!("invalid group name"));
        }
        match stored
            .iter()
            .find(|group| group.name == name)
            .map(|group| group.backend.as_deref())
        {
            Some(Some(other)) if other == backend.name() || self.chain(backend.host()).by_name(other).is_none() => {
                Ok(())
            }
            Some(_) => Err(foreign_group_error()),
            None => Ok(()),
        }
    }

    /// Finds or creates a group that has passed [`Self::check_group`].
    async fn get_or_create_group(
        &self,
        backend: &Backend,
        host: HostId,
        stored: &[Group],
        name: &str,
        description: &str,
        member_count: usize,
    ) -> Result<AccountGroupId, BackendError> {
        let groups = self.storage.groups();
        if let Some(group) = stored.iter().find(|group| group.name == name) {
            if !is_managed_by(group, backend) {
                groups.set_backend(group.id, backend.name()).await?;
            }
            return Ok(group.id);
        }
        let config = GroupConfig {
            display_name: name.to_owned(),
            description: sanitize(description),
            shown_to: if member_count > MAX_SHOWN_MEMBERS || !backend.common.shares_groups {
                ShownTo::Nobody
            } else {
                ShownTo::Members
            },
            viewers: Vec::new(),
        };
        groups
            .create_with_backend(Some(backend.name()), host, name, &config)
            .await?;
        // A concurrent login or an administrator may have created the group first.
        let created = groups
            .get(host, name)
            .await?
            .filter(|group| is_managed_by(group, backend));
        Ok(created.ok_or_else(foreign_group_error)?.id)
    }

    /// Adds and removes members so that the group matches `wanted`. Only the accounts in `synced_accounts` are affected.
    async fn update_members(
        &self,
        group: AccountGroupId,
        wanted: &BTreeSet<String>,
        synced_accounts: &HashMap<String, AccountId>,
    ) -> Result<(), StorageError> {
        let groups = self.storage.groups();
        let mut remaining_members = HashSet::new();
        let mut after = String::new();
        loop {
            let page = groups.members(group, "", &after, 10 * MEMBER_BATCH_SIZE).await?;
            let Some(last) = page.last() else { break };
            after.clone_from(&last.localpart);
            for member in page {
                match synced_accounts.get(&member.localpart) {
                    Some(account) if !wanted.contains(&member.localpart) => {
                        groups.remove_member(group, *account).await?
                    }
                    _ => remaining_members.insert(member.localpart),
                };
            }
        }

        let new_members = wanted
            .iter()
            .filter(|member| !remaining_members.contains(*member))
            .filter_map(|member| synced_accounts.get(member).copied());
        let new_members: Vec<AccountId> = new_members
            .take(Groups::MAX_MEMBERS.saturating_sub(remaining_members.len()))
            .collect();
        for batch in new_members.chunks(MEMBER_BATCH_SIZE as usize) {
            groups.add_members(group, batch).await?;
        }
        Ok(())
    }

    /// Refreshes shared rosters on this node immediately. Peers pick up the change from the database.
    async fn refresh_rosters(&self) -> Result<(), BackendError> {
        if let Some(router) = self.router() {
            router.refresh_shared_groups().await?;
        }
        Ok(())
    }
}

fn is_managed_by(group: &Group, backend: &Backend) -> bool {
    group.backend.as_deref() == Some(backend.name())
}

fn foreign_group_error() -> Text {
    text!("a group with this name already exists and is not managed by this backend")
}
