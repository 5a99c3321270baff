//! Generates the command reference from `--help` output.

use std::fmt::Write as _;

use anyhow::{Context as _, Result};

use super::{check_page, hearth, prose};

const INTRODUCTION: &str = "\
# Commands

This CLI reference is generated from `--help`. Every command accepts the global options listed under `hearth` and the
configuration flags listed under `hearth run`. The exit status is 0 on success, 1 on failure, and 2 on a usage or
configuration error. If the server has only one virtual host, you can use [short names](../accounts.md#short-names).

";

/// Indentation of a description that is on its own line in help output. Names are always indented less.
const DESCRIPTION_INDENT: usize = 10;

/// A subcommand, argument or option parsed from help output.
struct Entry {
    is_command: bool,
    name: String,
    description: String,
}

#[test]
fn snapshot() -> Result<()> {
    let mut page = INTRODUCTION.to_owned();
    describe(&[], &[], &mut page)?;
    check_page("commands.md", &page);
    Ok(())
}

/// Appends a command and its subcommands to `page`, omitting the global options in `common`.
fn describe(words: &[&str], common: &[&str], page: &mut String) -> Result<()> {
    let help = match words {
        [] => hearth(&["commands"])?,
        _ => hearth(&[words, &["--help"]].concat())?,
    };
    let (about, rest) = help.split_once("Usage: ").context("help output has no usage line")?;
    let (usage, lists) = rest.split_once("\n\n").unwrap_or((rest, ""));
    let name = [&["hearth"], words].concat().join(" ");
    writeln!(page, "{} {name}\n", if words.len() < 2 { "##" } else { "###" })?;
    for paragraph in about.split_terminator("\n\n") {
        writeln!(page, "{}\n", prose(paragraph))?;
    }
    let usage: Vec<&str> = usage.lines().map(str::trim).collect();
    writeln!(page, "```text\n{}\n```\n", usage.join("\n"))?;

    let (commands, mut options): (Vec<Entry>, Vec<Entry>) = entries(lists).into_iter().partition(|it| it.is_command);
    options.retain(|option| !common.contains(&option.name.as_str()));
    if !options.is_empty() {
        page.push_str("| Argument or option | Description |\n|---|---|\n");
        for option in &options {
            let lines: Vec<String> = option.description.trim().lines().map(prose).collect();
            writeln!(
                page,
                "| `{}` | {} |",
                option.name.replace('|', "\\|"),
                lines.join("<br>")
            )?;
        }
        page.push('\n');
    }
    let own: Vec<&str> = options.iter().map(|option| option.name.as_str()).collect();
    let common = if words.is_empty() { &own[..] } else { common };
    for command in commands.iter().filter(|command| command.name != "help") {
        describe(&[words, &[command.name.as_str()]].concat(), common, page)?;
    }
    Ok(())
}

fn entries(lists: &str) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut is_command: bool = false;
    for line in lists.lines().filter(|line| !line.trim().is_empty()) {
        let text = line.trim_start();
        match (line.len() - text.len(), entries.last_mut()) {
            (0, _) => is_command = text == "Commands:",
            (DESCRIPTION_INDENT.., Some(entry)) => entry.description += &format!("\n{text}"),
            _ => {
                let (name, description) = text.split_once("  ").unwrap_or((text, ""));
                entries.push(Entry {
                    is_command,
                    name: name.to_owned(),
                    description: description.to_owned(),
                });
            }
        }
    }
    entries
}
