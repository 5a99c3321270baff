//! Options of a subscription (XEP-0060 §16.4.2, XEP-0248 §6.1).

use super::{Problem, form_types};
use crate::xep::data_forms::{Field, FieldKind, Form, FormKind};

named! {
    /// Events of a collection that its subscriber is notified of.
    SubscriptionKind {
        /// Items in its nodes.
        Items "items",
        /// Added and removed nodes.
        Nodes "nodes",
        /// Both.
        All "all",
    }
}

/// Options of a subscription. Those of a collection are ignored for other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubscriptionOptions {
    /// Whether notifications are sent.
    pub delivers: bool,
    /// Events of a collection.
    pub kind: SubscriptionKind,
    /// Whether nodes in collections inside the collection count, too.
    pub is_deep: bool,
    /// Whether an owner has made the subscription without a request of the subscriber (§8.8.2). No form has this option.
    pub is_unrequested: bool,
}

impl Default for SubscriptionOptions {
    fn default() -> Self {
        Self {
            delivers: true,
            kind: SubscriptionKind::Nodes,
            is_deep: false,
            is_unrequested: false,
        }
    }
}

const DELIVER: &str = "pubsub#deliver";
const KIND: &str = "pubsub#subscription_type";
const DEPTH: &str = "pubsub#subscription_depth";

impl SubscriptionOptions {
    /// The options as a form.
    #[must_use]
    pub fn to_form(self, kind: FormKind) -> Form {
        let flag = |is_set| if is_set { "1" } else { "0" };
        let list = |var, label, options: &[&str]| {
            let field = Field::new(var, FieldKind::ListSingle).label(label);
            options.iter().fold(field, |field, option| field.option(option, option))
        };
        Form::of_type(kind, form_types::SUBSCRIBE_OPTIONS)
            .field(
                Field::new(DELIVER, FieldKind::Boolean)
                    .label("Send notifications")
                    .value(flag(self.delivers)),
            )
            .field(list(KIND, "Events of a collection", SubscriptionKind::TEXTS).value(self.kind.as_str()))
            .field(list(DEPTH, "Depth of a collection", &["1", "all"]).value(self.depth()))
    }

    /// Takes over the values of a form. Other values stay.
    ///
    /// # Errors
    /// If a value is not valid, or the form asks for something that this server does not do, such as digests.
    pub fn apply(&mut self, form: &Form) -> Result<(), Problem> {
        for field in &form.fields {
            let value = field.values.first().map_or("", String::as_str);
            let is_off = matches!(value, "" | "0" | "false");
            match field.var.as_deref() {
                Some(DELIVER) => self.delivers = form.get_bool(DELIVER).ok_or(Problem::InvalidOptions)?,
                Some(KIND) => self.kind = SubscriptionKind::parse(value).ok_or(Problem::InvalidOptions)?,
                Some(DEPTH) => {
                    self.is_deep = match value {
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
        if self.is_deep { "all" } else { "1" }
    }

    /// The options as they are stored.
    #[must_use]
    pub fn to_stored(self) -> String {
        let delivers = if self.delivers { "deliver" } else { "silent" };
        let origin = if self.is_unrequested { " unrequested" } else { "" };
        format!("{delivers} {} {}{origin}", self.kind.as_str(), self.depth())
    }

    /// Reads stored options. Anything unknown has its default.
    #[must_use]
    pub fn of_stored(text: &str) -> Self {
        let mut words = text.split(' ');
        let mut next = || words.next().unwrap_or_default();
        Self {
            delivers: next() != "silent",
            kind: SubscriptionKind::parse(next()).unwrap_or(SubscriptionKind::Nodes),
            is_deep: next() == "all",
            is_unrequested: next() == "unrequested",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_survive_forms_and_the_database() {
        for delivers in [true, false] {
            for (kind, is_deep) in [
                (SubscriptionKind::Items, false),
                (SubscriptionKind::Nodes, true),
                (SubscriptionKind::All, true),
            ] {
                let options = SubscriptionOptions {
                    delivers,
                    kind,
                    is_deep,
                    is_unrequested: delivers,
                };
                assert_eq!(SubscriptionOptions::of_stored(&options.to_stored()), options);
                let mut applied = SubscriptionOptions {
                    is_unrequested: options.is_unrequested,
                    ..SubscriptionOptions::default()
                };
                assert_eq!(applied.apply(&options.to_form(FormKind::Submit)), Ok(()));
                assert_eq!(applied, options);
            }
        }
        assert_eq!(SubscriptionOptions::of_stored(""), SubscriptionOptions::default());
    }

    #[test]
    fn options_that_the_server_cannot_keep_are_refused() {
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
