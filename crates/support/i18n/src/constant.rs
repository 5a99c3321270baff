//! Fixed texts in constants.

use std::fmt::{self, Display};

use serde::Serialize;

use crate::{Text, Translatable};

/// A text without values that can be copied, for constants and tables: `StaticText("IP addresses")`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct StaticText(pub &'static str);

impl Display for StaticText {
    /// The text in English.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.0)
    }
}

impl Translatable for StaticText {
    fn text(&self) -> Text {
        Text::new(self.0)
    }
}

impl From<StaticText> for Text {
    fn from(text: StaticText) -> Self {
        Self::new(text.0)
    }
}
