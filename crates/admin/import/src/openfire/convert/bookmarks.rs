//! Converts users' own bookmarks (XEP-0048, XEP-0402) and those added by the Bookmarks and Client Control plugins.

use std::collections::HashSet;

use i18n::{Text, text};
use protocol::{
    Element,
    element::Node,
    ns,
    xep::bookmarks::{self, Bookmark},
};

use super::{Converter, accounts::NAME_BYTES_MAX, invalid_address, value_in};
use crate::records::{Category, Part};

/// Plugin-defined bookmarks. Each entry holds the bookmark, whether to use the user's full name as the nickname, and
/// the recipients' localparts (`None` for all users).
pub(super) struct ServerBookmarks(Vec<(Element, bool, Option<HashSet<String>>)>);

impl Converter<'_> {
    /// Adds the bookmarks in a `storage` element.
    pub(super) fn own_bookmarks(&mut self, storage: &Element, user: &str, parts: &mut Vec<Part>) {
        for element in storage.elements() {
            let mut element = element.clone();
            // The plugins tag their bookmarks with this element, and clients write the tag back.
            element
                .nodes
                .retain(|node| !matches!(node, Node::Element(it) if it.name == "shared_bookmark"));
            match bookmark(&element) {
                Some(part) => add_once(part, parts),
                None => self.lose(
                    Category::Bookmarks,
                    invalid_address(),
                    format!("{user}: {}", element.get("jid").unwrap_or_default()),
                ),
            }
        }
    }

    /// Adds an XEP-0402 bookmark item.
    pub(super) fn bookmark_item(&mut self, id: &str, payload: &Element, user: &str, parts: &mut Vec<Part>) {
        let room = self
            .data
            .addresses
            .jid(id)
            .and_then(|room| Bookmark::of_item(room.as_str(), payload));
        let Some(room) = room else {
            return self.lose(Category::Bookmarks, invalid_address(), format!("{user}: {id}"));
        };
        let storage = bookmarks::to_storage(std::slice::from_ref(&room), None);
        let xml = storage.elements().map(Element::to_xml).collect();
        add_once(
            Part::Bookmark {
                address: room.jid.to_string(),
                xml,
                item: Some(room.to_payload().to_xml()),
            },
            parts,
        );
    }

    pub(super) fn server_bookmarks(&mut self) -> Result<ServerBookmarks, Text> {
        let (tables, addresses, mut all) = (&self.data.tables, &self.data.addresses, Vec::new());
        let by_id = |table| tables.index(table, |row| row.text("bookmarkid").to_owned());
        let (mut receivers, mut values) = (by_id("ofbookmarkperm")?, by_id("ofbookmarkprop")?);
        let mut members = tables.index("ofgroupuser", |row| row.text("groupname").to_owned())?;
        for row in tables.all("ofbookmark")? {
            let (id, place) = (row.text("bookmarkid"), || row.place(row.text("bookmarkname")));
            let [name, value] = ["bookmarkname", "bookmarkvalue"]
                .map(|it| self.text(row.text(it), NAME_BYTES_MAX, Category::Bookmarks, &place));
            let values = values.take(id)?;
            let is_on = |name| value_in(&values, name) == Some("true");
            let element = match (row.text("bookmarktype"), addresses.jid(&value)) {
                ("url", _) => Element::new("url", ns::OLD_BOOKMARKS)
                    .attr("name", name)
                    .attr("url", value),
                (_, Some(room)) => Element::new("conference", ns::OLD_BOOKMARKS)
                    .attr("jid", room.bare_str())
                    .attr("name", name)
                    .attr("autojoin", is_on("autojoin").to_string()),
                (_, None) => {
                    self.lose(Category::Bookmarks, invalid_address(), place());
                    continue;
                }
            };

            let mut users = HashSet::new();
            for receiver in receivers.take(id)? {
                let name = receiver.text("name");
                if receiver.int("bookmarktype") == Some(0) {
                    users.extend(addresses.user_or_name(name));
                } else if self.data.properties.is_own("group") {
                    users.extend(
                        members
                            .take(name)?
                            .iter()
                            .filter_map(|member| addresses.user_or_name(member.text("username"))),
                    );
                } else {
                    let why =
                        text!("the bookmark is for a directory group: give that group an affiliation with the room");
                    self.lose(Category::Bookmarks, why, format!("{}: {name}", place()));
                }
            }
            all.push((
                element,
                is_on("nameasnick"),
                if row.flag("isglobal") { None } else { Some(users) },
            ));
        }
        Ok(ServerBookmarks(all))
    }
}

impl ServerBookmarks {
    /// Adds the bookmarks that apply to `user`, except where the user has already bookmarked the same room or URL.
    pub(super) fn add_to(&self, user: &str, parts: &mut Vec<Part>) {
        let full_name = match parts.first() {
            Some(Part::Account { display_name, .. }) => display_name.clone(),
            _ => String::new(),
        };
        for (element, is_name_nick, users) in &self.0 {
            let nick = Element::new("nick", ns::OLD_BOOKMARKS).text(&full_name);
            let element = element
                .clone()
                .children_from((*is_name_nick && !full_name.is_empty()).then_some(nick));
            let is_recipient = users.as_ref().is_none_or(|users| users.contains(user));
            if is_recipient && let Some(part) = bookmark(&element) {
                add_once(part, parts);
            }
        }
    }
}

/// Converts a child of `storage`. Returns `None` for a room with an invalid JID.
fn bookmark(element: &Element) -> Option<Part> {
    if element.name != "conference" {
        let address = element.get("url").unwrap_or(&element.name).to_owned();
        return Some(Part::Bookmark {
            address,
            xml: element.to_xml(),
            item: None,
        });
    }
    let storage = Element::new("storage", ns::OLD_BOOKMARKS).child(element.clone());
    let room = bookmarks::of_storage(&storage).pop()?;
    let mut element = element.clone();
    element.set_attr("jid", room.jid.as_str());
    Some(Part::Bookmark {
        address: room.jid.to_string(),
        xml: element.to_xml(),
        item: Some(room.to_payload().to_xml()),
    })
}

/// Adds a bookmark unless it is already present. Clients store the same bookmark in several formats.
fn add_once(new: Part, parts: &mut Vec<Part>) {
    let key = new.key();
    if !parts
        .iter()
        .any(|part| matches!(part, Part::Bookmark { address, .. } if *address == key.1))
    {
        parts.push(new);
    }
}
