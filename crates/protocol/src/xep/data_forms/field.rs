//! Data form fields.

use super::{child_text, child_texts, children, kind_name, parse_kind, text_element};
use crate::{Element, ns};

/// A `<field/>` in a data form.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Field {
    /// The field's name. Only `fixed` fields may omit it.
    pub var: Option<String>,
    /// The field's type, which submitted forms may omit.
    pub kind: Option<FieldKind>,
    /// Human-readable label.
    pub label: Option<String>,
    /// Longer help text.
    pub description: Option<String>,
    /// Whether a value is required.
    pub is_required: bool,
    /// Submitted, default or fixed values.
    pub values: Vec<String>,
    /// The available choices, as `(label, value)` pairs.
    pub options: Vec<(Option<String>, String)>,
}

/// Type of a field (XEP-0004 §3.3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "defined in the XEP")]
pub enum FieldKind {
    Boolean,
    Fixed,
    Hidden,
    JidMulti,
    JidSingle,
    ListMulti,
    ListSingle,
    TextMulti,
    TextPrivate,
    TextSingle,
}

const FIELD_KINDS: [(FieldKind, &str); 10] = [
    (FieldKind::Boolean, "boolean"),
    (FieldKind::Fixed, "fixed"),
    (FieldKind::Hidden, "hidden"),
    (FieldKind::JidMulti, "jid-multi"),
    (FieldKind::JidSingle, "jid-single"),
    (FieldKind::ListMulti, "list-multi"),
    (FieldKind::ListSingle, "list-single"),
    (FieldKind::TextMulti, "text-multi"),
    (FieldKind::TextPrivate, "text-private"),
    (FieldKind::TextSingle, "text-single"),
];

impl Field {
    /// Creates a field without a value.
    #[must_use]
    pub fn new(var: &str, kind: FieldKind) -> Self {
        Self {
            var: Some(var.to_owned()),
            kind: Some(kind),
            ..Self::default()
        }
    }

    /// Creates a `fixed` field, which displays static text between other fields.
    #[must_use]
    pub fn fixed(text: &str) -> Self {
        Self {
            kind: Some(FieldKind::Fixed),
            values: vec![text.to_owned()],
            ..Self::default()
        }
    }

    /// Sets the label.
    #[must_use]
    pub fn label(self, label: &str) -> Self {
        Self {
            label: Some(label.to_owned()),
            ..self
        }
    }

    /// Sets the description.
    #[must_use]
    pub fn description(self, text: &str) -> Self {
        Self {
            description: Some(text.to_owned()),
            ..self
        }
    }

    /// Marks the field as required.
    #[must_use]
    pub fn required(self) -> Self {
        Self {
            is_required: true,
            ..self
        }
    }

    /// Adds a value.
    #[must_use]
    pub fn value(mut self, value: impl Into<String>) -> Self {
        self.values.push(value.into());
        self
    }

    /// Adds several values.
    #[must_use]
    pub fn values_from(mut self, values: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.values.extend(values.into_iter().map(Into::into));
        self
    }

    /// Adds an option.
    #[must_use]
    pub fn option(mut self, label: &str, value: &str) -> Self {
        self.options.push((Some(label.to_owned()), value.to_owned()));
        self
    }

    /// Ensures that every value of a list field is also one of its options, because clients only display and accept
    /// listed options (XEP-0004 §3.3).
    #[must_use]
    pub fn with_values_as_options(mut self) -> Self {
        if !matches!(self.kind, Some(FieldKind::ListSingle | FieldKind::ListMulti)) {
            return self;
        }
        for value in &self.values {
            if self.options.iter().all(|(_, option)| option != value) {
                self.options.push((None, value.clone()));
            }
        }
        self
    }

    pub(super) fn to_element(&self) -> Element {
        let mut field = Element::new("field", ns::DATA_FORMS)
            .maybe_attr("var", self.var.as_ref())
            .maybe_attr("type", self.kind.map(|kind| kind_name(&FIELD_KINDS, kind)))
            .maybe_attr("label", self.label.as_ref());
        field = field.children_from(self.description.iter().map(|text| text_element("desc", text)));
        if self.is_required {
            field = field.child(Element::new("required", ns::DATA_FORMS));
        }
        field
            .children_from(self.values.iter().map(|value| text_element("value", value)))
            .children_from(self.options.iter().map(|(label, value)| {
                Element::new("option", ns::DATA_FORMS)
                    .maybe_attr("label", label.as_ref())
                    .child(text_element("value", value))
            }))
    }

    pub(super) fn parse(element: &Element) -> Self {
        Self {
            var: element.get("var").map(str::to_owned),
            kind: element.get("type").and_then(|text| parse_kind(&FIELD_KINDS, text)),
            label: element.get("label").map(str::to_owned),
            description: child_text(element, "desc"),
            is_required: element.find("required", ns::DATA_FORMS).is_some(),
            values: child_texts(element, "value"),
            options: children(element, "option")
                .filter_map(|option| Some((option.get("label").map(str::to_owned), child_text(option, "value")?)))
                .collect(),
        }
    }
}
