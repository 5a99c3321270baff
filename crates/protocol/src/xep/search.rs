//! XEP-0055: Jabber Search, which finds users by username or vCard fields. Supports both the XEP's form and Openfire's
//! short form, which has a single search box.

use unicode_script::{Script, UnicodeScript as _};

use super::data_forms::{Field, FieldKind, Form, FormKind};
use crate::{Condition, Element, Jid, StanzaError, ns};

/// A user's first name, last name, nickname, email address and full name, in that order. Unknown values are empty.
pub type UserFields = [String; 5];

/// The standard search fields, as `(name, label)` pairs.
const FIELDS: [(&str, &str); 4] = [
    ("first", "First name"),
    ("last", "Last name"),
    ("nick", "Nickname"),
    ("email", "Email address"),
];

/// The standard form's result columns, in the order of [`UserFields`].
const COLUMNS: [(&str, &str); 5] = [FIELDS[0], FIELDS[1], FIELDS[2], FIELDS[3], ("fn", "Full name")];

/// Name of the short form's search box.
const SEARCH_FIELD: &str = "search";

/// The short form's checkboxes, which are also its result columns.
// COMPAT(Spark, 3.0): expects Openfire's names and looks up columns by label.
const SHORT_FIELDS: [&str; 3] = ["Username", "Name", "Email"];

const INSTRUCTIONS: &str = "Fill in at least one field. Partial matches are included.";
const SHORT_INSTRUCTIONS: &str = "Enter all or part of a name or email address. Use * as a wildcard.";

/// A search request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Search {
    /// Substrings that must all occur in their respective fields. An empty string matches anything, and `*` is a
    /// wildcard.
    pub all_of: [String; 4],
    /// The short form's search term for the username, name and email address, at least one of which must contain it. An
    /// entry is `None` if its checkbox is cleared or there is no search term.
    pub any_of: [Option<String>; 3],
    /// Whether the request used a data form, in which case the response does too.
    is_form: bool,
}

impl Search {
    /// Parses an IQ set payload that submits [`search_form`] or [`short_search_form`].
    ///
    /// # Errors
    /// Returns `not-acceptable` if all fields are empty or no checkbox is selected.
    pub fn parse(query: &Element) -> Result<Self, StanzaError> {
        let form = Form::find_in(query);
        // COMPAT(Smack, 4.5): may send data form fields as plain elements.
        let value = |name: &str| {
            let term = match &form {
                Some(form) => form.get(name).map(str::to_owned),
                None => query.find(name, ns::SEARCH).map(Element::own_text),
            };
            term.map(|term| term.trim().to_owned())
        };
        let all_of = FIELDS.map(|(name, _)| value(name).unwrap_or_default());
        let term = value(SEARCH_FIELD).filter(|term| !term.is_empty());

        let checkboxes = SHORT_FIELDS.map(value);
        // If the client omits all checkboxes, they default to selected. Otherwise, omitted ones count as cleared.
        let has_checkboxes = checkboxes.iter().any(Option::is_some);
        let is_checked = checkboxes.map(|state| !has_checkboxes || matches!(state.as_deref(), Some("1" | "true")));

        let reject = |text: &'static str| Err(StanzaError::with_text(Condition::NotAcceptable, text));
        match &term {
            None if all_of.iter().all(String::is_empty) => reject(INSTRUCTIONS),
            Some(_) if !is_checked.contains(&true) => reject("Select at least one of Username, Name or Email."),
            _ => Ok(Self {
                all_of,
                any_of: is_checked.map(|is_checked| if is_checked { term.clone() } else { None }),
                is_form: form.is_some(),
            }),
        }
    }

    /// Builds the response that lists the matching users, in the same format as the request.
    #[must_use]
    pub fn results(&self, users: &[(Jid, UserFields)]) -> Element {
        let query = Element::new("query", ns::SEARCH);
        if !self.is_form {
            return query.children_from(users.iter().map(|(jid, names)| {
                let values = FIELDS.iter().zip(names);
                Element::new("item", ns::SEARCH)
                    .attr("jid", jid)
                    .children_from(values.map(|((name, _), value)| Element::new(name, ns::SEARCH).text(value)))
            }));
        }
        // COMPAT(Spark, 3.0): requires the column headers even when there are no results.
        let table = match self.any_of.iter().any(Option::is_some) {
            true => table(SHORT_FIELDS.map(|name| (name, name)), users, short_row),
            false => table(COLUMNS, users, standard_row),
        };
        query.child(table.to_element())
    }
}

/// Builds the standard search form, with one input per field.
#[must_use]
pub fn search_form() -> Element {
    let form = Form::with_form_type(FormKind::Form, ns::SEARCH).instruction(INSTRUCTIONS);
    let form = FIELDS.iter().fold(form, |form, (name, label)| {
        form.field(Field::new(name, FieldKind::TextSingle).label(label))
    });
    with_plain_fields(&form)
}

/// Builds the Openfire-style form, with a single search box and checkboxes that select the fields to search.
#[must_use]
pub fn short_search_form() -> Element {
    let form = Form::with_form_type(FormKind::Form, ns::SEARCH)
        .instruction(SHORT_INSTRUCTIONS)
        .field(
            Field::new(SEARCH_FIELD, FieldKind::TextSingle)
                .label("Search")
                .required(),
        );
    let form = SHORT_FIELDS.iter().fold(form, |form, name| {
        form.field(Field::new(name, FieldKind::Boolean).label(name).value("1"))
    });
    with_plain_fields(&form)
}

/// Wraps `form` in a `<query/>`, preceded by plain fields for clients that do not support data forms.
fn with_plain_fields(form: &Form) -> Element {
    Element::new("query", ns::SEARCH)
        .child(Element::new("instructions", ns::SEARCH).text(INSTRUCTIONS))
        .children_from(FIELDS.iter().map(|(name, _)| Element::new(name, ns::SEARCH)))
        .child(form.to_element())
}

/// Builds a result table with a JID column followed by `columns`, which are `(name, label)` pairs.
fn table<const N: usize>(
    columns: [(&str, &str); N],
    users: &[(Jid, UserFields)],
    values: impl Fn(&Jid, &UserFields) -> [String; N],
) -> Form {
    let row = |(jid, names): &(Jid, UserFields)| {
        let cell = |name: &str, value: String| Field {
            var: Some(name.to_owned()),
            values: vec![value],
            ..Field::default()
        };
        let cells = columns.iter().zip(values(jid, names));
        let cells = cells.map(|((name, _), value)| cell(name, value));
        std::iter::once(cell("jid", jid.to_string())).chain(cells).collect()
    };
    // COMPAT(Spark, 3.0): uses the first column's label as its field name.
    let jid = Field::new("jid", FieldKind::JidSingle).label("JID");
    let others = columns.map(|(name, label)| Field::new(name, FieldKind::TextSingle).label(label));
    Form {
        reported: std::iter::once(jid).chain(others).collect(),
        items: users.iter().map(row).collect(),
        ..Form::with_form_type(FormKind::Result, ns::SEARCH)
    }
}

/// Returns a user's values for the standard [`COLUMNS`].
fn standard_row(_: &Jid, fields: &UserFields) -> [String; 5] {
    let [first, last, nickname, email, _] = fields.clone();
    [first, last, nickname, email, full_name(fields)]
}

/// Returns a user's values for the [`SHORT_FIELDS`] columns.
fn short_row(jid: &Jid, fields: &UserFields) -> [String; 3] {
    let [_, _, nickname, email, _] = fields;
    let full_name = full_name(fields);
    let name = if full_name.is_empty() { nickname } else { &full_name };
    [jid.local().unwrap_or_default(), name.as_str(), email.as_str()].map(str::to_owned)
}

/// Returns the full name as the user wrote it, or else built from the first and last names. May be empty.
#[must_use]
pub fn full_name([first, last, _, _, written]: &UserFields) -> String {
    match written.is_empty() {
        true => join_name(first, last),
        false => written.clone(),
    }
}

/// Builds a full name for a source that provides only its parts. A name in Chinese, Japanese or Korean script starts
/// with the family name and has no space.
#[must_use]
pub fn join_name(given: &str, family: &str) -> String {
    use Script::{Han, Hangul, Hiragana, Katakana};
    let starts_in = |part: &str, scripts: &[Script]| part.starts_with(|first: char| scripts.contains(&first.script()));
    // A family name in katakana is a foreign one, which keeps its original order.
    if starts_in(family, &[Han, Hangul, Hiragana]) && starts_in(given, &[Han, Hangul, Hiragana, Katakana]) {
        return format!("{family}{given}");
    }
    format!("{given} {family}").trim().to_owned()
}

/// Extracts the searchable fields from a vCard (XEP-0054). A missing first name is derived by removing the last name
/// from the full name.
#[must_use]
pub fn fields_from_vcard(card: &Element) -> UserFields {
    let text = |path: &[&str]| {
        let found = path
            .iter()
            .try_fold(card, |element, name| element.find(name, ns::VCARD));
        found.map_or_default(Element::own_text).trim().to_owned()
    };
    let first = text(&["N", "GIVEN"]);
    let last = text(&["N", "FAMILY"]);
    let full = text(&["FN"]);
    let first = match first.is_empty() {
        true => full.replacen(&last, "", 1).trim_matches([' ', ',']).to_owned(),
        false => first,
    };
    [first, last, text(&["NICKNAME"]), text(&["EMAIL", "USERID"]), full]
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::stream::tree;

    fn element(xml: &str) -> Element {
        tree::parse(xml.as_bytes(), "").unwrap()
    }

    fn names<const N: usize>(names: [&str; N]) -> [String; N] {
        names.map(str::to_owned)
    }

    #[test]
    fn parses_plain_fields_and_data_forms() {
        let form = |fields: &str| format!("<x xmlns='jabber:x:data' type='submit'>{fields}</x>");
        for (children, expected) in [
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
            let query = element(&format!("<query xmlns='jabber:iq:search'>{children}</query>"));
            let terms = Search::parse(&query).ok().map(|search| search.all_of);
            assert_eq!(terms, expected.map(names), "{children}");
        }
    }

    #[test]
    fn name_order_follows_script() {
        for (given, family, expected) in [
            ("Juliet", "Capulet", "Juliet Capulet"),
            ("", "Capulet", "Capulet"),
            ("伟明", "张", "张伟明"),
            ("さくら", "山田", "山田さくら"),
            ("민준", "김", "김민준"),
            ("ジョン", "スミス", "ジョン スミス"),
            ("David", "张", "David 张"),
        ] {
            assert_eq!(join_name(given, family), expected);
        }
    }

    #[test]
    fn extracts_names_from_vcard() {
        for (children, expected) in [
            (
                "<FN>J. C.</FN><N><GIVEN>Juliet</GIVEN><FAMILY>Capulet</FAMILY></N><NICKNAME>Jul</NICKNAME>\
                 <EMAIL><WORK/><USERID>j@capulet.example</USERID></EMAIL>",
                ["Juliet", "Capulet", "Jul", "j@capulet.example", "J. C."],
            ),
            (
                "<FN>Juliet Capulet</FN><N/>",
                ["Juliet Capulet", "", "", "", "Juliet Capulet"],
            ),
            (
                "<FN>Juliet Capulet</FN><N><FAMILY>Capulet</FAMILY></N>",
                ["Juliet", "Capulet", "", "", "Juliet Capulet"],
            ),
            ("<PHOTO><BINVAL>AA==</BINVAL></PHOTO>", [""; 5]),
        ] {
            let card = element(&format!("<vCard xmlns='vcard-temp'>{children}</vCard>"));
            assert_eq!(fields_from_vcard(&card), names(expected), "{children}");
        }
    }
}
