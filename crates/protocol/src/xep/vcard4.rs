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

/// Maps a field between its vCard4 name and its vcard-temp name.
struct Field {
    vcard4_name: &'static str,
    temp_name: &'static str,
    components: &'static [Component],
}

/// Maps one text component of a field.
struct Component {
    /// Element name in vCard4.
    vcard4_name: &'static str,
    /// URI scheme that prefixes the value in vCard4 only.
    scheme: &'static str,
    /// Element name in vcard-temp, or empty if the value is the field's own text.
    temp_name: &'static str,
}

const fn field(vcard4_name: &'static str, temp_name: &'static str, components: &'static [Component]) -> Field {
    Field {
        vcard4_name,
        temp_name,
        components,
    }
}

const fn text(vcard4_name: &'static str, temp_name: &'static str) -> Component {
    Component {
        vcard4_name,
        scheme: "",
        temp_name,
    }
}

const fn uri(scheme: &'static str, temp_name: &'static str) -> Component {
    Component {
        vcard4_name: "uri",
        scheme,
        temp_name,
    }
}

/// Converts a vCard4 to vcard-temp, carrying over unmapped fields from the existing vcard-temp in `existing`.
#[must_use]
pub fn to_vcard_temp(card: &Element, existing: Option<&Element>) -> Element {
    let fields = card.elements().filter(|part| part.ns == ns::VCARD4).filter_map(|part| {
        let field = FIELDS.iter().find(|field| part.name == field.vcard4_name)?;
        Some(field.to_vcard_temp(part)).filter(|old| !old.nodes.is_empty())
    });
    let is_unmapped = |part: &&Element| FIELDS.iter().all(|field| part.name != field.temp_name);
    let others = existing.into_iter().flat_map(Element::elements).filter(is_unmapped);
    Element::new("vCard", ns::VCARD)
        .children_from(fields)
        .children_from(others.cloned())
}

/// Converts a vcard-temp to vCard4, carrying over unmapped fields from the existing vCard4 in `existing`.
#[must_use]
pub fn to_vcard4(card: &Element, existing: Option<&Element>) -> Element {
    let fields = card.elements().filter_map(|part| {
        let field = FIELDS.iter().find(|field| part.name == field.temp_name)?;
        Some(field.to_vcard4(part)).filter(|new| !new.nodes.is_empty())
    });
    let is_unmapped = |part: &&Element| FIELDS.iter().all(|field| part.name != field.vcard4_name);
    let others = existing.into_iter().flat_map(Element::elements).filter(is_unmapped);
    Element::new("vcard", ns::VCARD4)
        .children_from(fields)
        .children_from(others.cloned())
}

impl Field {
    fn to_vcard_temp(&self, part: &Element) -> Element {
        let kinds = part
            .find("parameters", ns::VCARD4)
            .and_then(|parameters| parameters.find("type", ns::VCARD4));
        let kinds: Vec<String> = kinds
            .into_iter()
            .flat_map(Element::elements)
            .map(Element::own_text)
            .collect();
        let kinds = KINDS.iter().filter(|kind| kinds.iter().any(|found| found == *kind));

        let mut element = Element::new(self.temp_name, ns::VCARD);
        let mut seen = Vec::new();
        for component in self.components {
            let content = part
                .find(component.vcard4_name, ns::VCARD4)
                .map_or_default(Element::own_text);
            let content = content.trim();
            let content = content.strip_prefix(component.scheme).unwrap_or(content);
            if content.is_empty() || seen.contains(&component.temp_name) {
                continue;
            }
            seen.push(component.temp_name);
            element = match component.temp_name {
                "" => element.text(content),
                name => element.child(Element::new(name, ns::VCARD).text(content)),
            };
        }

        match element.nodes.is_empty() {
            true => element,
            false => {
                let kinds = kinds.map(|kind| Element::new(&kind.to_uppercase(), ns::VCARD));
                let values = std::mem::take(&mut element.nodes);
                element.nodes.extend(kinds.map(Node::Element));
                element.nodes.extend(values);
                element
            }
        }
    }

    fn to_vcard4(&self, part: &Element) -> Element {
        let kinds = KINDS
            .iter()
            .filter(|kind| part.find(&kind.to_uppercase(), ns::VCARD).is_some());
        let kinds: Vec<Element> = kinds.map(|kind| Element::new("text", ns::VCARD4).text(kind)).collect();

        let mut values: Vec<Element> = Vec::new();
        let mut seen = Vec::new();
        for component in self.components {
            let content = match component.temp_name {
                "" => part.own_text(),
                name => part.find(name, ns::VCARD).map_or_default(Element::own_text),
            };
            if content.trim().is_empty() || seen.contains(&component.temp_name) {
                continue;
            }
            seen.push(component.temp_name);
            let content = format!("{}{}", component.scheme, content.trim());
            values.push(Element::new(component.vcard4_name, ns::VCARD4).text(content));
        }

        let element = Element::new(self.vcard4_name, ns::VCARD4);
        if values.is_empty() || kinds.is_empty() {
            return element.children_from(values);
        }
        let kinds = Element::new("type", ns::VCARD4).children_from(kinds);
        element
            .child(Element::new("parameters", ns::VCARD4).child(kinds))
            .children_from(values)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    const VCARD_TEMP_XML: &str = "<vCard xmlns='vcard-temp'><FN>Juliet</FN><N><FAMILY>Capulet</FAMILY><GIVEN>Juliet</GIVEN></N>\
                       <BDAY>1597-07-31</BDAY><TEL><HOME/><VOICE/><NUMBER>+39 1</NUMBER></TEL>\
                       <EMAIL><USERID>j@capulet.example</USERID></EMAIL><JABBERID>juliet@capulet.example</JABBERID></vCard>";
    const VCARD4_XML: &str = "<vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><fn><text>Juliet</text></fn>\
                       <n><surname>Capulet</surname><given>Juliet</given></n><bday><date>1597-07-31</date></bday>\
                       <tel><parameters><type><text>home</text><text>voice</text></type></parameters>\
                       <uri>tel:+39 1</uri></tel><email><text>j@capulet.example</text></email>\
                       <impp><uri>xmpp:juliet@capulet.example</uri></impp></vcard>";

    fn parse(xml: &str) -> Element {
        tree::parse(xml.as_bytes(), "").unwrap()
    }

    #[test]
    fn common_fields_convert_both_ways() {
        assert_eq!(to_vcard4(&parse(VCARD_TEMP_XML), None).to_xml(), VCARD4_XML);
        assert_eq!(to_vcard_temp(&parse(VCARD4_XML), None).to_xml(), VCARD_TEMP_XML);
    }

    #[test]
    fn unmapped_fields_are_preserved() {
        let old = parse("<vCard xmlns='vcard-temp'><FN>Old</FN><PHOTO><BINVAL>AA</BINVAL></PHOTO></vCard>");
        let new = parse(
            "<vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><fn><text>New</text></fn>\
             <gender><sex>F</sex></gender></vcard>",
        );
        let expected = "<vCard xmlns='vcard-temp'><FN>New</FN><PHOTO><BINVAL>AA</BINVAL></PHOTO></vCard>";
        assert_eq!(to_vcard_temp(&new, Some(&old)).to_xml(), expected);
        let expected = "<vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><fn><text>Old</text></fn>\
                        <gender><sex>F</sex></gender></vcard>";
        assert_eq!(to_vcard4(&old, Some(&new)).to_xml(), expected);
    }

    #[test]
    fn accepts_text_values_and_omits_empty_fields() {
        let new = parse(
            "<vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><tel><text>1</text></tel><bday><text>in July</text></bday>\
             <n><given/></n><unknown><text>x</text></unknown></vcard>",
        );
        let expected = "<vCard xmlns='vcard-temp'><TEL><NUMBER>1</NUMBER></TEL><BDAY>in July</BDAY></vCard>";
        assert_eq!(to_vcard_temp(&new, None).to_xml(), expected);
        let old = parse("<vCard xmlns='vcard-temp'><FN> </FN><N/><TEL><HOME/></TEL></vCard>");
        assert_eq!(
            to_vcard4(&old, None).to_xml(),
            "<vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'/>"
        );
    }
}
