//! LDAP group membership resolution, including nested groups.
//!
//! Servers express membership in different ways: the group entry may list members by DN or name, or the member entry
//! may reference groups through `memberOf` or a primary group ID.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ldap3::SearchEntry;

use super::entry::{normalize_dn, value, values};

/// A filter that matches all common group object classes.
pub(super) const ANY_GROUP_FILTER: &str =
    "(|(objectClass=groupOfNames)(objectClass=groupOfUniqueNames)(objectClass=posixGroup)(objectClass=group))";
/// Attributes to request for group entries.
pub(super) const ATTRIBUTES: [&str; 8] = [
    "description",
    "member",
    "uniqueMember",
    "memberUid",
    "memberOf",
    "gidNumber",
    "primaryGroupToken",
    "isCriticalSystemObject",
];
/// Membership attributes to request for user entries.
pub(super) const MEMBER_ATTRIBUTES: [&str; 4] = ["memberOf", "uid", "gidNumber", "primaryGroupID"];

/// An index of a directory's groups, for finding those that a user belongs to.
#[derive(Default)]
pub(super) struct Groups {
    /// Name and description of each group to import, by DN. Groups with the same name are merged.
    imported_groups: HashMap<String, (String, String)>,
    /// Maps each member to the DNs of the groups that directly contain it.
    groups_by_member: HashMap<Member, Vec<String>>,
}

/// The ways in which a group can refer to a member.
#[derive(PartialEq, Eq, Hash)]
enum Member {
    Dn(String),
    Name(String),
    /// Any user with the given attribute value.
    Attribute(&'static str, String),
}

/// Pairs of a group's ID attribute and the user attribute that references it as the primary group.
const PRIMARY_GROUP_ATTRIBUTES: [(&str, &str); 2] =
    [("gidNumber", "gidNumber"), ("primaryGroupToken", "primaryGroupID")];

impl Groups {
    /// Indexes a group. If `should_import` is false, the group is only used to resolve nested memberships.
    pub(super) fn add(&mut self, group: &SearchEntry, should_import: bool) {
        let dn = normalize_dn(&group.dn);
        let by_dn = values(group, "member").iter().chain(values(group, "uniqueMember"));
        // RFC 4517 §3.3.21: a `uniqueMember` value can have a UID after its DN.
        let by_dn = by_dn.map(|member| Member::Dn(normalize_dn(member.split("#'").next().unwrap_or_default())));
        let by_name = values(group, "memberUid")
            .iter()
            .map(|name| Member::Name(name.to_lowercase()));
        let by_primary_group = PRIMARY_GROUP_ATTRIBUTES
            .iter()
            .filter_map(|(group_attribute, user_attribute)| {
                Some(Member::Attribute(
                    user_attribute,
                    values(group, group_attribute).first()?.clone(),
                ))
            });
        for member in by_dn.chain(by_name).chain(by_primary_group) {
            self.groups_by_member.entry(member).or_default().push(dn.clone());
        }
        self.groups_by_member
            .entry(Member::Dn(dn.clone()))
            .or_default()
            .extend(member_of(group));
        if should_import {
            self.imported_groups.insert(
                dn,
                (value(group, "cn").to_owned(), value(group, "description").to_owned()),
            );
        }
    }

    /// Returns the names of all groups that a user belongs to, directly or through nesting.
    pub(super) fn for_user(&self, user: &SearchEntry, name: &str) -> Vec<String> {
        let parent_groups = |member: Member| self.groups_by_member.get(&member).into_iter().flatten().cloned();
        let name = values(user, "uid").first().map_or(name, String::as_str);
        let identities = [Member::Dn(normalize_dn(&user.dn)), Member::Name(name.to_lowercase())];
        let primary_groups = PRIMARY_GROUP_ATTRIBUTES
            .map(|(_, attribute)| Member::Attribute(attribute, value(user, attribute).to_owned()));
        let mut pending: Vec<String> = identities
            .into_iter()
            .chain(primary_groups)
            .flat_map(parent_groups)
            .chain(member_of(user))
            .collect();
        let mut found = BTreeSet::new();
        while let Some(dn) = pending.pop() {
            if found.insert(dn.clone()) {
                pending.extend(parent_groups(Member::Dn(dn)));
            }
        }
        found
            .iter()
            .filter_map(|dn| Some(self.imported_groups.get(dn)?.0.clone()))
            .collect()
    }

    pub(super) fn into_descriptions(self) -> BTreeMap<String, String> {
        self.imported_groups.into_values().collect()
    }
}

/// Returns the normalized DNs in an entry's `memberOf` attribute.
fn member_of(entry: &SearchEntry) -> impl Iterator<Item = String> {
    values(entry, "memberOf").iter().map(|dn| normalize_dn(dn))
}

#[cfg(test)]
mod tests {
    use super::{super::entry::tests::entry, *};

    #[test]
    fn membership_resolves_across_schemas_and_nested_groups() {
        let mut groups = Groups::default();
        for (name, attribute, member) in [
            ("a", "member", "UID=Juliet, dc=x"),
            ("b", "uniqueMember", "uid=juliet,dc=x#'01'B"),
            ("c", "memberUid", "Juliet"),
            ("d", "description", "by memberOf"),
            ("e", "gidNumber", "100"),
            ("unwanted", "member", "cn=a,dc=x"),
            ("f", "member", "cn=unwanted,dc=x"),
            // A membership cycle.
            ("a", "member", "cn=f,dc=x"),
            ("others", "member", "uid=romeo,dc=x"),
            ("inner", "memberOf", "cn=a,dc=x"),
        ] {
            groups.add(
                &entry(&format!("cn={name},dc=x"), &[("cn", name), (attribute, member)]),
                name != "unwanted",
            );
        }
        let juliet = entry("uid=juliet,dc=x", &[("memberOf", "CN=d,DC=x"), ("gidNumber", "100")]);
        assert_eq!(groups.for_user(&juliet, "juliet"), ["a", "b", "c", "d", "e", "f"]);
    }
}
