//! Errors in a configuration, with messages that say how to fix them.

use std::fmt;

use base::aliases::Alias;
use i18n::StaticText;

use super::Origin;

/// One error and its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub(super) origin: Origin,
    pub(super) kind: ProblemKind,
}

/// Kind of error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ProblemKind {
    /// No key has this name.
    UnknownKey { name: String, nearest: Option<String> },
    /// No system property has this name.
    UnknownProperty { name: String, nearest: Option<String> },
    /// The value is not of the key's kind.
    BadValue {
        name: String,
        value: String,
        allowed: String,
    },
    /// Both names of a key were used in one source.
    Twice { name: &'static str, singular: &'static str },
    /// Only one of two keys that belong together.
    WithoutPartner { name: &'static str, missing: &'static str },
    /// An empty list that must have at least one entry.
    Empty { name: &'static str },
    /// A pinned property that is not possible with this database.
    Impossible {
        name: String,
        value: String,
        why: StaticText,
    },
    /// The source cannot be read, is not UTF-8, or is not TOML.
    Unreadable(String),
    /// One source uses both a deprecated name and its replacement.
    OldAndNewName(&'static Alias),
}

/// All errors of a configuration, reported together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problems(pub Vec<Problem>);

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.origin, self.kind)
    }
}

/// Whether a name is this key in a section. In TOML, a key below the line `[database]` belongs to that section.
pub(super) fn is_in_section(name: &str, key: &str) -> bool {
    name.strip_suffix(key).is_some_and(|section| section.ends_with('.'))
}

impl fmt::Display for ProblemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownKey { name, nearest } => {
                write!(
                    f,
                    "there is no key {name}{}",
                    hint(nearest.as_deref(), "`hearth config sample` shows all keys")
                )?;
                match nearest {
                    Some(key) if is_in_section(name, key) => {
                        f.write_str(" Write it above the first line with a [section]")
                    }
                    _ => Ok(()),
                }
            }
            Self::UnknownProperty { name, nearest } => {
                let list = "`hearth property list` shows all properties";
                write!(f, "there is no property {name}{}", hint(nearest.as_deref(), list))
            }
            Self::BadValue { name, value, allowed } => {
                write!(f, "{name} = {value} is not allowed (expected: {allowed})")
            }
            Self::Twice { name, singular } => write!(f, "{singular} and {name} mean the same: give only one of them"),
            Self::WithoutPartner { name, missing } => write!(f, "{name} needs {missing}: set both or neither"),
            Self::Empty { name } => write!(f, "{name} is empty: give at least one"),
            Self::Impossible { name, value, why } => write!(f, "{name} = {value} is not possible: {why}"),
            Self::Unreadable(why) => f.write_str(why),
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
