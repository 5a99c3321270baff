//! Converts groups and their shared roster settings.

use std::collections::BTreeMap;

use i18n::{StaticText, Text, text};

use super::{Converter, accounts::MAX_NAME_BYTES, auth_backends::Backends, property_value};
use crate::{
    openfire::jid_mapper::decode_group_jid,
    records::{Category, Record, RecordKind, RecordPart},
};

impl Converter<'_> {
    pub(super) fn convert_groups(&mut self, backends: &Backends) -> Result<(), Text> {
        let tables = &self.snapshot.tables;
        let groups = self.find_groups(backends)?;
        self.snapshot.progress.begin(StaticText("groups"), groups.len() as u64);
        let by_group = |table| tables.index(table, |row| row.text("groupname").to_owned());
        let mut members = by_group("ofgroupuser")?;
        let mut properties = by_group("ofgroupprop")?;
        for (name, (description, backend)) in &groups {
            let description = self.sanitize(description, 4 * MAX_NAME_BYTES, Category::Groups, &|| name.clone());
            let mut admin_flags: BTreeMap<String, bool> = BTreeMap::new();
            for row in members.claim(name)? {
                let user = self.snapshot.jids.parse_local_user(row.text("username"));
                match user.filter(|user| self.users.contains(user)) {
                    Some(user) => *admin_flags.entry(user).or_default() |= row.flag("administrator"),
                    None => {
                        let reason = text!("not an account on this host");
                        self.report_skipped(
                            Category::GroupMembers,
                            reason,
                            row.location(&format!("{name}: {}", row.text("username"))),
                        );
                    }
                }
            }
            let members = admin_flags
                .into_iter()
                .map(|(localpart, is_admin)| RecordPart::GroupMember { localpart, is_admin });
            let parts = [RecordPart::Group {
                description,
                backend: backend.clone(),
            }]
            .into_iter()
            .chain(members);
            self.add_record(Record::new(RecordKind::Group, name.trim(), parts.collect()))?;
            self.snapshot.progress.advance(1);
        }
        self.report_orphans(&members, Category::GroupMembers, "groupname")?;
        self.add_tombstones(RecordKind::Group)?;

        // Shared roster settings can refer to other groups, so they are added after all groups exist.
        for name in groups.keys() {
            let properties = properties.claim(name)?;
            let is_shared_with_all = match property_value(&properties, "sharedRoster.showInRoster") {
                Some("everybody") => Some(true),
                Some("onlyGroup" | "spefgroups") => Some(false),
                _ => None,
            };
            let sharing = is_shared_with_all.map(|is_shared_with_all| {
                let display_name = property_value(&properties, "sharedRoster.displayName").unwrap_or(name);
                let viewers = property_value(&properties, "sharedRoster.groupList")
                    .unwrap_or_default()
                    .split(',');
                RecordPart::SharedRoster {
                    display_name: self.sanitize(display_name.trim(), MAX_NAME_BYTES, Category::SharedGroups, &|| {
                        name.clone()
                    }),
                    is_shared_with_all,
                    viewer_groups: viewers
                        .map(str::trim)
                        .filter(|viewer| !is_shared_with_all && !viewer.is_empty())
                        .map(str::to_owned)
                        .collect(),
                }
            });
            self.add_record(Record::new(
                RecordKind::SharedRoster,
                name.trim(),
                Vec::from_iter(sharing),
            ))?;
        }
        self.flush()
    }

    /// Returns each group's description and authentication backend, keyed by name. Externally managed groups are found
    /// only if Openfire's tables refer to them.
    fn find_groups(&self, backends: &Backends) -> Result<BTreeMap<String, (String, Option<String>)>, Text> {
        let tables = &self.snapshot.tables;
        let mut groups = BTreeMap::new();
        if self.snapshot.properties.uses_default_provider("group") {
            for row in tables.load_rows("ofgroup")? {
                groups.insert(
                    row.text("groupname").to_owned(),
                    (row.text("description").to_owned(), None),
                );
            }
        }
        if self
            .snapshot
            .properties
            .providers("group")
            .iter()
            .all(|provider| provider.starts_with("Default"))
        {
            return Ok(groups);
        }

        let mut names = Vec::new();
        for row in tables.load_rows("ofgroupprop")? {
            names.push(row.text("groupname").to_owned());
            if row.text("name") == "sharedRoster.groupList" {
                names.extend(row.text("propvalue").split(',').map(|name| name.trim().to_owned()));
            }
        }
        for table in ["ofmucaffiliation", "ofmucmember"] {
            tables.for_each_row(table, |row| {
                names.extend(decode_group_jid(row.text("jid")));
                Ok(())
            })?;
        }
        for name in names.into_iter().filter(|name| !name.is_empty()) {
            groups
                .entry(name)
                .or_insert_with(|| (String::new(), backends.group_backend.map(str::to_owned)));
        }
        Ok(groups)
    }
}
