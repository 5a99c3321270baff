//! Fields of a node's configuration in forms: one row for each.

use super::{
    AccessModel, ChildrenPolicy, ItemReply, LastItem, Limit, NodeConfig, NodeFull, NodeKind, NotificationType,
    PublishModel, form_types,
};
use crate::{
    stream::tree,
    xep::data_forms::{Field, FieldKind, Form, FormKind},
};

/// Maximum size of one value, in bytes.
const VALUE_BYTES_MAX: usize = 1023;
/// Maximum number of values of one field.
const VALUES_MAX: usize = 100;

/// Field with the nodes of a collection. It belongs to several nodes, so it is not part of [`NodeConfig`].
pub const CHILDREN: &str = "pubsub#children";
/// Field with the collection of a node. It is stored apart from the configuration.
const COLLECTION: &str = "pubsub#collection";
const LANGUAGE: &str = "pubsub#language";
/// Languages that the form suggests, because the field is a list. Any other one is accepted, too.
const SUGGESTED_LANGUAGES: [&str; 12] = ["ar", "de", "en", "es", "fr", "hi", "it", "ja", "pl", "pt", "ru", "zh"];

/// Name of a field whose value is not valid, or which is unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BadField(pub String);

/// Effect of an unknown field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unknown {
    /// It is left out (XEP-0004 §3.2), unless it asks for protection.
    Ignored,
    /// The form is refused (XEP-0060 §7.1.5).
    Refused,
}

/// A value of the configuration, as texts.
trait Value {
    fn get(&self) -> Vec<String>;

    /// Sets the value; `None` if the texts are not valid. Without a text the old value stays, except for free texts.
    fn set(&mut self, texts: &[String]) -> Option<()>;

    /// All possible texts, if there is a choice.
    fn options(&self) -> &'static [&'static str] {
        &[]
    }
}

/// A field of the form. Its type is the registered one (XEP-0060 §16.4.4, XEP-0248): libraries check that.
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
    row(
        "pubsub#node_type",
        "Kind of the node",
        FieldKind::ListSingle,
        |config| &mut config.kind,
    ),
    row("pubsub#title", "Title", FieldKind::TextSingle, |config| {
        &mut config.title
    }),
    row("pubsub#description", "Description", FieldKind::TextSingle, |config| {
        &mut config.description
    }),
    row("pubsub#type", "Type of the payloads", FieldKind::TextSingle, |config| {
        &mut config.payload_type
    }),
    row(LANGUAGE, "Language of the items", FieldKind::ListSingle, |config| {
        &mut config.language
    }),
    row(
        "pubsub#contact",
        "Addresses for questions",
        FieldKind::JidMulti,
        |config| &mut config.contacts,
    ),
    row(
        COLLECTION,
        "Collection that contains the node",
        FieldKind::TextMulti,
        |config| &mut config.collection,
    ),
    row(
        "pubsub#children_association_policy",
        "Who may add nodes to the collection",
        FieldKind::ListSingle,
        |config| &mut config.children_policy,
    ),
    row(
        "pubsub#children_max",
        "Number of nodes in the collection, or max",
        FieldKind::TextSingle,
        |config| &mut config.children_max,
    ),
    row(
        "pubsub#access_model",
        "Who may subscribe and read",
        FieldKind::ListSingle,
        |config| &mut config.access,
    ),
    row(
        "pubsub#roster_groups_allowed",
        "Groups of contacts that may subscribe and read",
        FieldKind::ListMulti,
        |config| &mut config.roster_groups,
    ),
    row(
        "pubsub#publish_model",
        "Who may publish",
        FieldKind::ListSingle,
        |config| &mut config.publish,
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
        "Number of stored items, or max",
        FieldKind::TextSingle,
        |config| &mut config.max_items,
    ),
    row(
        "pubsub#item_expire",
        "Seconds until an item is deleted, or max",
        FieldKind::TextSingle,
        |config| &mut config.item_expire,
    ),
    row(
        "pubsub#publish_node_full",
        "Effect of a new item if the node is full",
        FieldKind::ListSingle,
        |config| &mut config.node_full,
    ),
    row(
        "pubsub#itemreply",
        "Address shown with each item",
        FieldKind::ListSingle,
        |config| &mut config.item_reply,
    ),
    row(
        "pubsub#deliver_notifications",
        "Notify subscribers",
        FieldKind::Boolean,
        |config| &mut config.notifies,
    ),
    row(
        "pubsub#deliver_payloads",
        "Send payloads with notifications",
        FieldKind::Boolean,
        |config| &mut config.delivers_payloads,
    ),
    row(
        "pubsub#notify_config",
        "Notify subscribers of a new configuration",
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
        "Notify subscribers of removed items",
        FieldKind::Boolean,
        |config| &mut config.notifies_retract,
    ),
    row(
        "pubsub#notify_sub",
        "Notify owners of new and ended subscriptions",
        FieldKind::Boolean,
        |config| &mut config.notifies_subscriptions,
    ),
    row(
        "pubsub#notification_type",
        "Type of the notifications",
        FieldKind::ListSingle,
        |config| &mut config.notification_type,
    ),
    row(
        "pubsub#send_last_published_item",
        "When to send the last item again",
        FieldKind::ListSingle,
        |config| &mut config.last_item,
    ),
];

impl NodeConfig {
    /// The configuration as a form.
    #[must_use]
    pub fn to_form(&self, kind: FormKind) -> Form {
        let mut config = self.clone();
        let fields = FIELDS.iter().map(|row| row.field(&mut config, kind));
        let mut form = Form::of_type(kind, form_types::NODE_CONFIG);
        form.fields.extend(fields);
        form
    }

    /// Takes over the values of a form. Other values stay.
    ///
    /// # Errors
    /// If a value is not valid. The values before it are changed already.
    pub fn apply(&mut self, form: &Form, unknown: Unknown) -> Result<(), BadField> {
        for field in &form.fields {
            let Some(var) = field.var.as_deref().filter(|var| *var != "FORM_TYPE") else {
                continue;
            };
            let changed = match FIELDS.iter().find(|row| row.var == var) {
                Some(_) if is_model(var) && !has_one_value(field, form.values(var)) => None,
                Some(_) if var == COLLECTION && field.values.len() > 1 => None,
                Some(row) => (row.value)(self).set(&field.values),
                None => (unknown == Unknown::Ignored && !asks_for_protection(var, &field.values)).then_some(()),
            };
            changed.ok_or_else(|| BadField(var.to_owned()))?;
        }
        Ok(())
    }

    /// Whether the node has these values (XEP-0060 §7.1.5).
    ///
    /// # Errors
    /// If a field is unknown, or its value is not valid.
    pub fn meets(&self, conditions: &Form) -> Result<bool, BadField> {
        let mut wanted = self.clone();
        wanted.apply(conditions, Unknown::Refused)?;
        Ok(wanted == *self)
    }

    /// The configuration as it is stored: the values that differ from `base`, without the collection.
    #[must_use]
    pub fn to_stored(&self, base: &Self) -> String {
        let (mut config, mut base) = (self.clone(), base.clone());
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

    /// Reads a stored configuration. `None` if it is damaged: a default could show private items to others.
    #[must_use]
    pub fn of_stored(xml: &str, base: Self) -> Option<Self> {
        let form = Form::parse(&tree::parse(xml.as_bytes(), "").ok()?)?;
        let mut config = base;
        config.apply(&form, Unknown::Ignored).ok()?;
        Some(config)
    }
}

impl FormField {
    fn field(&self, config: &mut NodeConfig, kind: FormKind) -> Field {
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
            // The names of groups other than the chosen ones are not known here.
            field = field.with_values_as_options();
        }
        field
    }
}

impl Value for bool {
    fn get(&self) -> Vec<String> {
        vec![if *self { "1" } else { "0" }.to_owned()]
    }

    fn set(&mut self, texts: &[String]) -> Option<()> {
        *self = match first(texts) {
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

    fn set(&mut self, texts: &[String]) -> Option<()> {
        let text = first(texts);
        (text.len() <= VALUE_BYTES_MAX).then(|| text.clone_into(self))
    }
}

impl Value for Vec<String> {
    fn get(&self) -> Vec<String> {
        self.clone()
    }

    fn set(&mut self, texts: &[String]) -> Option<()> {
        let is_small = texts.len() <= VALUES_MAX && texts.iter().all(|text| text.len() <= VALUE_BYTES_MAX);
        is_small.then(|| *self = texts.iter().filter(|text| !text.is_empty()).cloned().collect())
    }
}

impl Value for Limit {
    fn get(&self) -> Vec<String> {
        vec![match self {
            Self::Max => "max".to_owned(),
            Self::Count(count) => count.to_string(),
        }]
    }

    /// COMPAT(Openfire clients): −1 is the maximum. A number beyond all limits is the maximum, too.
    fn set(&mut self, texts: &[String]) -> Option<()> {
        *self = match first(texts).trim() {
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

            fn set(&mut self, texts: &[String]) -> Option<()> {
                let text = first(texts);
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

/// Whether a field says who may read or publish, however its name is spelled.
fn is_model(var: &str) -> bool {
    let letters: String = var.chars().filter(char::is_ascii_alphabetic).collect();
    let letters = letters.to_ascii_lowercase();
    letters.ends_with("accessmodel") || letters.ends_with("publishmodel")
}

/// Whether a field has exactly one value, which the first field with its name has, too.
fn has_one_value(field: &Field, of_first: &[String]) -> bool {
    matches!(&field.values[..], [value] if !value.is_empty()) && field.values == of_first
}

/// Whether an unknown field asks for protection that this server does not give.
fn asks_for_protection(var: &str, texts: &[String]) -> bool {
    let protects = is_model(var) || matches!(var, "pubsub#purge_offline" | "pubsub#children_association_whitelist");
    protects && !matches!(first(texts), "" | "0" | "false")
}

fn first(texts: &[String]) -> &str {
    texts.first().map_or("", String::as_str)
}

#[cfg(test)]
mod tests;
