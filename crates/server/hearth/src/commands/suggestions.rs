//! Suggestions for unknown commands. clap's built-in matching proposes unrelated words, such as `sender` for `user`.

use std::ffi::OsString;

use clap::{
    Command, Error,
    error::{ContextKind, ContextValue, ErrorKind},
};

/// Synonym groups. For an unknown word, the synonyms that are valid subcommands at that position are suggested.
const SYNONYMS: &[&[&str]] = &[
    &["account", "user", "users", "adduser", "register", "passwd"],
    &["host", "domain", "domains", "vhost"],
    &["property", "properties", "setting", "settings"],
    &["room", "muc", "channel"],
    &["cluster", "node", "nodes"],
    &["certificate", "tls", "ssl", "acme"],
    &["auth-backend", "auth", "ldap", "sso", "oidc"],
    &["s2s", "federation"],
    &["file", "upload", "uploads"],
    &["run", "start", "serve"],
    &["add", "create", "new"],
    &["delete", "remove", "destroy", "unset", "rm"],
    &["list", "ls"],
    &["show", "get", "info", "status"],
    &["password", "passwd"],
    &["close", "kick", "kill"],
    &["enable", "on", "unlock"],
    &["disable", "off", "lock"],
];

/// Replaces clap's suggestions if `error` is about an unknown command. `arguments` start with the binary's name.
pub(super) fn replace_suggestions(
    mut error: Error,
    program: &Command,
    arguments: impl Iterator<Item = OsString>,
) -> Error {
    let word = match (error.kind(), error.get(ContextKind::InvalidSubcommand)) {
        (ErrorKind::InvalidSubcommand, Some(ContextValue::String(word))) => word.clone(),
        _ => return error,
    };
    let mut parent = program;
    for argument in arguments
        .skip(1)
        .take_while(|argument| argument.to_str() != Some(word.as_str()))
    {
        parent = parent.find_subcommand(argument).unwrap_or(parent);
    }

    error.remove(ContextKind::SuggestedSubcommand);
    let names = candidates(parent, &word.to_lowercase());
    if word == "version" && parent.get_version().is_some() {
        error.insert(ContextKind::SuggestedArg, ContextValue::String("--version".to_owned()));
    } else if !names.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
    }
    error
}

fn candidates(parent: &Command, word: &str) -> Vec<String> {
    let groups = SYNONYMS.iter().copied().filter(|group| group.contains(&word));
    let mut found: Vec<&Command> = groups
        .flatten()
        .filter_map(|name| parent.find_subcommand(name))
        .collect();
    if found.is_empty() {
        found.extend(parent.get_subcommands().filter(|command| {
            is_typo(word, command.get_name()) || command.get_all_aliases().any(|alias| is_typo(word, alias))
        }));
    }
    found.retain(|command| !command.is_hide_set());
    found.iter().map(|command| command.get_name().to_owned()).collect()
}

fn is_typo(word: &str, name: &str) -> bool {
    let max_edits = if word.len() < 8 { 1 } else { 2 };
    (word.len() >= 3 && name.starts_with(word)) || strsim::osa_distance(word, name) <= max_edits
}
