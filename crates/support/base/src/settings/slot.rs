//! Conversions between values and the fields of settings.

use std::{fmt::Display, net::SocketAddr, path::PathBuf, str::FromStr, time::Duration};

use i18n::StaticText;

use crate::settings::{Kind, Value};

/// A typed field that converts from and to [`Value`].
pub trait Slot {
    /// The value of the field.
    fn get(&self) -> Value;

    /// Changes the field. `None` if the value does not fit its type.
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

macro_rules! whole_numbers {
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

whole_numbers!(u8, u16, u32, u64, usize);

/// Whole seconds.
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

/// Empty text is `None`.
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

/// Empty text is `None`.
impl Slot for Option<PathBuf> {
    fn get(&self) -> Value {
        Value::Text(self.as_ref().map(|path| path.display().to_string()).unwrap_or_default())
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
        printed(self)
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        AsList(self).set(value)
    }
}

impl Slot for Vec<SocketAddr> {
    fn get(&self) -> Value {
        printed(self)
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        AsList(self).set(value)
    }
}

/// A field that is printed and parsed as text.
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

/// A list whose entries are printed and parsed as text.
pub struct AsList<'a, T>(pub &'a mut Vec<T>);

impl<T: FromStr + Display> Slot for AsList<'_, T> {
    fn get(&self) -> Value {
        printed(self.0)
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

fn printed(entries: &[impl Display]) -> Value {
    Value::List(entries.iter().map(ToString::to_string).collect())
}

/// An enum that a property chooses from.
pub trait Choice: Copy + PartialEq + 'static {
    /// Every variant, with its word in the property and its label in forms.
    const ALL: &[(Self, &str, StaticText)];
}

impl<T: Choice> Slot for T {
    fn get(&self) -> Value {
        let found = T::ALL.iter().find(|(variant, ..)| variant == self);
        Value::Text(found.map_or("", |(_, word, _)| word).to_owned())
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        (*self, _, _) = *T::ALL.iter().find(|(_, word, _)| value.as_text() == Some(word))?;
        Some(())
    }
}

/// A type that says by itself which values a property allows.
#[diagnostic::on_unimplemented(
    message = "a property of the type `{Self}` needs `range = …`, `text = …` or `list = …`",
    note = "for an enum, implement `base::settings::Choice`"
)]
pub trait Closed {
    /// The allowed values.
    const KIND: Kind;
}

impl Closed for bool {
    const KIND: Kind = Kind::Bool;
}

impl<T: Choice> Closed for T {
    const KIND: Kind = Kind::Choice(|| T::ALL.iter().map(|(_, word, label)| (*word, *label)).collect());
}
