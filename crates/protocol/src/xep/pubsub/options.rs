//! PubSub subscription options (XEP-0060 §16.4.2, XEP-0248 §6.1).

use super::{Problem, form_types};
use crate::xep::data_forms::{Field, FieldKind, Form, FormKind};

named! {
    /// Which events a subscriber to a collection receives.
    SubscriptionKind {
        /// Items published to the collection's children.
        Items "items",
        /// Children being added or removed.
        Nodes "nodes",
        /// Both kinds of event.
        All "all",
    }
}

/// Per-subscription options. `kind` and `is_recursive` apply only to collections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubscriptionOptions {
    /// Whether notifications are sent.
    pub delivers: bool,
    /// Which collection events to deliver.
    pub kind: SubscriptionKind,
    /// Whether the subscription extends to nested collections.
    pub is_recursive: bool,
    /// Whether an owner created the subscription without the subscriber requesting it (§8.8.2). Not exposed in forms.
    pub is_unrequested: bool,
}

impl Default for SubscriptionOptions {
    fn default() -> Self {
        Self {
            delivers: true,
            kind: SubscriptionKind::Nodes,
            is_recursive: false,
            is_unrequested: false,
        }
    }
}

const DELIVER: &str = "pubsub#deliver";
const KIND: &str = "pubsub#subscription_type";
const DEPTH: &str = "pubsub#subscription_depth";

impl SubscriptionOptions {
    /// Renders the options as a data form.
    #[must_use]
    pub fn to_form(self, kind: FormKind) -> Form {
        let flag = |is_set| if is_set { "1" } else { "0" };
        let list = |var, label, options: &[&str]| {
            let field = Field::new(var, FieldKind::ListSingle).label(label);
            options.iter().fold(field, |field, option| field.option(option, option))
        };
        Form::with_form_type(kind, form_types::SUBSCRIBE_OPTIONS)
            .field(
                Field::new(DELIVER, FieldKind::Boolean)
                    .label("Send notifications")
                    .value(flag(self.delivers)),
            )
            .field(list(KIND, "Collection event types", SubscriptionKind::TEXTS).value(self.kind.as_str()))
            .field(list(DEPTH, "Collection depth", &["1", "all"]).value(self.depth()))
    }

    /// Applies the fields in `form`, leaving all other options unchanged.
    ///
    /// # Errors
    /// Fails if a value is invalid or enables an unsupported feature, such as digests.
    pub fn apply(&mut self, form: &Form) -> Result<(), Problem> {
        for field in &form.fields {
            let value = field.values.first().map_or("", String::as_str);
            let is_off = matches!(value, "" | "0" | "false");
            match field.var.as_deref() {
                Some(DELIVER) => self.delivers = form.get_bool(DELIVER).ok_or(Problem::InvalidOptions)?,
                Some(KIND) => self.kind = SubscriptionKind::parse(value).ok_or(Problem::InvalidOptions)?,
                Some(DEPTH) => {
                    self.is_recursive = match value {
                        "all" => true,
                        "1" => false,
                        _ => return Err(Problem::InvalidOptions),
                    };
                }
                Some("pubsub#digest" | "pubsub#include_body" | "pubsub#expire") if !is_off => {
                    return Err(Problem::InvalidOptions);
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn depth(self) -> &'static str {
        if self.is_recursive { "all" } else { "1" }
    }

    /// Serializes the options for storage as space-separated words.
    #[must_use]
    pub fn to_stored(self) -> String {
        let delivers = if self.delivers { "deliver" } else { "silent" };
        let origin = if self.is_unrequested { " unrequested" } else { "" };
        format!("{delivers} {} {}{origin}", self.kind.as_str(), self.depth())
    }

    /// Parses stored options, using the default for any missing or unrecognized value.
    #[must_use]
    pub fn from_stored(text: &str) -> Self {
        let mut words = text.split(' ');
        let mut next = || words.next().unwrap_or_default();
        Self {
            delivers: next() != "silent",
            kind: SubscriptionKind::parse(next()).unwrap_or(SubscriptionKind::Nodes),
            is_recursive: next() == "all",
            is_unrequested: next() == "unrequested",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_round_trip_through_form_and_storage() {
        for delivers in [true, false] {
            for (kind, is_recursive) in [
                (SubscriptionKind::Items, false),
                (SubscriptionKind::Nodes, true),
                (SubscriptionKind::All, true),
            ] {
                let options = SubscriptionOptions {
                    delivers,
                    kind,
                    is_recursive,
                    is_unrequested: delivers,
                };
                assert_eq!(SubscriptionOptions::from_stored(&options.to_stored()), options);
                let mut applied = SubscriptionOptions {
                    is_unrequested: options.is_unrequested,
                    ..SubscriptionOptions::default()
                };
                assert_eq!(applied.apply(&options.to_form(FormKind::Submit)), Ok(()));
                assert_eq!(applied, options);
            }
        }
        assert_eq!(SubscriptionOptions::from_stored(""), SubscriptionOptions::default());
    }

    #[test]
    fn rejects_invalid_and_unsupported_options() {
        for (var, value, expected) in [
            ("pubsub#digest", "0", Ok(())),
            ("pubsub#digest", "1", Err(Problem::InvalidOptions)),
            ("pubsub#include_body", "true", Err(Problem::InvalidOptions)),
            ("pubsub#expire", "2030-01-01T00:00:00Z", Err(Problem::InvalidOptions)),
            ("pubsub#deliver", "perhaps", Err(Problem::InvalidOptions)),
            ("pubsub#subscription_type", "colours", Err(Problem::InvalidOptions)),
            ("pubsub#subscription_depth", "7", Err(Problem::InvalidOptions)),
            ("x-colour", "red", Ok(())),
        ] {
            let form = Form::new(FormKind::Submit).field(Field::new(var, FieldKind::TextSingle).value(value));
            assert_eq!(SubscriptionOptions::default().apply(&form), expected, "{var} {value}");
        }
    }
}
