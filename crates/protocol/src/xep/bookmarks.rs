//! Room bookmarks in the native format (XEP-0402, one PEP item per room) and the legacy format (XEP-0048, a single
//! `<storage/>` element).

use std::collections::HashMap;

use crate::{Element, Jid, ns};

/// A bookmarked room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bookmark {
    /// Bare JID of the room.
    pub jid: Jid,
    /// Name that the user has given the room.
    pub name: Option<String>,
    /// Whether clients join the room on startup.
    pub autojoin: bool,
    /// Nickname to use in the room.
    pub nick: Option<String>,
    /// Password needed to join the room.
    pub password: Option<String>,
    /// Client-specific data, which has no equivalent in the legacy format.
    pub extensions: Option<Element>,
}

impl Bookmark {
    /// Creates a minimal bookmark with only `autojoin` set.
    #[must_use]
    pub fn with_autojoin(jid: Jid) -> Self {
        Self {
            jid,
            name: None,
            autojoin: true,
            nick: None,
            password: None,
            extensions: None,
        }
    }

    /// Parses a PEP item. Returns `None` if it is not a valid bookmark.
    #[must_use]
    pub fn from_item(id: &str, payload: &Element) -> Option<Self> {
        if !payload.is("conference", ns::BOOKMARKS) {
            return None;
        }
        let extensions = payload.find("extensions", ns::BOOKMARKS).cloned();
        Some(Self {
            extensions,
            ..Self::parse_conference(id, payload)?
        })
    }

    fn parse_conference(jid: &str, conference: &Element) -> Option<Self> {
        let jid: Jid = jid.parse().ok()?;
        let text = |name: &str| conference.find(name, &conference.ns).map(Element::own_text);
        Some(Self {
            jid: jid.to_bare(),
            name: conference.get("name").map(str::to_owned),
            autojoin: matches!(conference.get("autojoin"), Some("1" | "true")),
            nick: text("nick"),
            password: text("password"),
            extensions: None,
        })
    }

    /// Builds the payload for the bookmark's PEP item. The room's JID is carried separately, as the item ID.
    #[must_use]
    pub fn to_payload(&self) -> Element {
        self.fill_conference(Element::new("conference", ns::BOOKMARKS))
            .children_from(self.extensions.clone())
    }

    fn fill_conference(&self, conference: Element) -> Element {
        let ns = conference.ns.clone();
        let part = |name: &str, text: &Option<String>| text.as_ref().map(|text| Element::new(name, &ns).text(text));
        let parts = [part("nick", &self.nick), part("password", &self.password)];
        conference
            .maybe_attr("name", self.name.as_ref())
            .maybe_attr("autojoin", self.autojoin.then_some("true"))
            .children_from(parts.into_iter().flatten())
    }
}

/// Parses a legacy `<storage/>` element, skipping bookmarks without a valid JID.
#[must_use]
pub fn from_storage(storage: &Element) -> Vec<Bookmark> {
    let conferences = storage
        .elements()
        .filter(|part| part.is("conference", ns::LEGACY_BOOKMARKS));
    conferences
        .filter_map(|conference| Bookmark::parse_conference(conference.get("jid")?, conference))
        .collect()
}

/// Builds a legacy `<storage/>` element to replace `previous`.
///
/// Entries other than rooms, such as URL bookmarks, are carried over. Unchanged rooms are also kept verbatim, because
/// legacy clients may have stored extra data in them.
#[must_use]
pub fn to_storage(bookmarks: &[Bookmark], previous: Option<&Element>) -> Element {
    let write =
        |room: &Bookmark| room.fill_conference(Element::new("conference", ns::LEGACY_BOOKMARKS).attr("jid", &room.jid));
    // Map each existing room to its re-serialized form, for detecting changes, and its original element.
    let existing_rooms = previous.into_iter().flat_map(Element::elements);
    let existing_rooms: HashMap<Jid, (Element, &Element)> = existing_rooms
        .filter(|part| part.is("conference", ns::LEGACY_BOOKMARKS))
        .filter_map(|part| {
            Bookmark::parse_conference(part.get("jid")?, part).map(|room| (room.jid.clone(), (write(&room), part)))
        })
        .collect();

    let rooms = bookmarks
        .iter()
        .map(|room| match (existing_rooms.get(&room.jid), write(room)) {
            (Some((old, part)), new) if *old == new => Element::clone(part),
            (_, new) => new,
        });
    let others = previous.into_iter().flat_map(Element::elements);
    let others = others
        .filter(|part| !part.is("conference", ns::LEGACY_BOOKMARKS))
        .cloned();
    Element::new("storage", ns::LEGACY_BOOKMARKS)
        .children_from(rooms)
        .children_from(others)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    fn parse(xml: &str) -> Element {
        tree::parse(xml.as_bytes(), "").unwrap()
    }

    #[test]
    fn native_and_legacy_formats_are_equivalent() {
        let new = "<conference xmlns='urn:xmpp:bookmarks:1' name='Orchard' autojoin='true'><nick>J</nick>\
                   <password>p</password><extensions><a xmlns='urn:a'/></extensions></conference>";
        let old = "<storage xmlns='storage:bookmarks'><conference jid='orchard@rooms.example' name='Orchard' \
                   autojoin='true'><nick>J</nick><password>p</password></conference>\
                   <url name='Home' url='https://example.org'/></storage>";
        let bookmark = Bookmark::from_item("orchard@rooms.example", &parse(new)).unwrap();
        assert_eq!(bookmark.to_payload().to_xml(), new);
        let bookmarks = [bookmark];
        assert_eq!(to_storage(&bookmarks, Some(&parse(old))).to_xml(), old);
        let expected = Bookmark {
            extensions: None,
            ..bookmarks[0].clone()
        };
        assert_eq!(from_storage(&parse(old)), [expected]);
    }

    #[test]
    fn skips_entries_without_valid_jid() {
        let old = "<storage xmlns='storage:bookmarks'><conference name='x'/><conference jid='@'/>\
                   <conference jid='a@b' autojoin='1'/></storage>";
        let found = from_storage(&parse(old));
        assert_eq!((found.len(), found[0].autojoin), (1, true));
        assert_eq!(Bookmark::from_item("a@b", &parse("<x xmlns='urn:x'/>")), None);
    }
}
