//! Conversion between vCard4 (XEP-0292) and vcard-temp (XEP-0054). Fields that exist only in the target format are
//! preserved.

use crate::{Element, element::Node, ns};

/// The fields common to both formats.
const FIELDS: &[Field] = &[
    field("fn", "FN", &[text("text", "")]),
    field(
        "n",
        "N",
        &[
            text("surname", "FAMILY"),
            text("given", "GIVEN"),
            text("additional", "MIDDLE"),
            text("prefix", "PREFIX"),
            text("suffix", "SUFFIX"),
        ],
    ),
    field("nickname", "NICKNAME", &[text("text", "")]),
    field("bday", "BDAY", &[text("date", ""), text("text", "")]),
    field(
        "adr",
        "ADR",
        &[
            text("pobox", "POBOX"),
            text("ext", "EXTADD"),
            text("street", "STREET"),
            text("locality", "LOCALITY"),
            text("region", "REGION"),
            text("code", "PCODE"),
            text("country", "CTRY"),
        ],
    ),
    field("tel", "TEL", &[uri("tel:", "NUMBER"), text("text", "NUMBER")]),
    field("email", "EMAIL", &[text("text", "USERID")]),
    field("impp", "JABBERID", &[uri("xmpp:", "")]),
    field("title", "TITLE", &[text("text", "")]),
    field("role", "ROLE", &[text("text", "")]),
    field("org", "ORG", &[text("text", "ORGNAME")]),
    field("note", "DESC", &[text("text", "")]),
    field("url", "URL", &[uri("", "")]),
];

/// Address and phone number types common to both formats, in their vCard4 spelling.
const KINDS: &[&str] = &["home", "work", "voice", "fax", "cell", "video", "pager"];

/// Maps a field between its vCard4 name (`new`) and its vcard-temp name (`old`).
struct Field {
    new: &'static str,
    old: &'static str,
    texts: &'static [Text],
}

/// Maps one text component of a field.
struct Text {
    /// Element name in vCard4.
    new: &'static str,
    /// URI scheme that prefixes the value in vCard4 only.
    scheme: &'static str,
    /// Element name in vcard-temp, or empty if the value is the field's own text.
    old: &'static str,
}

const fn field(new: &'static str, old: &'static str, texts: &'static [Text]) -> Field {
    Field { new, old, texts }
}

const fn text(new: &'static str, old: &'static str) -> Text {
    Text { new, scheme: "", old }
}

const fn uri(scheme: &'static str, old: &'static str) -> Text {
    Text {
        new: "uri",
        scheme,
        old,
    }
}

/// Converts a vCard4 to vcard-temp, carrying over unmapped fields from the existing vcard-temp in `before`.
#[must_use]
pub fn to_old(card: &Element, before: Option<&Element>) -> Element {
    let fields = card.elements().filter(|part| part.ns == ns::VCARD4).filter_map(|part| {
        let field = FIELDS.iter().find(|field| part.name == field.new)?;
        Some(field.to_old(part)).filter(|old| !old.nodes.is_empty())
    });
    let is_other = |part: &&Element| FIELDS.iter().all(|field| part.name != field.old);
    let others = before.into_iter().flat_map(Element::elements).filter(is_other);
    Element::new("vCard", ns::VCARD)
        .children_from(fields)
        .children_from(others.cloned())
}

/// Converts a vcard-temp to vCard4, carrying over unmapped fields from the existing vCard4 in `before`.
#[must_use]
pub fn to_new(card: &Element, before: Option<&Element>) -> Element {
    let fields = card.elements().filter_map(|part| {
        let field = FIELDS.iter().find(|field| part.name == field.old)?;
        Some(field.to_new(part)).filter(|new| !new.nodes.is_empty())
    });
    let is_other = |part: &&Element| FIELDS.iter().all(|field| part.name != field.new);
    let others = before.into_iter().flat_map(Element::elements).filter(is_other);
    Element::new("vcard", ns::VCARD4)
        .children_from(fields)
        .children_from(others.cloned())
}

impl Field {
    fn to_old(&self, part: &Element) -> Element {
        let kinds = part
            .find("parameters", ns::VCARD4)
            .and_then(|parameters| parameters.find("type", ns::VCARD4));
        let kinds: Vec<String> = kinds
            .into_iter()
            .flat_map(Element::elements)
            .map(Element::own_text)
            .collect();
        let kinds = KINDS.iter().filter(|kind| kinds.iter().any(|found| found == *kind));

        let mut old = Element::new(self.old, ns::VCARD);
        let mut seen = Vec::new();
        for text in self.texts {
            let content = part
                .find(text.new, ns::VCARD4)
                .map(Element::own_text)
                .unwrap_or_default();
            let content = content.trim();
            let content = content.strip_prefix(text.scheme).unwrap_or(content);
            if content.is_empty() || seen.contains(&text.old) {
                continue;
            }
            seen.push(text.old);
            old = match text.old {
                "" => old.text(content),
                name => old.child(Element::new(name, ns::VCARD).text(content)),
            };
        }

        match old.nodes.is_empty() {
            true => old,
            false => {
                let kinds = kinds.map(|kind| Element::new(&kind.to_uppercase(), ns::VCARD));
                let texts = std::mem::take(&mut old.nodes);
                old.nodes.extend(kinds.map(Node::Element));
                old.nodes.extend(texts);
                old
            }
        }
    }

    fn to_new(&self, part: &Element) -> Element {
        let kinds = KINDS
            .iter()
            .filter(|kind| part.find(&kind.to_uppercase(), ns::VCARD).is_some());
        let kinds: Vec<Element> = kinds.map(|kind| Element::new("text", ns::VCARD4).text(kind)).collect();

        let mut texts: Vec<Element> = Vec::new();
        let mut seen = Vec::new();
        for text in self.texts {
            let content = match text.old {
                "" => part.own_text(),
                name => part.find(name, ns::VCARD).map(Element::own_text).unwrap_or_default(),
            };
            if content.trim().is_empty() || seen.contains(&text.old) {
                continue;
            }
            seen.push(text.old);
            let content = format!("{}{}", text.scheme, content.trim());
            texts.push(Element::new(text.new, ns::VCARD4).text(content));
        }

        let new = Element::new(self.new, ns::VCARD4);
        if texts.is_empty() || kinds.is_empty() {
            return new.children_from(texts);
        }
        let kinds = Element::new("type", ns::VCARD4).children_from(kinds);
        new.child(Element::new("parameters", ns::VCARD4).child(kinds))
            .children_from(texts)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    const OLD: &str = "<vCard xmlns='vcard-temp'><FN>Juliet</FN><N><FAMILY>Capulet</FAMILY><GIVEN>Juliet</GIVEN></N>\
                       <BDAY>1597-07-31</BDAY><TEL><HOME/><VOICE/><NUMBER>+39 1</NUMBER></TEL>\
                       <EMAIL><USERID>j@capulet.example</USERID></EMAIL><JABBERID>juliet@capulet.example</JABBERID></vCard>";
    const NEW: &str = "<vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><fn><text>Juliet</text></fn>\
                       <n><surname>Capulet</surname><given>Juliet</given></n><bday><date>1597-07-31</date></bday>\
                       <tel><parameters><type><text>home</text><text>voice</text></type></parameters>\
                       <uri>tel:+39 1</uri></tel><email><text>j@capulet.example</text></email>\
                       <impp><uri>xmpp:juliet@capulet.example</uri></impp></vcard>";

    fn parse(xml: &str) -> Element {
        tree::parse(xml.as_bytes(), "").unwrap()
    }

    #[test]
    fn both_forms_have_the_same_fields() {
        assert_eq!(to_new(&parse(OLD), None).to_xml(), NEW);
        assert_eq!(to_old(&parse(NEW), None).to_xml(), OLD);
    }

    #[test]
    fn fields_of_one_form_alone_stay() {
        let old = parse("<vCard xmlns='vcard-temp'><FN>Old</FN><PHOTO><BINVAL>AA</BINVAL></PHOTO></vCard>");
        let new = parse(
            "<vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><fn><text>New</text></fn>\
             <gender><sex>F</sex></gender></vcard>",
        );
        let expected = "<vCard xmlns='vcard-temp'><FN>New</FN><PHOTO><BINVAL>AA</BINVAL></PHOTO></vCard>";
        assert_eq!(to_old(&new, Some(&old)).to_xml(), expected);
        let expected = "<vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><fn><text>Old</text></fn>\
                        <gender><sex>F</sex></gender></vcard>";
        assert_eq!(to_new(&old, Some(&new)).to_xml(), expected);
    }

    #[test]
    fn other_forms_of_a_text_are_read_and_empty_fields_left_out() {
        let new = parse(
            "<vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><tel><text>1</text></tel><bday><text>in July</text></bday>\
             <n><given/></n><unknown><text>x</text></unknown></vcard>",
        );
        let expected = "<vCard xmlns='vcard-temp'><TEL><NUMBER>1</NUMBER></TEL><BDAY>in July</BDAY></vCard>";
        assert_eq!(to_old(&new, None).to_xml(), expected);
        let old = parse("<vCard xmlns='vcard-temp'><FN> </FN><N/><TEL><HOME/></TEL></vCard>");
        assert_eq!(
            to_new(&old, None).to_xml(),
            "<vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'/>"
        );
    }
}
