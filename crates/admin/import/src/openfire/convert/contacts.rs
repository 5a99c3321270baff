//! Converts rosters (RFC 6121) and privacy lists (XEP-0016). Openfire stores no rows for contacts that come from shared
//! groups.

use i18n::{Text, text};
use protocol::{Element, Jid, Kind, PresenceType, Stanza, jid::escaping::to_localpart};

use super::{Converter, accounts::MAX_NAME_BYTES, invalid_jid, serialize};
use crate::{
    openfire::{
        Snapshot,
        tables::{Index, Row},
    },
    privacy_rule,
    records::{Category, RecordPart},
};

pub(super) struct ContactTables<'a> {
    pub(super) items: Index<'a>,
    groups: Index<'a>,
    pub(super) privacy_lists: Index<'a>,
}

impl<'a> ContactTables<'a> {
    pub(super) fn new(snapshot: &'a Snapshot) -> Result<Self, Text> {
        Ok(Self {
            items: Converter::index_by_user(snapshot, "ofroster")?,
            groups: snapshot
                .tables
                .index("ofrostergroups", |row| row.text("rosterid").to_owned())?,
            privacy_lists: Converter::index_by_user(snapshot, "ofprivacylist")?,
        })
    }
}

impl Converter<'_> {
    /// Adds an account's roster and blocklist to `parts`.
    pub(super) fn convert_contacts(
        &mut self,
        account: &Jid,
        tables: &mut ContactTables<'_>,
        parts: &mut Vec<RecordPart>,
    ) -> Result<(), Text> {
        let name = account.local().unwrap_or_default();
        for row in tables.items.claim(name)? {
            let mut groups = tables.groups.claim(row.text("rosterid"))?;
            groups.sort_by_key(|group| group.int("rank"));
            match self.convert_contact(account, &row, &groups) {
                Ok(contact) => parts.push(contact),
                Err(reason) => self.report_skipped(
                    Category::RosterItems,
                    reason,
                    row.location(&format!("{name}: {}", row.text("jid"))),
                ),
            }
        }
        for row in tables.privacy_lists.claim(name)? {
            let location = || row.location(&format!("{name}: {}", row.text("name")));
            if let Some(list) = self.parse_xml(row.text("list"), "", Category::BlockedJids, &location) {
                self.convert_privacy_list(&list, row.flag("isdefault"), parts, &location);
            }
        }
        Ok(())
    }

    fn convert_contact(&mut self, account: &Jid, row: &Row, groups: &[Row]) -> Result<RecordPart, Text> {
        let jids = &self.snapshot.jids;
        let raw_jid = row.text("jid");
        let location = || format!("{}: {raw_jid}", account.local().unwrap_or_default());
        let mut jid = jids.parse(raw_jid).ok_or_else(invalid_jid)?.to_bare();
        // Some applications store a plain username, which parses as a domain.
        if jid.local().is_none() && jids.service_subdomain(&jid).is_none() && jid.domain() != jids.host() {
            if let Some(user) = to_localpart(raw_jid).filter(|user| self.users.contains(user)) {
                jid = Jid::from_parts(Some(&user), jids.host(), None).map_err(|_| invalid_jid())?;
                self.report_altered(
                    Category::RosterItems,
                    text!("the JID had no domain, so the host's domain was added"),
                    location(),
                );
            } else if !raw_jid.contains('.') {
                return Err(text!("the JID has no domain and matches no username"));
            }
        }

        // `sub` is 0 for none, 1 for to, 2 for from and 3 for both. A negative value marks the item for removal.
        let subscription = row.int("sub").unwrap_or(0);
        if jid == *account {
            return Err(text!("an account cannot be its own contact"));
        } else if subscription < 0 {
            return Err(text!("the contact was being removed"));
        }
        let to = subscription & 1 != 0;
        let from = subscription & 2 != 0;
        // `recv` is 1 if the contact's subscription request is pending.
        let request = (row.int("recv") == Some(1) && !from).then(|| {
            let stored_request = row
                .non_empty("stanza")
                .and_then(|xml| self.parse_stanza(xml, Category::RosterItems, &location));
            let stored_request = stored_request.filter(|stanza| stanza.kind == Kind::Presence(PresenceType::Subscribe));
            let request = stored_request.unwrap_or_else(|| Stanza::presence(PresenceType::Subscribe));
            serialize(&request.from(jid.clone()).to(account.clone()))
        });

        let mut group_names: Vec<String> = Vec::new();
        for group in groups.iter().filter_map(|group| group.non_empty("groupname")) {
            let group = self.sanitize(group, MAX_NAME_BYTES, Category::RosterItems, &location);
            if !group_names.contains(&group) {
                group_names.push(group);
            }
        }
        // `ask` is 0 if the user's own subscription request is pending.
        let ask = row.int("ask") == Some(0) && !to;
        let name = self.sanitize(row.text("nick"), MAX_NAME_BYTES, Category::RosterItems, &location);
        // Openfire hides roster items that represent nothing but a pending inbound request.
        let is_in_roster = request.is_none() || to || ask || !name.is_empty() || !group_names.is_empty();
        Ok(RecordPart::RosterItem {
            jid: jid.to_string(),
            name,
            groups: group_names,
            to,
            from,
            ask,
            pending_in: request,
            is_in_roster,
        })
    }

    /// Converts a privacy list to blocklist entries.
    ///
    /// Only rules in the default list that amount to a block can be converted. The others are reported as skipped. The
    /// XML namespace of a rule is ignored.
    fn convert_privacy_list(
        &mut self,
        list: &Element,
        is_default: bool,
        parts: &mut Vec<RecordPart>,
        location: &dyn Fn() -> String,
    ) {
        for rule in list.elements() {
            let value = rule.get("value").unwrap_or_default();
            let is_block = is_default && privacy_rule::is_block(rule);
            let location = || format!("{} {value}", location()).trim_end().to_owned();
            match rule.get("type") {
                Some("jid") if is_block => match self.snapshot.jids.parse(value) {
                    Some(jid) => parts.push(RecordPart::BlockedJid { jid: jid.to_string() }),
                    None => self.report_skipped(Category::BlockedJids, invalid_jid(), location()),
                },
                Some("group") if is_block => {
                    let members = parts.iter().filter_map(|part| match part {
                        RecordPart::RosterItem { jid, groups, .. } if groups.iter().any(|group| group == value) => {
                            Some(jid.clone())
                        }
                        _ => None,
                    });
                    let members: Vec<_> = members.map(|jid| RecordPart::BlockedJid { jid }).collect();
                    parts.extend(members);
                    let reason =
                        text!("a roster group rule was converted to individual blocks for the group's current members");
                    self.report_altered(Category::BlockedJids, reason, location());
                }
                // Ignore the customary fall-through rule that allows everything else.
                None if rule.get("action") == Some("allow") => {}
                _ => {
                    let reason = text!("the privacy list rule is not an unconditional block of a JID");
                    self.report_skipped(Category::BlockedJids, reason, location());
                }
            }
        }
    }
}
