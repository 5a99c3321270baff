//! Generates the manual's reference pages from the binary. The committed pages double as snapshots of the interfaces
//! that operators and scripts depend on: commands, configuration keys, properties and the REST API.

mod commands;
mod deprecated_names;
mod rest;
mod revocation;
mod settings;

use std::{os::unix::process::CommandExt as _, process::Command};

use anyhow::Result;
use testkit::snapshot;
use tests::support::{child, markdown::CHAPTERS, tools};

/// Checks a committed reference page against its generated `text`.
#[track_caller]
fn check_page(name: &str, text: &str) {
    let page = format!("{}\n\n{}\n", snapshot::HEADER, text.trim_end());
    snapshot::check(&format!("{CHAPTERS}/reference/{name}"), &page);
}

/// Runs `hearth` with an empty environment and returns its output.
fn hearth(arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(tools::hearth()?);
    child::run(command.arg0("hearth").args(arguments).env_clear(), "")
}

/// Escapes a description as single-line Markdown that is safe in a table cell, preserving code spans.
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
