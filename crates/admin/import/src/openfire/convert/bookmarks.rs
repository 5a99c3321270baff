//! Converts users' own bookmarks (XEP-0048, XEP-0402) and those added by the Bookmarks and Client Control plugins.

use std::collections::HashSet;

use i18n::{Text, text};
use protocol::{
    Element,
    element::Node,
    ns,
    xep::bookmarks::{self, Bookmark},
};

use super::{Converter, accounts::MAX_NAME_BYTES, invalid_jid, property_value};
use crate::records::{Category, RecordPart};

/// The bookmarks that an administrator has assigned to users through a plugin.
///
/// Each entry holds the bookmark, whether to use the user's full name as the nickname, and the localparts of the users
/// it is assigned to (`None` for all users).
pub(super) struct ServerBookmarks(Vec<(Element, bool, Option<HashSet<String>>)>);

impl Converter<'_> {
    /// Adds the bookmarks in an XEP-0048 `<storage/>` element to `parts`.
    pub(super) fn add_legacy_bookmarks(&mut self, storage: &Element, user: &str, parts: &mut Vec<RecordPart>) {
        for element in storage.elements() {
            let mut element = element.clone();
            // The plugins mark their bookmarks with `<shared_bookmark/>`, and clients keep that marker when they save
            // their own list. Remove it.
            element
                .nodes
                .retain(|node| !matches!(node, Node::Element(child) if child.name == "shared_bookmark"));
            match convert_bookmark(&element) {
                Some(part) => add_if_absent(part, parts),
                None => self.report_skipped(
                    Category::Bookmarks,
                    invalid_jid(),
                    format!("{user}: {}", element.get("jid").unwrap_or_default()),
                ),
            }
        }
    }

    /// Adds an XEP-0402 bookmark item.
    pub(super) fn add_bookmark_item(&mut self, id: &str, payload: &Element, user: &str, parts: &mut Vec<RecordPart>) {
        let room = self
            .snapshot
            .jids
            .parse(id)
            .and_then(|room| Bookmark::from_item(room.as_str(), payload));
        let Some(room) = room else {
            return self.report_skipped(Category::Bookmarks, invalid_jid(), format!("{user}: {id}"));
        };
        let storage = bookmarks::to_storage(std::slice::from_ref(&room), None);
        let xml = storage.elements().map(Element::to_xml).collect();
        add_if_absent(
            RecordPart::Bookmark {
                jid_or_url: room.jid.to_string(),
                xml,
                pep_payload: Some(room.to_payload().to_xml()),
            },
            parts,
        );
    }

    pub(super) fn read_server_bookmarks(&mut self) -> Result<ServerBookmarks, Text> {
        let tables = &self.snapshot.tables;
        let jids = &self.snapshot.jids;
        let mut server_bookmarks = Vec::new();
        let by_id = |table| tables.index(table, |row| row.text("bookmarkid").to_owned());
        let mut assignments = by_id("ofbookmarkperm")?;
        let mut properties = by_id("ofbookmarkprop")?;
        let mut members = tables.index("ofgroupuser", |row| row.text("groupname").to_owned())?;
        for row in tables.load_rows("ofbookmark")? {
            let id = row.text("bookmarkid");
            let location = || row.location(row.text("bookmarkname"));
            let [name, value] = ["bookmarkname", "bookmarkvalue"]
                .map(|column| self.sanitize(row.text(column), MAX_NAME_BYTES, Category::Bookmarks, &location));
            let properties = properties.claim(id)?;
            let is_enabled = |name| property_value(&properties, name) == Some("true");
            let element = match (row.text("bookmarktype"), jids.parse(&value)) {
                ("url", _) => Element::new("url", ns::LEGACY_BOOKMARKS)
                    .attr("name", name)
                    .attr("url", value),
                (_, Some(room)) => Element::new("conference", ns::LEGACY_BOOKMARKS)
                    .attr("jid", room.bare_str())
                    .attr("name", name)
                    .attr("autojoin", is_enabled("autojoin").to_string()),
                (_, None) => {
                    self.report_skipped(Category::Bookmarks, invalid_jid(), location());
                    continue;
                }
            };

            let mut users = HashSet::new();
            for assignment in assignments.claim(id)? {
                let name = assignment.text("name");
                // Type 0 assigns the bookmark to a user. Otherwise, `name` is a group.
                if assignment.int("bookmarktype") == Some(0) {
                    users.extend(jids.parse_local_user(name));
                } else if self.snapshot.properties.uses_default_provider("group") {
                    users.extend(
                        members
                            .claim(name)?
                            .iter()
                            .filter_map(|member| jids.parse_local_user(member.text("username"))),
                    );
                } else {
                    let reason =
                        text!("the bookmark is for a directory group: give that group an affiliation with the room");
                    self.report_skipped(Category::Bookmarks, reason, format!("{}: {name}", location()));
                }
            }
            server_bookmarks.push((
                element,
                is_enabled("nameasnick"),
                if row.flag("isglobal") { None } else { Some(users) },
            ));
        }
        Ok(ServerBookmarks(server_bookmarks))
    }
}

impl ServerBookmarks {
    /// Adds the bookmarks that apply to `user`, except where the user has already bookmarked the same room or URL.
    pub(super) fn add_to(&self, user: &str, parts: &mut Vec<RecordPart>) {
        let full_name = match parts.first() {
            Some(RecordPart::Account { display_name, .. }) => display_name.clone(),
            _ => String::new(),
        };
        for (element, uses_name_as_nick, users) in &self.0 {
            let nick = Element::new("nick", ns::LEGACY_BOOKMARKS).text(&full_name);
            let element = element
                .clone()
                .children_from((*uses_name_as_nick && !full_name.is_empty()).then_some(nick));
            let is_assigned = users.as_ref().is_none_or(|users| users.contains(user));
            if is_assigned && let Some(part) = convert_bookmark(&element) {
                add_if_absent(part, parts);
            }
        }
    }
}

/// Converts a child of `<storage/>`. Returns `None` for a room with an invalid JID.
fn convert_bookmark(element: &Element) -> Option<RecordPart> {
    if element.name != "conference" {
        let jid_or_url = element.get("url").unwrap_or(&element.name).to_owned();
        return Some(RecordPart::Bookmark {
            jid_or_url,
            xml: element.to_xml(),
            pep_payload: None,
        });
    }
    let storage = Element::new("storage", ns::LEGACY_BOOKMARKS).child(element.clone());
    let room = bookmarks::from_storage(&storage).pop()?;
    let mut element = element.clone();
    element.set_attr("jid", room.jid.as_str());
    Some(RecordPart::Bookmark {
        jid_or_url: room.jid.to_string(),
        xml: element.to_xml(),
        pep_payload: Some(room.to_payload().to_xml()),
    })
}

/// Adds a bookmark unless it is already present. Clients store the same bookmark in several formats.
fn add_if_absent(new: RecordPart, parts: &mut Vec<RecordPart>) {
    let key = new.key();
    if !parts
        .iter()
        .any(|part| matches!(part, RecordPart::Bookmark { jid_or_url, .. } if *jid_or_url == key.1))
    {
        parts.push(new);
    }
}
