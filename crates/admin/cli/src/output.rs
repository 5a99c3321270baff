//! Command output, as text or (with `--json`) as JSON.

use std::io::{self, Write};

use ops::Printout;
use serde::Serialize;

use crate::Failure;

/// Output format.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    /// Whether the command prints JSON.
    pub is_json: bool,
}

impl Output {
    /// Prints `result` as JSON or `printout` as text, depending on the format.
    ///
    /// # Errors
    /// Returns the printout's failure, if it has one.
    pub fn print(self, result: &impl Serialize, printout: impl Into<Printout>) -> Result<(), Failure> {
        let Printout {
            text,
            json,
            note,
            failure,
        } = printout.into();
        let result_json = || serde_json::to_string_pretty(result).expect("printed values have string keys only");
        let text = if self.is_json {
            json.unwrap_or_else(result_json)
        } else {
            text
        };
        // Errors are ignored: the reader may have closed the pipe (`| head`).
        if !text.is_empty() {
            let _ = writeln!(io::stdout(), "{text}");
        }
        if let Some(note) = note {
            eprintln!("hearth: {note}");
        }
        failure.map_or(Ok(()), |message| Err(Failure::Operation(message)))
    }

    /// Prints a table, or its entries as JSON.
    ///
    /// # Errors
    /// Never fails. Returns a `Result` so that it can be a command's final expression.
    pub fn table<T: Serialize, const N: usize>(
        self,
        entries: &[T],
        headings: [&str; N],
        row: impl Fn(&T) -> [String; N],
    ) -> Result<(), Failure> {
        self.print(&(), Printout::table(entries, headings, row))
    }
}
