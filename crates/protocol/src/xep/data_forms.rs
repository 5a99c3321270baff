//! XEP-0004: Data Forms, including submissions and result tables.

use crate::{Element, ns};

mod field;

pub use field::{Field, FieldKind};

/// A data form (`<x xmlns='jabber:x:data'/>`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Form {
    /// The `type` attribute.
    pub kind: FormKind,
    /// Human-readable title.
    pub title: Option<String>,
    /// Human-readable instructions for filling in the form.
    pub instructions: Vec<String>,
    /// The fields to fill in, or the submitted values.
    pub fields: Vec<Field>,
    /// Columns of a result table.
    pub reported: Vec<Field>,
    /// Rows of a result table.
    pub items: Vec<Vec<Field>>,
    /// Child elements in other namespaces, which some XEPs embed in forms.
    pub extensions: Vec<Element>,
}

/// Type of a form (XEP-0004 §3.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "defined in the XEP")]
pub enum FormKind {
    Form,
    Submit,
    Cancel,
    Result,
}

const FORM_KINDS: [(FormKind, &str); 4] = [
    (FormKind::Form, "form"),
    (FormKind::Submit, "submit"),
    (FormKind::Cancel, "cancel"),
    (FormKind::Result, "result"),
];

impl Form {
    /// Creates an empty form.
    #[must_use]
    pub fn new(kind: FormKind) -> Self {
        Self {
            kind,
            title: None,
            instructions: Vec::new(),
            fields: Vec::new(),
            reported: Vec::new(),
            items: Vec::new(),
            extensions: Vec::new(),
        }
    }

    /// Creates a form with a `FORM_TYPE` (XEP-0068).
    #[must_use]
    pub fn with_form_type(kind: FormKind, form_type: &str) -> Self {
        Self::new(kind).field(Field::new("FORM_TYPE", FieldKind::Hidden).value(form_type))
    }

    /// Sets the title.
    #[must_use]
    pub fn title(self, title: &str) -> Self {
        Self {
            title: Some(title.to_owned()),
            ..self
        }
    }

    /// Adds instructions.
    #[must_use]
    pub fn instruction(mut self, text: &str) -> Self {
        self.instructions.push(text.to_owned());
        self
    }

    /// Adds a field.
    #[must_use]
    pub fn field(mut self, field: Field) -> Self {
        self.fields.push(field);
        self
    }

    /// Returns the `FORM_TYPE` (XEP-0068 §3). The field must be `hidden`, except in submitted forms, which may omit
    /// field types.
    #[must_use]
    pub fn form_type(&self) -> Option<&str> {
        let field = self.find("FORM_TYPE")?;
        if field.kind != Some(FieldKind::Hidden) && self.kind != FormKind::Submit {
            return None;
        }
        field.values.first().map(String::as_str)
    }

    /// Returns the field named `var`.
    #[must_use]
    pub fn find(&self, var: &str) -> Option<&Field> {
        self.fields.iter().find(|field| field.var.as_deref() == Some(var))
    }

    /// Returns the first value of the field `var`.
    #[must_use]
    pub fn get(&self, var: &str) -> Option<&str> {
        self.find(var)?.values.first().map(String::as_str)
    }

    /// Returns all values of the field `var`, or an empty slice if there is no such field.
    #[must_use]
    pub fn values(&self, var: &str) -> &[String] {
        self.find(var).map_or(&[], |field| &field.values)
    }

    /// Returns the value of a boolean field, or `None` if it is missing or invalid.
    #[must_use]
    pub fn get_bool(&self, var: &str) -> Option<bool> {
        match self.get(var)? {
            "1" | "true" => Some(true),
            "0" | "false" => Some(false),
            _ => None,
        }
    }

    /// Converts the form to XML.
    #[must_use]
    pub fn to_element(&self) -> Element {
        let mut form = Element::new("x", ns::DATA_FORMS).attr("type", kind_name(&FORM_KINDS, self.kind));
        form = form.children_from(self.title.iter().map(|title| text_element("title", title)));
        form = form.children_from(self.instructions.iter().map(|text| text_element("instructions", text)));
        if !self.reported.is_empty() {
            form = form.child(row("reported", &self.reported));
        }
        form.children_from(self.items.iter().map(|item| row("item", item)))
            .children_from(self.fields.iter().map(Field::to_element))
            .children_from(self.extensions.iter().cloned())
    }

    /// Parses a form. Returns `None` if `element` is not a form or has an unknown type.
    #[must_use]
    pub fn parse(element: &Element) -> Option<Self> {
        if !element.is("x", ns::DATA_FORMS) {
            return None;
        }
        Some(Self {
            kind: parse_kind(&FORM_KINDS, element.get("type")?)?,
            title: child_text(element, "title"),
            instructions: child_texts(element, "instructions"),
            fields: parse_fields(element),
            reported: element.find("reported", ns::DATA_FORMS).map_or_default(parse_fields),
            items: children(element, "item").map(parse_fields).collect(),
            extensions: element
                .elements()
                .filter(|child| child.ns != ns::DATA_FORMS)
                .cloned()
                .collect(),
        })
    }

    /// Parses the first form among `payload`'s children.
    #[must_use]
    pub fn find_in(payload: &Element) -> Option<Self> {
        payload.elements().find_map(Self::parse)
    }
}

fn text_element(name: &str, text: &str) -> Element {
    Element::new(name, ns::DATA_FORMS).text(text)
}

fn row(name: &str, fields: &[Field]) -> Element {
    Element::new(name, ns::DATA_FORMS).children_from(fields.iter().map(Field::to_element))
}

fn children<'a>(element: &'a Element, name: &'a str) -> impl Iterator<Item = &'a Element> {
    element.elements().filter(move |child| child.is(name, ns::DATA_FORMS))
}

fn parse_fields(element: &Element) -> Vec<Field> {
    children(element, "field").map(Field::parse).collect()
}

fn child_text(element: &Element, name: &str) -> Option<String> {
    element.find(name, ns::DATA_FORMS).map(Element::own_text)
}

fn child_texts(element: &Element, name: &str) -> Vec<String> {
    children(element, name).map(Element::own_text).collect()
}

fn kind_name<K: Copy + PartialEq>(table: &[(K, &'static str)], kind: K) -> &'static str {
    table
        .iter()
        .find(|(candidate, _)| *candidate == kind)
        .map_or("", |(_, name)| name)
}

fn parse_kind<K: Copy>(table: &[(K, &'static str)], name: &str) -> Option<K> {
    table
        .iter()
        .find(|(_, candidate)| *candidate == name)
        .map(|(kind, _)| *kind)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    fn parse(xml: &str) -> Option<Form> {
        Form::parse(&tree::parse(xml.as_bytes(), ns::CLIENT).unwrap())
    }

    #[test]
    fn forms_round_trip() {
        let questionnaire = Form::with_form_type(FormKind::Form, "urn:example")
            .title("Your bot")
            .instruction("Fill in.")
            .field(Field::fixed("About you"))
            .field(Field::new("name", FieldKind::TextSingle).label("Name?").required())
            .field(
                Field::new("public", FieldKind::Boolean)
                    .value("1")
                    .description("May all see it?"),
            )
            .field(
                Field::new("features", FieldKind::ListMulti)
                    .option("News", "news")
                    .option("<&>", "x")
                    .value("news"),
            );
        let table = Form {
            reported: vec![Field::new("jid", FieldKind::JidSingle)],
            items: vec![vec![Field::default().value("a@b")], vec![Field::default().value("c@d")]],
            ..Form::new(FormKind::Result)
        };
        let roster = Form {
            extensions: vec![Element::new("query", ns::ROSTER)],
            ..Form::new(FormKind::Result)
        };
        for form in [questionnaire, table, roster, Form::new(FormKind::Cancel)] {
            assert_eq!(parse(&form.to_element().to_xml()), Some(form));
        }
    }

    #[test]
    fn values_are_found_by_field_name() {
        let form = parse(
            "<x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'><value>urn:example</value></field>\
             <field var='a'><value>1</value><value>2</value></field><field var='b'/>\
             <field var='t'><value>true</value></field><field var='f' type='boolean'><value>0</value></field></x>",
        )
        .unwrap();
        assert_eq!(form.form_type(), Some("urn:example"));
        assert_eq!((form.get("a"), form.get("b"), form.get("c")), (Some("1"), None, None));
        assert_eq!(form.values("a"), ["1", "2"]);
        assert_eq!(
            (
                form.get_bool("t"),
                form.get_bool("f"),
                form.get_bool("b"),
                form.values("c").len()
            ),
            (Some(true), Some(false), None, 0)
        );
    }

    #[test]
    fn other_elements_are_not_forms() {
        for xml in [
            "<x xmlns='jabber:x:data'/>",
            "<x xmlns='jabber:x:data' type='?'/>",
            "<x xmlns='urn:x' type='form'/>",
        ] {
            assert_eq!(parse(xml), None, "{xml}");
        }
        let visible = "<x xmlns='jabber:x:data' type='result'><field var='FORM_TYPE'><value>urn:x</value></field></x>";
        assert_eq!(parse(visible).unwrap().form_type(), None);
    }
}
