//! Conversions between dynamically typed values and settings fields.

use std::{fmt::Display, net::SocketAddr, path::PathBuf, str::FromStr, time::Duration};

use i18n::StaticText;

use crate::settings::{Kind, Value};

/// A typed field that can be read and written as a [`Value`].
pub trait Slot {
    /// Returns the field's current value.
    fn get(&self) -> Value;

    /// Sets the field, or returns `None` if `value` cannot be converted to its type.
    fn set(&mut self, value: &Value) -> Option<()>;
}

impl Slot for bool {
    fn get(&self) -> Value {
        Value::Bool(*self)
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        *self = value.as_bool()?;
        Some(())
    }
}

macro_rules! impl_slot_for_integers {
    ($($number:ty),*) => { $(
        impl Slot for $number {
            fn get(&self) -> Value {
                Value::Int(i64::try_from(*self).unwrap_or(i64::MAX))
            }

            fn set(&mut self, value: &Value) -> Option<()> {
                *self = Self::try_from(value.as_int()?).ok()?;
                Some(())
            }
        }
    )* };
}

impl_slot_for_integers!(u8, u16, u32, u64, usize);

/// Represented as whole seconds.
impl Slot for Duration {
    fn get(&self) -> Value {
        Value::Int(i64::try_from(self.as_secs()).unwrap_or(i64::MAX))
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        *self = Self::from_secs(u64::try_from(value.as_int()?).ok()?);
        Some(())
    }
}

impl Slot for String {
    fn get(&self) -> Value {
        Value::Text(self.clone())
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        value.as_text()?.clone_into(self);
        Some(())
    }
}

/// An empty string represents `None`.
impl Slot for Option<String> {
    fn get(&self) -> Value {
        Value::Text(self.clone().unwrap_or_default())
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        let text = value.as_text()?;
        *self = (!text.is_empty()).then(|| text.to_owned());
        Some(())
    }
}

impl Slot for PathBuf {
    fn get(&self) -> Value {
        Value::Text(self.display().to_string())
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        *self = Self::from(value.as_text()?);
        Some(())
    }
}

/// An empty string represents `None`.
impl Slot for Option<PathBuf> {
    fn get(&self) -> Value {
        Value::Text(self.as_ref().map_or_default(|path| path.display().to_string()))
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        let text = value.as_text()?;
        *self = (!text.is_empty()).then(|| PathBuf::from(text));
        Some(())
    }
}

impl Slot for Vec<PathBuf> {
    fn get(&self) -> Value {
        Value::List(self.iter().map(|path| path.display().to_string()).collect())
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        *self = value.as_list()?.iter().map(PathBuf::from).collect();
        Some(())
    }
}

impl Slot for Vec<String> {
    fn get(&self) -> Value {
        to_list_value(self)
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        AsList(self).set(value)
    }
}

impl Slot for Vec<SocketAddr> {
    fn get(&self) -> Value {
        to_list_value(self)
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        AsList(self).set(value)
    }
}

/// Adapts a field to a string value using `Display` and `FromStr`.
pub struct AsText<'a, T>(pub &'a mut T);

impl<T: FromStr + Display> Slot for AsText<'_, T> {
    fn get(&self) -> Value {
        Value::Text(self.0.to_string())
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        *self.0 = value.as_text()?.parse().ok()?;
        Some(())
    }
}

/// Adapts a `Vec` to a list of strings using `Display` and `FromStr`.
pub struct AsList<'a, T>(pub &'a mut Vec<T>);

impl<T: FromStr + Display> Slot for AsList<'_, T> {
    fn get(&self) -> Value {
        to_list_value(self.0)
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        *self.0 = value
            .as_list()?
            .iter()
            .map(|text| text.parse().ok())
            .collect::<Option<_>>()?;
        Some(())
    }
}

fn to_list_value(entries: &[impl Display]) -> Value {
    Value::List(entries.iter().map(ToString::to_string).collect())
}

/// An enum whose variants are a property's allowed values.
pub trait Choice: Copy + PartialEq + 'static {
    /// Every variant, with its stored keyword and its form label.
    const ALL: &[(Self, &str, StaticText)];
}

impl<T: Choice> Slot for T {
    fn get(&self) -> Value {
        let found = T::ALL.iter().find(|(variant, ..)| variant == self);
        Value::Text(found.map_or("", |(_, keyword, _)| keyword).to_owned())
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        (*self, _, _) = *T::ALL.iter().find(|(_, keyword, _)| value.as_text() == Some(keyword))?;
        Some(())
    }
}

/// A type with a closed set of values, so that its properties need no explicit range or check.
#[diagnostic::on_unimplemented(
    message = "a property of type `{Self}` needs `range = …`, `text = …` or `list = …`",
    note = "for an enum, implement `base::settings::Choice`"
)]
pub trait Enumerable {
    /// The allowed values.
    const KIND: Kind;
}

impl Enumerable for bool {
    const KIND: Kind = Kind::Bool;
}

impl<T: Choice> Enumerable for T {
    const KIND: Kind = Kind::Choice(|| T::ALL.iter().map(|(_, keyword, label)| (*keyword, *label)).collect());
}
