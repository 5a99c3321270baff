//! Output of commands: text, or JSON with `--json`.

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
    /// Prints a result: as JSON, or as its printout.
    ///
    /// # Errors
    /// If the printout says that the command has failed.
    pub fn print(self, result: &impl Serialize, printout: impl Into<Printout>) -> Result<(), Failure> {
        let Printout {
            text,
            json,
            note,
            failure,
        } = printout.into();
        let whole = || serde_json::to_string_pretty(result).expect("printed values have string keys only");
        let text = if self.is_json { json.unwrap_or_else(whole) } else { text };
        // Errors are ignored: the reader may have closed the pipe (`| head`).
        if !text.is_empty() {
            let _ = writeln!(io::stdout(), "{text}");
        }
        if let Some(note) = note {
            eprintln!("hearth: {note}");
        }
        failure.map_or(Ok(()), |why| Err(Failure::Operation(why)))
    }

    /// Prints a table, or its entries as JSON.
    ///
    /// # Errors
    /// Never; the result is that of the command.
    pub fn table<T: Serialize, const N: usize>(
        self,
        entries: &[T],
        headings: [&str; N],
        row: impl Fn(&T) -> [String; N],
    ) -> Result<(), Failure> {
        self.print(&(), Printout::table(entries, headings, row))
    }
}
