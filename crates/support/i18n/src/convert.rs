//! Argument conversion for `text!`. [`Translatable`] arguments become nested messages, and all others become strings.
//!
//! This uses autoref specialization: both traits define a `value` method, which is called on `&Part`. Method resolution
//! prefers [`AsText`], which needs no extra reference, and falls back to [`AsPlain`].

use std::fmt::Display;

use crate::{Translatable, Value};

/// Wraps a `text!` argument for method dispatch.
pub struct Part<T>(pub T);

/// The preferred conversion, for translatable arguments.
pub trait AsText {
    /// Converts the argument to a nested message.
    fn value(&self) -> Value;
}

/// The fallback conversion, for any `Display` argument.
pub trait AsPlain {
    /// Converts the argument to a plain string.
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

/// Converts a `text!` argument to a `Value`.
#[doc(hidden)]
#[macro_export]
macro_rules! value {
    ($value:expr) => {{
        #[allow(unused_imports)]
        use $crate::convert::{AsPlain as _, AsText as _};
        (&$crate::convert::Part(&$value)).value()
    }};
}
