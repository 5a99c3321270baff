//! Configuration errors, with messages that suggest a fix.

use std::fmt;

use base::aliases::Alias;
use i18n::StaticText;

use super::Origin;

/// A configuration error and the location that caused it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub(super) origin: Origin,
    pub(super) kind: ProblemKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ProblemKind {
    /// The key does not exist. `nearest` is the closest valid name.
    UnknownKey { name: String, nearest: Option<String> },
    /// The pinned property does not exist. `nearest` is the closest valid name.
    UnknownProperty { name: String, nearest: Option<String> },
    /// The value has the wrong type or is out of range.
    BadValue {
        name: String,
        value: String,
        allowed: String,
    },
    /// One source sets both the singular and the plural form of a key.
    Duplicate { name: &'static str, singular: &'static str },
    /// The key `name` is set without `missing`, which it requires.
    MissingRequiredKey { name: &'static str, missing: &'static str },
    /// A list that requires at least one entry is empty.
    Empty { name: &'static str },
    /// The configured database does not support a pinned property's value.
    Unsupported {
        name: String,
        value: String,
        reason: StaticText,
    },
    /// The source cannot be read, is not UTF-8, or is not TOML.
    Unreadable(String),
    /// One source uses both a deprecated name and its replacement.
    OldAndNewName(&'static Alias),
}

/// All errors found in a configuration, displayed one per line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problems(pub Vec<Problem>);

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.origin, self.kind)
    }
}

/// Returns whether `name` is `key` with an extra section prefix. This is an easy mistake in TOML, where every key after
/// a header such as `[database]` belongs to that section.
pub(super) fn is_in_section(name: &str, key: &str) -> bool {
    name.strip_suffix(key).is_some_and(|section| section.ends_with('.'))
}

impl fmt::Display for ProblemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownKey { name, nearest } => {
                write!(
                    f,
                    "unknown key {name}{}",
                    hint(nearest.as_deref(), "`hearth config sample` shows all keys")
                )?;
                match nearest {
                    Some(key) if is_in_section(name, key) => f.write_str(" Move it above the first [section] header"),
                    _ => Ok(()),
                }
            }
            Self::UnknownProperty { name, nearest } => {
                let list = "`hearth property list` shows all properties";
                write!(f, "unknown property {name}{}", hint(nearest.as_deref(), list))
            }
            Self::BadValue { name, value, allowed } => {
                write!(f, "{name} = {value} is not allowed (expected: {allowed})")
            }
            Self::Duplicate { name, singular } => {
                write!(f, "{singular} and {name} are the same key: set only one of them")
            }
            Self::MissingRequiredKey { name, missing } => write!(f, "{name} requires {missing}: set both or neither"),
            Self::Empty { name } => write!(f, "{name} must not be empty"),
            Self::Unsupported { name, value, reason } => write!(f, "{name} = {value} is not supported: {reason}"),
            Self::Unreadable(reason) => f.write_str(reason),
            Self::OldAndNewName(Alias { old, new, .. }) => {
                write!(f, "`{old}` is a deprecated name for `{new}`; set only one of them")
            }
        }
    }
}

fn hint(nearest: Option<&str>, otherwise: &str) -> String {
    match nearest {
        Some(nearest) => format!("; did you mean {nearest}?"),
        None => format!("; {otherwise}"),
    }
}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, problem) in self.0.iter().enumerate() {
            if i > 0 {
                writeln!(f)?;
            }
            problem.fmt(f)?;
        }
        Ok(())
    }
}

impl std::error::Error for Problems {}
