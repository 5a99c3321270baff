//! XEP-0390: Entity Capabilities 2.0, in which an entity advertises a hash of its features in presence.

use base64::{Engine, engine::general_purpose::STANDARD};
use sha2::{Digest, Sha256};

use super::{data_forms::Form, disco::Info};
use crate::{Element, ns};

/// Separators in the hash input (§4.1), from outermost to innermost.
const GROUP_END: u8 = 0x1c;
const FORM_END: u8 = 0x1d;
const ENTRY_END: u8 = 0x1e;
const TEXT_END: u8 = 0x1f;

/// The only hash function we support. XEP-0300 makes it mandatory to implement.
const SHA_256: &str = "sha-256";

/// Extracts the base64 SHA-256 hash from a `<c/>` element. Returns `None` if `caps` is a different element or has no
/// SHA-256 hash.
#[must_use]
pub fn find_sha256(caps: &Element) -> Option<String> {
    if !caps.is("c", ns::CAPS2) {
        return None;
    }
    let mut hashes = caps.elements().filter(|hash| hash.is("hash", ns::HASHES));
    let hash = hashes.find(|hash| hash.get("algo") == Some(SHA_256))?;
    Some(hash.own_text().trim().to_owned())
}

/// Returns the disco node to query for the given hash (§4.3).
#[must_use]
pub fn node(sha256: &str) -> String {
    format!("{}#{SHA_256}.{sha256}", ns::CAPS2)
}

/// Computes the base64 SHA-256 capability hash of `info`. Returns `None` if a form lacks a `FORM_TYPE` or contains a
/// result table.
#[must_use]
pub fn hash(info: &Info) -> Option<String> {
    let features = info.features.iter().map(|feature| encode_text(feature));
    let identities = info.identities.iter().map(|identity| {
        let optional = |text: &Option<String>| text.clone().unwrap_or_default();
        let lang = optional(&identity.lang);
        let name = optional(&identity.name);
        let mut entry = [&identity.category, &identity.kind, &lang, &name]
            .map(|part| encode_text(part))
            .concat();
        entry.push(ENTRY_END);
        entry
    });
    let forms: Option<Vec<Vec<u8>>> = info.forms.iter().map(encode_form).collect();
    let input = [
        encode_group(features),
        encode_group(identities),
        encode_group(forms?.into_iter()),
    ]
    .concat();
    Some(STANDARD.encode(Sha256::digest(input)))
}

fn encode_form(form: &Form) -> Option<Vec<u8>> {
    if form.form_type().is_none() || !form.reported.is_empty() || !form.items.is_empty() {
        return None;
    }
    let fields = form.fields.iter().map(|field| {
        let mut values: Vec<Vec<u8>> = field.values.iter().map(|value| encode_text(value)).collect();
        values.sort_unstable();
        let mut entry = encode_text(field.var.as_deref().unwrap_or_default());
        entry.extend(values.concat());
        entry.push(ENTRY_END);
        entry
    });
    let mut fields: Vec<Vec<u8>> = fields.collect();
    fields.sort_unstable();
    let mut form = fields.concat();
    form.push(FORM_END);
    Some(form)
}

fn encode_text(text: &str) -> Vec<u8> {
    let mut bytes = text.as_bytes().to_vec();
    bytes.push(TEXT_END);
    bytes
}

fn encode_group(entries: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    let mut entries: Vec<Vec<u8>> = entries.collect();
    entries.sort_unstable();
    let mut group = entries.concat();
    group.push(GROUP_END);
    group
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    /// Uses the examples in §5.
    #[test]
    fn hashes_match_xep_examples() {
        let simple = "http://jabber.org/protocol/si http://jabber.org/protocol/bytestreams \
                      http://jabber.org/protocol/chatstates http://jabber.org/protocol/disco#info \
                      http://jabber.org/protocol/disco#items urn:xmpp:ping jabber:iq:time jabber:iq:privacy \
                      jabber:iq:version http://jabber.org/protocol/rosterx urn:xmpp:time jabber:x:oob \
                      http://jabber.org/protocol/ibb http://jabber.org/protocol/si/profile/file-transfer \
                      urn:xmpp:receipts jabber:iq:roster jabber:iq:last";
        let complex = "games:board http://jabber.org/protocol/activity http://jabber.org/protocol/activity+notify \
                       http://jabber.org/protocol/bytestreams http://jabber.org/protocol/chatstates \
                       http://jabber.org/protocol/commands http://jabber.org/protocol/disco#info \
                       http://jabber.org/protocol/disco#items http://jabber.org/protocol/evil \
                       http://jabber.org/protocol/feature-neg http://jabber.org/protocol/geoloc \
                       http://jabber.org/protocol/geoloc+notify http://jabber.org/protocol/ibb \
                       http://jabber.org/protocol/iqibb http://jabber.org/protocol/mood \
                       http://jabber.org/protocol/mood+notify http://jabber.org/protocol/rosterx \
                       http://jabber.org/protocol/si http://jabber.org/protocol/si/profile/file-transfer \
                       http://jabber.org/protocol/tune http://www.facebook.com/xmpp/messages \
                       http://www.xmpp.org/extensions/xep-0084.html#ns-metadata+notify jabber:iq:avatar \
                       jabber:iq:browse jabber:iq:dtcp jabber:iq:filexfer jabber:iq:ibb jabber:iq:inband \
                       jabber:iq:jidlink jabber:iq:last jabber:iq:oob jabber:iq:privacy jabber:iq:roster \
                       jabber:iq:time jabber:iq:version jabber:x:data jabber:x:event jabber:x:oob \
                       urn:xmpp:avatar:metadata+notify urn:xmpp:ping urn:xmpp:receipts urn:xmpp:time";
        let form = "<x xmlns='jabber:x:data' type='result'>\
                    <field type='hidden' var='FORM_TYPE'><value>urn:xmpp:dataforms:softwareinfo</value></field>\
                    <field var='software'><value>Tkabber</value></field>\
                    <field var='software_version'><value>0.11.1-svn-20111216-mod (Tcl/Tk 8.6b2)</value></field>\
                    <field var='os'><value>Windows</value></field><field var='os_version'><value>XP</value></field></x>";
        for (identities, features, form, expected) in [
            (
                "<identity category='client' name='BombusMod' type='mobile'/>",
                simple,
                "",
                "kzBZbkqJ3ADrj7v08reD1qcWUwNGHaidNUgD7nHpiw8=",
            ),
            (
                "<identity category='client' name='Tkabber' type='pc' xml:lang='en'/>\
                 <identity category='client' name='\u{422}\u{43a}\u{430}\u{431}\u{431}\u{435}\u{440}' type='pc' xml:lang='ru'/>",
                complex,
                form,
                "u79ZroNJbdSWhdSp311mddz44oHHPsEBntQ5b1jqBSY=",
            ),
        ] {
            let features: String = features
                .split_whitespace()
                .map(|var| format!("<feature var='{var}'/>"))
                .collect();
            let xml =
                format!("<query xmlns='http://jabber.org/protocol/disco#info'>{identities}{features}{form}</query>");
            let info = Info::parse(&tree::parse(xml.as_bytes(), "").unwrap()).unwrap();
            assert_eq!(hash(&info).as_deref(), Some(expected));
        }
    }

    #[test]
    fn extracts_sha256_from_caps_element() {
        let caps = |hashes: &str| {
            let xml = format!("<c xmlns='urn:xmpp:caps'>{hashes}</c>");
            find_sha256(&tree::parse(xml.as_bytes(), "").unwrap())
        };
        let other = "<hash xmlns='urn:xmpp:hashes:2' algo='sha3-256'>b</hash>";
        let ours = "<hash xmlns='urn:xmpp:hashes:2' algo='sha-256'>a=</hash>";
        assert_eq!(caps(&format!("{other}{ours}")).as_deref(), Some("a="));
        assert_eq!(caps(other), None);
        assert_eq!(find_sha256(&Element::new("c", ns::CAPS)), None);
        assert_eq!(node("a="), "urn:xmpp:caps#sha-256.a=");
    }
}
