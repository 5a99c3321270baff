//! Confirmation prompts for destructive commands.

use std::io::{self, BufRead, IsTerminal, Write};

use clap::Args;

use super::Failure;

/// The `--yes` flag, which skips the confirmation prompt.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Confirmation {
    /// Do not prompt for confirmation.
    #[arg(long)]
    yes: bool,
}

impl Confirmation {
    /// Prompts on the terminal, unless `--yes` was passed.
    ///
    /// # Errors
    /// Fails if the user declines or standard input is not a terminal.
    pub fn require(self, question: &str) -> Result<(), Failure> {
        if self.yes {
            return Ok(());
        }
        if !io::stdin().is_terminal() {
            let hint = format!("{question} Cannot prompt without a terminal: pass --yes");
            return Err(Failure::Usage(hint));
        }

        eprint!("{question} [y/N] ");
        let _ = io::stderr().flush();
        let mut response = String::new();
        let read = io::stdin().lock().read_line(&mut response);
        match read {
            Ok(_) if is_yes(&response) => Ok(()),
            _ => Err(Failure::Operation("aborted; no changes were made".to_owned())),
        }
    }
}

fn is_yes(response: &str) -> bool {
    ["y", "yes"].contains(&response.trim().to_lowercase().as_str())
}

#[cfg(test)]
mod tests {
    use super::is_yes;

    #[test]
    fn only_y_or_yes_confirms() {
        for (response, expected) in [
            ("y\n", true),
            (" Yes \n", true),
            ("", false),
            ("n\n", false),
            ("yo\n", false),
        ] {
            assert_eq!(is_yes(response), expected, "{response:?}");
        }
    }
}
