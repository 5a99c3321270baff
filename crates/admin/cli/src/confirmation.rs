//! Confirmation by the user, before something is deleted.

use std::io::{self, BufRead, IsTerminal, Write};

use clap::Args;

use super::Failure;

/// Option that replaces the confirmation.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Confirmation {
    /// Do not ask before it is done.
    #[arg(long)]
    yes: bool,
}

impl Confirmation {
    /// Asks on the terminal.
    ///
    /// # Errors
    /// If the answer is not yes, or there is no terminal.
    pub fn require(self, question: &str) -> Result<(), Failure> {
        if self.yes {
            return Ok(());
        }
        if !io::stdin().is_terminal() {
            let hint = format!("{question} There is no terminal to ask: give --yes");
            return Err(Failure::Usage(hint));
        }
        eprint!("{question} [y/N] ");
        let _ = io::stderr().flush();
        let mut answer = String::new();
        let read = io::stdin().lock().read_line(&mut answer);
        match read {
            Ok(_) if is_yes(&answer) => Ok(()),
            _ => Err(Failure::Operation("nothing was done".to_owned())),
        }
    }
}

fn is_yes(answer: &str) -> bool {
    ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
}

#[cfg(test)]
mod tests {
    use super::is_yes;

    #[test]
    fn only_a_clear_yes_counts() {
        for (answer, expected) in [
            ("y\n", true),
            (" Yes \n", true),
            ("", false),
            ("n\n", false),
            ("yo\n", false),
        ] {
            assert_eq!(is_yes(answer), expected, "{answer:?}");
        }
    }
}
