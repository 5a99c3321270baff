//! Shared groups synced from a backend. By default, members appear in each other's rosters.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use i18n::{Text, text};
use storage::{AccountId, Group, GroupConfig, GroupNumber, Groups, HostId, ShownTo, StorageError};

use crate::{SourceError, Sources, source::Source, vcard::clean};

/// Number of members added per transaction, kept small because it blocks other writers. Reads use a multiple of this.
const MEMBERS_AT_ONCE: u32 = 250;
/// New groups larger than this start out hidden from rosters, since every login would send presence to all members.
const SHOWN_MEMBERS_MAX: usize = 1_000;

/// The groups and memberships found by a sync.
#[derive(Default)]
pub(crate) struct Memberships {
    /// Description and member localparts, by group name.
    pub(crate) groups: BTreeMap<String, (String, BTreeSet<String>)>,
    /// Accounts whose groups are known, by localpart. Memberships of other accounts are left unchanged.
    pub(crate) known: HashMap<String, AccountId>,
    /// Whether `groups` is exhaustive, so that missing groups can be deleted.
    pub(crate) is_complete: bool,
}

impl Sources {
    /// Reconciles a backend's groups with `found`. `stored` lists the host's existing groups.
    pub(crate) async fn update_groups(
        &self,
        source: &Source,
        host: HostId,
        stored: &[Group],
        found: &Memberships,
    ) -> Result<(), SourceError> {
        let is_gone = |group: &Group| is_of(group, source) && !found.groups.contains_key(&group.name);
        for group in stored {
            if is_gone(group) && found.is_complete {
                self.storage.groups().delete(host, &group.name).await?;
            } else if is_gone(group) {
                self.update_members(group.number, &BTreeSet::new(), &found.known)
                    .await?;
            }
        }
        for (name, (description, members)) in &found.groups {
            let number = self
                .own_group(source, host, stored, name, description, members.len())
                .await?;
            self.update_members(number, members, &found.known).await?;
        }
        self.show_groups().await
    }

    /// Sets one account's memberships in a backend's groups. Groups that cannot be synced are logged and skipped, so
    /// that they do not block the login.
    pub(crate) async fn update_groups_of(
        &self,
        source: &Source,
        account: AccountId,
        names: &[String],
    ) -> Result<(), SourceError> {
        let (groups, host) = (self.storage.groups(), self.host_id(source.host()).await?);
        let mut wanted: BTreeSet<String> = names
            .iter()
            .take(Groups::MAX_PER_HOST)
            .map(|name| clean(name))
            .collect();
        let mut surplus = groups.of_account(account).await?;
        surplus.retain(|membership| !wanted.remove(&membership.group));
        if wanted.is_empty() && surplus.is_empty() {
            return Ok(());
        }

        let stored = groups.list(host).await?;
        for group in &stored {
            if is_of(group, source) && surplus.iter().any(|it| it.group == group.name) {
                groups.remove_member(group.number, account).await?;
            }
        }
        for name in &wanted {
            let join = async {
                self.check_group(source, &stored, name)?;
                let number = self.own_group(source, host, &stored, name, "", 1).await?;
                Ok::<_, SourceError>(groups.add_members(number, &[account]).await?)
            };
            if let Err(error) = join.await {
                tracing::warn!(target: "sources", source = source.name(), group = name, %error, "failed to sync a group");
            }
        }
        self.show_groups().await
    }

    /// Fails if the backend may not manage a group with this name, which prevents its users from gaining an unrelated
    /// group's permissions.
    pub(crate) fn check_group(&self, source: &Source, stored: &[Group], name: &str) -> Result<(), Text> {
        if name.chars().all(|character| character == '.') {
            return Err(text!("invalid group name"));
        }
        match stored
            .iter()
            .find(|group| group.name == name)
            .map(|group| group.source.as_deref())
        {
            Some(Some(other)) if other == source.name() || self.order(source.host()).named(other).is_none() => Ok(()),
            Some(_) => Err(foreign_group()),
            None => Ok(()),
        }
    }

    /// Finds or creates a group that has passed [`Self::check_group`].
    async fn own_group(
        &self,
        source: &Source,
        host: HostId,
        stored: &[Group],
        name: &str,
        description: &str,
        members: usize,
    ) -> Result<GroupNumber, SourceError> {
        let groups = self.storage.groups();
        if let Some(group) = stored.iter().find(|group| group.name == name) {
            if !is_of(group, source) {
                groups.set_source(group.number, source.name()).await?;
            }
            return Ok(group.number);
        }
        let config = GroupConfig {
            display_name: name.to_owned(),
            description: clean(description),
            shown_to: if members > SHOWN_MEMBERS_MAX || !source.common.shares_groups {
                ShownTo::Nobody
            } else {
                ShownTo::Members
            },
            viewers: Vec::new(),
        };
        groups.create_from(Some(source.name()), host, name, &config).await?;
        // A concurrent login or an administrator may have created the group first.
        let created = groups.get(host, name).await?.filter(|group| is_of(group, source));
        Ok(created.ok_or_else(foreign_group)?.number)
    }

    async fn update_members(
        &self,
        group: GroupNumber,
        wanted: &BTreeSet<String>,
        known: &HashMap<String, AccountId>,
    ) -> Result<(), StorageError> {
        let (groups, mut kept, mut after) = (self.storage.groups(), HashSet::new(), String::new());
        loop {
            let page = groups.members(group, "", &after, 10 * MEMBERS_AT_ONCE).await?;
            let Some(last) = page.last() else { break };
            after.clone_from(&last.localpart);
            for member in page {
                match known.get(&member.localpart) {
                    Some(account) if !wanted.contains(&member.localpart) => {
                        groups.remove_member(group, *account).await?
                    }
                    _ => kept.insert(member.localpart),
                };
            }
        }

        let new = wanted
            .iter()
            .filter(|member| !kept.contains(*member))
            .filter_map(|member| known.get(member).copied());
        let new: Vec<AccountId> = new.take(Groups::MAX_MEMBERS.saturating_sub(kept.len())).collect();
        for some in new.chunks(MEMBERS_AT_ONCE as usize) {
            groups.add_members(group, some).await?;
        }
        Ok(())
    }

    /// Refreshes shared rosters on this node immediately. Peers pick up the change from the database.
    async fn show_groups(&self) -> Result<(), SourceError> {
        if let Some(router) = self.router() {
            router.refresh_sharing().await?;
        }
        Ok(())
    }
}

fn is_of(group: &Group, source: &Source) -> bool {
    group.source.as_deref() == Some(source.name())
}

fn foreign_group() -> Text {
    text!("a group with this name already exists and is not managed by this backend")
}
