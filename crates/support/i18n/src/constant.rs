//! Translatable string constants.

use std::fmt::{self, Display};

use serde::Serialize;

use crate::{Text, Translatable};

/// A `Copy` message without arguments, for use in constants and tables: `StaticText("IP addresses")`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct StaticText(pub &'static str);

impl Display for StaticText {
    /// Writes the English text, honoring width and alignment.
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
