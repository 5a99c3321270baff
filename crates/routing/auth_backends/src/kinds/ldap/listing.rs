//! Lists all users in a directory, even if the server caps each search at a few hundred entries.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use i18n::text;
use ldap3::{SearchEntry, ldap_escape};
use tokio::task::coop::consume_budget;

use super::{
    Directory, any_of,
    connection::Connection,
    entry::{self, first_value, value},
    groups::{self, Groups},
};
use crate::{BackendError, Listing, SkippedEntry, interface::MAX_ENTRIES};

/// Maximum number of subsearches that one search can be split into.
const MAX_SEARCHES: usize = 10_000;
/// Attributes that change whenever an entry is modified.
const ENTRY_VERSION_ATTRIBUTES: [&str; 3] = ["entryCSN", "whenChanged", "modifyTimestamp"];

/// Entries by DN, and whether the result is complete.
type SearchResults = (BTreeMap<String, SearchEntry>, bool);

impl Directory {
    pub(super) async fn list_users(&self, listing: &mut Listing) -> Result<(), BackendError> {
        let settings = &self.settings;
        let mut connection = self.connect().await?;
        let mut attributes = self.user_attributes();
        attributes.extend(groups::MEMBER_ATTRIBUTES.map(str::to_owned));
        let (entries, is_complete) = connection
            .read_all(
                &settings.base_dn,
                &settings.user_filter,
                &settings.name_attribute,
                attributes,
            )
            .await?;

        let now = jiff::Timestamp::now();
        let mut active = Vec::new();
        for entry in entries.into_values().filter(|entry| !entry::is_built_in(entry)) {
            match self.names(&entry).first() {
                None => {
                    let reason = text!(
                        "the entry has no attribute {attribute}",
                        attribute = settings.name_attribute.join(" / ")
                    );
                    listing.skipped.push(SkippedEntry::new(&entry.dn, reason));
                }
                Some(name) if entry::is_disabled(&entry, now) => listing.disabled.push(name.clone()),
                Some(name) => {
                    listing.users.push(self.user_from_entry(&entry, name));
                    active.push(entry);
                }
            }
            consume_budget().await;
        }

        // The users listed above remain usable even if reading groups or photos fails.
        let groups = self.read_groups(&mut connection).await?;
        for (user, entry) in listing.users.iter_mut().zip(&active) {
            user.groups = Some(groups.for_user(entry, &user.name));
            consume_budget().await;
        }
        listing.groups = groups.into_descriptions();
        let mut photos = self.read_photo_versions(&mut connection).await?;
        for (user, entry) in listing.users.iter_mut().zip(&active) {
            user.photo_version = Some(photos.remove(&entry.dn).unwrap_or_default());
        }
        listing.is_complete = is_complete;
        is_complete.then_some(()).ok_or_else(truncation_error)
    }

    async fn read_groups(&self, connection: &mut Connection) -> Result<Groups, BackendError> {
        let base = &self.settings.group_base_dn;
        let filter = &self.settings.group_filter;
        let keys = ["cn".to_owned()];
        let mut groups = Groups::default();
        if base.is_empty() {
            return Ok(groups);
        }
        let wanted = require_complete(connection.read_all(base, filter, &keys, Vec::new()).await?)?;
        // Read all groups, since one that does not match the filter may be nested in one that does.
        let all_groups_filter = format!("(|{filter}{})", groups::ANY_GROUP_FILTER);
        let attributes = groups::ATTRIBUTES.map(str::to_owned);
        for (dn, mut group) in require_complete(
            connection
                .read_all(base, &all_groups_filter, &keys, attributes.into())
                .await?,
        )? {
            connection.read_ranges(&mut group).await?;
            // With the default filter, skip Active Directory's dozens of built-in groups.
            let is_ignored = filter == groups::ANY_GROUP_FILTER && entry::is_built_in(&group);
            groups.add(&group, wanted.contains_key(&dn) && !is_ignored);
            tokio::task::yield_now().await;
        }
        Ok(groups)
    }

    /// Returns the version of each entry with a photo, by DN. Photos are only fetched when this version changes.
    async fn read_photo_versions(&self, connection: &mut Connection) -> Result<BTreeMap<String, String>, BackendError> {
        let settings = &self.settings;
        if settings.photo_attribute.is_empty() {
            return Ok(BTreeMap::new());
        }
        let filter = format!("(&{}{})", settings.user_filter, any_of(&settings.photo_attribute, "*"));
        let found = connection.read_all(
            &settings.base_dn,
            &filter,
            &settings.name_attribute,
            ENTRY_VERSION_ATTRIBUTES.map(str::to_owned).into(),
        );
        let version = |(dn, entry)| (dn, format!("at {:.64}", first_value(&entry, &ENTRY_VERSION_ATTRIBUTES)));
        Ok(require_complete(found.await?)?.into_iter().map(version).collect())
    }
}

impl Connection {
    /// Reads all entries that match `filter`.
    ///
    /// If the server truncates the result, the search is split into smaller ones by name prefix. For example, if a
    /// truncated result contains `ann` and `bob`, the next searches are for `a*`, for `b*` and for everything else. Any
    /// of these that is truncated is split again. `name_attributes` lists the attributes that may hold the name.
    async fn read_all(
        &mut self,
        base: &str,
        filter: &str,
        name_attributes: &[String],
        mut attributes: Vec<String>,
    ) -> Result<SearchResults, BackendError> {
        attributes.extend_from_slice(name_attributes);
        // The searches still to run. Each is a name prefix, paired with the longer prefixes to exclude because they
        // have their own searches.
        let mut partitions = vec![(String::new(), BTreeSet::<String>::new())];
        let mut all = BTreeMap::new();
        // DNs that have appeared in a truncated result, but not yet in a complete one.
        let mut unconfirmed = HashSet::new();
        let mut key = None::<&String>;
        for _ in 0..MAX_SEARCHES {
            let Some((partition_prefix, mut covered)) = partitions.pop() else {
                // If the smaller searches missed an entry that is known to exist, they may have missed others. This
                // happens with servers that do not support prefix matching.
                return Ok((all, unconfirmed.is_empty()));
            };
            let prefix_filter = |prefix: &str| match key {
                Some(key) if !prefix.is_empty() => format!("({key}={}*)", ldap_escape(prefix)),
                _ => String::new(),
            };
            let exclusions: Vec<String> = covered
                .iter()
                .map(|prefix| format!("(!{})", prefix_filter(prefix)))
                .collect();
            let filter = format!("(&{filter}{}{})", prefix_filter(&partition_prefix), exclusions.concat());
            let (entries, is_complete) = self.search(base, &filter, &attributes, MAX_ENTRIES + 1).await?;
            key = key.or_else(|| {
                name_attributes
                    .iter()
                    .find(|key| entries.iter().any(|entry| !value(entry, key).is_empty()))
            });

            let covered_before = covered.len();
            for entry in entries {
                if is_complete {
                    unconfirmed.remove(&entry.dn);
                } else {
                    unconfirmed.insert(entry.dn.clone());
                    let longer_prefix = key.and_then(|key| extend_prefix(&partition_prefix, value(&entry, key)));
                    partitions.extend(
                        longer_prefix
                            .filter(|prefix| covered.insert(prefix.clone()))
                            .map(|prefix| (prefix, BTreeSet::new())),
                    );
                }
                all.insert(entry.dn.clone(), entry);
            }
            if all.len() > MAX_ENTRIES {
                return Err(BackendError::too_many_entries());
            } else if covered.len() > covered_before {
                partitions.push((partition_prefix, covered));
            }
        }
        Ok((all, false))
    }

    /// Fetches the remaining members of a large group, which Active Directory returns in ranges (MS-ADTS
    /// §3.1.1.3.1.3.3).
    async fn read_ranges(&mut self, group: &mut SearchEntry) -> Result<(), BackendError> {
        let mut members = Vec::new();
        let mut has_more = entry::take_range(group, &mut members);
        while has_more {
            let before = members.len();
            let (mut found, _) = self
                .search(
                    &group.dn,
                    "(objectClass=group)",
                    &[format!("member;range={before}-*")],
                    1,
                )
                .await?;
            has_more = found
                .first_mut()
                .is_some_and(|part| entry::take_range(part, &mut members));
            if members.len() > MAX_ENTRIES || (has_more && members.len() == before) {
                return Err(truncation_error());
            }
        }
        group.attrs.entry("member".to_owned()).or_default().extend(members);
        Ok(())
    }
}

/// Extends `prefix` through the next non-space character of `name`, since servers ignore trailing spaces.
fn extend_prefix(prefix: &str, name: &str) -> Option<String> {
    let name = name.to_lowercase();
    let rest = name.strip_prefix(prefix)?.trim_start();
    let end = name.len() - rest.len() + rest.chars().next()?.len_utf8();
    Some(name[..end].to_owned())
}

fn require_complete((entries, is_complete): SearchResults) -> Result<BTreeMap<String, SearchEntry>, BackendError> {
    is_complete.then_some(entries).ok_or_else(truncation_error)
}

fn truncation_error() -> BackendError {
    text!("the LDAP server truncated the results; raise its size limit for the search account").into()
}
