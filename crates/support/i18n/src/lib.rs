//! Messages that can be shown in several languages.
//!
//! A message is an English template with values: `text!("there is no account {account}")`. `Display` writes it in
//! English. The template is also the key of its translations, so a translation is one lookup.
//!
//! | to find | look in |
//! |---|---|
//! | messages, and their form between servers | here |
//! | fixed texts in constants | `constant` |
//! | how `text!` stores a value | `convert` |
//! | messages in JSON, with their templates | `tree` |

mod constant;
pub mod convert;
mod tree;

use std::{
    borrow::Cow,
    fmt::{self, Debug, Display},
};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use constant::StaticText;
pub use macros::text;
pub use tree::TextTree;

/// A message. Create it with [`text!`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Text {
    template: Cow<'static, str>,
    values: Vec<(Cow<'static, str>, Value)>,
}

/// A value in a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    /// The same in every language, such as a name.
    Plain(String),
    /// A message that is translated, too.
    Text(Text),
}

/// A value that has a message, such as an error.
pub trait Translatable {
    /// The message.
    fn text(&self) -> Text;
}

/// Finds the translation of a template.
type Find<'a> = &'a dyn Fn(&str) -> Option<Cow<'static, str>>;

impl Text {
    /// Message without values.
    #[must_use]
    pub const fn new(template: &'static str) -> Self {
        Self {
            template: Cow::Borrowed(template),
            values: Vec::new(),
        }
    }

    /// Adds a value for `{name}`.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: Value) -> Self {
        self.values.push((Cow::Borrowed(name), value));
        self
    }

    /// Text from outside, such as an error of the operating system. It is the same in every language.
    pub fn untranslated(text: impl Display) -> Self {
        Self::new("{text}").with("text", Value::Plain(text.to_string()))
    }

    /// Appends the name of the node that the message concerns.
    #[must_use]
    pub fn on_node(self, node: &str) -> Self {
        Self::from(StaticText("{message} (node {node})"))
            .with("message", Value::Text(self))
            .with("node", Value::Plain(node.to_owned()))
    }

    /// Message in another language. `find` returns the translation of a template. A template without one stays English.
    #[must_use]
    pub fn translate(&self, find: Find<'_>) -> String {
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = self.write(&mut text, find);
        text
    }

    fn write(&self, to: &mut dyn fmt::Write, find: Find<'_>) -> fmt::Result {
        let translation = find(&self.template);
        let mut rest: &str = translation.as_deref().unwrap_or(&self.template);
        while let Some((before, behind)) = rest.split_once('{') {
            to.write_str(before)?;
            let (name, after) = behind.split_once('}').unwrap_or((behind, ""));
            match self.values.iter().find(|(known, _)| known == name) {
                Some((_, Value::Plain(value))) => to.write_str(value)?,
                Some((_, Value::Text(text))) => text.write(to, find)?,
                None => {}
            }
            rest = after;
        }
        to.write_str(rest)
    }
}

impl Display for Text {
    /// The message in English.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, &|_| None)
    }
}

impl std::error::Error for Text {}

impl Translatable for Text {
    fn text(&self) -> Text {
        self.clone()
    }
}

impl<T: Translatable + ?Sized> Translatable for &T {
    fn text(&self) -> Text {
        (**self).text()
    }
}

/// A number with its noun, in English: `1 day`, `2 days`. For texts that are not translated, such as audit entries.
#[must_use]
pub fn counted<N: Copy + Display + PartialEq + From<u8>>(number: N, singular: &str, plural: &str) -> String {
    let noun = if number == N::from(1) { singular } else { plural };
    format!("{number} {noun}")
}

/// Quotes a value as `{:?}` does, for use in a message.
pub fn quoted(value: impl Debug) -> String {
    format!("{value:?}")
}

/// Implements `Display` for types that are [`Translatable`]: they are shown as their message in English.
#[macro_export]
macro_rules! impl_display {
    ($($type:ty),+) => { $(
        impl ::std::fmt::Display for $type {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                ::std::fmt::Display::fmt(&$crate::Translatable::text(self), f)
            }
        }
    )+ };
}

/// In JSON, which programs and people read, a message is an English string. Other formats are for other servers, which
/// can translate it: template and values.
impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            (&self.template, &self.values).serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return String::deserialize(deserializer).map(Self::untranslated);
        }
        let (template, values) = Deserialize::deserialize(deserializer)?;
        Ok(Self { template, values })
    }
}
