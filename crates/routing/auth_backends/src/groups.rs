//! Shared groups from a source. Their members see each other in their rosters, until an administrator changes that.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use i18n::{Text, text};
use storage::{AccountId, Group, GroupConfig, GroupNumber, Groups, HostId, ShownTo, StorageError};

use crate::{SourceError, Sources, source::Source, vcard::clean};

/// Members that one transaction adds, and one query reads. Other writers wait for it.
const MEMBERS_AT_ONCE: u32 = 250;
/// A new group with more members is not shown in rosters at first. Each login would send presence to all of them.
const SHOWN_MEMBERS_MAX: usize = 1_000;

/// The groups that a comparison has found.
#[derive(Default)]
pub(crate) struct Memberships {
    /// Description and localparts of the members, by the name of the group.
    pub(crate) groups: BTreeMap<String, (String, BTreeSet<String>)>,
    /// Accounts whose groups are known, by localpart. Others stay where they are.
    pub(crate) known: HashMap<String, AccountId>,
    /// Whether groups that were not found no longer exist.
    pub(crate) is_complete: bool,
}

impl Sources {
    /// Makes the groups of a source equal to those that were found. `stored` are those of its host.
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

    /// Makes these the groups that one account has from a source. One that cannot be taken over does not keep it out.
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
                tracing::warn!(target: "sources", source = source.name(), group = name, %error, "a group is not taken over");
            }
        }
        self.show_groups().await
    }

    /// Fails if a source may not have the group with this name. Its people would get the rights of another group.
    pub(crate) fn check_group(&self, source: &Source, stored: &[Group], name: &str) -> Result<(), Text> {
        if name.chars().all(|character| character == '.') {
            return Err(text!("a group cannot have this name"));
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
        // A login, or an administrator, may have been quicker.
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

    /// Updates the rosters at this server now. The others notice the change in the database.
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
    text!("a group with this name exists already, and is not from this source")
}
