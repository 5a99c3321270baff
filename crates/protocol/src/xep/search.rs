//! XEP-0055: Jabber Search. Users find each other by the names of their accounts, and by those in their vCards.

use super::data_forms::{Field, FieldKind, Form, FormKind};
use crate::{Condition, Element, Jid, StanzaError, ns};

/// First name, last name, nickname and email address of a person. Unknown ones are empty.
pub type Names = [String; 4];

/// The fields of the XEP: name in XML and in forms, and label for people.
const FIELDS: [(&str, &str); 4] = [
    ("first", "First name"),
    ("last", "Last name"),
    ("nick", "Nickname"),
    ("email", "Email address"),
];

/// The only text field of the short form.
const TEXT: &str = "search";

/// Check boxes of the short form, and columns of its results.
// COMPAT(Spark, 3.0): it knows these names from Openfire, and finds columns by their labels.
const PLACES: [&str; 3] = ["Username", "Name", "Email"];

const INSTRUCTIONS: &str = "Fill in at least one field, or a part of it.";
const SHORT_INSTRUCTIONS: &str = "Enter a name or an email address, or a part of it. * stands for any text.";

/// A search request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Search {
    /// Texts that the names must all contain. An empty text matches every name. `*` stands for any text.
    pub texts: Names,
    /// The text of the short form for the account's name, the person's name and the email address. One of these must
    /// contain it. `None` for those that are not to be searched, and for all three without such a text.
    pub any_of: [Option<String>; 3],
    /// Whether the request is a data form. The answer is one too then.
    is_form: bool,
}

impl Search {
    /// Parses the payload of an IQ of type set, with the fields of [`search_form`] or [`short_search_form`].
    ///
    /// # Errors
    /// `not-acceptable` if all fields are empty, or if no check box is on.
    pub fn parse(query: &Element) -> Result<Self, StanzaError> {
        let form = Form::find_in(query);
        // COMPAT(Smack, 4.5): it can send the fields of a data form as plain elements.
        let value = |name: &str| {
            let text = match &form {
                Some(form) => form.get(name).map(str::to_owned),
                None => query.find(name, ns::SEARCH).map(Element::own_text),
            };
            text.map(|text| text.trim().to_owned())
        };
        let texts = FIELDS.map(|(name, _)| value(name).unwrap_or_default());
        let text = value(TEXT).filter(|text| !text.is_empty());
        let boxes = PLACES.map(value);
        // A client that leaves all boxes out means their defaults. One that names some means only those.
        let has_boxes = boxes.iter().any(Option::is_some);
        let is_on = boxes.map(|state| !has_boxes || matches!(state.as_deref(), Some("1" | "true")));
        let refusal = |text: &'static str| Err(StanzaError::with_text(Condition::NotAcceptable, text));
        match &text {
            None if texts.iter().all(String::is_empty) => refusal(INSTRUCTIONS),
            Some(_) if !is_on.contains(&true) => refusal("Choose at least one of Username, Name and Email."),
            _ => Ok(Self {
                texts,
                any_of: is_on.map(|is_on| text.clone().filter(|_| is_on)),
                is_form: form.is_some(),
            }),
        }
    }

    /// The answer with the people found.
    #[must_use]
    pub fn results(&self, found: &[(Jid, Names)]) -> Element {
        let query = Element::new("query", ns::SEARCH);
        if !self.is_form {
            return query.children_from(found.iter().map(|(jid, names)| {
                let values = FIELDS.iter().zip(names);
                Element::new("item", ns::SEARCH)
                    .attr("jid", jid)
                    .children_from(values.map(|((name, _), value)| Element::new(name, ns::SEARCH).text(value)))
            }));
        }
        // COMPAT(Spark, 3.0): it needs the columns also if nobody was found.
        let table = match self.any_of.iter().any(Option::is_some) {
            true => table(PLACES.map(|name| (name, name)), found, short_row),
            false => table(FIELDS, found, |_, names| names.clone()),
        };
        query.child(table.to_element())
    }
}

/// Creates the search form of the XEP: a field for each name.
#[must_use]
pub fn search_form() -> Element {
    let form = Form::of_type(FormKind::Form, ns::SEARCH).instruction(INSTRUCTIONS);
    let form = FIELDS.iter().fold(form, |form, (name, label)| {
        form.field(Field::new(name, FieldKind::TextSingle).label(label))
    });
    with_plain_fields(&form)
}

/// Creates the form that clients know from Openfire: one text, and a check box for each place in which it is looked for.
#[must_use]
pub fn short_search_form() -> Element {
    let form = Form::of_type(FormKind::Form, ns::SEARCH)
        .instruction(SHORT_INSTRUCTIONS)
        .field(Field::new(TEXT, FieldKind::TextSingle).label("Search").required());
    let form = PLACES.iter().fold(form, |form, name| {
        form.field(Field::new(name, FieldKind::Boolean).label(name).value("1"))
    });
    with_plain_fields(&form)
}

/// The data form, after the plain fields for clients without data forms.
fn with_plain_fields(form: &Form) -> Element {
    Element::new("query", ns::SEARCH)
        .child(Element::new("instructions", ns::SEARCH).text(INSTRUCTIONS))
        .children_from(FIELDS.iter().map(|(name, _)| Element::new(name, ns::SEARCH)))
        .child(form.to_element())
}

/// A table with the JID and these columns, each with its name and its label.
fn table<const N: usize>(
    columns: [(&str, &str); N],
    found: &[(Jid, Names)],
    values: impl Fn(&Jid, &Names) -> [String; N],
) -> Form {
    let row = |(jid, names): &(Jid, Names)| {
        let cell = |name: &str, value: String| Field {
            var: Some(name.to_owned()),
            values: vec![value],
            ..Field::default()
        };
        let cells = columns.iter().zip(values(jid, names));
        let cells = cells.map(|((name, _), value)| cell(name, value));
        std::iter::once(cell("jid", jid.to_string())).chain(cells).collect()
    };
    // COMPAT(Spark, 3.0): it takes the label of the first column for its name.
    let jid = Field::new("jid", FieldKind::JidSingle).label("JID");
    let others = columns.map(|(name, label)| Field::new(name, FieldKind::TextSingle).label(label));
    Form {
        reported: std::iter::once(jid).chain(others).collect(),
        items: found.iter().map(row).collect(),
        ..Form::of_type(FormKind::Result, ns::SEARCH)
    }
}

/// The values for [`PLACES`].
fn short_row(jid: &Jid, [first, last, nickname, email]: &Names) -> [String; 3] {
    let full_name = format!("{first} {last}");
    let name = match full_name.trim() {
        "" => nickname.as_str(),
        name => name,
    };
    [jid.local().unwrap_or_default(), name, email].map(str::to_owned)
}

/// Names in a vCard (XEP-0054). Without a first name, the full name counts as one, apart from the last name in it.
#[must_use]
pub fn names_in_vcard(card: &Element) -> Names {
    let text = |path: &[&str]| {
        let found = path
            .iter()
            .try_fold(card, |element, name| element.find(name, ns::VCARD));
        found.map(Element::own_text).unwrap_or_default().trim().to_owned()
    };
    let (first, last) = (text(&["N", "GIVEN"]), text(&["N", "FAMILY"]));
    let first = match first.is_empty() {
        true => text(&["FN"]).replacen(&last, "", 1).trim_matches([' ', ',']).to_owned(),
        false => first,
    };
    [first, last, text(&["NICKNAME"]), text(&["EMAIL", "USERID"])]
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::stream::tree;

    fn element(xml: &str) -> Element {
        tree::parse(xml.as_bytes(), "").unwrap()
    }

    fn names(names: [&str; 4]) -> Names {
        names.map(str::to_owned)
    }

    #[test]
    fn a_search_has_plain_fields_or_a_form() {
        let form = |fields: &str| format!("<x xmlns='jabber:x:data' type='submit'>{fields}</x>");
        for (inside, expected) in [
            ("<last> Capulet </last>".to_owned(), Some(["", "Capulet", "", ""])),
            (
                form("<field var='nick'><value>jul*</value></field>"),
                Some(["", "", "jul*", ""]),
            ),
            ("<first>*</first>".to_owned(), Some(["*", "", "", ""])),
            ("<first/><last> </last>".to_owned(), None),
            (form(""), None),
            (String::new(), None),
        ] {
            let query = element(&format!("<query xmlns='jabber:iq:search'>{inside}</query>"));
            let texts = Search::parse(&query).ok().map(|search| search.texts);
            assert_eq!(texts, expected.map(names), "{inside}");
        }
    }

    #[test]
    fn names_are_read_from_a_vcard() {
        for (inside, expected) in [
            (
                "<FN>J. C.</FN><N><GIVEN>Juliet</GIVEN><FAMILY>Capulet</FAMILY></N><NICKNAME>Jul</NICKNAME>\
                 <EMAIL><WORK/><USERID>j@capulet.example</USERID></EMAIL>",
                ["Juliet", "Capulet", "Jul", "j@capulet.example"],
            ),
            ("<FN>Juliet Capulet</FN><N/>", ["Juliet Capulet", "", "", ""]),
            (
                "<FN>Juliet Capulet</FN><N><FAMILY>Capulet</FAMILY></N>",
                ["Juliet", "Capulet", "", ""],
            ),
            ("<PHOTO><BINVAL>AA==</BINVAL></PHOTO>", ["", "", "", ""]),
        ] {
            let card = element(&format!("<vCard xmlns='vcard-temp'>{inside}</vCard>"));
            assert_eq!(names_in_vcard(&card), names(expected), "{inside}");
        }
    }
}
