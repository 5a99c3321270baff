//! The command line: `hearth NOUN VERB`. A command sends requests to the REST API, and prints the result.
//!
//! Most commands are not here: an operation in `ops` that implements [`ops::Command`] is one. This crate has those that
//! stream, ask, read files, or need several operations.
//!
//! | to find | look in |
//! |---|---|
//! | the nouns, and all commands together | `tree` |
//! | `alice` for `alice@example.org` | `short_names` |
//! | the connection with the REST API | `client` |
//! | text and JSON on standard output | `output` |
//! | questions on the terminal | `confirmation`, `password` |
//! | the hand-made commands of a noun | the file of this noun |

mod account;
mod archive;
mod audit;
mod backup;
mod certificate;
mod client;
mod cluster;
mod compliance;
mod confirmation;
mod group;
mod host;
mod import;
mod invite;
mod log;
mod output;
mod password;
mod portable;
mod property;
mod room;
mod short_names;
mod source;
mod status;
mod token;
mod transfer;
mod tree;

use std::process::ExitCode;

pub use client::{Client, Connection};
pub use confirmation::Confirmation;
pub use output::Output;
pub use short_names::with_full_names;
pub use tree::Commands;

/// Error that ends a command.
#[derive(Debug)]
pub enum Failure {
    /// The operation failed: exit status 1.
    Operation(String),
    /// The command line or the configuration is wrong, or the database does not fit: exit status 2.
    Usage(String),
}

impl Failure {
    /// Prints the error on standard error and returns the exit code.
    #[must_use]
    pub fn report(&self) -> ExitCode {
        let (text, status) = match self {
            Self::Operation(text) => (text, 1),
            Self::Usage(text) => (text, 2),
        };
        for line in text.lines() {
            eprintln!("hearth: {line}");
        }
        ExitCode::from(status)
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::Operation(format!("{error:#}"))
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::Operation(error.to_string())
    }
}

impl From<api::Problem> for Failure {
    fn from(problem: api::Problem) -> Self {
        Self::Operation(problem.detail)
    }
}
