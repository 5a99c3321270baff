//! Everybody in a directory, and the groups. Servers say in different ways who is in a group: by DN or name in the entry
//! of the group, or by `memberOf` in the entry of the member.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    time::Duration,
};

use ldap3::{
    Ldap, Scope, SearchEntry,
    adapters::{Adapter, EntriesOnly, PagedResults},
};
use text::text;

use crate::{
    Directory, DirectoryError,
    connection::search_failed,
    entry::{STATUS, comparable_dn, is_disabled, value, values},
};

/// Timeout for reading a directory.
const TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Number of entries that a server returns together. Active Directory allows 1,000.
const PAGE_ENTRIES: i32 = 500;
/// Maximum number of users, and of groups.
const ENTRIES_MAX: usize = 200_000;
/// Attributes of a group that name its members.
const MEMBERS: [&str; 3] = ["member", "uniqueMember", "memberUid"];

/// Everybody in a directory who may log in, and the groups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// Localparts of the accounts.
    pub users: HashSet<String>,
    /// The groups.
    pub groups: Vec<DirectoryGroup>,
}

/// A group in a directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirectoryGroup {
    /// Name.
    pub name: String,
    /// Description; may be empty.
    pub description: String,
    /// Localparts of its members.
    pub members: Vec<String>,
}

/// Groups, and the ways to find those of a person.
#[derive(Default)]
struct Groups {
    all: Vec<DirectoryGroup>,
    by_name: HashMap<String, usize>,
    by_dn: HashMap<String, usize>,
    /// By DN or name of a member.
    by_member: HashMap<String, Vec<usize>>,
}

impl Groups {
    fn add(&mut self, entry: &SearchEntry) {
        let name = value(entry, "cn").trim();
        if name.is_empty() {
            return;
        }
        // Two groups with the same name are one group here.
        let next = self.all.len();
        let position = *self.by_name.entry(name.to_owned()).or_insert(next);
        self.by_dn.insert(comparable_dn(&entry.dn), position);
        for member in MEMBERS.into_iter().flat_map(|attribute| values(entry, attribute)) {
            self.by_member.entry(comparable_dn(member)).or_default().push(position);
        }
        if position == next {
            self.all.push(DirectoryGroup {
                name: name.to_owned(),
                description: value(entry, "description").to_owned(),
                members: Vec::new(),
            });
        }
    }

    /// Adds a person to their groups. `name` is the name as the directory writes it.
    fn add_member(&mut self, entry: &SearchEntry, name: &str, localpart: &str) {
        let named = [comparable_dn(&entry.dn), comparable_dn(name)];
        let named = named.iter().filter_map(|member| self.by_member.get(member)).flatten();
        let own = values(entry, "memberOf").iter();
        let own = own.filter_map(|dn| self.by_dn.get(&comparable_dn(dn)));
        let positions: BTreeSet<usize> = named.chain(own).copied().collect();
        for position in positions {
            self.all[position].members.push(localpart.to_owned());
        }
    }
}

impl Directory {
    /// Reads everybody who may log in, and the groups.
    ///
    /// # Errors
    /// If the directory does not answer, or does not return all entries. Nobody at all is an error, too: then the
    /// settings are probably wrong.
    #[crate::boxed]
    pub async fn snapshot(&self) -> Result<Snapshot, DirectoryError> {
        self.within(TIMEOUT, self.read_all()).await
    }

    async fn read_all(&self) -> Result<Snapshot, DirectoryError> {
        let (settings, mut groups) = (&self.settings, Groups::default());
        let mut ldap = self.connect().await?;
        if !settings.group_base_dn.is_empty() {
            let attributes = ["cn", "description"].into_iter().chain(MEMBERS).map(str::to_owned);
            let search = (settings.group_base_dn.as_str(), settings.group_filter.as_str());
            read(&mut ldap, search, attributes.collect(), |entry| groups.add(&entry)).await?;
        }
        let mut users = HashSet::new();
        let name_attribute = settings.name_attribute.as_str();
        let attributes = [name_attribute, "memberOf"]
            .into_iter()
            .chain(STATUS)
            .map(str::to_owned);
        let search = (settings.base_dn.as_str(), settings.user_filter.as_str());
        let add = |entry: SearchEntry| {
            if let Some(localpart) = self.localpart_of(&entry).filter(|_| !is_disabled(&entry)) {
                groups.add_member(&entry, value(&entry, name_attribute), &localpart);
                users.insert(localpart);
            }
        };
        read(&mut ldap, search, attributes.collect(), add).await?;
        if users.is_empty() {
            return Err(DirectoryError::Failed(text!("the directory has nobody who may log in")));
        }
        Ok(Snapshot {
            users,
            groups: groups.all,
        })
    }
}

/// Passes all entries below a DN that match a filter to `each`.
async fn read(
    ldap: &mut Ldap,
    (base, filter): (&str, &str),
    attributes: Vec<String>,
    mut each: impl FnMut(SearchEntry) + Send,
) -> Result<(), DirectoryError> {
    let adapters: Vec<Box<dyn Adapter<_, _>>> =
        vec![Box::new(EntriesOnly::new()), Box::new(PagedResults::new(PAGE_ENTRIES))];
    let search = ldap.streaming_search_with(adapters, base, Scope::Subtree, filter, attributes);
    let mut search = search.await.map_err(|error| search_failed(&error))?;
    let mut count = 0;
    while let Some(entry) = search.next().await.map_err(|error| search_failed(&error))? {
        count += 1;
        if count > ENTRIES_MAX {
            return Err(DirectoryError::Failed(text!(
                "the directory has more than {max} entries",
                max = ENTRIES_MAX
            )));
        }
        each(SearchEntry::construct(entry));
    }
    let result = search.finish().await.non_error();
    result.map(|_| ()).map_err(|error| search_failed(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(dn: &str, attributes: &[(&str, &[&str])]) -> SearchEntry {
        let attributes = attributes.iter().map(|&(name, values)| {
            let values = values.iter().map(|&value| value.to_owned());
            (name.to_owned(), values.collect())
        });
        SearchEntry {
            dn: dn.to_owned(),
            attrs: attributes.collect(),
            bin_attrs: HashMap::new(),
        }
    }

    #[test]
    fn members_are_found_as_each_server_names_them() {
        let mut groups = Groups::default();
        for group in [
            entry("cn=a,dc=x", &[("cn", &["by DN"]), ("member", &["UID=Juliet, dc=x"])]),
            entry("cn=b,dc=x", &[("cn", &["by name"]), ("memberUid", &["juliet"])]),
            entry("cn=c,dc=x", &[("cn", &["by member"]), ("member", &["uid=juliet,dc=x"])]),
            entry("cn=d,dc=x", &[("cn", &["of others"]), ("member", &["uid=romeo,dc=x"])]),
            entry("cn=e,dc=x", &[("member", &["uid=juliet,dc=x"])]),
        ] {
            groups.add(&group);
        }
        let juliet = entry("uid=juliet,dc=x", &[("memberOf", &["CN=c,DC=x"])]);
        groups.add_member(&juliet, "Juliet", "juliet");
        let found = groups
            .all
            .iter()
            .map(|group| (group.name.as_str(), group.members.len()));
        let found: Vec<(&str, usize)> = found.collect();
        assert_eq!(
            found,
            [("by DN", 1), ("by name", 1), ("by member", 1), ("of others", 0)]
        );
    }
}
