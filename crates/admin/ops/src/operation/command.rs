//! The CLI side of an operation, and helpers for formatting its output. The `cli` crate runs the commands.

use clap::Args;
use jiff::Timestamp;
use serde::Serialize;

use super::Operation;

/// Widest table column, in characters. A longer cell overflows in its own row instead of widening the others.
const MAX_COLUMN_WIDTH: usize = 64;

/// An operation exposed as a CLI command.
///
/// The request's fields become arguments and flags. For a paginated list, the CLI fetches every page.
pub trait Command: Operation + Args {
    /// The subcommand path after `hearth`, joined with dots, such as `room.release`.
    const COMMAND: &str = Self::NAME;
    /// Whether the command requires a running server. If not, it falls back to accessing the database directly.
    const NEEDS_SERVER: bool = false;

    /// Returns a usage error that clap cannot detect, if any. The CLI then exits with status 2.
    fn usage_error(&self) -> Option<&str> {
        None
    }

    /// Returns a warning to print on standard error if the command succeeds while the server is stopped.
    fn offline_warning(&self) -> Option<&str> {
        None
    }

    /// Formats the result as human-readable output.
    fn print(&self, output: &Self::Output) -> Printout;
}

/// A command's output. Plain strings convert with `into()`.
#[derive(Debug, Default)]
pub struct Printout {
    /// The text for standard output.
    pub text: String,
    /// The output for `--json`. If `None`, the whole result is serialized.
    pub json: Option<String>,
    /// A note for standard error.
    pub note: Option<String>,
    /// An error that makes the command fail even though it produced a result.
    pub failure: Option<String>,
}

impl Printout {
    /// Builds a table with one row per entry, flattening each cell to a single line. `--json` prints the entries
    /// instead.
    pub fn table<T: Serialize, const N: usize>(
        entries: &[T],
        headings: [&str; N],
        row: impl Fn(&T) -> [String; N],
    ) -> Self {
        let rows: Vec<Vec<String>> = entries.iter().map(|entry| row(entry).into()).collect();
        Self::from(format_table(&headings, &rows)).with_json(&entries)
    }

    /// Builds a list of aligned `name: value` lines.
    #[must_use]
    pub fn details(lines: &[(&str, String)]) -> Self {
        let line = |(name, value): &(&str, String)| format!("{:18} {}", format!("{name}:"), one_line(value));
        lines.iter().map(line).collect()
    }

    /// Overrides the `--json` output.
    #[must_use]
    pub fn with_json(self, value: &impl Serialize) -> Self {
        let json = serde_json::to_string_pretty(value).expect("printed values have string keys only");
        Self {
            json: Some(json),
            ..self
        }
    }

    /// Sets an optional note for standard error.
    #[must_use]
    pub fn with_note(self, note: Option<impl Into<String>>) -> Self {
        Self {
            note: note.map(Into::into),
            ..self
        }
    }

    /// Makes the command fail after printing its result, if `failure` is `Some`.
    #[must_use]
    pub fn with_failure(self, failure: Option<impl Into<String>>) -> Self {
        Self {
            failure: failure.map(Into::into),
            ..self
        }
    }
}

impl From<String> for Printout {
    fn from(text: String) -> Self {
        Self {
            text,
            ..Self::default()
        }
    }
}

impl From<&str> for Printout {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

/// Joins the strings with newlines.
impl FromIterator<String> for Printout {
    fn from_iter<I: IntoIterator<Item = String>>(lines: I) -> Self {
        lines.into_iter().collect::<Vec<_>>().join("\n").into()
    }
}

fn format_table(headings: &[&str], rows: &[Vec<String>]) -> String {
    let headings = headings.iter().map(|heading| (*heading).to_owned()).collect();
    let rows = rows.iter().map(|row| row.iter().map(|cell| one_line(cell)).collect());
    let rows: Vec<Vec<String>> = std::iter::once(headings).chain(rows).collect();
    let width = |column: usize| {
        let lengths = rows.iter().map(|row| row[column].chars().count());
        lengths.filter(|length| *length <= MAX_COLUMN_WIDTH).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..rows[0].len()).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}"));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Replaces line breaks and other control characters with spaces, so that user input cannot forge extra lines.
#[must_use]
pub fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Formats an optional value for a table cell, using a dash for `None`.
#[must_use]
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Formats a boolean for a table cell.
#[must_use]
pub fn yes_or_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

/// Formats a timestamp for display, in UTC with one-second precision.
#[must_use]
pub fn format_timestamp(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M:%SZ").to_string()
}

/// Parses an RFC 3339 timestamp, or a date, which is taken as midnight UTC.
///
/// # Errors
/// Fails if `text` is in neither format.
pub fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    let time: Result<Timestamp, _> = text.parse().or_else(|_| format!("{text}T00:00:00Z").parse());
    time.map_err(|_| "expected a date such as 2027-01-31, or a time such as 2027-01-31T12:00:00Z")
}

/// Formats one CSV record (RFC 4180), including the line ending.
#[must_use]
pub fn csv_line(fields: &[&str]) -> String {
    fields
        .iter()
        .map(|field| quote_csv_field(field))
        .collect::<Vec<_>>()
        .join(",")
        + "\r\n"
}

/// Quotes a CSV field. Prefixes an apostrophe if a spreadsheet might otherwise evaluate the field as a formula.
fn quote_csv_field(field: &str) -> String {
    let looks_like_formula = field
        .trim_start()
        .starts_with(['=', '+', '-', '@', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}'])
        || field.starts_with(['\t', '\r', '\n']);
    let guard = if looks_like_formula { "'" } else { "" };
    format!("\"{guard}{}\"", field.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::{format_table, quote_csv_field};

    #[test]
    fn long_cell_does_not_widen_other_rows() {
        let rows = ["x".repeat(70_000), "y".to_owned()].map(|cell| vec![cell, "end".to_owned()]);
        assert_eq!(format_table(&["A", "B"], &rows).lines().last(), Some("y  end"));
    }

    #[test]
    fn fields_are_quoted_and_never_run_as_formulas() {
        for (field, expected) in [
            ("plain, text", "\"plain, text\""),
            ("a \"b\"", "\"a \"\"b\"\"\""),
            ("=1+1", "\"'=1+1\""),
            ("+1", "\"'+1\""),
            ("-1", "\"'-1\""),
            ("@SUM(A1)", "\"'@SUM(A1)\""),
            (" =1", "\"' =1\""),
            ("\t=1", "\"'\t=1\""),
            ("\u{ff1d}1", "\"'\u{ff1d}1\""),
            ("\",=1", "\"\"\",=1\""),
            ("", "\"\""),
        ] {
            assert_eq!(quote_csv_field(field), expected, "{field}");
        }
    }
}
