//! The commands, from their `--help`.

use std::fmt::Write as _;

use anyhow::{Context as _, Result};

use super::{check_page, hearth, prose};

const INTRODUCTION: &str = "\
# Commands

This page has the same text as `--help`. The options of `hearth` itself, and the flags of the configuration under `hearth run`,
work with every command. The exit status is 0 for success, 1 for failure, and 2 for wrong usage or configuration. On a server with
one host, [names may be short](../accounts.md#short-names).

";

/// In a help text, names have less indentation than this. Descriptions that have a line of their own have this much.
const DESCRIPTION_INDENT: usize = 10;

/// A command, an argument or an option in a help text.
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

/// Adds a command and its subcommands to the page, without the options that all commands have.
fn describe(words: &[&str], common: &[&str], page: &mut String) -> Result<()> {
    let help = match words {
        [] => hearth(&["commands"])?,
        _ => hearth(&[words, &["--help"]].concat())?,
    };
    let (about, rest) = help.split_once("Usage: ").context("the help has no usage")?;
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
        page.push_str("| argument or option | meaning |\n|---|---|\n");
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
    let (mut entries, mut is_command): (Vec<Entry>, bool) = (Vec::new(), false);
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
