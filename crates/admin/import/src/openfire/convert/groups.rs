//! Converts groups and their shared roster settings.

use std::collections::BTreeMap;

use i18n::{StaticText, Text, text};

use super::{Converter, accounts::NAME_BYTES_MAX, sources::Sources, value_in};
use crate::{
    openfire::addresses::group_in,
    records::{Category, Part, Record, RecordKind},
};

impl Converter<'_> {
    pub(super) fn groups(&mut self, sources: &Sources) -> Result<(), Text> {
        let (tables, groups) = (&self.data.tables, self.find_groups(sources)?);
        self.data.progress.begin(StaticText("groups"), groups.len() as u64);
        let by_group = |table| tables.index(table, |row| row.text("groupname").to_owned());
        let (mut members, mut values) = (by_group("ofgroupuser")?, by_group("ofgroupprop")?);
        for (name, (description, source)) in &groups {
            let description = self.text(description, 4 * NAME_BYTES_MAX, Category::Groups, &|| name.clone());
            let mut found: BTreeMap<String, bool> = BTreeMap::new();
            for row in members.take(name)? {
                let user = self.data.addresses.user_or_name(row.text("username"));
                match user.filter(|user| self.users.contains(user)) {
                    Some(user) => *found.entry(user).or_default() |= row.flag("administrator"),
                    None => {
                        let why = text!("not an account on this host");
                        self.lose(
                            Category::Members,
                            why,
                            row.place(&format!("{name}: {}", row.text("username"))),
                        );
                    }
                }
            }
            let members = found
                .into_iter()
                .map(|(localpart, is_admin)| Part::Member { localpart, is_admin });
            let parts = [Part::Group {
                description,
                source: source.clone(),
            }]
            .into_iter()
            .chain(members);
            self.add(Record::new(RecordKind::Group, name.trim(), parts.collect()))?;
            self.data.progress.advance(1);
        }
        self.lose_rest(&members, Category::Members, "groupname")?;
        self.add_deleted(RecordKind::Group)?;

        for name in groups.keys() {
            let values = values.take(name)?;
            let is_for_all = match value_in(&values, "sharedRoster.showInRoster") {
                Some("everybody") => Some(true),
                Some("onlyGroup" | "spefgroups") => Some(false),
                _ => None,
            };
            let sharing = is_for_all.map(|is_for_all| {
                let display_name = value_in(&values, "sharedRoster.displayName").unwrap_or(name);
                let viewers = value_in(&values, "sharedRoster.groupList")
                    .unwrap_or_default()
                    .split(',');
                Part::Sharing {
                    display_name: self.text(display_name.trim(), NAME_BYTES_MAX, Category::SharedGroups, &|| {
                        name.clone()
                    }),
                    is_for_all,
                    viewers: viewers
                        .map(str::trim)
                        .filter(|it| !is_for_all && !it.is_empty())
                        .map(str::to_owned)
                        .collect(),
                }
            });
            self.add(Record::new(RecordKind::Sharing, name.trim(), Vec::from_iter(sharing)))?;
        }
        self.flush()
    }

    /// Returns each group's description and authentication backend, keyed by name. Externally managed groups are found
    /// only if Openfire's tables refer to them.
    fn find_groups(&self, sources: &Sources) -> Result<BTreeMap<String, (String, Option<String>)>, Text> {
        let (tables, mut groups) = (&self.data.tables, BTreeMap::new());
        if self.data.properties.is_own("group") {
            for row in tables.all("ofgroup")? {
                groups.insert(
                    row.text("groupname").to_owned(),
                    (row.text("description").to_owned(), None),
                );
            }
        }
        if self
            .data
            .properties
            .providers("group")
            .iter()
            .all(|it| it.starts_with("Default"))
        {
            return Ok(groups);
        }

        let mut names = Vec::new();
        for row in tables.all("ofgroupprop")? {
            names.push(row.text("groupname").to_owned());
            if row.text("name") == "sharedRoster.groupList" {
                names.extend(row.text("propvalue").split(',').map(|name| name.trim().to_owned()));
            }
        }
        for table in ["ofmucaffiliation", "ofmucmember"] {
            tables.each(table, |row| {
                names.extend(group_in(row.text("jid")));
                Ok(())
            })?;
        }
        for name in names.into_iter().filter(|name| !name.is_empty()) {
            groups
                .entry(name)
                .or_insert_with(|| (String::new(), sources.of_groups.map(str::to_owned)));
        }
        Ok(groups)
    }
}
