//! Conversion of the values in `text!`. A value that is [`Translatable`] stays a message; any other value becomes a
//! string.
//!
//! Both traits have a method `value`, which is called on `&Part`. The compiler prefers [`AsText`], which needs no
//! further reference, and takes [`AsPlain`] where `AsText` is not implemented.

use std::fmt::Display;

use crate::{Translatable, Value};

/// A value of `text!`.
pub struct Part<T>(pub T);

/// Conversion of values that can be translated.
pub trait AsText {
    /// The value as a message.
    fn value(&self) -> Value;
}

/// Conversion of all other values.
pub trait AsPlain {
    /// The value as a string.
    fn value(&self) -> Value;
}

impl<T: Translatable> AsText for Part<&T> {
    fn value(&self) -> Value {
        Value::Text(self.0.text())
    }
}

impl<T: Display + ?Sized> AsPlain for &Part<&T> {
    fn value(&self) -> Value {
        Value::Plain(self.0.to_string())
    }
}

/// Converts a value of `text!`.
#[doc(hidden)]
#[macro_export]
macro_rules! value {
    ($value:expr) => {{
        #[allow(unused_imports)]
        use $crate::convert::{AsPlain as _, AsText as _};
        (&$crate::convert::Part(&$value)).value()
    }};
}
