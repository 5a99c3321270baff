//! A table-driven mapping between PubSub node configuration and data form fields.

use super::{
    AccessModel, ChildrenPolicy, ItemReply, LastItem, Limit, NodeConfig, NodeFull, NodeKind, NotificationType,
    PublishModel, form_types,
};
use crate::{
    stream::tree,
    xep::data_forms::{Field, FieldKind, Form, FormKind},
};

/// Maximum size of one value, in bytes.
const MAX_VALUE_BYTES: usize = 1023;
/// Maximum number of values per field.
const MAX_VALUES: usize = 100;

/// The field that lists a collection's children. It affects several PubSub nodes, so it is not part of [`NodeConfig`].
pub const CHILDREN: &str = "pubsub#children";
/// The field that names the parent collection, which is stored separately from the configuration.
const COLLECTION: &str = "pubsub#collection";
const LANGUAGE: &str = "pubsub#language";
/// Options offered for the language field. Its registered type is a list, so it must have options, but other languages
/// are also accepted.
const SUGGESTED_LANGUAGES: [&str; 12] = ["ar", "de", "en", "es", "fr", "hi", "it", "ja", "pl", "pt", "ru", "zh"];

/// An error that names an unknown or invalid field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidField(pub String);

/// How to handle unknown form fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnknownFields {
    /// Ignore them (XEP-0004 §3.2), unless they request a restriction that we would not enforce.
    Ignore,
    /// Reject the form (XEP-0060 §7.1.5).
    Reject,
}

/// A configuration value that converts to and from form field values.
trait Value {
    fn get(&self) -> Vec<String>;

    /// Updates the value, or returns `None` if the input is invalid. Empty input clears free-text values and leaves
    /// other types unchanged.
    fn set(&mut self, values: &[String]) -> Option<()>;

    /// Returns the allowed values of an enumerated type.
    fn options(&self) -> &'static [&'static str] {
        &[]
    }
}

/// Describes one form field. `kind` must be the registered field type (XEP-0060 §16.4.4, XEP-0248), because client
/// libraries validate it.
struct FormField {
    var: &'static str,
    label: &'static str,
    kind: FieldKind,
    value: fn(&mut NodeConfig) -> &mut dyn Value,
}

const fn row(
    var: &'static str,
    label: &'static str,
    kind: FieldKind,
    value: fn(&mut NodeConfig) -> &mut dyn Value,
) -> FormField {
    FormField {
        var,
        label,
        kind,
        value,
    }
}

static FIELDS: &[FormField] = &[
    row("pubsub#node_type", "Node type", FieldKind::ListSingle, |config| {
        &mut config.kind
    }),
    row("pubsub#title", "Title", FieldKind::TextSingle, |config| {
        &mut config.title
    }),
    row("pubsub#description", "Description", FieldKind::TextSingle, |config| {
        &mut config.description
    }),
    row("pubsub#type", "Payload type", FieldKind::TextSingle, |config| {
        &mut config.payload_type
    }),
    row(LANGUAGE, "Item language", FieldKind::ListSingle, |config| {
        &mut config.language
    }),
    row("pubsub#contact", "Contact JIDs", FieldKind::JidMulti, |config| {
        &mut config.contacts
    }),
    row(COLLECTION, "Parent collection", FieldKind::TextMulti, |config| {
        &mut config.collection
    }),
    row(
        "pubsub#children_association_policy",
        "Who may add nodes to the collection",
        FieldKind::ListSingle,
        |config| &mut config.children_policy,
    ),
    row(
        "pubsub#children_max",
        "Maximum number of child nodes, or max",
        FieldKind::TextSingle,
        |config| &mut config.max_children,
    ),
    row(
        "pubsub#access_model",
        "Who may subscribe and read",
        FieldKind::ListSingle,
        |config| &mut config.access,
    ),
    row(
        "pubsub#roster_groups_allowed",
        "Roster groups that may subscribe and read",
        FieldKind::ListMulti,
        |config| &mut config.roster_groups,
    ),
    row(
        "pubsub#publish_model",
        "Who may publish",
        FieldKind::ListSingle,
        |config| &mut config.publish_model,
    ),
    row(
        "pubsub#subscribe",
        "Allow subscriptions",
        FieldKind::Boolean,
        |config| &mut config.allows_subscriptions,
    ),
    row("pubsub#persist_items", "Store items", FieldKind::Boolean, |config| {
        &mut config.persists_items
    }),
    row(
        "pubsub#max_items",
        "Maximum number of stored items, or max",
        FieldKind::TextSingle,
        |config| &mut config.max_items,
    ),
    row(
        "pubsub#item_expire",
        "Item lifetime in seconds, or max",
        FieldKind::TextSingle,
        |config| &mut config.item_expire,
    ),
    row(
        "pubsub#publish_node_full",
        "Behavior when publishing to a full node",
        FieldKind::ListSingle,
        |config| &mut config.node_full,
    ),
    row(
        "pubsub#itemreply",
        "JID shown with each item",
        FieldKind::ListSingle,
        |config| &mut config.item_reply,
    ),
    row(
        "pubsub#deliver_notifications",
        "Notify subscribers",
        FieldKind::Boolean,
        |config| &mut config.delivers_notifications,
    ),
    row(
        "pubsub#deliver_payloads",
        "Send payloads with notifications",
        FieldKind::Boolean,
        |config| &mut config.delivers_payloads,
    ),
    row(
        "pubsub#notify_config",
        "Notify subscribers when the configuration changes",
        FieldKind::Boolean,
        |config| &mut config.notifies_config,
    ),
    row(
        "pubsub#notify_delete",
        "Notify subscribers when the node is deleted",
        FieldKind::Boolean,
        |config| &mut config.notifies_delete,
    ),
    row(
        "pubsub#notify_retract",
        "Notify subscribers when items are removed",
        FieldKind::Boolean,
        |config| &mut config.notifies_retract,
    ),
    row(
        "pubsub#notify_sub",
        "Notify owners when users subscribe or unsubscribe",
        FieldKind::Boolean,
        |config| &mut config.notifies_subscriptions,
    ),
    row(
        "pubsub#notification_type",
        "Notification message type",
        FieldKind::ListSingle,
        |config| &mut config.notification_type,
    ),
    row(
        "pubsub#send_last_published_item",
        "When to send the last published item",
        FieldKind::ListSingle,
        |config| &mut config.last_item,
    ),
];

impl NodeConfig {
    /// Renders the configuration as a data form.
    #[must_use]
    pub fn to_form(&self, kind: FormKind) -> Form {
        let mut config = self.clone();
        let fields = FIELDS.iter().map(|row| row.to_field(&mut config, kind));
        let mut form = Form::with_form_type(kind, form_types::NODE_CONFIG);
        form.fields.extend(fields);
        form
    }

    /// Applies the fields in `form`, leaving all other values unchanged.
    ///
    /// # Errors
    /// Fails on the first invalid field. The update is not atomic: earlier fields remain applied.
    pub fn apply(&mut self, form: &Form, unknown: UnknownFields) -> Result<(), InvalidField> {
        for field in &form.fields {
            let Some(var) = field.var.as_deref().filter(|var| *var != "FORM_TYPE") else {
                continue;
            };
            let outcome = match FIELDS.iter().find(|row| row.var == var) {
                Some(_) if is_permission_model(var) && !is_unambiguous(field, form.values(var)) => None,
                Some(_) if var == COLLECTION && field.values.len() > 1 => None,
                Some(row) => (row.value)(self).set(&field.values),
                None => (unknown == UnknownFields::Ignore && !requests_restriction(var, &field.values)).then_some(()),
            };
            outcome.ok_or_else(|| InvalidField(var.to_owned()))?;
        }
        Ok(())
    }

    /// Returns whether the configuration satisfies the given publish options (XEP-0060 §7.1.5).
    ///
    /// # Errors
    /// Fails if a field is unknown or has an invalid value.
    pub fn satisfies(&self, conditions: &Form) -> Result<bool, InvalidField> {
        let mut wanted = self.clone();
        wanted.apply(conditions, UnknownFields::Reject)?;
        Ok(wanted == *self)
    }

    /// Serializes the values that differ from `base` for storage, excluding the parent collection.
    #[must_use]
    pub fn to_stored(&self, base: &Self) -> String {
        let mut config = self.clone();
        let mut base = base.clone();
        let mut form = Form::new(FormKind::Submit);
        for row in FIELDS.iter().filter(|row| row.var != COLLECTION) {
            let values = (row.value)(&mut config).get();
            if values != (row.value)(&mut base).get() {
                let mut field = Field {
                    var: Some(row.var.to_owned()),
                    ..Field::default()
                };
                field.values = values;
                form.fields.push(field);
            }
        }
        form.to_element().to_xml()
    }

    /// Applies a stored configuration on top of `base`. Returns `None` if it is corrupt, since falling back to the
    /// defaults could expose private items.
    #[must_use]
    pub fn from_stored(xml: &str, base: Self) -> Option<Self> {
        let form = Form::parse(&tree::parse(xml.as_bytes(), "").ok()?)?;
        let mut config = base;
        config.apply(&form, UnknownFields::Ignore).ok()?;
        Some(config)
    }
}

impl FormField {
    fn to_field(&self, config: &mut NodeConfig, kind: FormKind) -> Field {
        let value = (self.value)(config);
        let mut field = Field::new(self.var, self.kind).values_from(value.get());
        if self.kind == FieldKind::ListSingle {
            field.values.retain(|value| !value.is_empty());
        }
        if kind == FormKind::Form {
            field = field.label(self.label);
            let options = match self.var {
                LANGUAGE => &SUGGESTED_LANGUAGES[..],
                _ => value.options(),
            };
            field.options = options.iter().map(|&option| (None, option.to_owned())).collect();
            // The roster is not available here, so only the currently selected groups can be offered.
            field = field.with_values_as_options();
        }
        field
    }
}

impl Value for bool {
    fn get(&self) -> Vec<String> {
        vec![if *self { "1" } else { "0" }.to_owned()]
    }

    fn set(&mut self, values: &[String]) -> Option<()> {
        *self = match first_value(values) {
            "" => *self,
            "1" | "true" => true,
            "0" | "false" => false,
            _ => return None,
        };
        Some(())
    }
}

impl Value for String {
    fn get(&self) -> Vec<String> {
        vec![self.clone()]
    }

    fn set(&mut self, values: &[String]) -> Option<()> {
        let text = first_value(values);
        (text.len() <= MAX_VALUE_BYTES).then(|| text.clone_into(self))
    }
}

impl Value for Vec<String> {
    fn get(&self) -> Vec<String> {
        self.clone()
    }

    fn set(&mut self, values: &[String]) -> Option<()> {
        let is_within_limits = values.len() <= MAX_VALUES && values.iter().all(|text| text.len() <= MAX_VALUE_BYTES);
        is_within_limits.then(|| *self = values.iter().filter(|text| !text.is_empty()).cloned().collect())
    }
}

impl Value for Limit {
    fn get(&self) -> Vec<String> {
        vec![match self {
            Self::Max => "max".to_owned(),
            Self::Count(count) => count.to_string(),
        }]
    }

    /// Numbers too large for a `u32` are treated as `max`.
    ///
    /// COMPAT(Openfire clients): they send `-1` to mean `max`.
    fn set(&mut self, values: &[String]) -> Option<()> {
        *self = match first_value(values).trim() {
            "" => *self,
            "max" | "-1" => Self::Max,
            number => {
                let number: u64 = number.parse().ok()?;
                u32::try_from(number.max(1)).map_or(Self::Max, Self::Count)
            }
        };
        Some(())
    }
}

macro_rules! choices {
    ($($choice:ty),+ $(,)?) => { $(
        impl Value for $choice {
            fn get(&self) -> Vec<String> {
                vec![self.as_str().to_owned()]
            }

            fn set(&mut self, values: &[String]) -> Option<()> {
                let text = first_value(values);
                if !text.is_empty() {
                    *self = Self::parse(text)?;
                }
                Some(())
            }

            fn options(&self) -> &'static [&'static str] {
                Self::TEXTS
            }
        }
    )+ };
}

choices!(
    AccessModel,
    ChildrenPolicy,
    ItemReply,
    LastItem,
    NodeFull,
    NodeKind,
    NotificationType,
    PublishModel,
);

/// Returns whether `var` names the access or publish model, ignoring case, punctuation and any prefix.
fn is_permission_model(var: &str) -> bool {
    let normalized: String = var.chars().filter(char::is_ascii_alphabetic).collect();
    let normalized = normalized.to_ascii_lowercase();
    normalized.ends_with("accessmodel") || normalized.ends_with("publishmodel")
}

/// Returns whether `field` has a single non-empty value that agrees with the first field of the same name.
fn is_unambiguous(field: &Field, first_values: &[String]) -> bool {
    matches!(&field.values[..], [value] if !value.is_empty()) && field.values == first_values
}

/// Returns whether an unknown field requests a restriction that we do not enforce, which makes it unsafe to ignore.
fn requests_restriction(var: &str, values: &[String]) -> bool {
    let restricts =
        is_permission_model(var) || matches!(var, "pubsub#purge_offline" | "pubsub#children_association_whitelist");
    restricts && !matches!(first_value(values), "" | "0" | "false")
}

fn first_value(values: &[String]) -> &str {
    values.first().map_or("", String::as_str)
}

#[cfg(test)]
mod tests;
