//! Translatable messages.
//!
//! A message is an English template plus its arguments, as in `text!("account {account} not found")`. `Display` renders
//! it in English. The template doubles as the translation key, so translating takes a single lookup.
//!
//! Use `TextTree` to store a message as JSON without losing its template.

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

/// A translatable message, usually created with [`text!`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Text {
    template: Cow<'static, str>,
    values: Vec<(Cow<'static, str>, Value)>,
}

/// An argument substituted into a message template.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    /// A string that is never translated, such as a name.
    Plain(String),
    /// A nested message, translated along with its parent.
    Text(Text),
}

/// A type that can be rendered as a translatable message, such as an error.
pub trait Translatable {
    /// Returns the message that describes this value.
    fn text(&self) -> Text;
}

/// Looks up the translation of a template.
type Lookup<'a> = &'a dyn Fn(&str) -> Option<Cow<'static, str>>;

impl Text {
    /// Creates a message without arguments.
    #[must_use]
    pub const fn new(template: &'static str) -> Self {
        Self {
            template: Cow::Borrowed(template),
            values: Vec::new(),
        }
    }

    /// Binds `value` to the `{name}` placeholder.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: Value) -> Self {
        self.values.push((Cow::Borrowed(name), value));
        self
    }

    /// Wraps external text, such as an OS error, so that it appears verbatim in every language.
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

    /// Renders the message with the translations returned by `lookup`, falling back to English where one is missing.
    #[must_use]
    pub fn translate(&self, lookup: Lookup<'_>) -> String {
        let mut text = String::new();
        // Writing to a `String` cannot fail.
        let _ = self.write(&mut text, lookup);
        text
    }

    fn write(&self, out: &mut dyn fmt::Write, lookup: Lookup<'_>) -> fmt::Result {
        let translation = lookup(&self.template);
        let mut rest: &str = translation.as_deref().unwrap_or(&self.template);
        while let Some((before, tail)) = rest.split_once('{') {
            out.write_str(before)?;
            let (name, after) = tail.split_once('}').unwrap_or((tail, ""));
            match self.values.iter().find(|(key, _)| key == name) {
                Some((_, Value::Plain(value))) => out.write_str(value)?,
                Some((_, Value::Text(text))) => text.write(out, lookup)?,
                None => {}
            }
            rest = after;
        }
        out.write_str(rest)
    }
}

impl Display for Text {
    /// Renders the message in English.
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

/// Formats a count with its English noun, as in `1 day` or `2 days`. Intended for untranslated text such as audit
/// entries.
#[must_use]
pub fn counted<N: Copy + Display + PartialEq + From<u8>>(number: N, singular: &str, plural: &str) -> String {
    let noun = if number == N::from(1) { singular } else { plural };
    format!("{number} {noun}")
}

/// Quotes a value as `{:?}` does, for use in a message.
pub fn quoted(value: impl Debug) -> String {
    format!("{value:?}")
}

/// Implements `Display` for [`Translatable`] types by rendering their message in English.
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

/// Human-readable formats such as JSON get the rendered English string. Binary formats get the template and its
/// arguments, so that the receiving node can translate the message.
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
