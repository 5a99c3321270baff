//! Generates the reference of the manual from the running program. The committed pages are the snapshots of what
//! operators and their scripts rely on: commands, configuration keys, properties and the REST API.

mod commands;
mod deprecated_names;
mod rest;
mod revocation;
mod settings;

use std::{os::unix::process::CommandExt as _, process::Command};

use anyhow::Result;
use testkit::snapshot;
use tests::support::{child, markdown::CHAPTERS, tools};

/// Compares a page of the reference with the text that it should have.
#[track_caller]
fn check_page(name: &str, text: &str) {
    let page = format!("{}\n\n{}\n", snapshot::HEADER, text.trim_end());
    snapshot::check(&format!("{CHAPTERS}/reference/{name}"), &page);
}

/// Output of a command that sees no configuration.
fn hearth(arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(tools::hearth()?);
    child::run(command.arg0("hearth").args(arguments).env_clear(), "")
}

/// A description as Markdown in one line, which also fits into a table. Code in backticks stays code.
fn prose(text: &str) -> String {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let escape = |(index, piece): (usize, &str)| match index % 2 {
        0 => piece.replace('<', "&lt;").replace('*', "\\*").replace(" _", " \\_"),
        _ => piece.to_owned(),
    };
    let pieces: Vec<String> = text.split('`').enumerate().map(escape).collect();
    pieces.join("`").replace('|', "\\|")
}

fn effect_list(effects: &[ops::Effect]) -> String {
    effects.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
