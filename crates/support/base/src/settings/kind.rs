//! Value types, parsing and validation.

use std::{fmt, ops::RangeInclusive};

use i18n::{StaticText, Text, Translatable, text};

use crate::settings::Value;

/// The type of a setting, including its allowed values.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// `true` or `false`.
    Bool,
    /// An integer in an inclusive range.
    Int {
        /// Smallest allowed value.
        min: i64,
        /// Largest allowed value.
        max: i64,
    },
    /// One of a fixed set of keywords. The function returns `(keyword, label)` pairs.
    Choice(fn() -> Vec<(&'static str, StaticText)>),
    /// A string that passes the check.
    Text(Check),
    /// A possibly empty list of strings that each pass the check.
    List(Check),
}

/// A validator for string values.
#[derive(Clone, Copy)]
pub struct Check {
    /// Describes the allowed strings, for messages such as "expected: …". Use a singular noun phrase for a string
    /// setting ("an absolute path") and a plural one for a list ("absolute paths"), where it follows "a list of".
    pub allowed: StaticText,
    /// Returns whether a string is valid.
    pub is_allowed: fn(&str) -> bool,
}

/// A validation error. The message omits the rejected value, which may be a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct BadValue {
    /// Description of the allowed values.
    pub allowed: Text,
}

impl Translatable for BadValue {
    fn text(&self) -> Text {
        text!("this setting accepts only {allowed}", allowed = self.allowed)
    }
}

/// Maximum number of entries in a list.
const MAX_LIST: usize = 256;

impl Kind {
    /// Creates an integer type restricted to `range`.
    #[must_use]
    pub const fn number(range: RangeInclusive<i64>) -> Self {
        Self::Int {
            min: *range.start(),
            max: *range.end(),
        }
    }

    /// Parses the string form used by environment variables, flags and properties. Lists are comma-separated.
    ///
    /// # Errors
    /// Fails if `text` is not a valid value of this type.
    pub fn parse(self, text: &str) -> Result<Value, BadValue> {
        let value = match self {
            Self::Bool => text.parse().ok().map(Value::Bool),
            Self::Int { .. } => text.parse().ok().map(Value::Int),
            Self::Choice(_) | Self::Text(_) => Some(Value::Text(text.to_owned())),
            Self::List(_) => Some(Value::List(split_list(text))),
        };
        self.validate(value.ok_or_else(|| self.bad_value())?)
    }

    /// Validates a value from a typed source such as TOML or JSON.
    ///
    /// # Errors
    /// Fails if the value has the wrong type or is not allowed.
    pub fn validate(self, value: Value) -> Result<Value, BadValue> {
        let is_allowed = match (self, &value) {
            (Self::Bool, Value::Bool(_)) => true,
            (Self::Int { min, max }, Value::Int(value)) => (min..=max).contains(value),
            (Self::Choice(keywords), Value::Text(text)) => keywords().iter().any(|(keyword, _)| keyword == text),
            (Self::Text(check), Value::Text(text)) => (check.is_allowed)(text),
            (Self::List(check), Value::List(texts)) => {
                texts.len() <= MAX_LIST && texts.iter().all(|text| (check.is_allowed)(text))
            }
            _ => false,
        };
        if is_allowed { Ok(value) } else { Err(self.bad_value()) }
    }

    fn bad_value(self) -> BadValue {
        BadValue { allowed: self.text() }
    }
}

impl Translatable for Kind {
    /// Describes the allowed values.
    fn text(&self) -> Text {
        match self {
            Self::Bool => text!("true or false"),
            Self::Int { min, max } => text!("an integer from {min} to {max}"),
            Self::Choice(keywords) => Text::untranslated(
                keywords()
                    .iter()
                    .map(|(keyword, _)| *keyword)
                    .collect::<Vec<_>>()
                    .join(", "),
            ),
            Self::Text(check) => check.allowed.text(),
            Self::List(check) => text!("a list of {what}", what = check.allowed),
        }
    }
}

i18n::impl_display!(Kind, BadValue);

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.allowed.0)
    }
}

fn split_list(text: &str) -> Vec<String> {
    text.split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Check = Check {
        allowed: StaticText("words of one to three letters"),
        is_allowed: |text| (1..=3).contains(&text.len()),
    };

    fn check(kind: Kind, text: &str, expected: impl Into<Option<Value>>) {
        let expected = expected.into();
        assert_eq!(kind.parse(text).ok(), expected, "{kind}: {text:?}");
    }

    #[test]
    fn values_are_parsed_and_checked() {
        let int = Kind::Int { min: -1, max: 10 };
        let choice = Kind::Choice(|| ["bounce", "drop"].map(|word| (word, StaticText(word))).into());
        let texts = |list: &[&str]| Some(Value::List(list.iter().map(|text| (*text).to_owned()).collect()));
        check(Kind::Bool, "true", Some(Value::Bool(true)));
        check(Kind::Bool, "yes", None);
        check(int, "-1", Some(Value::Int(-1)));
        check(int, "10", Some(Value::Int(10)));
        check(int, "11", None);
        check(int, "ten", None);
        check(int, "", None);
        check(choice, "drop", Some(Value::Text("drop".into())));
        check(choice, "Drop", None);
        check(Kind::Text(SHORT), "abc", Some(Value::Text("abc".into())));
        check(Kind::Text(SHORT), "abcd", None);
        check(Kind::List(SHORT), "", texts(&[]));
        check(Kind::List(SHORT), "a, b,c", texts(&["a", "b", "c"]));
        check(Kind::List(SHORT), "a,abcd", None);
    }

    #[test]
    fn value_of_wrong_type_is_rejected() {
        for (kind, value) in [
            (Kind::Bool, Value::Text("true".into())),
            (Kind::Int { min: 0, max: 9 }, Value::Text("5".into())),
            (Kind::Text(SHORT), Value::Int(5)),
            (Kind::List(SHORT), Value::Text("a".into())),
        ] {
            assert!(kind.validate(value.clone()).is_err(), "{kind}: {value:?}");
        }
    }

    #[test]
    fn error_lists_allowed_values() {
        let rejection = Kind::Int { min: 1, max: 5 }
            .parse("9")
            .map_err(|rejection| rejection.to_string());
        assert_eq!(
            rejection,
            Err("this setting accepts only an integer from 1 to 5".to_owned())
        );
    }
}
