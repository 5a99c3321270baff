//! Converts rosters (RFC 6121) and privacy lists (XEP-0016). Openfire stores no rows for contacts that come from shared
//! groups.

use i18n::{Text, text};
use protocol::{Element, Jid, Kind, PresenceType, Stanza, jid::escaping::localpart};

use super::{Converter, accounts::NAME_BYTES_MAX, invalid_address, stored};
use crate::{
    openfire::{
        Data,
        tables::{Index, Row},
    },
    records::{Category, Part},
};

pub(super) struct ContactTables<'a> {
    pub(super) items: Index<'a>,
    groups: Index<'a>,
    pub(super) lists: Index<'a>,
}

impl<'a> ContactTables<'a> {
    pub(super) fn new(data: &'a Data) -> Result<Self, Text> {
        Ok(Self {
            items: Converter::by_user(data, "ofroster")?,
            groups: data
                .tables
                .index("ofrostergroups", |row| row.text("rosterid").to_owned())?,
            lists: Converter::by_user(data, "ofprivacylist")?,
        })
    }
}

impl Converter<'_> {
    /// Adds an account's roster and blocklist to `parts`.
    pub(super) fn contacts(
        &mut self,
        account: &Jid,
        tables: &mut ContactTables<'_>,
        parts: &mut Vec<Part>,
    ) -> Result<(), Text> {
        let name = account.local().unwrap_or_default();
        for row in tables.items.take(name)? {
            let mut groups = tables.groups.take(row.text("rosterid"))?;
            groups.sort_by_key(|group| group.int("rank"));
            match self.contact(account, &row, &groups) {
                Ok(contact) => parts.push(contact),
                Err(why) => self.lose(
                    Category::Contacts,
                    why,
                    row.place(&format!("{name}: {}", row.text("jid"))),
                ),
            }
        }
        for row in tables.lists.take(name)? {
            let place = || row.place(&format!("{name}: {}", row.text("name")));
            if let Some(list) = self.xml(row.text("list"), "", Category::Blocked, &place) {
                self.block_list(&list, row.flag("isdefault"), parts, &place);
            }
        }
        Ok(())
    }

    fn contact(&mut self, account: &Jid, row: &Row, groups: &[Row]) -> Result<Part, Text> {
        let (addresses, written) = (&self.data.addresses, row.text("jid"));
        let place = || format!("{}: {written}", account.local().unwrap_or_default());
        let mut jid = addresses.jid(written).ok_or_else(invalid_address)?.to_bare();
        // Some applications store a plain username, which parses as a domain.
        if jid.local().is_none() && addresses.service(&jid).is_none() && jid.domain() != addresses.host() {
            if let Some(user) = localpart(written).filter(|user| self.users.contains(user)) {
                jid = Jid::from_parts(Some(&user), addresses.host(), None).map_err(|_| invalid_address())?;
                self.differ(
                    Category::Contacts,
                    text!("the JID had no domain, so the host's domain was added"),
                    place(),
                );
            } else if !written.contains('.') {
                return Err(text!("the JID has no domain and matches no username"));
            }
        }

        let subscription = row.int("sub").unwrap_or(0);
        if jid == *account {
            return Err(text!("an account cannot be its own contact"));
        } else if subscription < 0 {
            return Err(text!("the contact was being removed"));
        }
        let (to, from) = (subscription & 1 != 0, subscription & 2 != 0);
        let request = (row.int("recv") == Some(1) && !from).then(|| {
            let sent = row
                .filled("stanza")
                .and_then(|xml| self.stanza(xml, Category::Contacts, &place));
            let sent = sent.filter(|it| it.kind == Kind::Presence(PresenceType::Subscribe));
            let request = sent.unwrap_or_else(|| Stanza::presence(PresenceType::Subscribe));
            stored(&request.from(jid.clone()).to(account.clone()))
        });

        let mut names: Vec<String> = Vec::new();
        for group in groups.iter().filter_map(|group| group.filled("groupname")) {
            let group = self.text(group, NAME_BYTES_MAX, Category::Contacts, &place);
            if !names.contains(&group) {
                names.push(group);
            }
        }
        let ask = row.int("ask") == Some(0) && !to;
        let name = self.text(row.text("nick"), NAME_BYTES_MAX, Category::Contacts, &place);
        // Openfire hides roster items that represent nothing but a pending inbound request.
        let is_listed = request.is_none() || to || ask || !name.is_empty() || !names.is_empty();
        Ok(Part::Contact {
            jid: jid.to_string(),
            name,
            groups: names,
            to,
            from,
            ask,
            request,
            is_listed,
        })
    }

    /// Adds the JIDs that the default privacy list blocks unconditionally. Rules are accepted with or without a
    /// namespace.
    fn block_list(&mut self, list: &Element, is_default: bool, parts: &mut Vec<Part>, place: &dyn Fn() -> String) {
        for rule in list.elements() {
            let value = rule.get("value").unwrap_or_default();
            // A rule applies to every stanza if it names either no stanza kinds or all four.
            let is_block = is_default && rule.get("action") == Some("deny") && matches!(rule.elements().count(), 0 | 4);
            let place = || format!("{} {value}", place()).trim_end().to_owned();
            match rule.get("type") {
                Some("jid") if is_block => match self.data.addresses.jid(value) {
                    Some(jid) => parts.push(Part::Blocked { jid: jid.to_string() }),
                    None => self.lose(Category::Blocked, invalid_address(), place()),
                },
                Some("group") if is_block => {
                    let members = parts.iter().filter_map(|part| match part {
                        Part::Contact { jid, groups, .. } if groups.iter().any(|it| it == value) => Some(jid.clone()),
                        _ => None,
                    });
                    let members: Vec<_> = members.map(|jid| Part::Blocked { jid }).collect();
                    parts.extend(members);
                    let why = text!("a roster group rule was converted to individual blocks for the group's current members");
                    self.differ(Category::Blocked, why, place());
                }
                // Ignore the customary fall-through rule that allows everything else.
                None if rule.get("action") == Some("allow") => {}
                _ => {
                    let why = text!("the privacy list rule is not an unconditional block of a JID");
                    self.lose(Category::Blocked, why, place());
                }
            }
        }
    }
}
