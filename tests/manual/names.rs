//! Checks that every command, flag, property and configuration key mentioned in the documentation exists, even in
//! examples that no test runs. Names are looked up in the reference pages, which `reference` keeps in sync with the
//! binary.

use std::collections::HashMap;

use anyhow::{Result, ensure};
use storage::events::EventType;
use tests::support::markdown::{self, CHAPTERS, Kind, repository};

/// Suffixes of file and domain names that would otherwise be mistaken for properties.
const IGNORED_SUFFIXES: [&str; 7] = [".example.org", ".gz", ".md", ".pem", ".rs", ".toml", ".yaml"];

/// Prefixes of Openfire properties that resemble ours.
const OPENFIRE_PREFIXES: [&str; 2] = ["mail.smtp.", "sasl.mechs"];

/// Maps each heading on a reference page to the code spans under it.
type Entries = HashMap<String, Vec<String>>;

#[test]
fn documented_commands_and_settings_exist() -> Result<()> {
    let commands = entries("commands.md")?;
    let mut settings = entries("properties.md")?;
    settings.extend(entries("configuration.md")?);
    let mut unknown = Vec::new();
    for document in crate::documents()? {
        // This generated page exists to list the old names.
        if document.ends_with("reference/deprecated-names.md") {
            continue;
        }
        for part in markdown::read(&document)? {
            let mut found = match &part.kind {
                Kind::Code => unknown_commands(&part.text, &commands),
                Kind::Block(kind) if kind.starts_with("sh") => unknown_commands(&part.text, &commands),
                _ => continue,
            };
            found.extend(is_unknown_setting(&part.text, &settings).then(|| part.text.clone()));
            let with_location = |name| format!("{}:{}: {name}", document.display(), part.line);
            unknown.extend(found.into_iter().map(with_location));
        }
    }
    ensure!(unknown.is_empty(), "unknown names:\n{}", unknown.join("\n"));
    Ok(())
}

#[test]
fn unknown_names_are_detected() -> Result<()> {
    let commands = entries("commands.md")?;
    let properties = entries("properties.md")?;
    let valid = "sudo hearth account list --host a --json | grep --count b; hearth --data-dir c check # --d";
    assert_eq!(unknown_commands(valid, &commands), [""; 0]);
    for wrong in ["hearth acount", "hearth account ad b", "A=$(hearth log \\\n --txt b)"] {
        assert_eq!(unknown_commands(wrong, &commands).len(), 1, "{wrong}");
    }
    assert!(is_unknown_setting("muc.archive_day", &properties) && !is_unknown_setting("muc.archive_days", &properties));
    Ok(())
}

fn entries(page: &str) -> Result<Entries> {
    let mut entries = Entries::new();
    let mut heading = String::new();
    for part in markdown::read(&repository(CHAPTERS).join("reference").join(page))? {
        if part.kind == Kind::Heading {
            heading.clone_from(&part.text);
        }
        entries.entry(heading.clone()).or_default().push(part.text);
    }
    Ok(entries)
}

/// Returns the `hearth` invocations in shell code that use an unknown subcommand or flag.
fn unknown_commands(code: &str, commands: &Entries) -> Vec<String> {
    let code = code.replace("\\\n", " ");
    let lines = code.lines().filter_map(|line| line.split(" #").next());
    let found = lines.flat_map(|line| line.split(['|', ';', '&', '(', ')']));
    let found = found.map(|command| command.trim().trim_start_matches("sudo "));
    let ours = found.filter(|command| command.starts_with("hearth "));
    let unknown = ours.filter(|command| !is_known_command(command, commands));
    unknown.map(str::to_owned).collect()
}

fn is_known_command(command: &str, commands: &Entries) -> bool {
    let mut name = "hearth".to_owned();
    let mut words = command.split_whitespace().skip(1).peekable();
    while let Some(word) = words.next_if(|word| commands.contains_key(&format!("{name} {word}"))) {
        name = format!("{name} {word}");
    }
    let has_subcommands = commands.keys().any(|other| other.starts_with(&format!("{name} ")));
    // `hearth backup` takes either a subcommand or a file name.
    let is_subcommand = |word: &&str| word.starts_with(|ch: char| ch.is_ascii_lowercase()) && !word.contains('.');
    let options = || {
        commands[&name]
            .iter()
            .chain(&commands["hearth"])
            .chain(&commands["hearth run"])
    };
    let is_known = |flag: &str| options().any(|option| option.split([' ', ',']).any(|word| word == flag));
    !(has_subcommands && words.peek().is_some_and(is_subcommand))
        && words.filter(|word| word.starts_with("--")).all(is_known)
}

/// Returns whether `code` looks like a property or configuration key in a known section but does not exist.
/// Event types such as `push.requested` have the same form.
fn is_unknown_setting(code: &str, settings: &Entries) -> bool {
    let name = code.split(" = ").next().unwrap_or(code);
    if name.ends_with('.') {
        return false;
    }
    let Some((section, _)) = name.split_once('.') else {
        return false;
    };
    name.chars().all(|ch| matches!(ch, 'a'..='z' | '0'..='9' | '.' | '_'))
        && settings.keys().any(|known| known.starts_with(&format!("{section}.")))
        && !IGNORED_SUFFIXES.iter().any(|end| name.ends_with(end))
        && !OPENFIRE_PREFIXES.iter().any(|start| name.starts_with(start))
        && EventType::named(name).is_none()
        && !settings.contains_key(name)
}
