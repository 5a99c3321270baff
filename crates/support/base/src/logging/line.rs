//! Log line sanitization and filtering.

use std::fmt;

use crate::logging::{LogFilter, LogLine, aliases};

/// Length in bytes at which a line is truncated.
const MAX_LINE_BYTES: usize = 2_000;

/// A length-limited log message. Control characters are escaped to prevent terminal injection.
#[derive(Default)]
pub(super) struct LineText(pub(super) String);

/// A log filter with its search text lowercased for case-insensitive matching.
pub(super) struct LineFilter<'a> {
    filter: &'a LogFilter,
    text: String,
}

impl<'a> LineFilter<'a> {
    pub(super) fn new(filter: &'a LogFilter) -> Self {
        Self {
            text: filter.text.to_lowercase(),
            filter,
        }
    }

    pub(super) fn matches(&self, line: &LogLine) -> bool {
        self.filter.level.is_none_or(|level| line.level <= level)
            && aliases::target_contains(&line.target, &self.filter.target)
            && (self.text.is_empty() || line.text.to_lowercase().contains(&self.text))
    }
}

impl fmt::Write for LineText {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        const TRUNCATION_MARKER: &str = " … cut";
        for character in text.chars() {
            if self.0.len() >= MAX_LINE_BYTES {
                // Returning an error stops the formatter, which discards the remaining text.
                if !self.0.ends_with(TRUNCATION_MARKER) {
                    self.0.push_str(TRUNCATION_MARKER);
                }
                return Err(fmt::Error);
            }
            if is_control_or_bidi(character) {
                self.0.extend(character.escape_default());
            } else {
                self.0.push(character);
            }
        }
        Ok(())
    }
}

/// Returns whether a character moves the cursor, ends a line, or changes the text direction (UAX #9).
fn is_control_or_bidi(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use super::*;

    #[test]
    fn control_characters_are_escaped_and_long_lines_truncated() {
        let line = |text: &str| {
            let mut line = LineText::default();
            let _ = line.write_str(text);
            line.0
        };
        assert_eq!(line("a\r\nb\u{1b}[2J\0"), "a\\r\\nb\\u{1b}[2J\\u{0}");
        assert_eq!(
            line("\u{202e}abc\u{2066}\u{2028}\u{200b}"),
            "\\u{202e}abc\\u{2066}\\u{2028}\\u{200b}"
        );
        assert_eq!(line("ünï <b>&"), "ünï <b>&");
        let long = line(&"ü".repeat(MAX_LINE_BYTES));
        assert!(
            long.ends_with(" … cut") && long.len() < MAX_LINE_BYTES + 16,
            "{}",
            long.len()
        );
    }
}
