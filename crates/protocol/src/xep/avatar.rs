//! User avatars and their representations: PEP data and metadata items (XEP-0084), vCard photos, and the hash
//! advertised in presence (XEP-0153).

use base64::{Engine, engine::general_purpose::STANDARD};
use data_encoding::HEXLOWER;
use sha1::{Digest, Sha1};

use crate::{Child, Element, Kind, PresenceType, Stanza, element::Node, ns};

/// An avatar image and its media type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Avatar {
    /// Raw contents of the image file.
    pub image: Vec<u8>,
    /// Media type, such as `image/png`.
    pub media_type: String,
}

impl Avatar {
    /// Extracts the photo embedded in a vCard. Returns `None` if there is no photo or only a link to one.
    #[must_use]
    pub fn from_vcard(card: &Element) -> Option<Self> {
        let photo = card.find("PHOTO", ns::VCARD)?;
        let image = decode(&photo.find("BINVAL", ns::VCARD)?.own_text())?;
        let declared = photo.find("TYPE", ns::VCARD).map(Element::own_text);
        Some(Self {
            media_type: sniff_media_type(&image).map(str::to_owned).or(declared)?,
            image,
        })
    }

    /// Combines a metadata item and a data item. Returns `None` if the data does not match the hash in the metadata.
    #[must_use]
    pub fn from_items(metadata: &Element, data: &Element) -> Option<Self> {
        let info = main_info(metadata)?;
        if !data.is("data", ns::AVATAR_DATA) {
            return None;
        }
        let image = decode(&data.own_text())?;
        let avatar = Self {
            media_type: info.get("type").unwrap_or("image/png").to_owned(),
            image,
        };
        info.get("id")
            .is_some_and(|id| id.eq_ignore_ascii_case(&avatar.id()))
            .then_some(avatar)
    }

    /// Returns the avatar ID, which is the hex-encoded SHA-1 hash of the image.
    #[must_use]
    pub fn id(&self) -> String {
        HEXLOWER.encode(&Sha1::digest(&self.image))
    }

    /// Builds the payload for the PEP data node.
    #[must_use]
    pub fn to_data(&self) -> Element {
        Element::new("data", ns::AVATAR_DATA).text(STANDARD.encode(&self.image))
    }

    /// Builds the payload for the PEP metadata node, which identifies the current avatar.
    #[must_use]
    pub fn to_metadata(&self) -> Element {
        let info = Element::new("info", ns::AVATAR_METADATA)
            .attr("bytes", self.image.len().to_string())
            .attr("id", self.id())
            .attr("type", &self.media_type);
        Element::new("metadata", ns::AVATAR_METADATA).child(info)
    }

    /// Builds a vCard `<PHOTO/>` element.
    #[must_use]
    pub fn to_photo(&self) -> Element {
        let part = |name: &str, text: &str| Element::new(name, ns::VCARD).text(text);
        Element::new("PHOTO", ns::VCARD)
            .child(part("TYPE", &self.media_type))
            .child(part("BINVAL", &STANDARD.encode(&self.image)))
    }
}

/// Replaces the photo in a vCard, or removes it if `photo` is `None`.
#[must_use]
pub fn with_photo(mut card: Element, photo: Option<Element>) -> Element {
    let is_photo = |node: &Node| matches!(node, Node::Element(part) if part.is("PHOTO", ns::VCARD));
    card.nodes.retain(|node| !is_photo(node));
    card.children_from(photo)
}

/// Returns the current avatar's ID from `metadata`, or `None` if the user has no avatar.
#[must_use]
pub fn current_id(metadata: &Element) -> Option<&str> {
    main_info(metadata)?.get("id")
}

/// Finds the `<info/>` for the image stored in PEP rather than at an external URL (XEP-0398 §3.1).
fn main_info(metadata: &Element) -> Option<&Element> {
    let infos = metadata.elements().filter(|info| info.is("info", ns::AVATAR_METADATA));
    infos.filter(|info| info.get("url").is_none()).last()
}

/// Adds the avatar ID to available presence (XEP-0398 §3.3), unless the client explicitly advertises that it has no
/// avatar.
pub fn advertise_in_presence(presence: &mut Stanza, id: &str) {
    if presence.kind != Kind::Presence(PresenceType::Available) {
        return;
    }
    let update = presence.find("x", ns::VCARD_UPDATE).map(Child::to_element);
    let photo = update
        .as_ref()
        .and_then(|update| update.find("photo", ns::VCARD_UPDATE));
    if photo.is_some_and(|photo| photo.own_text().trim().is_empty()) {
        return;
    }
    set_id(presence, id);
}

/// Replaces the avatar ID in `presence`. An empty `id` means that the user has no avatar.
pub fn set_id(presence: &mut Stanza, id: &str) {
    let mut photo = Element::new("photo", ns::VCARD_UPDATE);
    if !id.is_empty() {
        photo = photo.text(id);
    }
    let update = Element::new("x", ns::VCARD_UPDATE).child(photo);
    presence.children.retain(|child| !child.is("x", ns::VCARD_UPDATE));
    presence.children.push(Child::from_element(&update));
}

fn decode(base64: &str) -> Option<Vec<u8>> {
    let text: String = base64.split_whitespace().collect();
    STANDARD.decode(text).ok().filter(|image| !image.is_empty())
}

/// Sniffs the media type from the image's magic bytes, because clients often declare the wrong type.
fn sniff_media_type(image: &[u8]) -> Option<&'static str> {
    let is_webp = image.starts_with(b"RIFF") && image.get(8..12) == Some(b"WEBP");
    match image {
        [0x89, b'P', b'N', b'G', ..] => Some("image/png"),
        [0xff, 0xd8, 0xff, ..] => Some("image/jpeg"),
        [b'G', b'I', b'F', b'8', ..] => Some("image/gif"),
        _ if is_webp => Some("image/webp"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    fn parse(xml: &str) -> Element {
        tree::parse(xml.as_bytes(), "").unwrap()
    }

    fn avatar() -> Avatar {
        Avatar {
            image: b"\x89PNG 1".to_vec(),
            media_type: "image/png".to_owned(),
        }
    }

    #[test]
    fn avatar_round_trips_through_vcard_and_pep() {
        let avatar = avatar();
        let card = parse("<vCard xmlns='vcard-temp'><PHOTO><EXTVAL>https://x</EXTVAL></PHOTO><FN>J</FN></vCard>");
        assert_eq!(Avatar::from_vcard(&card), None);
        let card = with_photo(card, Some(avatar.to_photo()));
        assert_eq!(Avatar::from_vcard(&card), Some(avatar.clone()));
        assert_eq!(
            with_photo(card, None).to_xml(),
            "<vCard xmlns='vcard-temp'><FN>J</FN></vCard>"
        );
        let metadata = avatar.to_metadata();
        let data = avatar.to_data();
        assert_eq!(Avatar::from_items(&metadata, &data), Some(avatar.clone()));
        assert_eq!(current_id(&metadata), Some(avatar.id().as_str()));
        let other = parse("<data xmlns='urn:xmpp:avatar:data'>AAAA</data>");
        assert_eq!(Avatar::from_items(&metadata, &other), None);
        assert_eq!(current_id(&parse("<metadata xmlns='urn:xmpp:avatar:metadata'/>")), None);
    }

    #[test]
    fn media_type_is_sniffed_from_content() {
        let card = |kind: &str, base64: &str| {
            let xml = format!(
                "<vCard xmlns='vcard-temp'><PHOTO><TYPE>{kind}</TYPE><BINVAL>\n {base64}\n</BINVAL></PHOTO></vCard>"
            );
            Avatar::from_vcard(&parse(&xml)).map(|avatar| avatar.media_type)
        };
        assert_eq!(card("image/png", "/9j/4AAQ").as_deref(), Some("image/jpeg"));
        assert_eq!(card("image/bmp", "Qk0=").as_deref(), Some("image/bmp"));
        assert_eq!(card("image/png", "").as_deref(), None);
        assert_eq!(card("image/png", "%%").as_deref(), None);
    }

    /// XEP-0398 §3.3.
    #[test]
    fn hash_is_added_unless_client_advertises_no_avatar() {
        let hash = "<x xmlns='vcard-temp:x:update'><photo>h</photo></x>";
        for (before, after) in [
            ("", hash),
            ("<x xmlns='vcard-temp:x:update'/>", hash),
            ("<x xmlns='vcard-temp:x:update'><photo>old</photo></x>", hash),
            (
                "<x xmlns='vcard-temp:x:update'><photo/></x>",
                "<x xmlns='vcard-temp:x:update'><photo/></x>",
            ),
        ] {
            let mut presence = Stanza::parse(format!("<presence>{before}</presence>").as_bytes()).unwrap();
            advertise_in_presence(&mut presence, "h");
            assert_eq!(presence.to_xml(), format!("<presence>{after}</presence>"), "{before}");
        }
        let mut unavailable = Stanza::presence(PresenceType::Unavailable);
        advertise_in_presence(&mut unavailable, "h");
        assert!(unavailable.children.is_empty());
    }
}
