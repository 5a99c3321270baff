//! Derives an account's legacy vCard (XEP-0054) and private XML bookmarks (XEP-0049) from its PEP nodes (XEP-0163).
//!
//! Prosody exports vCards, avatars and bookmarks only as PEP items. Hearth stores both the PEP and the legacy
//! representation, so the import has to fill in the latter.

use protocol::{
    Element, ns,
    xep::{
        bookmarks::{self, Bookmark},
        vcard4,
    },
};

use super::AccountData;

/// Namespace of the `<pubsub/>` element that holds the nodes' items.
pub(super) const ITEMS_NS: &str = ns::PUBSUB;
/// Namespace of the `<pubsub/>` element that holds the nodes' settings.
pub(super) const SETTINGS_NS: &str = ns::PUBSUB_OWNER;

/// Derives the legacy vCard and bookmarks from PEP, unless the document already provides them.
pub(super) fn derive_legacy_data(pubsub: &Element, data: &mut AccountData) {
    let mut card = None;
    let mut photo = None;
    let mut bookmarks = None;
    for node in pubsub.elements().filter(|node| node.is("items", ITEMS_NS)) {
        match node.get("node").unwrap_or_default() {
            ns::VCARD4_NODE => {
                let stored = payloads(node, "vcard", ns::VCARD4).last();
                card = stored.map(|(_, card)| vcard4::to_vcard_temp(card, None));
            }
            ns::AVATAR_DATA => {
                let stored = payloads(node, "data", ns::AVATAR_DATA).last();
                photo = stored.map(|(_, data)| data.own_text());
            }
            ns::BOOKMARKS => bookmarks = Some(convert_bookmarks(node)),
            ns::LEGACY_BOOKMARKS => {
                let stored = payloads(node, "storage", ns::LEGACY_BOOKMARKS).last();
                bookmarks = bookmarks.or(stored.map(|(_, storage)| storage.clone()));
            }
            _ => {}
        }
    }

    if data.vcard.is_none() && (card.is_some() || photo.is_some()) {
        let card = card.unwrap_or_else(|| Element::new("vCard", ns::VCARD));
        let photo = photo.map(|photo| convert_photo(pubsub, &photo));
        data.vcard = Some(card.children_from(photo).to_xml().into_bytes());
    }

    let has_bookmarks = data
        .private
        .iter()
        .any(|(_, namespace, _)| namespace == ns::LEGACY_BOOKMARKS);
    if !has_bookmarks && let Some(bookmarks) = bookmarks {
        let xml = bookmarks.to_xml().into_bytes();
        data.private
            .push(("storage".to_owned(), ns::LEGACY_BOOKMARKS.to_owned(), xml));
    }
}

/// Returns an item's payload, unwrapping the extra `<item/>` that Prosody nests inside each item.
pub(super) fn payload(item: &Element) -> Option<&Element> {
    item.find("item", ITEMS_NS).unwrap_or(item).elements().next()
}

/// Yields the item ID and payload for each item whose payload has the given name and namespace.
fn payloads<'a>(node: &'a Element, name: &'a str, namespace: &'a str) -> impl Iterator<Item = (&'a str, &'a Element)> {
    node.elements().filter_map(move |item| {
        let payload = payload(item).filter(|payload| payload.is(name, namespace))?;
        Some((item.get("id").unwrap_or_default(), payload))
    })
}

fn convert_photo(pubsub: &Element, base64: &str) -> Element {
    let nodes = pubsub
        .elements()
        .filter(|node| node.get("node") == Some(ns::AVATAR_METADATA));
    let mime_types = nodes
        .flat_map(|node| payloads(node, "metadata", ns::AVATAR_METADATA))
        .filter_map(|(_, metadata)| metadata.find("info", ns::AVATAR_METADATA)?.get("type"));
    // XEP-0084 §4.1: a PNG version is always available.
    let mime_type = mime_types.last().unwrap_or("image/png");
    let part = |name: &str, text: &str| Element::new(name, ns::VCARD).text(text);
    Element::new("PHOTO", ns::VCARD)
        .child(part("TYPE", mime_type))
        .child(part("BINVAL", base64))
}

fn convert_bookmarks(node: &Element) -> Element {
    let rooms = payloads(node, "conference", ns::BOOKMARKS);
    let rooms: Vec<Bookmark> = rooms.filter_map(|(id, room)| Bookmark::from_item(id, room)).collect();
    bookmarks::to_storage(&rooms, None)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::stream::tree;

    use super::*;

    fn check(nodes: &str, card: Option<&str>, bookmarks: Option<&str>) {
        let xml = format!("<pubsub xmlns='{ITEMS_NS}'>{nodes}</pubsub>");
        let mut data = AccountData::default();
        derive_legacy_data(&tree::parse(xml.as_bytes(), "").unwrap(), &mut data);
        let text = |xml: Vec<u8>| String::from_utf8(xml).unwrap();
        assert_eq!(data.vcard.map(text).as_deref(), card, "{nodes}");
        let private: Vec<String> = data.private.into_iter().map(|(_, _, xml)| text(xml)).collect();
        assert_eq!(private.first().map(String::as_str), bookmarks, "{nodes}");
    }

    #[test]
    fn vcards_avatars_and_bookmarks_are_converted() {
        check(
            "<items node='urn:xmpp:vcard4'><item id='current'><item id='current'>\
             <vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><fn><text>Juliet</text></fn>\
             <n><surname>Capulet</surname><given/></n><tel><parameters/><uri>tel:+39</uri></tel>\
             <email><text>j@capulet.example</text></email><unknown><text>x</text></unknown></vcard></item></item></items>\
             <items node='urn:xmpp:avatar:metadata'><item id='1'><metadata xmlns='urn:xmpp:avatar:metadata'>\
             <info id='1' bytes='3' type='image/jpeg'/></metadata></item></items>\
             <items node='urn:xmpp:avatar:data'><item id='1'><data xmlns='urn:xmpp:avatar:data'>AAAA</data></item></items>",
            Some(
                "<vCard xmlns='vcard-temp'><FN>Juliet</FN><N><FAMILY>Capulet</FAMILY></N><TEL><NUMBER>+39</NUMBER></TEL>\
                 <EMAIL><USERID>j@capulet.example</USERID></EMAIL>\
                 <PHOTO><TYPE>image/jpeg</TYPE><BINVAL>AAAA</BINVAL></PHOTO></vCard>",
            ),
            None,
        );
        check(
            "<items node='urn:xmpp:bookmarks:1'><item id='orchard@rooms.example'>\
             <conference xmlns='urn:xmpp:bookmarks:1' name='Orchard' autojoin='true'><nick>J</nick></conference></item></items>",
            None,
            Some(
                "<storage xmlns='storage:bookmarks'><conference jid='orchard@rooms.example' name='Orchard' \
                 autojoin='true'><nick>J</nick></conference></storage>",
            ),
        );
    }
}
