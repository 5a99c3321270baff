//! The command-line interface, `hearth NOUN VERB`. Each command calls the REST API and prints the result.
//!
//! Most commands are generated from operations that implement [`ops::Command`]. This crate adds hand-written commands,
//! one module per noun, for those that stream, prompt, read files or combine several operations.
//!
//! - `tree`: the command tree.
//! - `short_names`: expands `alice` to `alice@example.org`.
//! - `client`: the REST client.
//! - `output`: text and JSON output.
//! - `confirmation`, `password`: interactive prompts.

mod account;
mod archive;
mod audit;
mod auth_backend;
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
mod property;
mod room;
mod short_names;
mod status;
mod token;
mod transfer;
mod tree;
mod xep0227;

use std::process::ExitCode;

pub use client::{Client, Connection};
pub use confirmation::Confirmation;
pub use output::Output;
pub use short_names::expand_short_names;
pub use tree::Commands;

/// An error that aborts a command.
#[derive(Debug)]
pub enum Failure {
    /// The operation failed: exit status 1.
    Operation(String),
    /// The arguments or configuration are invalid, or the database is incompatible: exit status 2.
    Usage(String),
}

impl Failure {
    /// Prints the error to standard error and returns the exit code.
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
