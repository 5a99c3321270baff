//! A structured representation of messages for self-describing formats such as JSON.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::{Text, Value};

/// A message that stays translatable in JSON, where [`Text`] itself becomes an English string.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum TextTree {
    /// A string that is the same in every language.
    Plain(String),
    /// A template and its named values.
    Message(String, Vec<(String, TextTree)>),
}

impl From<&Text> for TextTree {
    fn from(text: &Text) -> Self {
        let values = text.values.iter().map(|(name, value)| {
            let value = match value {
                Value::Plain(plain) => Self::Plain(plain.clone()),
                Value::Text(nested) => Self::from(nested),
            };
            (name.clone().into_owned(), value)
        });
        Self::Message(text.template.clone().into_owned(), values.collect())
    }
}

impl From<TextTree> for Text {
    fn from(tree: TextTree) -> Self {
        let (template, values) = match tree {
            TextTree::Plain(plain) => return Self::untranslated(plain),
            TextTree::Message(template, values) => (template, values),
        };
        let values = values.into_iter().map(|(name, value)| {
            let value = match value {
                TextTree::Plain(plain) => Value::Plain(plain),
                nested => Value::Text(Self::from(nested)),
            };
            (Cow::Owned(name), value)
        });
        Self {
            template: template.into(),
            values: values.collect(),
        }
    }
}
